"""Takes a cluster that has data back to an earlier state, and keeps its present data."""

import shlex
from contextlib import ExitStack
from dataclasses import dataclass, replace
from itertools import takewhile
from typing import TYPE_CHECKING

from haop.backup import repository
from haop.backup.choice import Target
from haop.backup.recovery import Recovery
from haop.backup.service import BackupService
from haop.core.cluster import Cluster
from haop.core.cluster.feature import prepare_replacement
from haop.core.engines.base import Distributed
from haop.core.engines.nodes import observe_after_stall
from haop.core.operations import declared, outage, status, up, up_steps
from haop.core.project import guard_hold
from haop.core.project.audit import audited
from haop.core.state.records import pairing, replacement
from haop.errors import HaopError, NoPrimary, Refused
from haop.model.hint import Hint
from haop.model.service import State
from haop.model.status import ClusterStatus
from haop.restore import sequences
from haop.system.clock import SYSTEM_CLOCK
from haop.system.dialogue import Operator, on_interrupt
from haop.system.progress import Progress
from haop.system.tolerance import tolerated

if TYPE_CHECKING:
    from datetime import datetime


@dataclass(frozen=True, slots=True)
class Plan:
    """The plan of a restore."""

    recovery: Recovery
    node: str  # the primary with the restored data
    follower: str | None = None  # on another machine
    keeps_sequences: bool = False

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
        ) + (f"; the follower {self.follower} keeps its newer data until you rebuild it" if self.follower else "")


def plan(cluster: Cluster, target: Target, progress: Progress, *, accept_loss: bool = False) -> Plan:
    """Plan a restore of the whole cluster: choose the backup and the node, and read the WAL; changes nothing.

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
            "haop up, or haop failover; if all data are lost: haop down --volumes, then haop up --from-backup, which "
            "takes the same targets",
            "failover",
            "up",
        )
        raise NoPrimary("no primary whose data could be replaced", hint=hint)
    recovery = Recovery.plan_for_running(cluster, target, progress, accept_loss=accept_loss)
    return Plan(recovery, node_to_restore(recovery.service, primary), pairing.follower_of(cluster.project.records))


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


def with_sequences(cluster: Cluster, plan: Plan, operator: Operator, *, keep: bool | None) -> Plan:
    """Return the plan with the choice whether the sequences keep their highest values; warn if they go back.

    Without a choice in `keep`, a person at a terminal is asked; a script gets the sequences of the target.
    """
    if keep is False:
        return plan
    found = sequences.survey(cluster, is_required=bool(keep))
    if found.problem:
        operator.warn(
            f"the present sequences cannot be read ({found.problem}): {sequences.REISSUED}", sequences.SKIP_AHEAD
        )
    if not found.databases:
        return plan
    if keep is None and operator.can_answer and not operator.assumes_yes:
        operator.announce(f"If the sequences go back too, {sequences.REISSUED}.")
        keep = operator.agrees("Keep each sequence at its highest value?")
    elif keep is None:
        operator.warn(f"the sequences go back too: {sequences.REISSUED}", "to prevent that, add --keep-sequences")
    return replace(plan, keeps_sequences=bool(keep))


def restore_cluster(cluster: Cluster, plan: Plan, operator: Operator) -> tuple[status.Assessment, str | None]:
    """Ask for confirmation, then replace the cluster's data with a restore.

    Returns the cluster's status, and a line that says where the old data are.
    """
    if not operator.assumes_yes:
        operator.remark(f"{str(plan)[0].upper()}{str(plan)[1:]}.")
        operator.confirm_name("This replaces the data of the whole cluster.", cluster.project.spec.name)
    restoring = ClusterRestore(cluster, plan)
    with on_interrupt(operator.caution, lambda: restoring.interrupted):
        return restoring.run(operator, operator.consent), restoring.old_data


class ClusterRestore:
    """One restore of the whole cluster."""

    def __init__(self, cluster: Cluster, plan: Plan) -> None:
        self._cluster = cluster
        self._plan = plan
        self._replacing_since: datetime | None = None  # when the data directories began to be replaced
        self._placed = False
        self._old: tuple[str, str] | None = None

    def run(self, progress: Progress, consent: up_steps.Consent) -> status.Assessment:
        """Recover a backup while the cluster runs, replace the current data with it, and start the cluster.

        Raises:
            HaopError: the recovery failed, and nothing was changed; or `haop up` has to complete the start.
        """
        cluster, node, recovery = self._cluster, self._plan.node, self._plan.recovery
        before = recovery.repository.history
        with ExitStack() as watch, audited(cluster.project, "restore", node=node) as outcome:
            # The archive may not have seen the latest promotion.
            nodes = cluster.engine.observe().reachable
            highest = max(recovery.repository.highest, *(each.server.timeline for each in nodes), 1)
            recovery.repository = replace(recovery.repository, highest=highest)
            end = max([recovery.repository.last_segment[0], *(each.server.lsn for each in nodes)])
            recovery.stage(node, progress, "primary", repository.restore_note(before, end, before.writer))
            outcome.detail = recovery.choice.summary
            with guard_hold.hold_until_primary(cluster.project):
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
                lost = require_hosts(cluster, despite_lost=True)
                prepare_replacement(cluster)
                stopped = "all nodes; their" if len(observed.nodes) > 1 else f"{node}; its"
                with ExitStack() as until_stopped:
                    if self._plan.keeps_sequences:
                        recovery.warnings += until_stopped.enter_context(sequences.kept(cluster, node, progress))
                    watch.enter_context(_Outage(cluster, progress, highest).ended_on_error())
                    with progress.step(f"stop {stopped} data are kept until the new ones are complete"):
                        self._replacing_since = SYSTEM_CLOCK.now()
                        replacement.begin(cluster.project, "restore", are_older=True)
                        self._old = cluster.restorable().activate_restored_data(node, primary)
                        self._placed = True
                # The history file has the time at which the recovery ended, but the old data were in use until now.
                # The disk may be full.
                with tolerated("the backups have no record of the time that this restore undoes"):
                    since = recovery.choice.commit or recovery.choice.backup.ended
                    for service in BackupService.all_of(cluster):
                        service.run("undone", f"{since.timestamp():.6f}", str(before.timeline))
                assessment = up.up(cluster, progress, consent)
                if (now := assessment.status.primary) and now.name in lost:
                    raise HaopError(
                        f"{now.name} has returned meanwhile with the old data, and is the primary",
                        hint="repeat the command",
                    )
                return assessment

    @property
    def interrupted(self) -> str:
        """The message for an operator who pressed Ctrl-C."""
        if self._replacing_since is None or not (self._placed or replacement.pending(self._cluster.project)):
            return "nothing was changed"
        runtime = self._cluster.runtime
        replacing = not runtime.data or runtime.data.replacing(self._plan.node)
        if not (self._placed or replacing):
            return "the cluster still has its data; to start the nodes again: haop up"
        return "the restored data are in place; to start the cluster with them: haop up"

    @property
    def old_data(self) -> str | None:
        """A message that says where the old data are, and how to delete them."""
        if not (found := self._old or self._old_data_from_log()):
            return None
        (node, folder), spec = found, self._cluster.project.spec
        inside = f"docker exec {spec.name}-{node}-1 " if spec.deployment.in_containers else ""
        where = f"on host {spec.host_of(node)}: " if spec.hosts else ""
        return f"the old data are kept; to delete them: {where}{inside}rm -rf {shlex.quote(folder)}"

    def _old_data_from_log(self) -> tuple[str, str] | None:
        """Return the node and the folder of the old data, as the node logged it at startup."""
        lines = self._cluster.runtime.logs([self._plan.node], newest_first=True)
        since = takewhile(lambda line: self._replacing_since is not None and line.at >= self._replacing_since, lines)
        folders = (line.message.partition("those of before are in ")[2] for line in since if line.is_decision)
        return next(((self._plan.node, folder) for folder in folders if folder), None)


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
