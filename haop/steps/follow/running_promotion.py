"""Tells the link that `haop promote` is running. It is a lock, because a record would outlast a power cut."""

import fcntl
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from haop.steps.follow.records import PROMOTE_LOCK
from haop.system.tolerance import tolerated


@contextmanager
def announced(records: Path) -> Iterator[None]:
    """Hold the lock that shows a running promotion during the block."""
    with ExitStack() as held:
        with tolerated("the nodes may wait for the other machine before they start", OSError):
            if not (path := PROMOTE_LOCK.path(records)).exists():
                path.touch()
                path.chmod(0o644)  # the link may run as another user
            fcntl.flock(held.enter_context(path.open("rb")), fcntl.LOCK_EX)
        yield


def exists(records: Path) -> bool:
    """Return whether `haop promote` holds its lock."""
    try:
        with PROMOTE_LOCK.path(records).open("rb") as file:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except OSError as error:
        return isinstance(error, BlockingIOError)
    return False
