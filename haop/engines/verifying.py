"""Verify replication: every standby replays a token that was written on the primary."""

from collections.abc import Iterable
from functools import partial

from haop.engines.nodes import Nodes
from haop.model.lsn import Lsn
from haop.model.service import State
from haop.model.status import ClusterStatus, Reachable
from haop.postgres import replication
from haop.postgres.connection import connected
from haop.system.clock import SYSTEM_CLOCK
from haop.system.waiting import wait_until

_REPLAY_SECONDS = 60.0
_ENDED = {State.STOPPED, State.ABSENT}


def verify_replay(nodes: Nodes, observed: ClusterStatus) -> None:
    """Write a token, and wait until every standby whose replay is neither paused nor delayed has replayed it.

    Raises:
        DeadlineExceeded: a standby has not.
    """
    assert observed.primary
    with connected(observed.primary.endpoint, nodes.accounts.admin, answer_seconds=10) as link:
        token = replication.write_token(link, f"haop {SYSTEM_CLOCK.now().isoformat()}")
    await_replay(nodes, token, observed.replaying)


def await_replay(nodes: Nodes, position: Lsn, standbys: Iterable[Reachable]) -> None:
    """Wait until each of these standbys has replayed that position.

    Raises:
        DeadlineExceeded: a standby has not.
    """
    for standby in standbys:
        with connected(standby.endpoint, nodes.accounts.admin) as link:
            wait_until(
                partial(replication.replayed, link, position),
                deadline=_REPLAY_SECONDS,
                pause=0.005,
                waiting_for=f"{standby.name} to replay {position}",
                hint="a long query on the standby may block replay",
            )


def have_started(nodes: Nodes, names: Iterable[str]) -> bool:
    """Whether each of these nodes answers, or has ended."""
    observed = nodes.observe()
    found = [observed.node(name) for name in names]
    return all(isinstance(node, Reachable) or node.service.state in _ENDED for node in found)
