"""Make nodes follow the primary, and wait until they stream from it."""

from contextlib import suppress
from pathlib import PurePosixPath

from haop.clients.postgres import control, observe
from haop.clients.postgres.settings import upstream_in
from haop.core.engines.streaming.members import Members
from haop.errors import HaopError, NodeEnded, NoPrimary, PrimaryChanged
from haop.model.hint import Hint
from haop.model.lsn import Lsn
from haop.model.server import Role
from haop.model.service import Endpoint, State
from haop.model.status import ClusterStatus, NoAnswer, NodeStatus, Reachable, Unreachable, history_includes
from haop.system.clock import SYSTEM_CLOCK
from haop.system.waiting import wait_until

_NO_PRIMARY_SECONDS = 8.0  # a busy server may not answer for some seconds

_SETTINGS, _WAL = PurePosixPath("postgresql.auto.conf"), PurePosixPath("pg_wal")


def restart_as_standby(members: Members, status: ClusterStatus, node: str) -> None:
    """Start a node as a standby.

    A running server is stopped first if it must be rewound, or is stuck in recovery without the WAL that it needs.
    """
    service, rewind = status.node(node).service, members.needs_rewind(status, node)
    stuck = is_stuck(members, status, node)
    if rewind and (service.state is not State.STOPPED or service.intruder):
        members.take_down(status, node)
    elif stuck or service.state is State.PAUSED:
        members.runtime.stop(node)
    if rewind or stuck or service.fenced or service.state in {State.STOPPED, State.PAUSED}:
        members.data.readmit(node)
    members.runtime.start(members.services()[node])


def follow_primary(members: Members, status: ClusterStatus, name: str) -> None:
    """Repoint a standby that follows another node than the primary; restart one that is stuck in recovery."""
    node, primary = status.node(name), status.primary
    if not isinstance(node, Reachable):
        if is_stuck(members, status, name):
            restart_as_standby(members, status, name)
    elif primary and node is not primary and should_follow(node) and not status.diverged(node):
        address = node.server.upstream
        if address and name_at(members, address) != primary.name:
            members.repoint(name, primary.name)


def await_streaming(members: Members, names: frozenset[str], deadline: float) -> ClusterStatus:
    """Wait until these nodes stream from the primary; repoint those that follow another node.

    A standby whose replay is paused or delayed may take hours to connect: it is repointed, but not awaited. This does
    not change which standbys are synchronous.

    Raises:
        NoPrimary: there has been none for some seconds.
        PrimaryChanged: one of them was promoted.
    """
    primary_seen = SYSTEM_CLOCK.monotonic()

    def streaming() -> ClusterStatus | None:
        nonlocal primary_seen
        status, now = members.observe(), SYSTEM_CLOCK.monotonic()
        if status.primary and status.primary.name in names:
            raise PrimaryChanged(status.primary.name)
        if status.primaries or status.refusing_primary or _primary_is_starting(members, status):
            primary_seen = now
        elif now - primary_seen > _NO_PRIMARY_SECONDS:
            raise NoPrimary(f"no primary answers: {', '.join(sorted(names))} cannot stream", hint="haop status")
        return _all_stream(members, status, names)

    with members.sessions.reusing():
        return wait_until(
            streaming,
            deadline=deadline,
            pause=0.05,
            waiting_for=f"{', '.join(sorted(names))} to stream",
            hint="haop status, then haop logs --level warning",
            progress=lambda: members.work(*names),
        )


def _primary_is_starting(members: Members, status: ClusterStatus) -> bool:
    """Return whether a primary is starting, for example in crash recovery."""
    starting = [n for n in status.nodes if isinstance(n, Unreachable) and n.kind is NoAnswer.STARTING]
    return any(members.role_on_disk(node.name) is Role.PRIMARY for node in starting)


def _all_stream(members: Members, status: ClusterStatus, names: frozenset[str]) -> ClusterStatus | None:
    for name in names:
        service = members.runtime.state(name)
        # Docker may restart a node that needs a rebuild again and again: it is running for a moment each time.
        if service.needs_rebuild or service.state in {State.STOPPED, State.ABSENT}:
            hint = (
                Hint(f"clone it again: haop rebuild {name}", "rebuild")
                if service.needs_rebuild
                else f"haop logs --node {name}"
            )
            raise NodeEnded(name, _exit_message(members, name), hint=hint)
        _require_able_to_follow(members, status, name)
        if not status.streams(name):
            follow_primary(members, status, name)
    return status if all(status.streams(name) or status.replay_hold(name) for name in names) else None


def _require_able_to_follow(members: Members, status: ClusterStatus, name: str) -> None:
    """Raise if waiting is pointless: the timelines diverged, or the WAL was removed."""
    node, slot = status.node(name), status.slot(members.spec.node(name).slot)
    if isinstance(node, Reachable) and (why := status.diverged(node)):
        raise HaopError(
            f"{name} cannot follow the primary: {why}",
            hint=Hint(f"make it a standby again: haop rejoin {name}", "rejoin"),
        )
    if slot and slot.wal_status == "lost" and isinstance(node, Reachable) and not status.streams(name):
        raise HaopError(wal_removed(name), hint=Hint(f"clone it again: haop rebuild {name}", "rebuild"))


def _exit_message(members: Members, name: str) -> str:
    """Return why a node exited, and why the primary did if it is down too: a full disk stops both."""
    reason = members.exit_reason(name)  # at once: Docker is about to restart the node, which begins a new log
    status = members.observe()
    others = (n.name for n in status.nodes if n.name != name and not n.service.fenced)
    gone = () if status.primaries else [other for other in others if members.role_on_disk(other) is Role.PRIMARY]
    too = "".join(f"; the primary {other} ended too: {members.exit_reason(other)}" for other in gone)
    return f"{name} ended: {reason}{too}" + lost_slot_remark(members, status, name)


def lost_slot_remark(members: Members, status: ClusterStatus, name: str) -> str:
    """Return the end of a message about a node that exited.

    A clone whose slot is lost only logs a broken connection.
    """
    slot = status.slot(members.spec.node(name).slot)
    return f"; {wal_removed(name)}" if slot and slot.wal_status == "lost" else ""


def wal_removed(name: str) -> str:
    """Return the message for a standby whose slot is lost."""
    return f"the primary no longer has the WAL that {name} needs: it keeps at most max_slot_wal_keep_size"


def upstream_from_files(members: Members, name: str) -> str | None:
    """Return the upstream of a running standby that refuses connections; None if unknown, or about to change.

    Such a standby may wait for the WAL that makes it consistent, and its upstream may not have that WAL.
    """
    if members.data.rejoining(name) or members.role_on_disk(name) is not Role.STANDBY:
        return None
    address = upstream_in((members.data.read(name, _SETTINGS) or b"").decode(errors="replace"))
    return name_at(members, address) if address else None


def needs_lost_wal(members: Members, name: str, primary: str) -> bool:
    """Return whether a standby refuses connections for ever, because its primary has lost WAL that it needs.

    The standby's control file has the position up to which it must replay. A primary that was promoted, or recovered,
    before that position cannot send that WAL, and the standby requests it again and again.
    """
    with suppress(HaopError, OSError):  # the next call tries again
        control_file = _control_file(members, name)
        # Query the primary after reading the file: until then it may have written the WAL that it sends.
        others = frozenset(node.name for node in members.spec.nodes if node.name != primary)
        return members.observe(others).lacks(control_file.needed, control_file.needed_timeline)
    return False


def seems_to_need_lost_wal(members: Members, name: str, primary: str, timeline: int, flushed: Lsn) -> bool:
    """Return whether a standby needs WAL that its primary has lost, from files alone, because a query may block.

    Only certain if it stays true for a while: the primary may not have flushed that WAL yet.
    """
    with suppress(HaopError, OSError):  # the next call tries again; a standby that stays down is a finding
        control_file, path = _control_file(members, name), _WAL / f"{timeline:08X}.history"
        is_earlier = control_file.needed_timeline < timeline
        history = (members.data.read(primary, path) or b"").decode(errors="replace") if is_earlier else ""
        return not history_includes(
            control_file.needed,
            control_file.needed_timeline,
            timeline,
            flushed,
            observe.parse_timeline_history(history),
        )
    return False


def _control_file(members: Members, name: str) -> control.ControlFile:
    return control.parse(members.data.read(name, control.PATH) or b"")


def is_stuck(members: Members, status: ClusterStatus, name: str) -> bool:
    """Return whether a running standby refuses connections because its upstream does not have the WAL that it needs."""
    node = status.node(name)
    if not status.primary or isinstance(node, Reachable) or not should_follow(node):
        return False
    followed = upstream_from_files(members, name)
    if followed == status.primary.name:
        return needs_lost_wal(members, name, followed)
    return followed is not None


def should_follow(node: NodeStatus) -> bool:
    """Return whether the node is running and not fenced."""
    return node.service.state is State.RUNNING and not node.service.fenced


def name_at(members: Members, address: Endpoint) -> str:
    """Return the name of the node with that peer address; `host:port` if no node has it."""
    addresses = members.peer_endpoints().items()
    return next((name for name, each in addresses if each == address), f"{address.host}:{address.port}")
