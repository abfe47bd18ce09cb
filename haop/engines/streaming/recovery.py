"""Recovers from an interrupted change of roles: reinstates a primary if there is certainly no other."""

from contextlib import suppress

from haop.engines.streaming import following
from haop.engines.streaming.members import Members
from haop.errors import DeadlineExceeded, HaopError, NoPrimary, Refused
from haop.model.server import Role
from haop.model.service import State
from haop.model.status import NodeStatus, Reachable
from haop.postgres import replication
from haop.postgres.connection import connected
from haop.system.waiting import wait_until

_ANSWER_SECONDS = 60.0

_START_SECONDS = 120.0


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
            settle(members, former)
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
        with connected(primary.endpoint, members.accounts.admin) as connection:
            replication.fill_histories(connection)
        for node in status.nodes:
            if not isinstance(node, Reachable):
                following.follow_primary(members, status, node.name)
        for standby in status.standbys:
            members.clean_up_promotion(standby.name)
            if not status.streams(standby.name) and not status.diverged(standby):
                members.repoint(standby.name, primary.name)


def _has_no_primary(members: Members) -> bool:
    """Whether no node is primary, or would start as one: the operator may have promoted one since."""
    if members.observe().primaries:
        return False
    return not any(members.may_be_primary(node.name) for node in members.spec.nodes)


def _undo_fault(members: Members, name: str) -> None:
    """Reconnect and unpause the node, and wait until it answers or has exited."""

    def answered_or_exited() -> bool:
        node = members.observe().node(name)
        return isinstance(node, Reachable) or node.service.state is not State.RUNNING

    members.runtime.reconnect(name)
    members.runtime.resume(name)
    with suppress(DeadlineExceeded):  # the node has another problem
        wait_until(
            answered_or_exited,
            deadline=_ANSWER_SECONDS,
            pause=0.05,
            waiting_for=f"{name} to answer or to end",
            progress=lambda: members.work(name),
        )


def reinstate(members: Members, name: str) -> None:
    """Start a stopped or fenced node as the primary, and wait until it accepts writes.

    Raises:
        Refused: another node is primary, or may be.
        HaopError: it has exited.
        DeadlineExceeded: it does not accept writes.
    """

    def has_started() -> bool:
        node = members.observe().node(name)
        if node.service.state in {State.STOPPED, State.ABSENT}:
            raise HaopError(f"{name} ended: {members.exit_reason(name)}", hint=f"haop logs --node {name}")
        return accepts_writes(node)

    runtime = members.runtime
    others = [node.name for node in members.spec.nodes if node.name != name]
    if rival := next((n for n in others if members.may_be_primary(n)), None):
        raise Refused(f"cannot make {name} primary again: {rival} has a primary's data, too", hint="haop status")
    if runtime.state(name).fenced:
        members.data.reinstate(name)
    runtime.start(members.services()[name])
    wait_until(
        has_started,
        deadline=_START_SECONDS,
        pause=0.05,
        waiting_for=f"{name} to accept writes again",
        hint=f"haop logs --node {name}",
        progress=lambda: members.work(name),
    )
    members.promotions.settle(name)


def accepts_writes(node: NodeStatus) -> bool:
    """Whether a node that was started as the primary accepts writes now.

    Raises:
        NoPrimary: it started as a standby.
    """
    if isinstance(node, Reachable) and node.server.role is Role.STANDBY:
        message = f"{node.name} is still a standby: its promotion was interrupted"
        raise NoPrimary(message, hint="promote it: haop failover")
    return isinstance(node, Reachable) and not node.service.intruder


def settle(members: Members, former: str, promoting: str | None = None) -> str:
    """Reinstate the former primary; or the node whose promotion was begun, if that promotion completed.

    Only the data of a stopped node are certain. So the node whose promotion was begun is fenced first: stopped before
    its promotion, it starts as a standby again.

    Args:
        members: of the cluster.
        former: the former primary; it is stopped or fenced.
        promoting: the node whose promotion was begun; None: as the record says.

    Returns:
        The node that is primary.
    """
    new = promoting or members.promotions.pending
    if new and new in {node.name for node in members.observe().primaries}:
        return new
    if new and new != former:
        members.data.fence(new)
    primary = new if new and members.role_on_disk(new) is Role.PRIMARY else former
    reinstate(members, primary)
    return primary
