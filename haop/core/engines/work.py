"""The progress of what an engine waits for: a node that starts, a standby that catches up, a checkpoint."""

from collections.abc import Iterable, Iterator

from haop.clients.postgres import replication
from haop.clients.postgres.connection import Login, connected
from haop.core.runtimes.base import Runtime
from haop.model.lsn import Lsn
from haop.model.server import Role
from haop.model.service import State
from haop.model.status import ClusterStatus, NoAnswer, Reachable
from haop.model.text import size
from haop.system.clock import SYSTEM_CLOCK
from haop.system.progress import Work
from haop.system.waiting import NO_LIMIT_SECONDS, wait_for_call

MAY_BE_STARTING = frozenset({NoAnswer.STARTING, NoAnswer.REFUSED, NoAnswer.LOST})
_CHECKPOINT_SECONDS = 300.0
_QUICK_CHECKPOINT_SECONDS, _MOST_CHECKPOINTS = 1.0, 3


def of_starting(runtime: Runtime, status: ClusterStatus, names: Iterable[str]) -> Iterator[Work]:
    """Yield the progress of each named node that neither accepts writes nor streams yet.

    A server that is up, but out of haop's reach, has work for ever; so has a standby of such a primary.
    """
    for node in map(status.node, names):
        if not isinstance(node, Reachable):
            if node.service.state is State.RUNNING and node.kind in MAY_BE_STARTING:
                yield from runtime.work(node.name)
        elif _is_catching_up(status, node):
            end, replayed = node.server.wal_end, node.server.lsn
            yield Work(f"replay of {node.name}", end.position + replayed.position, f"at {replayed} of {end}")


def of_lagging(status: ClusterStatus, names: Iterable[str]) -> Iterator[Work]:
    """Yield the lag of each named standby as its progress.

    Only a lag that shrinks is progress: a standby may replay for ever, and never catch up with a busy primary.
    """
    for node in map(status.node, names):
        if isinstance(node, Reachable) and (lag := status.lag_bytes(node)):
            yield Work(f"lag of {node.name}", -lag, size(lag))


def checkpoint(runtime: Runtime, name: str, admin: Login) -> None:
    """Write a checkpoint, which makes a shutdown quick. A slow one is repeated: pages have changed meanwhile.

    Raises:
        HaopError: the server does not answer, or has stopped writing.
    """

    def write() -> None:
        with connected(runtime.endpoint(name), admin, answer_seconds=NO_LIMIT_SECONDS) as connection:
            for _ in range(_MOST_CHECKPOINTS):
                begun = SYSTEM_CLOCK.monotonic()
                connection.execute("CHECKPOINT")
                if SYSTEM_CLOCK.monotonic() - begun < _QUICK_CHECKPOINT_SECONDS:
                    return

    wait_for_call(
        write, deadline=_CHECKPOINT_SECONDS, waiting_for=f"a checkpoint of {name}", progress=lambda: runtime.work(name)
    )


def prepare_hand_over(runtime: Runtime, name: str, admin: Login) -> Lsn:
    """Write a checkpoint. Returns a position after it, which the next primary should have before writes stop."""
    checkpoint(runtime, name, admin)
    with connected(runtime.endpoint(name), admin, answer_seconds=_CHECKPOINT_SECONDS) as connection:
        last = replication.write_token(connection, "hand-over by haop")
        replication.write_token(connection, "hand-over by haop")  # a standby has all of a record once it has the next
        return last


def _is_catching_up(status: ClusterStatus, node: Reachable) -> bool:
    streams = status.streams(node.name) if status.primary else node.server.receiver == "streaming"
    return node.server.role is Role.STANDBY and not streams
