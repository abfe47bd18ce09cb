"""The switch to another major version, the way back, and the deletion of the data that are no longer needed.

A clone on the primary's disk follows the primary until that has shut down. The clone is converted, and becomes the
node's data; the old data of all nodes are set aside. `record.py` has the phases, from which each function can resume.
"""

from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from datetime import datetime

from haop.backup.repository import local_time
from haop.clients.postgres import replication
from haop.core.cluster import Cluster, row_counters, sessions
from haop.core.cluster.feature import features, planned_stop, prepare_replacement, stop_features
from haop.core.engines.base import Upgradable
from haop.core.operations import outage, status, up, up_steps
from haop.core.operations.apply import apply
from haop.core.project import Project, data_version, guard_hold
from haop.core.project.audit import audited
from haop.core.state.records import replacement
from haop.core.state.records.failover import PAUSE_REPLACING
from haop.core.state.records.operations import TRENDS
from haop.errors import HaopError, Refused
from haop.model.hint import Hint
from haop.model.server import Role
from haop.model.service import Endpoint, State
from haop.system.clock import SYSTEM_CLOCK
from haop.system.progress import Progress
from haop.system.tolerance import tolerated
from haop.system.waiting import wait_until
from haop.upgrade import configuration, databases, jobs, records, rehearsal
from haop.upgrade.conversion import CLONE, Conversion
from haop.upgrade.records import Phase, UpgradeRecord

BACK = "upgrade --back"
_START_SECONDS = 300.0
_REPLAYED = """SELECT coalesce(bool_or(replay_lsn >= %s::pg_lsn), false), count(*)
    FROM pg_stat_replication WHERE application_name = %s"""


@dataclass(slots=True)
class Result:
    """A cluster after an upgrade, or after the return from one."""

    cluster: Cluster
    assessment: status.Assessment
    warnings: Sequence[str] = field(default_factory=list)
    outage_seconds: float | None = None  # None: the command that stopped the writes was interrupted


def upgrade(conversion: Conversion, progress: Progress, *, update_extensions: bool) -> Result:
    """Switch to the new version, after a rehearsal.

    Raises:
        HaopError: a step failed. Until the new primary starts, the cluster returns to the old version by itself.
    """
    conversion = rehearsal.refreshed_conversion(conversion, progress)
    old, new = conversion.old, conversion.new
    begun = UpgradeRecord(
        phase=Phase.SWITCHING,
        before=configuration.current(old.project.spec),
        after=configuration.current(new.project.spec),
        primary=conversion.node,
        by_dump=conversion.target.by_dump,
        ctype=conversion.target.ctype,
        identifier=conversion.source.identifier,
        update_extensions=update_extensions,
    )
    watch = _Outage(old, progress).ended_on_error()
    with ExitStack() as stopped, audited(old.project, "upgrade", node=conversion.node) as outcome:
        outcome.detail = f"from PostgreSQL {begun.before.postgres} to {begun.after.postgres}"
        try:
            stopped_at = _switch(conversion, begun, progress)
        except BaseException as error:
            if records.read(old.project):
                stopped.enter_context(watch)
                go_back(old.project, begun, progress)
            conversion.discard()
            if not isinstance(error, HaopError):
                raise
            hint = f"the cluster has PostgreSQL {begun.before.postgres}, and all writes; correct that, then repeat it"
            raise HaopError(f"the upgrade failed: {error.message}", hint=hint) from error
        stopped.enter_context(watch)
        begun = replace(begun, started_at=SYSTEM_CLOCK.now().isoformat(timespec="seconds"))
        begun = records.write(old.project, begun, Phase.STARTING)
        _start_primary(new, begun, progress)
        outage_seconds = SYSTEM_CLOCK.monotonic() - stopped_at
        outcome.detail += f"; no primary for {outage_seconds:.1f} s"
        return replace(_complete(new, begun, progress), outage_seconds=outage_seconds)


def resume(project: Project, begun: UpgradeRecord, progress: Progress) -> Result:
    """Complete an upgrade that was interrupted after the conversion."""
    new = configuration.cluster_with(project, begun.after)
    with _Outage(new, progress).ended_on_error(), audited(project, "upgrade", node=begun.primary) as outcome:
        outcome.detail = f"completed {begun.summary}"
        if begun.phase is Phase.STARTING:
            _exclude_others(new, progress)
            _configure(new, begun.primary, progress)
            _start_primary(new, begun, progress)
        return _complete(new, begun, progress)


class _Outage(outage.Outage):
    """Once the new version may have writes, only the operator can decide on a return to the old data."""

    def __init__(self, cluster: Cluster, progress: Progress, lost: str | None = None) -> None:
        super().__init__(cluster, progress, outage.stopped_routes(cluster))
        self._lost = lost

    def start(self) -> None:
        project = self.cluster.project
        if not ((begun := records.read(project)) and begun.is_switching):
            super().start()
        elif begun.phase is Phase.STARTING:
            resume(project, begun, self.progress)
        else:
            go_back(project, begun, self.progress, self._lost)

    def result(self) -> str:
        return f"{super().result()}, with PostgreSQL {self.cluster.project.spec.postgres}"

    def remedy(self) -> str:
        begun = records.read(self.project)
        return begun.remedy if begun and begun.is_switching else super().remedy()


def _switch(conversion: Conversion, begun: UpgradeRecord, progress: Progress) -> float:
    """Clone, stop the old nodes, convert. Returns the time at which writes stopped."""
    old, new, node = conversion.old, conversion.new, conversion.node
    with ExitStack() as running:
        with progress.step(f"clone {node}; the cluster serves") as say:
            conversion.prepare()
            with sessions.on_primary(old) as link:  # the slot ends with the session, also if haop is killed
                link.execute("SELECT pg_create_physical_replication_slot(%s, true, true)", [CLONE])
                clone = running.enter_context(conversion.clone(say, final=True))
                clone.until("following")
                _catch_up(old, node)
        running.enter_context(guard_hold.hold(old.project))
        if rehearsal.require_healthy_primary(old) != node:
            raise HaopError("the primary has changed meanwhile")
        with progress.step("checkpoint; the clone catches up"):
            records.write(old.project, begun, Phase.SWITCHING)
            stop_features(old)
            guard_hold.pause(old.project, None, PAUSE_REPLACING)
            _exclude_others(old, progress)
            if isinstance(old.engine, Upgradable):
                old.engine.keep_primary(node)
            convert = running.enter_context(conversion.convert(say, final=True))
            convert.until("waiting")
            _catch_up(old, node)
        with planned_stop(old, force=True, cancellable=False) as note:
            stopped_at = SYSTEM_CLOCK.monotonic()
            with progress.step(f"stop {node}; the clone takes its last record"):
                note("stopping", node)
                old.engine.stop(node)
                clone.until("cloned")
            with progress.step("stop the standbys, and set their data aside"):
                standbys = [each.name for each in old.project.spec.nodes if each.name != node]
                _on_each(standbys, old.runtime.stop)
                _on_each(standbys, lambda name: jobs.run(old, name, "set-aside", environment=begun.side(new=False)))
            _configure(new, node, progress)
            with progress.step(f"convert the clone to PostgreSQL {begun.after.postgres}"):
                if begun.by_dump:
                    convert.until("restored")
                    clone.until()  # or its failure would be awaited for ever
                convert.until("converted")
    return stopped_at


def _exclude_others(cluster: Cluster, progress: Progress) -> None:
    """Tell the engine that an upgrade has begun, because other operators' machines lack the upgrade record."""
    if isinstance(cluster.engine, Upgradable):
        cluster.engine.begin_upgrade(progress)


def _catch_up(cluster: Cluster, node: str) -> None:
    """Write a checkpoint, which makes the shutdown quick, and wait until the clone has replayed it."""
    with sessions.on_primary(cluster) as link:
        if Endpoint(link.info.host, link.info.port) != cluster.runtime.endpoint(node):
            raise HaopError("the primary has changed meanwhile")
        link.execute("CHECKPOINT")
        position, seen_at = str(replication.write_token(link, "haop upgrade")), SYSTEM_CLOCK.monotonic()

        def has_replayed() -> bool:
            nonlocal seen_at
            done, connected = link.execute(_REPLAYED, [position, CLONE]).fetchall()[0]
            seen_at = SYSTEM_CLOCK.monotonic() if connected else seen_at
            if SYSTEM_CLOCK.monotonic() - seen_at > _START_SECONDS:
                raise HaopError("the clone does not follow the primary")
            return bool(done)

        wait_until(has_replayed, deadline=float("inf"), pause=0.02, waiting_for="the clone to catch up")


def _configure(cluster: Cluster, primary: str, progress: Progress) -> None:
    """Give `haop.toml`, `stack/` and the primary's container the cluster's programs. No node runs."""
    apply(cluster, progress, {primary: cluster.engine.services()[primary]})
    data_version.write(cluster.project)
    TRENDS.remove(cluster.project)
    for feature in features(cluster.deployment):
        feature.forget_timelines(cluster)


def _start_primary(cluster: Cluster, begun: UpgradeRecord, progress: Progress) -> None:
    name = begun.primary

    def accepts_writes() -> bool:
        observed = cluster.engine.observe(frozenset(each.name for each in cluster.project.spec.nodes) - {name})
        if observed.node(name).service.state in {State.STOPPED, State.ABSENT}:
            raise HaopError(f"{name} does not start", hint=f"see why: haop logs --node {name}; {begun.remedy}")
        return observed.primary is not None

    with progress.step(f"start {name} with PostgreSQL {cluster.project.spec.postgres}"):
        if isinstance(cluster.engine, Upgradable):
            cluster.engine.start_primary(name)
            return
        cluster.runtime.start(cluster.engine.services()[name])
        wait_until(
            accepts_writes, deadline=_START_SECONDS, pause=0.02, waiting_for=f"{name} to start", hint=begun.remedy
        )


def _complete(new: Cluster, begun: UpgradeRecord, progress: Progress) -> Result:
    """Run the steps that follow the new primary's start. Only the standbys and the guard must succeed."""
    replacement.begin(new.project, "upgrade", is_other_cluster=True, statistics=True)
    if begun.phase is Phase.STARTING:
        with tolerated("a way back cannot count the writes that it loses"):
            begun = replace(begun, counters=row_counters.identity(new))
        records.write(new.project, begun, Phase.SERVING)
        # The clones may take hours, in which the planner would have to guess.
        with tolerated("the planner has no statistics yet"), progress.step("make rough statistics") as say:
            databases.analyse(new, say, rough=True)
    with tolerated(f"the upgrade's clone may still take space on {begun.primary}"):  # the next upgrade deletes it, too
        jobs.run(new, begun.primary, "discard")
    return complete(new, progress)


def complete(cluster: Cluster, progress: Progress) -> Result:
    """Start the whole cluster as `haop up` does, on the data of either version, and return the result."""
    assessment = up.up(cluster, progress)
    warnings = [*assessment.warnings]
    if pending := cluster.engine.pending():
        warnings.append(f"a restart is left for {', '.join(sorted(pending.waiting))}; when it suits you: haop up --yes")
    return Result(cluster, assessment, warnings)


def lost_writes(cluster: Cluster, begun: UpgradeRecord) -> str | None:
    """Describe the writes that a return to the old version would lose; None if the new version has never run."""
    if not begun.started_at:
        return None
    since = f"every write since {local_time(datetime.fromisoformat(begun.started_at))}"
    if begun.phase is Phase.RETURNING:
        return since
    return f"{since}; {row_counters.written_rows(cluster, begun.counters)}"


def go_back(project: Project, begun: UpgradeRecord, progress: Progress, lost: str | None = None) -> Result:
    """Start the old version on its data. If the new one has run, its data are kept.

    Raises:
        Refused: the old programs, the old primary or its data are gone; or a file of `stack/` was edited.
    """
    old, new = (configuration.cluster_with(project, each) for each in (begun.before, begun.after))
    nodes = [node.name for node in project.spec.nodes]
    if begun.primary not in nodes:
        raise Refused(
            f"{begun.primary} had the old primary's data, and is not in haop.toml",
            hint=Hint("add it again, then: haop up", "up"),
        )
    # A standby that still has the old version can follow later.
    silent = [name for name in nodes if old.runtime.state(name).state is State.UNKNOWN]
    if silent and (begun.started_at or begun.primary in silent):
        raise Refused(f"the host of {' and of '.join(silent)} does not answer", hint="start it, then repeat this")
    nodes = [name for name in nodes if name not in silent]
    jobs.get_programs(old, progress)
    up_steps.require_unedited_stack(old)
    if has_run := bool(begun.started_at):
        up.require_startable(old, with_backups=False)
        _require_old_data(old, begun)
        prepare_replacement(new)
    with (
        _Outage(old, progress, lost).ended_on_error(),
        audited(project, "upgrade --back", node=begun.primary) as outcome,
    ):
        outcome.detail, outcome.loss = f"to PostgreSQL {begun.before.postgres}", lost
        begun = records.write(project, begun, Phase.RETURNING)
        stop_features(old)
        guard_hold.pause(project, None, PAUSE_REPLACING)
        _exclude_others(old, progress)
        with planned_stop(new, force=True, cancellable=False) as note:
            with progress.step(f"put the data of PostgreSQL {begun.before.postgres} back"):
                if has_run:
                    _stop_nodes(new, note)
                _on_each(nodes, lambda name: jobs.run(new, name, "set-aside", environment=begun.side(new=True)))
                _on_each(nodes, lambda name: jobs.run(old, name, "put-back"), at_once=False)
            _configure(old, begun.primary, progress)
            if has_run:
                jobs.run(old, begun.primary, "readmit", old.secrets.admin_user)
            _start_primary(old, begun, progress)
        replacement.begin(project, BACK, are_older=has_run, is_other_cluster=has_run)
        if has_run:
            records.write(project, replace(begun, has_returned=True), Phase.DONE)
        else:
            jobs.run(old, begun.primary, "discard", begun.folder(new=True))
            records.clear(project)
        return complete(old, progress)


def _require_old_data(old: Cluster, begun: UpgradeRecord) -> None:
    if "missing" in jobs.run(old, begun.primary, "find", environment=begun.side(new=False)):
        raise Refused(
            f"{begun.primary} no longer has {begun.data(new=False)}, in its folder {begun.folder(new=False)}",
            hint="backups from before the upgrade: haop backup list; to give up the way back: haop upgrade --finish",
        )


def _stop_nodes(cluster: Cluster, note: Callable[[str, str], None]) -> None:
    """Stop the primary, then the other nodes."""
    names = [node.name for node in cluster.project.spec.nodes]
    running = [name for name in names if cluster.runtime.state(name).state in {State.RUNNING, State.PAUSED}]
    for name in [name for name in running if cluster.engine.role_on_disk(name) is Role.PRIMARY]:
        note("stopping", name)
        cluster.engine.stop(name)
    _on_each(names, cluster.runtime.stop)


def finish(cluster: Cluster, begun: UpgradeRecord, progress: Progress) -> None:
    """Delete the data of the version that does not run."""
    with audited(cluster.project, "upgrade --finish") as outcome:
        outcome.detail = f"deleted {begun.unused_data}"
        begun = records.write(cluster.project, begun, Phase.FINISHING)
        for node in cluster.project.spec.nodes:
            with progress.step(f"delete {begun.unused_data} on {node.name}"):
                jobs.run(cluster, node.name, "discard", begun.folder(new=begun.has_returned))
        records.clear(cluster.project)


def _on_each(nodes: Sequence[str], action: Callable[[str], object], *, at_once: bool = True) -> None:
    with ThreadPoolExecutor(None if at_once else 1, thread_name_prefix="upgrade") as pool:
        list(pool.map(action, nodes))
