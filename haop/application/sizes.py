"""Measures mounts in a container, because only root may be able to read them."""

import os
import re
import shlex
from collections.abc import Collection, Iterator
from dataclasses import dataclass
from pathlib import Path, PurePosixPath

from haop.application import database_files
from haop.application.data_directory import patterns_in
from haop.application.mount_names import excluded_in
from haop.application.nesting import is_below
from haop.application.synced_mounts import SyncedMount, SyncedMounts
from haop.clients.docker import temporary, volumes
from haop.clients.docker.daemon import Docker
from haop.clients.docker.engine import translate_errors
from haop.errors import HaopError

_BLOCK = 4096
# For BusyBox too: the nodes' image is the one that both machines have.
# A sparse file counts with its blocks. Only a file of whole pages can be SQLite's, so few headers are read.
_FUNCTION = r"""measure() {
    if [ -L "$1" ] || { [ -e "$1" ] && [ ! -d "$1" ]; }; then echo 0 0 0 0; return; fi
    nice find "$@" -type f -exec stat -c '%s %b %n' {} + 2>/dev/null | awk -v markers="/($markers)\$" '
        $0 ~ markers { databases = 1 }
        { n += $1 > 1048576 && $1 > $2 * 1024 ? $2 * 512 : $1 }
        $1 > 0 && $1 % 512 == 0 { sub(/^[0-9]+ [0-9]+ /, ""); print "file", $0 }
        END { printf "sum %.0f %d 1 %d\n", n, NR, databases }' | while read -r kind rest; do
        if [ "$kind" = sum ]; then
            echo "$rest"
        elif [ -f "$rest" ] && head -c 15 -- "$rest" 2>/dev/null | grep -q 'SQLite format 3'; then
            printf 'sqlite %s\n' "${rest#"$1"/}"
        fi
    done
}"""


@dataclass(frozen=True, slots=True)
class Size:
    bytes: int = 0
    files: int = 0
    is_folder: bool = True
    sqlite_files: tuple[str, ...] = ()
    has_database: bool = False  # another one than SQLite

    @property
    def on_disk(self) -> int:
        """The estimated bytes on disk: the files' content, and one more block for each file."""
        return self.bytes + self.files * _BLOCK


def measure(synced: SyncedMounts, exclude: Collection[str], image: str) -> dict[str, Size]:
    """Return the size of each mount's synced files, by name. A missing mount is empty, and is not created."""
    client = Docker().client
    found = {mount.name: Size() for mount in synced.places}
    names, docker_mounts, script = [], [], [f"markers={shlex.quote(database_files.MARKERS)}", _FUNCTION]
    for number, mount in enumerate(synced.places):
        exists = volumes.exists(client, mount.location) if mount.is_volume else _may_exist(mount.location)
        if not exists:
            continue
        source = mount.location if mount.is_volume else nearest_visible(mount.location)
        kind = "volume" if mount.is_volume else "bind"
        docker_mounts.append({"Type": kind, "Source": source, "Target": f"/places/{number}", "ReadOnly": True})
        path = str(PurePosixPath(f"/places/{number}", os.path.relpath(mount.location, source)))
        script.append(shlex.join(["measure", path, *_prune_arguments(path, mount, synced, exclude)]))
        names.append(mount.name)
    if not names:
        return found
    host = {
        "mounts": docker_mounts,
        "cap_drop": ["ALL"],
        "cap_add": ["DAC_OVERRIDE"],
        "security_opt": ["no-new-privileges:true", "label:disable"],
        "log_config": {"type": "json-file"},
    }
    container = temporary.container(client, image, ("sh", "-c", "\n".join(script)), host, user="0")
    with translate_errors("measure the application's files"), container as created:
        code, output = temporary.run(client, created)
    rows = re.findall(r"(?m)^((?:sqlite .*\n)*)(\d+) (\d+) ([01]) ([01])$", output)
    if code or len(rows) != len(names):
        raise HaopError(f"cannot measure the application's files: {output}", hint="to do without them: --no-files")
    for name, (lines, size, files, is_folder, has_database) in zip(names, rows, strict=True):
        sqlite_files = tuple(re.findall("sqlite (.*)", lines))
        found[name] = Size(int(size), int(files), is_folder == "1", sqlite_files, has_database == "1")
    return found


def nearest_visible(path: str) -> str:
    """Return the path, or the nearest folder above it that exists for this user."""
    return str(next(filter(os.path.exists, (Path(path), *Path(path).parents))))


def _may_exist(path: str) -> bool:
    visible = nearest_visible(path)
    return visible == path or not os.access(visible, os.X_OK)


def _prune_arguments(path: str, mount: SyncedMount, synced: SyncedMounts, exclude: Collection[str]) -> Iterator[str]:
    """Yield the arguments with which `find` skips the private, inner and excluded paths of a mount."""
    inner = (*synced.private, *(each.location for each in synced.places))
    patterns = [_literal(os.path.relpath(each, mount.location)) for each in inner if is_below(each, mount.location)]
    patterns += patterns_in(mount.location, synced.private_prefixes)
    for pattern in (*patterns, *excluded_in(mount.name, exclude)):
        yield from ("-path", f"{_literal(path)}/{pattern}", "-prune", "-o")


def _literal(path: str) -> str:
    return re.sub(r"[\\*?[]", r"\\\g<0>", path)
