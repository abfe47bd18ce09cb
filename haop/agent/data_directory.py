"""Checks the mount of a node's data directory, and removes stale lock files, before Patroni starts."""

import fcntl
import os
from contextlib import suppress
from pathlib import Path

_FILES = "/etc/haop"  # a volume of this node alone
_SOCKETS = Path("/var/run/postgresql")
_LAST_MOUNT = Path("/var/tmp/haop-mount")  # noqa: S108 - in the container itself, so that a new one accepts a new disk


def is_mounted(data: Path) -> bool:
    """Return whether the data directory has data, is on its recorded mount, or has no recorded mount yet.

    A disk that is not mounted looks like an empty volume, which Patroni would fill with a clone.
    """
    if (data / "PG_VERSION").exists():
        return True
    return _last_mount() in {"", _mount_of(data)}


def remember_mount(data: Path) -> None:
    """Record the mount that the data directory is on, for the next start."""
    if (mount := _mount_of(data)) != _last_mount():
        with suppress(OSError), _LAST_MOUNT.open("w", encoding="utf-8") as file:  # Docker's disk may be full
            file.write(mount)
            file.flush()
            os.fsync(file)


def remove_stale_locks(data: Path) -> None:
    """Remove the lock files of a killed server, unless another container of this node runs.

    Process IDs repeat in a container. PostgreSQL would take a thread of Patroni for that server, and never start.
    """
    with suppress(OSError):
        descriptor = os.open(_FILES, os.O_RDONLY)
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        os.set_inheritable(descriptor, True)  # noqa: FBT003 - it takes no keyword. Patroni keeps the lock
        for path in (*_SOCKETS.glob(".s.PGSQL.*.lock"), data / "postmaster.pid"):
            path.unlink(missing_ok=True)


def _last_mount() -> str:
    with suppress(OSError):
        return _LAST_MOUNT.read_text(encoding="utf-8")
    return ""


def _mount_of(path: Path) -> str:
    """The root and the type of the mount that has the path. Not its device, whose number may change at a boot."""
    rows = map(str.split, Path("/proc/self/mountinfo").read_text(encoding="utf-8", errors="replace").splitlines())
    mounts = {Path(row[4]): f"{row[3]} {row[row.index('-') + 1]}" for row in rows}
    return next((mounts[each] for each in (path, *path.parents) if each in mounts), "")
