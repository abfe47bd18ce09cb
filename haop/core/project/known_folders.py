"""Remembers the folders of a user's projects that have no state directory, so that `haop list` finds them.

Each folder has a symbolic link in `~/.local/state/haop/projects`. Nothing else depends on those links.
"""

import hashlib
import os
import pwd
from contextlib import suppress
from pathlib import Path

from haop.core.project.base import Project
from haop.system.files import file_type


def remember(project: Project) -> None:
    """Remember the project's folder unless its state directory names it, and forget the folders that are gone."""
    if project.records != project.dot_haop or not project.uses_folder:
        return
    with suppress(OSError, KeyError):  # without a home, a project is listed only while it runs here
        links = _links()
        if not (link := links / hashlib.sha256(os.fsencode(project.root)).hexdigest()[:16]).is_symlink():
            links.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            links.mkdir(mode=0o700, exist_ok=True)
            link.symlink_to(project.root)
            for gone in [other for other in links.iterdir() if not file_type(other)]:
                gone.unlink()


def read() -> list[Path]:
    """Return the remembered folders; they need not exist."""
    with suppress(OSError, KeyError):
        return sorted(each.readlink() for each in _links().iterdir() if each.is_symlink())
    return []


def _links() -> Path:
    # Not HOME: with sudo it may be another user's.
    state = os.environ.get("XDG_STATE_HOME") or f"{pwd.getpwuid(os.geteuid()).pw_dir}/.local/state"
    return Path(state, "haop", "projects")
