"""`haop move`: replace this cluster by another one that has all of its data; or move back.

The new cluster begins as a copy that keeps replicating. Writes stop only from the clean shutdown of the old primary,
whose last WAL record the new one must have, until the new one is promoted. The old cluster is kept, and cannot start.
"""

from collections.abc import Callable, Sequence
from contextlib import ExitStack, nullcontext

from haop.application import database_service
from haop.cluster import Cluster
from haop.cluster.feature import stop_features
from haop.endpoint import network
from haop.engines import work
from haop.engines.base import Replaceable
from haop.errors import HaopError, Refused
from haop.model.config.spec import slot_of
from haop.model.lsn import Lsn
from haop.model.service import State
from haop.move import adopted_service, image, services
from haop.move.checks import primary_of, require_destination, require_target
from haop.move.stage import Stage, stage_of
from haop.operations import outage, render, status, up
from haop.operations.apply import apply
from haop.postgres import examine
from haop.postgres.connection import connected
from haop.project import CONFIG, guard_hold, intent, moved
from haop.project.audit import audited
from haop.runtimes.hosts import ssh
from haop.runtimes.hosts.runtime import HostsRuntime
from haop.state.core import replacement
from haop.state.core.move import Arrival, Departure
from haop.system.progress import Progress
from haop.system.tolerance import tolerated


def move(old: Cluster, new: Cluster, progress: Progress, confirm: Callable[[], None]) -> status.Assessment:
    """Replace the old cluster by the new one. Safe to repeat after a failure.

    Args:
        old: the source, which accepts writes until the new one is ready.
        new: the target: empty, a copy of the source, or the source of an earlier move.
        progress: reports each step.
        confirm: called before writes stop; if it refuses, a repeated move continues from the copy.

    Raises:
        Refused: not confirmed, or one of the clusters cannot take part in a move.
        NoPrimary: the old cluster has no primary.
        HaopError: a step failed; the hint says what to do.
    """
    with ExitStack() as stopped:
        return _move(
            old, new, progress, confirm, lambda: stopped.enter_context(_Outage(old, new, progress).ended_on_error())
        )


class _Outage(outage.Outage):
    """Until the departure is recorded nothing is promoted, and the old cluster starts again; then only the new one."""

    def __init__(self, old: Cluster, new: Cluster, progress: Progress) -> None:
        super().__init__(old, progress, outage.stopped_routes(old))
        self._old, self._new = old, new

    @property
    def _stage(self) -> Stage:
        return stage_of(self.project, self._new.project)

    def cause(self) -> str | None:
        if self._stage is Stage.DEPARTED:
            return next(iter(outage.causes(self._new)), None)
        if self._stage is Stage.STOPPING:
            return super().cause() or "its address may lead to the copy"
        return super().cause()

    def start(self) -> None:
        if self._stage is Stage.DEPARTED:
            move(self._old, self._new, self.progress, lambda: None)
        else:
            super().start()

    def result(self) -> str:
        serving = self._new if self._stage is Stage.DEPARTED else self._old
        return f"{super().result()}, in {serving.project.root}"

    def remedy(self) -> str:
        old, new = self.project.root, self._new.project.root
        if self._stage is not Stage.DEPARTED:
            command = f"haop -C {old} up"
        elif self._new.project.spec.hosts:
            command = f"haop -C {old} move {new}"
        else:
            command = f"haop -C {new} move --back"
        return f"remove the cause, then: {command}"


def _move(
    old: Cluster, new: Cluster, progress: Progress, confirm: Callable[[], None], before_stop: Callable[[], None]
) -> status.Assessment:
    # Without its own event, the new cluster's notifier would report the promotion as a failover.
    with audited(old.project, "move") as outcome, audited(new.project, "move") as arrival:
        outcome.detail, arrival.detail = f"to {new.project.root}", f"from {old.project.root}"
        if stage_of(old.project, new.project) is not Stage.DEPARTED:
            _hand_over(old, new, progress, confirm, before_stop)
        departure = moved.departure(old.project)
        assert departure
        require_destination(old, new.project.root)
        if not new.engine.observe().primary:
            _promote(old, new, Lsn.parse(departure.last), progress)
    services.stop(old)
    replacement.begin(new.project, "move")
    moved.set_departure(new.project, None)
    moved.set_arrival(new.project, None)
    return up.up(new, progress, lambda _plan: True)


def unfenceable_reason(cluster: Cluster) -> str | None:
    """Why the abandoned cluster cannot be fenced, or None if haop can keep it from accepting writes.

    Raises:
        Refused: the cluster is accepting writes.
    """
    observed, root = cluster.engine.observe(), cluster.project.root
    if observed.primary:
        hint = f"move back with its writes: haop move --back; or stop it: haop -C {root} down"
        raise Refused(f"the cluster in {root} accepts writes", hint=hint)
    if unreachable := [node.name for node in observed.nodes if node.service.state is State.UNKNOWN]:
        return f"the hosts of {', '.join(unreachable)} do not answer"
    return _engine(cluster).unsealable_reason()


def reinstate(old: Cluster, new: Cluster | None, progress: Progress, *, assume_fenced: bool) -> status.Assessment:
    """Put the source of a move back into service, without the writes of its successor.

    Args:
        old: the cluster to reinstate.
        new: its successor, if its folder still exists.
        progress: reports each step.
        assume_fenced: the operator has confirmed that the successor will never accept writes.

    Raises:
        HaopError: the successor could not be fenced, and `assume_fenced` is false.
    """
    departure = moved.departure(old.project) or (moved.departure(new.project) if new else None)
    assert departure, "one has moved to the other"
    if new:
        with tolerated(f"the cluster in {new.project.root} was not fenced") if assume_fenced else nullcontext():
            _engine(new).seal()
        services.stop(new)
        services.begin_offsite_line(new, old)
        moved.set_departure(new.project, Departure(str(old.project.root), departure.primary, departure.last))
    if moved.arrival(old.project):  # it has followed its successor since, and has some of its writes
        _engine(old).take_over(Lsn.parse(departure.last), progress)
    else:
        intent.begin(old.project, "move", departure.primary)  # `up` makes that node the primary again
    replacement.begin(old.project, replacement.MOVE_BACK, are_older=True)
    moved.set_arrival(old.project, None)
    moved.set_departure(old.project, None)
    return up.up(old, progress, lambda _plan: True)


def uncopied_slots(old: Cluster) -> Sequence[str]:
    """The replication slots that haop did not create, which the new cluster will not have."""
    spec, observed = old.project.spec, old.engine.observe()
    known = {node.slot for node in spec.nodes} | {*map(slot_of, spec.hosts.followers)}
    known |= {slot for sidecar in spec.sidecars.values() for slot in sidecar.slots}
    return [slot.name for slot in observed.primary.server.slots if slot.name not in known] if observed.primary else []


def interruption_message(old: Cluster, new: Cluster) -> str:
    """The message after Ctrl-C: which cluster accepts writes, and how to complete the move."""
    writable = next((each.project.root for each in (old, new) if each.engine.observe().primary), None)
    state = f"the cluster in {writable} accepts writes" if writable else "writes are stopped"
    return f"{state}; to complete the move, repeat the same command"


def _engine(cluster: Cluster) -> Replaceable:
    if not isinstance(cluster.engine, Replaceable):
        raise Refused(f"{cluster.project.root}: its engine cannot be moved", hint="move the data with pg_dump")
    return cluster.engine


def _hand_over(
    old: Cluster, new: Cluster, progress: Progress, confirm: Callable[[], None], before_stop: Callable[[], None]
) -> None:
    """Clone the old cluster into the new one, then stop the old one permanently: up to `Stage.DEPARTED`."""
    old_engine, new_engine, runtime = _engine(old), _engine(new), new.runtime
    if stage_of(old.project, new.project) is Stage.STOPPING:
        # An earlier move was interrupted while it stopped the nodes.
        up.up(old, progress, lambda _plan: True, declarations=False)
    primary = primary_of(old)
    endpoint = old.runtime.endpoint(primary)
    require_target(new, endpoint)
    if stage_of(old.project, new.project) is Stage.COPYING:
        _stop_edited_copy(new, progress)
    image.keep_settings(old, primary)
    with runtime.reverse_tunnel(endpoint) as reachable:
        moved.set_arrival(new.project, Arrival(str(old.project.root), reachable.host, reachable.port))
        render.write_stack(new, progress, is_urgent=True)  # a cluster that has moved refuses `haop render`
        apply(new, progress, new.engine.services())
        _admit(old, new)
        new_engine.follow(progress)
        services.begin_offsite_line(old, new)
        _require_same_collations(new)
        adopted_service.rehearse(old, new, progress)
        network.rehearse(new, progress)
        confirm()
        with guard_hold.hold(old.project):
            if primary_of(old) != primary:
                raise HaopError("the primary has changed meanwhile", hint="repeat the same command")
            with progress.step("checkpoint; the new cluster catches up"):
                new_engine.await_final_record(work.prepare_hand_over(old.runtime, primary, old.accounts.admin))
            before_stop()
            stop_features(old)
            guard_hold.pause(old.project, None, guard_hold.REPLACING)
        intent.begin(old.project, "move", primary)
        try:
            database_service.lead_to(new, progress)
            network.take_over(old, new, progress)
            last = old_engine.retire(progress)
            new_engine.await_final_record(last)
        except HaopError as error:
            hint = "nothing was promoted; remove the cause, then repeat the command"
            raise HaopError(f"the move failed: {error.message}", hint=hint) from error
        moved.set_departure(old.project, Departure(str(new.project.root), primary, str(last)))


def _promote(old: Cluster, new: Cluster, last: Lsn, progress: Progress) -> None:
    """Fence the old cluster, which has departed, and let the new one take the writes."""
    if old.engine.observe().primary:
        moved.set_departure(old.project, None)  # it was started again; clients may have written since
        raise HaopError(f"the cluster in {old.project.root} accepts writes again", hint="repeat the command")
    _engine(old).seal()
    intent.clear(old.project)
    moved.set_departure(new.project, None)  # before promotion: both must never be marked as moved
    _engine(new).take_over(last, progress)


def _stop_edited_copy(new: Cluster, progress: Progress) -> None:
    """Apply what the operator has changed since an earlier attempt, while a restart of the nodes costs no client."""
    if new.project.spec.hosts and render.check(new.project, new.stack()).stale:
        new.runtime.check_programs(new.settings(), progress.step)
        with progress.step(f"stop the copy, whose {CONFIG} has changed"):
            for node in new.project.spec.nodes:
                new.runtime.stop(node.name)


def _admit(old: Cluster, new: Cluster) -> None:
    """Let the copy connect. Containers reach a host that is this machine from their own network, others through NAT."""
    if not isinstance(old.runtime, HostsRuntime) or not (hosts := old.project.spec.hosts):
        return
    addresses = {address for host in hosts.machines for address in ssh.resolved(host.address)}
    if new.deployment.has_service_network and ssh.routed(addresses) & addresses:
        old.runtime.admit(new.runtime.containers(new.project.spec.nodes[0].name).subnets(new.project.spec.name))
    else:
        old.runtime.admit()


def _require_same_collations(new: Cluster) -> None:
    """Refuse servers that sort text differently: every index on text that was copied would be wrong."""
    standby = new.engine.observe().standbys[0]
    with connected(standby.endpoint, new.accounts.admin) as connection:
        if differing := examine.differing_collations(connection):
            hint = f"use the old image ([compose] image in {new.project.root / CONFIG}), or move the data with pg_dump"
            raise Refused(f"the new servers sort text differently: {', '.join(sorted(differing))}", hint=hint)
