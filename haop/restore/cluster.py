"""Takes a cluster that has data back to an earlier state, and keeps its present data."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace

from haop.backup import repository
from haop.backup.recovery import Recovery
from haop.backup.service import BackupService
from haop.core.cluster import Cluster
from haop.core.cluster.feature import prepare_replacement
from haop.core.engines.base import Distributed
from haop.core.engines.nodes import observe_after_stall
from haop.core.operations import declared, outage, status, up, up_steps
from haop.core.project import Project, guard_hold
from haop.core.project.audit import audited
from haop.core.state.records import pairing, replacement
from haop.core.state.records.begun_restore import BegunRestore
from haop.errors import HaopError, NoPrimary, Refused
from haop.model.hint import Hint
from haop.model.service import State
from haop.model.status import ClusterStatus
from haop.restore import application, install, old_data, sequences
from haop.restore.access import trial
from haop.restore.access.review import Review
from haop.restore.install import Destination, report_remarks, report_unlogged
from haop.restore.outcome import Check
from haop.restore.preflight import Preflight
from haop.restore.request import ClusterRequest, Source
from haop.steps.protect import swap
from haop.steps.protect.runtime import ContainerRuntime
from haop.system.dialogue import Operator, on_interrupt
from haop.system.progress import Progress
from haop.system.tolerance import tolerated

COMMAND = "restore"  # The record of the replacement has this name.


@dataclass(frozen=True, slots=True)
class Plan:
    """The plan of a restore."""

    source: Source
    recovery: Recovery
    node: str  # the primary with the restored data
    follower: str | None = None  # on another machine
    keeps_sequences: bool = False
    skips_ids: bool = False  # in place of that, because the present sequences cannot be read

    def __str__(self) -> str:
        choice, container = self.recovery.choice, self.recovery.service.cluster.project.spec.container
        where = (
            f"into {container}, which stops meanwhile"
            if container
            else f"on {self.node}, and clone the other nodes again"
        )
        return (
            f"restore {choice.summary}, from backup {choice.backup.id}, {where}; "
            "what was written since then is no longer in the database"
            + ("; the sequences keep their highest values" if self.keeps_sequences else "")
            + (f"; {sequences.SKIPPED}" if self.skips_ids else "")
        ) + (f"; the follower {self.follower} keeps its newer data until you rebuild it" if self.follower else "")


def plan(cluster: Cluster, request: ClusterRequest, checks: Preflight, operator: Operator) -> Plan:
    """Plan a restore of the whole cluster: choose the backup and the node, read the WAL, and check; changes nothing.

    Raises:
        Refused: there are no backups, or the target cannot be reached.
        NoPrimary: there is no primary.
    """
    BackupService.of(cluster, running=False)
    declared.check(cluster)
    up.require_startable(cluster)
    require_hosts(cluster, despite_lost=True)
    cluster.runtime.check_image()
    if not (primary := _node_with_data(cluster, cluster.engine.observe())):
        hint = Hint(
            "start it: haop up; if all data are lost: haop down --volumes, then haop restore cluster",
            "restore",
            "up",
        )
        raise NoPrimary("no primary whose data could be replaced", hint=hint)
    source = request.source
    recovery = Recovery.plan_for_running(cluster, source.target, operator, accept_loss=source.accept_loss)
    node = node_to_restore(recovery.service, primary)
    report_remarks(recovery, checks, operator)
    report_unlogged(cluster, "after a restore", checks, operator)
    checks.check_plan(cluster, recovery, node)
    if request.dry_run:  # the restore itself compares the data that it recovers, before it stops a server
        checks.run(Check.ACCESS, lambda: Review(cluster, recovery).of_plan(operator))
    planned = Plan(source, recovery, node, pairing.follower_of(cluster.project.records))
    return _with_sequences(cluster, planned, request, operator)


def restore(cluster: Cluster, planned: Plan, checks: Preflight, operator: Operator) -> status.Assessment:
    """Ask for confirmation, replace the cluster's data, and observe the application. Return the cluster's status."""
    if not operator.assumes_yes:
        operator.remark(f"{str(planned)[0].upper()}{str(planned)[1:]}.")
        operator.confirm_name("This replaces the data of the whole cluster.", cluster.project.spec.name)
    checks.acknowledge()
    shown = planned.recovery.remarks
    restoring, before = ClusterRestore(cluster, planned, checks, operator), application.running(cluster, checks)
    with on_interrupt(operator.caution, lambda: restoring.interrupted), restoring.staged():
        restoring.activate()
        assessment = restoring.start(operator.consent)
    report_remarks(planned.recovery, checks, operator, shown=shown)
    if removal := old_data.removal(cluster, planned.node, restoring.moved):
        checks.note(removal)
    if planned.skips_ids and planned.recovery.has_sequences:
        checks.note(sequences.SKIPPED)
    checks.run(Check.LOGIN, lambda: trial.of_application(cluster, operator))
    if before and assessment.status.primary:
        application.verify(before, checks, operator)
    return assessment


def is_interrupted(project: Project) -> bool:
    """Return whether an earlier call has begun to replace the data, and has not started the cluster to its end."""
    record = replacement.pending(project)
    return bool(record and record.is_interrupted and record.by in {COMMAND, replacement.FROM_BACKUP})


def go_on(cluster: Cluster, begun: BegunRestore, checks: Preflight, operator: Operator) -> status.Assessment:
    """Start and verify the data that an interrupted call has activated. Return the cluster's status."""
    before = application.running(cluster, checks)
    install.take_over(cluster.project, checks, operator)
    assessment = install.start_earlier_data(cluster, checks, operator)
    if removal := old_data.removal(cluster, begun.node, begun.moved):
        checks.note(removal)
    if before and assessment.status.primary:
        application.verify(before, checks, operator)
    return assessment


def start_interrupted(cluster: Cluster, operator: Operator) -> None:
    """Start the cluster that an interrupted restore has stopped, because a new restore needs its primary."""
    if cluster.engine.observe().primary:
        return
    operator.confirm("An earlier restore was interrupted. Start the cluster first?")
    with tolerated("the cluster did not start"):  # A single node's data can be replaced all the same.
        up.up(cluster, operator, operator.consent)


def _with_sequences(cluster: Cluster, planned: Plan, request: ClusterRequest, operator: Operator) -> Plan:
    """Return the plan with what becomes of the sequences. Unless the operator declines, no id is issued twice."""
    if request.keeps_sequences is False:
        return planned
    survey = sequences.survey(cluster, is_required=bool(request.keeps_sequences))
    if survey.problem:
        operator.caution(f"the present sequences cannot be read ({survey.problem}), so {sequences.SKIPPED}")
    return replace(planned, keeps_sequences=bool(survey.databases), skips_ids=bool(survey.problem))


def _node_with_data(cluster: Cluster, observed: ClusterStatus) -> str | None:
    """Return the node whose data a restore replaces: the primary, or the only node, whatever its state."""
    if len(nodes := cluster.project.spec.nodes) == 1:
        return nodes[0].name
    return observed.primary.name if observed.primary else None


def require_hosts(cluster: Cluster, *, despite_lost: bool = False) -> list[str]:
    """Refuse while the state of a node is unknown: the node could keep running with its old data.

    With `despite_lost`, nodes that the replication engine has lost, too, are not refused but returned.
    """
    states = {node.name: cluster.runtime.state(node.name) for node in cluster.project.spec.nodes}
    unknown = [name for name, found in states.items() if found.state is State.UNKNOWN]
    for name in unknown:
        if not (despite_lost and isinstance(cluster.engine, Distributed) and cluster.engine.has_lost(name)):
            wait = "if its machine has just failed, repeat the command in half a minute; " if despite_lost else ""
            hint = Hint(f"{wait}if it is gone for good, remove its node from haop.toml, then: haop up --prune", "up")
            raise Refused(f"the state of {name} is unknown: {states[name].remark}", hint=hint)
    return unknown


def node_to_restore(service: BackupService, primary: str) -> str:
    """Return the node that gets the restored data: one on the repository's host, else the primary.

    A node on that host saves a transfer.
    """
    spec = service.cluster.project.spec
    here = [node.name for node in spec.nodes if spec.hosts and node.host == spec.host_of(service.name)]
    return here[0] if here and primary not in here else primary


class ClusterRestore:
    """One restore of the whole cluster."""

    def __init__(self, cluster: Cluster, planned: Plan, checks: Preflight, progress: Progress) -> None:
        self._cluster, self._plan, self._checks, self._progress = cluster, planned, checks, progress
        self._is_stopping = self._is_placed = False
        self._lost: list[str] = []  # the nodes that may return with the old data
        self._watch, self._hold = ExitStack(), ExitStack()
        self.moved: tuple[str, str] | None = None  # the node and the folder of the old data, if the engine knows them
        recovery = planned.recovery
        # The archive may not have seen the latest promotion.
        nodes = cluster.engine.observe().reachable
        self._highest = max(recovery.repository.highest, *(each.server.timeline for each in nodes), 1)
        self._before = recovery.repository.history
        end = max([recovery.repository.last_segment[0], *(each.server.lsn for each in nodes)])
        self._destination = Destination(
            cluster=cluster,
            node=planned.node,
            source=planned.source,
            note=repository.restore_note(self._before, end, self._before.writer),
            command=COMMAND,
            skips_ids=planned.skips_ids,
        )

    @contextmanager
    def staged(self) -> Iterator[None]:
        """Recover a backup while the cluster runs. The block calls `activate`, and then `start`.

        Raises:
            HaopError: the recovery failed, and nothing was changed.
        """
        recovery = self._plan.recovery
        with self._watch, audited(self._cluster.project, "restore", node=self._plan.node) as outcome, self._hold:
            recovery.repository = replace(recovery.repository, highest=self._highest)
            install.stage(recovery, self._destination, self._checks, self._progress)
            outcome.detail = recovery.choice.summary
            yield

    def prepare(self) -> None:
        """Do the slow part of `activate` while the cluster runs. No job can reach the recovered data afterwards."""
        if isinstance(self._cluster.runtime, ContainerRuntime):
            with self._progress.step("move the recovered data beside the present ones"):
                swap.prepare(self._cluster.runtime)

    def activate(self) -> None:
        """Put the recovered data in place of the current ones. Only a protected container runs afterwards."""
        self._hold.enter_context(guard_hold.hold_until_primary(self._cluster.project))
        with self._switching(self._highest, self._watch) as primary:
            self.moved = install.activate(self._plan.recovery, self._destination, self._checks, primary)
        self._record_undone_time(self._before.timeline)

    def start(
        self, consent: up_steps.Consent, on_writable: Callable[[Cluster], None] | None = None
    ) -> status.Assessment:
        """Start the cluster on the activated data. After an error, `haop up` has to complete that."""
        assessment = up.up(self._cluster, self._progress, consent, on_writable=on_writable)
        if (now := assessment.status.primary) and now.name in self._lost:
            message = f"{now.name} has returned meanwhile with the old data, and is the primary"
            raise HaopError(message, hint="repeat the command")
        return assessment

    @property
    def is_unchanged(self) -> bool:
        """Whether the cluster certainly has its own data still."""
        return not self._is_stopping or not (self._is_placed or replacement.pending(self._cluster.project))

    @contextmanager
    def _switching(self, highest: int, watch: ExitStack) -> Iterator[str]:
        """Refuse if the roles have changed during the recovery; else yield the primary, which the block must stop."""
        cluster, node, recovery = self._cluster, self._plan.node, self._plan.recovery
        observed = observe_after_stall(cluster.engine.observe)
        primary = _node_with_data(cluster, observed)
        if (
            not primary
            or node_to_restore(recovery.service, primary) != node
            or any(each.server.timeline > highest for each in observed.primaries)
        ):
            hint = "repeat the command once there is a primary: haop status"
            problem = "another node is the primary now" if primary else "there is no longer a primary"
            raise Refused(f"{problem}; nothing was changed", hint=hint)
        self._lost = require_hosts(cluster, despite_lost=True)
        prepare_replacement(cluster)
        stopped = "all nodes; their" if len(observed.nodes) > 1 else f"{node}; its"
        with ExitStack() as until_stopped:
            if self._plan.keeps_sequences:
                recovery.warnings += until_stopped.enter_context(sequences.kept(cluster, node, self._progress))
            watch.enter_context(_Outage(cluster, self._progress, highest).ended_on_error())
            with self._progress.step(f"stop {stopped} data are kept until the new ones are complete"):
                self._is_stopping = True
                yield primary
                self._is_placed = True

    def _record_undone_time(self, timeline: int) -> None:
        """The history file has the time at which the recovery ended, but the old data were in use until now."""
        choice = self._plan.recovery.choice
        with tolerated("the backups have no record of the time that this restore undoes"):  # the disk may be full
            for service in BackupService.all_of(self._cluster):
                service.run("undone", f"{(choice.commit or choice.backup.ended).timestamp():.6f}", str(timeline))

    @property
    def interrupted(self) -> str:
        """The message for an operator who pressed Ctrl-C."""
        if self.is_unchanged:
            return "nothing was changed"
        runtime = self._cluster.runtime
        replacing = not runtime.data or runtime.data.replacing(self._plan.node)
        if not (self._is_placed or replacing):
            return "the cluster still has its data; to start the nodes again: haop up"
        return "the restored data are in place; to start the cluster with them: haop up"


class _Outage(outage.Outage):
    def __init__(self, cluster: Cluster, progress: Progress, highest_timeline: int) -> None:
        super().__init__(cluster, progress, outage.stopped_routes(cluster))
        self._highest_timeline = highest_timeline

    def result(self) -> str:
        cluster = self.cluster
        if cluster.project.spec.hosts or not (primary := cluster.engine.observe().primary):
            return f"{super().result()}; check whether it has the restored data"  # any start there may begin a timeline
        is_restored = primary.server.timeline > self._highest_timeline
        return f"{super().result()}, with {'the restored data' if is_restored else 'the data that it had'}"
