"""The source's end: becomes an rsync daemon that only reads. It runs as `python -c`, and imports nothing of haop.

Its arguments are a folder for the configuration, a port, and the modules as JSON: pairs of a folder and the patterns
that are hidden in it. A module's name is its index.
"""

import json
import os
import sys
from pathlib import Path

# The chroot confines each session to its mount, also if the application turns a folder into a link meanwhile.
_SETTINGS = """
use chroot = yes
read only = yes
uid = 0
gid = 0
numeric ids = yes
munge symlinks = no
reverse lookup = no
refuse options = copy-links copy-unsafe-links copy-dirlinks remove-source-files remove-sent-files
log file = /dev/null
"""


def configure(private: Path, modules: list[tuple[str | None, list[str]]]) -> Path:
    """Write `rsyncd.conf` into the folder `private`, and return its path.

    A missing folder is served as an empty one, and one behind a symbolic link not at all.
    """
    (empty := private / "empty").mkdir()
    text = _SETTINGS
    for index, (folder, hidden) in enumerate(modules):
        if folder and os.path.realpath(folder) != folder:
            continue
        alias = private / str(index)  # the syntax of the file cannot quote every path
        alias.symlink_to(folder if folder and Path(folder).is_dir() else empty)
        alias.with_suffix(".hidden").write_bytes(os.fsencode("".join(f"- /{each}\n" for each in hidden)))
        text += f"[{index}]\npath = {alias}\nexclude from = {alias}.hidden\n"
    (path := private / "rsyncd.conf").write_text(text, encoding="utf-8")
    return path


def main() -> None:
    """Replace this process by an rsync daemon that serves the source's mounts on the loopback interface."""
    private, port, modules = sys.argv[1:]
    path = configure(Path(private), json.loads(modules))
    options = ["--daemon", "--no-detach", "--address=127.0.0.1", f"--port={port}", "--sockopts=TCP_NODELAY"]
    os.execvp("rsync", ["rsync", *options, f"--config={path}"])  # noqa: S606 - of haop's own image


if __name__ == "__main__":
    main()
