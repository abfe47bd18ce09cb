"""Stops a node cleanly, without waiting for an archive command that hangs."""

import math
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from haop.clients.postgres import control
from haop.core.engines.streaming.members import Members
from haop.core.project import claims
from haop.core.runtimes.base import STOP_SECONDS
from haop.model.lsn import Lsn
from haop.system.clock import SYSTEM_CLOCK
from haop.system.waiting import wait_until

# After its shutdown checkpoint a server waits until its WAL is archived: for ever if archive_command hangs.
_ARCHIVE_SECONDS = 5.0


def _always(_checkpoint: Lsn) -> bool:
    return True


def stop_cleanly(members: Members, name: str, *, seconds: int = STOP_SECONDS) -> bool:
    """Stop a node cleanly, and kill it if it only archives after its shutdown checkpoint.

    Returns whether it was killed.
    """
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
        seconds: how long the shutdown may make no progress.
        may_kill: called with the position of the shutdown checkpoint; whether the server may be killed now.
        is_dead: whether the server has certainly exited; then the runtime's slower confirmation is not awaited.

    Yields:
        Whether it was killed: WAL files on its disk may not be archived yet. The runtime has completed the stop when
        the context ends.

    Raises:
        HaopError: it is still running.
    """
    assert claims.may_stop(members.project, name), f"the guard would take the stop of {name} for a failure"
    final_since: float | None = None
    dead = False

    with ThreadPoolExecutor(max_workers=1, thread_name_prefix="stop") as pool:
        stopping = pool.submit(members.runtime.stop, name, seconds=seconds)

        def is_done() -> bool:
            nonlocal final_since, dead
            dead = is_dead()
            if dead or stopping.done():
                return True
            if final_since is None and (checkpoint := shutdown_checkpoint(members, name)) and may_kill(checkpoint):
                final_since = SYSTEM_CLOCK.monotonic()
            return final_since is not None and SYSTEM_CLOCK.monotonic() - final_since > _ARCHIVE_SECONDS

        wait_until(is_done, deadline=math.inf, pause=0.004, waiting_for=f"{name} to stop")  # `stopping` has a deadline
        killed = not dead and not stopping.done()
        if killed:
            members.runtime.kill(name)
        if not dead:
            stopping.result()  # re-raises its exception
        yield killed


def shutdown_checkpoint(members: Members, name: str) -> Lsn | None:
    """Return the LSN of the shutdown checkpoint, a primary's last WAL record; None until a clean shutdown."""
    content = members.data.read(name, control.PATH)
    control_file = control.parse(content) if content is not None else None
    return control_file.checkpoint if control_file and control_file.clean else None
