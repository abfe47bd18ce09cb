"""Recovers from an interrupted change of roles: reinstates a primary if there is certainly no other."""

from collections.abc import Collection
from contextlib import suppress

from haop.clients.postgres import control, replication
from haop.core.engines import ids
from haop.core.engines.streaming import candidates, following, hints
from haop.core.engines.streaming.members import Members
from haop.core.project import unskipped_ids
from haop.errors import DeadlineExceeded, HaopError, NodeEnded, NoPrimary, Refused
from haop.model.hint import Hint
from haop.model.promotion import AcceptedLoss
from haop.model.server import Role
from haop.model.service import State
from haop.model.status import NodeStatus, Reachable
from haop.system.waiting import wait_until

_ANSWER_SECONDS = 60.0

_START_SECONDS = 120.0


def recover(members: Members, former: str) -> None:
    """Restore a primary after haop was killed while it stopped, broke or replaced the primary `former`.

    If it is fenced, the last primary starts again, so that no writes are lost. If its data are gone, nothing starts.
    """
    if former in {node.name for node in members.spec.nodes}:
        _undo_fault(members, former)
        if _has_no_primary(members) and members.runtime.state(former).fenced:
            with suppress(MayLoseWrites):  # the caller finds no primary, and names the way out
                settle(members)
    repoint_standbys(members)


class MayLoseWrites(NoPrimary):
    """No node with a primary's data is known to have all acknowledged writes."""


def require_last(members: Members, name: str | None = None) -> str:
    """Check that a stopped node may start as the primary. Returns it; by default the most advanced former primary.

    Raises:
        MayLoseWrites: another node may have been primary since.
    """
    status = members.observe()
    former = candidates.former_primaries(members, status)
    if (name := name or next(iter(former), None)) is None or name not in former:
        hint = hints.without_primary(members, status)
        raise MayLoseWrites("no stopped node has the data of a primary", hint=hint)
    verdict = candidates.of_former_primary(members, status, name, AcceptedLoss.NOTHING)
    if not verdict.allowed:
        hint = hints.after_refusal(members, status, name, verdict)
        raise MayLoseWrites(f"cannot make {name} primary again: {verdict.risk}", hint=hint)
    return name


def require_last_if_primary(members: Members, name: str) -> None:
    """Refuse to start a node with a primary's data unless it is known to have all acknowledged writes.

    This applies to any start without a primary. Restored data replace the history on purpose.
    """
    if members.promotions.last_primaries <= {name} or not members.may_be_primary(name) or members.data.replacing(name):
        return
    with suppress(HaopError):  # unreadable data count as a primary's, which `require_last` refuses
        if control.parse(members.data.read(name, control.PATH) or b"").standby:
            return  # it was killed during a promotion by hand, and starts as a standby
    require_last(members, name)


def start_without_primary(members: Members, name: str) -> None:
    """Start a node in its last role. A standby must answer before a failover, even if it was about to rejoin."""
    require_last_if_primary(members, name)
    service = members.runtime.state(name)
    can_follow = service.fenced and not service.needs_rebuild and not members.data.rebuilding(name)
    if can_follow and members.role_on_disk(name) is Role.STANDBY:
        members.runtime.stop(name)  # its script waits for a primary
        if members.role_on_disk(name) is Role.STANDBY:
            members.data.reinstate(name)
    members.runtime.start(members.services()[name])


def repoint_standbys(members: Members, *, but: Collection[str] = ()) -> None:
    """Repoint standbys that still follow a former primary, and clean up after promotions that failed."""
    status = members.observe()
    if primary := status.primary:
        with members.connected(primary.name) as connection:
            replication.fill_histories(connection)
            ids.finish(members, primary.name, connection)
        for node in status.nodes:
            if not isinstance(node, Reachable) and node.name not in but:
                following.follow_primary(members, status, node.name)
        for standby in status.standbys:
            members.finish_skip(standby.name)
            members.clean_up_promotion(standby.name)
            if standby.name not in but and not status.streams(standby.name) and not status.diverged(standby):
                members.repoint(standby.name, primary.name)


def _has_no_primary(members: Members) -> bool:
    """Return whether no node is primary, or would start as one: the operator may have promoted one since."""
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
            raise NodeEnded(name, f"{name} ended: {members.exit_reason(name)}", hint=f"haop logs --node {name}")
        return accepts_writes(node)

    runtime = members.runtime
    others = [node.name for node in members.spec.nodes if node.name != name]
    if rival := next((n for n in others if members.may_be_primary(n)), None):
        raise Refused(f"cannot make {name} primary again: {rival} has a primary's data, too", hint="haop status")
    members.promotions.settle(name)  # before it accepts writes: haop may be killed at any moment
    if skips_ids := unskipped_ids.is_due(members.project):
        ids.close_stopped(members, name)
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
    if skips_ids:
        ids.skip_ahead(members, name)


def accepts_writes(node: NodeStatus) -> bool:
    """Return whether a node that was started as the primary accepts writes now.

    Raises:
        NoPrimary: it started as a standby.
    """
    if isinstance(node, Reachable) and node.server.role is Role.STANDBY:
        message = f"{node.name} is still a standby: its promotion was interrupted"
        raise NoPrimary(message, hint=Hint("promote it: haop failover", "failover"))
    return isinstance(node, Reachable) and not node.service.intruder


def settle(members: Members, promoting: str | None = None) -> str:
    """Reinstate the last primary: the former one, or the node whose promotion was begun, if that promotion completed.

    Only the data of a stopped node are certain. So the node whose promotion was begun is fenced first: stopped before
    its promotion, it starts as a standby again.

    Args:
        members: of the cluster.
        promoting: the node whose promotion was begun; None: as the record says.

    Returns:
        The node that is primary.

    Raises:
        MayLoseWrites: the data of the last primary are gone.
    """
    if new := promoting or members.promotions.pending:
        if new in {node.name for node in members.observe().primaries}:
            return new
        if candidates.former_primaries(members, members.observe()):  # else it stays a candidate for a failover
            members.data.fence(new)
    primary = require_last(members)
    reinstate(members, primary)
    return primary
