"""Make a node a standby of the primary, with a rewind if necessary, and wait until it streams."""

from haop.engines.base import REJOIN_SECONDS, Note, Rejoining
from haop.engines.streaming.following import await_streaming, restart_as_standby, wal_removed
from haop.engines.streaming.members import Members
from haop.engines.streaming.rebuilding import Rebuild
from haop.errors import Refused
from haop.model.service import State
from haop.model.status import ClusterStatus, Reachable
from haop.system.waiting import wait_until


def rejoin(members: Members, node: str, note: Note) -> None:
    """Follow the primary if possible, else rewind: the node script decides. Completes a rebuild that was begun."""
    if members.data.rebuilding(node):
        Rebuild(members, node).run(note, lambda _: None)
        return
    status = members.observe()
    primary = members.primary_for(status, node)
    if status.streams(node):
        return
    if isinstance(status.node(node), Reachable) and not members.needs_rewind(status, node):
        members.repoint(node, primary)
    elif isinstance(status.node(node), Reachable) or not members.data.rejoining(node):
        _restart(members, status, node)
        note("started", node)
    status = await_streaming(members, frozenset({node}), REJOIN_SECONDS)
    members.drop_slots_of_standby(node)
    waits = status.replay_hold(node)
    note(f"is not streaming yet: {waits}" if waits else f"streams from {primary}", node)


def plan(members: Members, status: ClusterStatus, node: str) -> Rejoining:
    """The plan of `rejoin`.

    Raises:
        Refused: the node needs a rebuild.
    """
    primary, slot = members.primary_for(status, node), status.slot(members.spec.node(node).slot)
    if status.streams(node):
        return Rejoining(f"{node} is already streaming from {primary}: nothing to do")
    if slot and slot.wal_status == "lost" and not members.data.rebuilding(node):
        raise Refused(wal_removed(node), hint=f"clone it again: haop rebuild {node}")
    if status.node(node).service.needs_rebuild:
        message = f"{node} can neither follow {primary} nor be rewound"
        raise Refused(message, hint=f"clone it again: haop rebuild {node}")
    if not members.needs_rewind(status, node):
        return Rejoining(f"start {node} as a standby of {primary}")
    summary = f"make {node} a standby of {primary}; discard writes that only {node} has, but keep their WAL"
    return Rejoining(summary, rewinds=True)


def _restart(members: Members, status: ClusterStatus, node: str) -> None:
    """Start it as a standby. If it was starting already and then ends, start it once more, with a new fence marker.

    Docker may restart a node that refuses to start again and again: it is running for a moment each time.
    """
    restart_as_standby(members, status, node)
    if members.data.rejoining(node) or members.runtime.state(node).state is not State.RUNNING:
        return
    status = wait_until(
        lambda: _answered_or_ended(members, node),
        deadline=REJOIN_SECONDS,
        pause=0.05,
        waiting_for=f"{node} to answer or to end",
        hint=f"haop logs --node {node}",
    )
    if (service := status.node(node).service).state is State.STOPPED and not service.needs_rebuild:
        restart_as_standby(members, status, node)


def _answered_or_ended(members: Members, node: str) -> ClusterStatus | None:
    status = members.observe()
    current = status.node(node)
    return status if isinstance(current, Reachable) or current.service.state is not State.RUNNING else None
