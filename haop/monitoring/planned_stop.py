"""Tells the notifier's container that a command has stopped the guard on purpose, as an upgrade does.

The command holds a lock on a file beside the guard's socket. If it is killed, the lock ends, and the alert is sent.
A guard that may have to restart, as in a hand-over, keeps touching another file there.
"""

import fcntl
import os
import time
from contextlib import suppress
from pathlib import Path

from haop.monitoring.records import PLANNED_RESTART, PLANNED_STOP

_FILE = Path(PLANNED_STOP.name).name  # the container mounts the folder under another name
LONGEST_SECONDS = 600  # a command that hangs is an outage, too
_RESTART_FILE = Path(PLANNED_RESTART.name).name
_EXIT_SECONDS, _RESTART_SECONDS = 20.0, 180.0  # after the last announcement, on a loaded machine

_held: dict[Path, int] = {}


def begin(folder: Path) -> None:
    """Mark a planned stop of the guard, by a lock that is held until `end` or until this process exits."""
    end(folder)
    with suppress(OSError):  # then the notifier sends its alert
        descriptor = _held[folder] = os.open(folder / _FILE, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o644)
        os.fchmod(descriptor, 0o644)
        os.utime(descriptor)
        fcntl.flock(descriptor, fcntl.LOCK_EX)


def end(folder: Path) -> None:
    """Release the lock of a planned stop, if this process holds it."""
    if folder in _held:
        os.close(_held.pop(folder))


def announce_restart(folder: Path) -> None:
    """Tell the notifier's container that the guard is about to restart."""
    with suppress(OSError):  # there is no notifier, or it sends its alert
        (folder / _RESTART_FILE).touch()


def is_restarting(folder: Path, answered_at: float) -> bool:
    """Return whether a silent guard has recently announced a restart.

    A guard that has still answered well after its announcement has failed.
    """
    with suppress(OSError):
        announced_at = (folder / _RESTART_FILE).stat().st_mtime
        return answered_at < announced_at + _EXIT_SECONDS and abs(time.time() - announced_at) < _RESTART_SECONDS
    return False


def is_active(folder: Path) -> bool:
    """Return whether a command holds the lock of a planned stop that has not lasted too long."""
    with suppress(OSError), (folder / _FILE).open("rb") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return time.time() - os.fstat(file.fileno()).st_mtime < LONGEST_SECONDS
    return False
