"""`haop move`: replace this cluster by another one that has all of its data; or move back.

The new cluster begins as a standby of the old one. Writes stop only from the clean shutdown of the old primary,
whose last WAL record the new one must have, until the new one is promoted. The old cluster is kept, and cannot start.
"""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager

from haop.addons.endpoint import network
from haop.application import database_service
from haop.backup.files import setup as file_backup
from haop.clients.postgres import examine
from haop.clients.postgres.connection import connected
from haop.core.cluster import Cluster
from haop.core.cluster.feature import stop_features
from haop.core.engines import work
from haop.core.operations import outage, render, status, up
from haop.core.operations.apply import apply
from haop.core.project import CONFIG, guard_hold, intent, moved
from haop.core.project.audit import audited
from haop.core.runtimes.hosts import ssh
from haop.core.runtimes.hosts.runtime import HostsRuntime
from haop.core.state.records import replacement
from haop.core.state.records.failover import PAUSE_REPLACING
from haop.core.state.records.move import Arrival, Departure
from haop.errors import HaopError, Refused
from haop.model.lsn import Lsn
from haop.model.service import Endpoint
from haop.steps.move import adopted_service, checks, image, services
from haop.steps.move.checks import primary_of, require_destination, require_target
from haop.steps.move.stage import Stage, stage_of
from haop.system.progress import Progress


def move(old: Cluster, new: Cluster, progress: Progress, confirm: Callable[[], None]) -> status.Assessment:
    """Replace the old cluster by the new one. Safe to repeat after a failure.

    Args:
        old: the source, which accepts writes until the new one is ready.
        new: the target: empty, a standby of the source, or the source of an earlier move.
        progress: reports each step.
        confirm: called before writes stop; if it refuses, a repeated move continues with that standby.

    Raises:
        Refused: not confirmed, or one of the clusters cannot take part in a move.
        NoPrimary: the old cluster has no primary.
        HaopError: a step failed; the hint says what to do.
    """
    return _Move(old, new, progress).run(confirm)


def interruption_message(old: Cluster, new: Cluster) -> str:
    """Return the message after Ctrl-C: which cluster accepts writes, and how to complete the move."""
    writable = next((each.project.root for each in (old, new) if each.engine.observe().primary), None)
    state = f"the cluster in {writable} accepts writes" if writable else "writes are stopped"
    return f"{state}; to complete the move, repeat the same command"


class _Move:
    """The steps of a move. `run` has their order, and the write with which each `Stage` begins."""

    def __init__(self, old: Cluster, new: Cluster, progress: Progress) -> None:
        self._old, self._new, self._progress = old, new, progress

    def run(self, confirm: Callable[[], None]) -> status.Assessment:
        """Carry out the move, or the rest of an interrupted one, and return the status of the new cluster."""
        with ExitStack() as until_the_end:
            with self._audited():
                if self._stage() is not Stage.DEPARTED:
                    primary, endpoint = self._prepare()
                    with self._new.runtime.reverse_tunnel(endpoint) as reachable:
                        self._record_copying(reachable)
                        self._clone()
                        self._rehearse()
                        confirm()
                        with guard_hold.hold(self._old.project):
                            self._catch_up(primary)
                            until_the_end.enter_context(_Outage(self._old, self._new, self._progress).ended_on_error())
                            self._stop_services()
                        self._record_stopping(primary)
                        last = self._stop_writes()
                        self._record_departed(primary, last)
                self._promote()
            return self._start_new_cluster()

    @contextmanager
    def _audited(self) -> Iterator[None]:
        """Record the block in the audit trails of both clusters."""
        old, new = self._old.project, self._new.project
        # Without its own event, the new cluster's notifier would report the promotion as a failover.
        with audited(old, "move") as outcome, audited(new, "move") as arrival:
            outcome.detail, arrival.detail = f"to {new.root}", f"from {old.root}"
            yield

    def _stage(self) -> Stage:
        return stage_of(self._old.project, self._new.project)

    def _prepare(self) -> tuple[str, Endpoint]:
        """Check both clusters, tidy up after an earlier attempt, and return the old primary with its address."""
        old, new = self._old, self._new
        for cluster in (old, new):
            checks.movable_engine(cluster)  # refuses before anything changes
        if self._stage() is Stage.STOPPING:  # an earlier move was interrupted while it stopped the nodes
            up.up(old, self._progress, lambda _plan: True, declarations=False)
        primary = primary_of(old)
        endpoint = old.runtime.endpoint(primary)
        require_target(new, endpoint)
        if self._stage() is Stage.COPYING:
            _stop_edited_clone(new, self._progress)
        image.save_initial_settings(old, primary)
        return primary, endpoint

    def _record_copying(self, source: Endpoint) -> None:
        moved.set_arrival(self._new.project, Arrival(str(self._old.project.root), source.host, source.port))

    def _clone(self) -> None:
        """Start the new cluster as a standby of the old one."""
        old, new, progress = self._old, self._new, self._progress
        render.write_stack(new, progress, is_urgent=True)  # a cluster that has moved refuses `haop render`
        apply(new, progress, new.engine.services())
        _admit_standby_cluster(old, new)
        checks.movable_engine(new).follow(progress)
        services.begin_offsite_lineage(old, new)

    def _rehearse(self) -> None:
        """Verify that the new cluster can serve the clients, while the old one still does."""
        _require_same_collations(self._new)
        adopted_service.rehearse(self._old, self._new, self._progress)
        network.rehearse(self._new, self._progress)

    def _catch_up(self, primary: str) -> None:
        """Make a checkpoint on the old primary, and wait until the new cluster has it, so that the outage is short."""
        old = self._old
        if primary_of(old) != primary:
            raise HaopError("the primary has changed meanwhile", hint="repeat the same command")
        with self._progress.step("checkpoint; the new cluster catches up"):
            checks.movable_engine(self._new).await_final_record(
                work.prepare_hand_over(old.runtime, primary, old.accounts.admin)
            )

    def _stop_services(self) -> None:
        """Stop the old cluster's features, and pause its guard."""
        stop_features(self._old)
        guard_hold.pause(self._old.project, None, PAUSE_REPLACING)

    def _record_stopping(self, primary: str) -> None:
        intent.begin(self._old.project, "move", primary)

    def _stop_writes(self) -> Lsn:
        """Lead the clients to the new cluster, stop the old one, and return its last record once that has arrived."""
        try:
            database_service.point_at_cluster(self._new, self._progress)
            network.take_over(self._old, self._new, self._progress)
            last = checks.movable_engine(self._old).retire(self._progress)
            checks.movable_engine(self._new).await_final_record(last)
        except HaopError as error:
            hint = "nothing was promoted; remove the cause, then repeat the command"
            raise HaopError(f"the move failed: {error.message}", hint=hint) from error
        return last

    def _record_departed(self, primary: str, last: Lsn) -> None:
        moved.set_departure(self._old.project, Departure(str(self._new.project.root), primary, str(last)))

    def _promote(self) -> None:
        """Fence the old cluster, which has departed, and promote the new one unless it has a primary."""
        old, new = self._old, self._new
        departure = moved.departure(old.project)
        assert departure
        require_destination(old, new.project.root)
        if new.engine.observe().primary:
            return
        last = Lsn.parse(departure.last)
        if old.engine.observe().primary:
            moved.set_departure(old.project, None)  # it was started again; clients may have written since
            raise HaopError(f"the cluster in {old.project.root} accepts writes again", hint="repeat the command")
        checks.movable_engine(old).seal()
        intent.clear(old.project)
        moved.set_departure(new.project, None)  # before promotion: both must never be marked as moved
        checks.movable_engine(new).take_over(last, self._progress)

    def _start_new_cluster(self) -> status.Assessment:
        """Stop the old cluster's remaining services, and start all of the new one as `haop up` does."""
        services.stop_sidecars(self._old)
        file_backup.hand_over(self._old.project, self._new.project)
        replacement.begin(self._new.project, "move")
        moved.set_departure(self._new.project, None)
        moved.set_arrival(self._new.project, None)
        return up.up(self._new, self._progress, lambda _plan: True)


class _Outage(outage.Outage):
    """Ends the outage of a failed move: starts the old cluster or, once its departure is recorded, the new one."""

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


def _stop_edited_clone(new: Cluster, progress: Progress) -> None:
    """Stop the new cluster's nodes if their configuration was edited since an earlier attempt.

    Their restart applies the edit while it affects no client.
    """
    if new.project.spec.hosts and render.check(new.project, new.stack()).stale:
        new.runtime.check_programs(new.settings(), progress.step)
        with progress.step(f"stop the copy, whose {CONFIG} has changed"):
            for node in new.project.spec.nodes:
                new.runtime.stop(node.name)


def _admit_standby_cluster(old: Cluster, new: Cluster) -> None:
    """Let the new cluster connect to an old cluster over hosts.

    Containers reach a host that is this machine from their own network, and other hosts through NAT.
    """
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
