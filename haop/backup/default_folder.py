"""Chooses the folder for the backups of a new project whose owner has named none. Changes nothing.

The folder lies outside of everything that haop deletes, and of everything that the application sees.
"""

import os
import pwd
import secrets
from collections.abc import Sequence
from contextlib import suppress
from itertools import count
from pathlib import Path

from haop.backup.config import SYSTEM_REPOSITORIES
from haop.errors import Refused


def preferred(name: str, avoided: Sequence[Path]) -> Path | None:
    """Return the folder of that name in the first parent that this user can write to, outside the `avoided` folders."""
    home = _own_home() / "haop-backups"
    chosen = Path(os.environ.get("XDG_DATA_HOME", ""), "haop/backups")
    # Root's home comes last, because servers that are processes run as another user.
    parents = (chosen, SYSTEM_REPOSITORIES, home) if os.geteuid() == 0 else (chosen, home, SYSTEM_REPOSITORIES)
    for parent in (Path(os.path.realpath(path)) for path in parents if path.is_absolute()):
        nearest = next(filter(os.path.lexists, (parent, *parent.parents)))
        if os.access(nearest, os.W_OK | os.X_OK, effective_ids=True) and not any(map(parent.is_relative_to, avoided)):
            return parent / name
    return None


def _own_home() -> Path:
    """Return this user's home, or a relative path if there is none. With sudo, HOME may be another user's."""
    with suppress(OSError):
        if (home := Path(os.environ.get("HOME", ""))).is_absolute() and home.stat().st_uid == os.geteuid():
            return home
    with suppress(KeyError):
        return Path(pwd.getpwuid(os.geteuid()).pw_dir)
    return Path()


def no_folder() -> Refused:
    """Return the error for a user for whom `preferred` finds no folder."""
    return Refused(
        "haop has no folder for the backups outside of the project and the application's folders",
        hint=f"name one with --backup; or create this one: sudo install -d -o {os.geteuid()} {SYSTEM_REPOSITORIES}",
    )


def unused(folder: Path) -> Path:
    """Return the folder, with a number if it exists. Even an empty one may belong to a project that has not started."""
    numbered = (folder.with_name(f"{folder.name}-{number}") for number in count(2))
    return next(path for path in numbered if not os.path.lexists(path)) if os.path.lexists(folder) else folder


def on_hosts(name: str) -> Path:
    """Return a folder that Docker creates on the hosts. `haop init` does not reach them, so the name is random."""
    return SYSTEM_REPOSITORIES / f"{name}-{secrets.token_hex(3)}"
