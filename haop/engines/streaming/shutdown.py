"""Stop a server cleanly, even if its `archive_command` hangs."""

from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from haop.engines.streaming.members import Members
from haop.model.lsn import Lsn
from haop.postgres import control
from haop.runtimes.base import STOP_SECONDS
from haop.system.clock import SYSTEM_CLOCK
from haop.system.waiting import wait_until

# After its shutdown checkpoint a server waits until its WAL is archived: for ever if archive_command hangs.
_ARCHIVE_SECONDS = 5.0


def _always(_checkpoint: Lsn) -> bool:
    return True


def stop(members: Members, name: str, *, seconds: int = STOP_SECONDS) -> bool:
    """Stop a node; see `stopped`."""
    with stopped(members, name, seconds=seconds) as killed:
        return killed


@contextmanager
def stopped(
    members: Members,
    name: str,
    *,
    seconds: int = STOP_SECONDS,
    may_kill: Callable[[Lsn], bool] = _always,
    is_dead: Callable[[], bool] = lambda: False,
) -> Iterator[bool]:
    """Stop a node. After its shutdown checkpoint its data are final: if it then only archives, it is killed.

    Args:
        members: of the cluster.
        name: of the node.
        seconds: the time for its shutdown.
        may_kill: called with the position of the shutdown checkpoint; whether the server may be killed now.
        is_dead: whether it has ended for certain, although its runtime may not know yet: that need not be waited for.

    Yields:
        Whether it was killed: WAL files on its disk may not be archived yet. The runtime has completed the stop when
        the context ends.

    Raises:
        HaopError: it is still running.
    """
    final_since: float | None = None
    dead = False

    with ThreadPoolExecutor(max_workers=1, thread_name_prefix="stop") as pool:
        stopping = pool.submit(members.runtime.stop, name, seconds=seconds)

        def ended() -> bool:
            nonlocal final_since, dead
            dead = is_dead()
            if dead or stopping.done():
                return True
            if final_since is None and (checkpoint := shutdown_checkpoint(members, name)) and may_kill(checkpoint):
                final_since = SYSTEM_CLOCK.monotonic()
            return final_since is not None and SYSTEM_CLOCK.monotonic() - final_since > _ARCHIVE_SECONDS

        wait_until(ended, deadline=seconds + 30, pause=0.01, waiting_for=f"{name} to stop")
        killed = not dead and not stopping.done()
        if killed:
            members.runtime.kill(name)
        if not dead:
            stopping.result()  # re-raises its exception
        yield killed


def shutdown_checkpoint(members: Members, name: str) -> Lsn | None:
    """The position of the shutdown checkpoint, a primary's last WAL record; None until it has shut down cleanly."""
    content = members.data.read(name, control.PATH)
    control_file = control.parse(content) if content is not None else None
    return control_file.checkpoint if control_file and control_file.clean else None
