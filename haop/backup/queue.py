"""The machine's queue, in which base backups, large snapshots and drills run one at a time.

It is a lock on one file, which `haop protect --all` creates. The backup services take it in `schedule.sh`.
"""

import fcntl
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from haop.core.state import directory

FOLDER = directory.ROOT / "queue"
LOCK = FOLDER / "lock"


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
