"""The machine's queue, in which base backups, large snapshots and drills run one at a time.

It is a lock on one file, which `haop protect --all` creates. The backup services take it in `schedule.sh`.
"""

import fcntl
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from haop.core.state import directory
from haop.system.progress import Progress

FOLDER = directory.ROOT / "queue"
LOCK = FOLDER / "lock"
_PATIENCE_SECONDS = 600


@contextmanager
def turn() -> Iterator[bool]:
    """Yield whether no other large job runs; then none begins during the block. Without a queue, none does."""
    with ExitStack() as stack:
        try:
            fcntl.flock(stack.enter_context(LOCK.open("rb")), fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            is_free = False
        except OSError:  # No backup may fail for the queue's sake.
            is_free = True
        else:
            is_free = True
        yield is_free


@contextmanager
def awaited_turn(progress: Progress) -> Iterator[None]:
    """Wait for the turn of a command. After ten minutes it runs beside the other job, because an operator waits."""
    with ExitStack() as held:
        if not held.enter_context(turn()):
            with progress.step("wait for a running backup or drill"):
                end = time.monotonic() + _PATIENCE_SECONDS
                while time.monotonic() < end and not held.enter_context(turn()):
                    held.close()
                    time.sleep(1)
        yield
