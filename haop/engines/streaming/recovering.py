"""Recover from a haop command that was killed: one primary again, and all standbys follow it."""

from contextlib import suppress

from haop.engines.streaming import following, reinstating
from haop.engines.streaming.members import Members
from haop.errors import DeadlineExceeded, NoPrimary
from haop.model.service import State
from haop.model.status import Reachable
from haop.postgres import replication
from haop.postgres.connection import connected
from haop.runtimes.base import Partitionable
from haop.system.waiting import wait_until

_ANSWER_SECONDS = 60.0


def recover(members: Members, former: str) -> None:
    """Restore a primary after haop was killed while it stopped, broke or replaced the primary `former`.

    If no promotion was begun, `former` becomes primary again, so that no writes are lost. If it is only stopped, the
    next start of the cluster starts it.

    Raises:
        NoPrimary: another node may have been primary since, and its data are gone.
    """
    if former in {node.name for node in members.spec.nodes}:
        _undo_fault(members, former)
        if _has_no_primary(members) and members.runtime.state(former).fenced:
            require_last(members, former)
            reinstating.settle(members, former)
    repoint_standbys(members)


def require_last(members: Members, name: str) -> None:
    """Check that no other node was primary after this fenced one.

    Raises:
        NoPrimary: another one may have been, and its data are gone.
    """
    for other in members.promotions.last_primaries - {name}:
        if members.role_on_disk(other) is None:
            raise NoPrimary(
                f"cannot make {name} primary again: {other} may have been primary since, and its data are gone",
                hint=f"accept the loss of its writes: haop failover --to {name} --accept-loss",
            )


def repoint_standbys(members: Members) -> None:
    """Repoint standbys that still follow a former primary, and clean up after promotions that failed."""
    status = members.observe()
    if primary := status.primary:
        with connected(primary.endpoint, members.accounts.admin) as link:
            replication.fill_histories(link)
        for node in status.nodes:
            if not isinstance(node, Reachable):
                following.follow_primary(members, status, node.name)
        for standby in status.standbys:
            members.tidy_promotion(standby.name)
            if not status.streams(standby.name) and not status.diverged(standby):
                members.repoint(standby.name, primary.name)


def _has_no_primary(members: Members) -> bool:
    """Whether no node is primary, or would start as one: the operator may have promoted one since."""
    if members.observe().primaries:
        return False
    return not any(members.may_be_primary(node.name) for node in members.spec.nodes)


def _undo_fault(members: Members, name: str) -> None:
    """Reconnect and unpause the node, and wait until it answers or has ended."""

    def answered_or_ended() -> bool:
        node = members.observe().node(name)
        return isinstance(node, Reachable) or node.service.state is not State.RUNNING

    if isinstance(members.runtime, Partitionable):
        members.runtime.reconnect(name)
    members.runtime.resume(name)
    with suppress(DeadlineExceeded):  # it has another problem
        wait_until(answered_or_ended, deadline=_ANSWER_SECONDS, pause=0.05, waiting_for=f"{name} to answer or to end")
