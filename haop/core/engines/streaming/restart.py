"""`haop restart`: in place, or one node after the other, with no outage except that of a switchover."""

from collections.abc import Collection

from haop.clients.postgres import settings
from haop.core.engines import work
from haop.core.engines.base import REJOIN_SECONDS, EventCallback, ignore_event
from haop.core.engines.nodes import verify_replay
from haop.core.engines.streaming.following import await_streaming
from haop.core.engines.streaming.members import Members
from haop.core.engines.streaming.shutdown import stop_cleanly
from haop.core.engines.streaming.switchover import Switchover
from haop.core.project import claims, guard_hold
from haop.core.project.audit import record
from haop.errors import NodeEnded, PrimaryChanged, Refused
from haop.model import external_files
from haop.model.hint import Hint, only_up
from haop.model.service import State
from haop.model.settings import PendingSetting, Restarts
from haop.model.status import ClusterStatus, Reachable, no_primary_error
from haop.system.progress import Progress
from haop.system.waiting import wait_until

_START_SECONDS = 300.0


def pending(members: Members, outdated: Collection[str] = ()) -> Restarts:
    """Return the settings and services that need a restart, on the nodes that answer.

    A standby cannot go below a limit that the primary keeps, as after ALTER SYSTEM, so no restart is due for that.
    """
    observed = members.observe()
    changes = {node.name: _pending_on(members, node.name) for node in observed.reachable}
    if primary := observed.primary:
        changing = {each.name for each in changes[primary.name]}
        kept = {(name, str(value)) for name, value in primary.server.limits if name not in changing}
        for node in observed.standbys:
            changes[node.name] = tuple(
                each for each in changes[node.name] if not (each.lowered and (each.name, each.current) in kept)
            )
    return Restarts(settings=changes, outdated=tuple(outdated))


def reload(members: Members, observed: ClusterStatus) -> None:
    """Reload every server whose configuration files have changed since it read them."""
    admin = members.accounts.admin
    stale = [node for node in observed.reachable if _is_stale(members, node.name)]
    changed = Restarts(settings={node.name: settings.reload_stale(node.endpoint, admin) for node in stale})
    if changed:
        record(members.project, "reload settings", "; ".join(changed.summary()))


def unblock(members: Members, observed: ClusterStatus, progress: Progress) -> None:
    """Restart standbys whose replay is paused because a setting is lower than on the primary."""
    for standby in observed.standbys:
        is_lower = observed.lower_limits(standby) or any(each.raised for each in _pending_on(members, standby.name))
        if is_lower and settings.replay_paused(standby.endpoint, members.accounts.admin):
            _restart(members, standby.name, progress)


def in_place(members: Members, name: str, progress: Progress, note: EventCallback) -> None:
    """Restart a node. A restart of the primary is an outage: no standby takes over.

    Raises:
        Refused: it is not running, or its standbys need a new setting before it.
        HaopError: it did not start again.
    """
    if (service := members.runtime.state(name)).state is not State.RUNNING:
        hint = Hint(f"clone it again: haop rebuild {name}", "rebuild") if service.needs_rebuild else only_up("start it")
        raise Refused(f"{name} is not running: {service.state}", hint=hint)
    is_primary = members.may_be_primary(name)
    if is_primary and (raised := [each for each in pending(members).of(name) if each.raised]):
        raise Refused(
            f"{name} is the primary, and would have higher settings than its standbys: {', '.join(map(str, raised))}",
            hint=Hint("restart the standbys first: haop restart --rolling", "restart"),
        )
    _restart(members, name, progress, note, is_primary=is_primary)


def all_in_place(members: Members, progress: Progress, note: EventCallback) -> None:
    """Restart every node: the standbys first, or the primary first if a setting must be lowered there first."""
    primary, observed = _primary(members), members.observe()
    standbys = [node.name for node in observed.standbys]
    primary_first = pending(members).primary_first(frozenset())
    order = [primary, *(node.name for node in observed.replaying)] if primary_first else [*standbys, primary]
    for name in order:
        _restart(members, name, progress, note, is_primary=name == primary)
        if name == primary:
            _verify_replay(members, frozenset(standbys))
    if pending(members).nodes:  # some settings were raised, others lowered: the lowered ones need a second restart
        _lower(members, progress, note)


def rolling(
    members: Members, progress: Progress, waiting: Restarts, only: frozenset[str] | None, note: EventCallback
) -> None:
    """Restart the standbys, switch over, restart the old primary; then lower settings, on the primary first.

    Args:
        members: of a healthy cluster.
        progress: reports each step.
        waiting: everything that needs a restart.
        only: the nodes to restart, with a switchover only if the primary is one of them; None: all.
        note: called with the events of the switchover, and of a restart of the primary.
    """
    nodes = frozenset(node.name for node in members.spec.nodes)
    if not waiting.primary_first(nodes):
        _restart_in_turn(members, progress, nodes if only is None else only, note)
    if pending(members).nodes:
        _lower(members, progress, note)


def _restart_in_turn(members: Members, progress: Progress, names: frozenset[str], note: EventCallback) -> None:
    """Restart delayed standbys last: they may then not stream for hours, and a switchover needs all to stream."""
    observed = members.observe()
    first = [node.name for node in observed.replaying or observed.standbys]
    for name in first:
        if name in names:
            _restart(members, name, progress)
    if (primary := _primary(members)) in names:
        await_streaming(members, frozenset(node.name for node in members.spec.nodes) - {primary}, REJOIN_SECONDS)
        Switchover(members, None, is_restart=True).run(progress, note)
    for standby in observed.standbys:
        if standby.name in names and standby.name not in first:
            _restart(members, standby.name, progress)


def _lower(members: Members, progress: Progress, note: EventCallback) -> None:
    """Apply lowered settings: a standby may have a lower value only after it has replayed the primary's change.

    A delayed standby is not restarted now.
    """
    primary = _primary(members)
    if pending(members).settings.get(primary):
        _restart(members, primary, progress, note, is_primary=True)
        _verify_replay(members, frozenset(node.name for node in members.spec.nodes) - {primary})
    replaying = {node.name for node in members.observe().replaying}
    for name in pending(members).nodes:
        if name in replaying:
            _restart(members, name, progress)


def _verify_replay(members: Members, standbys: frozenset[str]) -> None:
    verify_replay(members, await_streaming(members, standbys, REJOIN_SECONDS))


def _restart(
    members: Members, name: str, progress: Progress, note: EventCallback = ignore_event, *, is_primary: bool = False
) -> None:
    """Restart one node.

    Raises `PrimaryChanged` if a failover has given the node another role than the caller expects.
    """
    is_outdated = name in members.runtime.create(members.services(), progress.step)  # it may pull an image
    observed = members.observe()
    if is_outdated:
        external_files.require_own_data(members.spec, observed, {name})
    if not is_primary:
        with progress.step(f"restart {name}"):
            with claims.claim(members.project, [name]):
                if members.may_be_primary(name):
                    raise PrimaryChanged(name)
                _stop_and_start(members, name, progress, recreate=is_outdated)
            await_streaming(members, frozenset({name}), REJOIN_SECONDS)
        return
    with progress.step(f"restart {name}, the primary"):
        if isinstance(observed.node(name), Reachable):
            work.checkpoint(members.runtime, name, members.accounts.admin)
        with guard_hold.hold(members.project):
            if not members.may_be_primary(name):
                raise PrimaryChanged(_primary(members))
            note("stopping", name)
            _stop_and_start(members, name, progress, recreate=is_outdated)
            wait_until(
                lambda: _accepts_writes(members, name),
                deadline=_START_SECONDS,
                pause=0.02,
                waiting_for=f"{name} to accept writes",
                hint=f"haop logs --node {name}",
                progress=lambda: members.work(name),
            )
        followers = frozenset(standby.name for standby in observed.standbys if observed.streams(standby.name))
        await_streaming(members, followers, REJOIN_SECONDS)


def _accepts_writes(members: Members, name: str) -> bool:
    observed = members.observe()
    if (node := observed.node(name)).service.state is State.STOPPED:
        hint = Hint("fix the cause, for example a setting in haop.toml, then start it again: haop up", "up")
        raise NodeEnded(name, f"the primary {name} ended: {members.exit_reason(name)}", hint=hint)
    return node in observed.primaries


def _stop_and_start(members: Members, name: str, progress: Progress, *, recreate: bool) -> None:
    services = members.services()
    stop_cleanly(members, name)
    if recreate:
        members.runtime.create(services, progress.step)
    members.runtime.start(services[name])


def _primary(members: Members) -> str:
    observed = members.observe()
    if not observed.primary:
        raise no_primary_error(observed, "a restart needs one primary that answers", "see what to do: haop status")
    return observed.primary.name


def _pending_on(members: Members, name: str) -> tuple[PendingSetting, ...]:
    with members.connected(name) as connection:
        return settings.read_pending(connection)


def _is_stale(members: Members, name: str) -> bool:
    with members.connected(name) as connection:
        return settings.is_stale(connection)
