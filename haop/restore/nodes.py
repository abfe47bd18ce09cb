"""Restores a cluster whose nodes have lost their data."""

import logging
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from functools import partial

from haop.backup import choice, commands, folder
from haop.backup.choice import Target
from haop.backup.config import Archive, Offsite, archives
from haop.backup.recovery import Recovery
from haop.backup.repository import Repository
from haop.backup.service import BackupService, OffsiteStore, started
from haop.backup.store import outdated_files
from haop.core.cluster import Cluster, adopted_volume
from haop.core.cluster.feature import features, prepare_machine
from haop.core.operations import declared, placement, up, up_steps
from haop.core.operations.apply import apply
from haop.core.operations.status import Assessment
from haop.core.project import locks
from haop.core.project.audit import audited
from haop.core.state.records import replacement
from haop.errors import HaopError, Refused
from haop.model.config.container import NODE
from haop.model.hint import Hint
from haop.model.lsn import Lsn
from haop.model.service import State
from haop.model.text import plural
from haop.restore import install, sequences
from haop.restore.access import trial
from haop.restore.cluster import node_to_restore, require_hosts
from haop.restore.early_unpack import EarlyUnpack
from haop.restore.install import Destination, note_of_new_cluster, report_remarks, report_unlogged
from haop.restore.origin import Origin, local_lineages, preview
from haop.restore.outcome import Check
from haop.restore.preflight import Preflight
from haop.restore.request import ClusterRequest, NodesRequest, Source
from haop.system.alongside import alongside
from haop.system.clock import SYSTEM_CLOCK
from haop.system.dialogue import Operator
from haop.system.tolerance import tolerated

_LOG = logging.getLogger(__name__)
WRITABLE = "the database takes writes: the application need not wait for the remaining steps"


@dataclass(frozen=True, slots=True, kw_only=True)
class Activated:
    """A cluster whose first node next starts on restored data."""

    cluster: Cluster
    recovery: Recovery
    origin: Origin
    accepts_loss: bool


@dataclass(frozen=True, slots=True)
class Restored:
    """A cluster that runs on restored data."""

    cluster: Cluster
    assessment: Assessment
    summary: str  # of the restored data


def instead_of(request: ClusterRequest, cluster: Cluster) -> NodesRequest | None:
    """Return the request for a cluster that has no data to replace; None if it has.

    Raises:
        Refused: data would be replaced, and no target is named; or the options concern only lost nodes.
    """
    source, is_lost = request.source, are_lost(cluster)
    # A protected container may have data that haop cannot see.
    container = cluster.runtime.state(NODE) if cluster.project.spec.container else None
    is_absent = not container or container.state is State.ABSENT
    if not (request.has_target or (is_lost and is_absent)):
        hint: str = (
            "find the commit of the mistake: haop backup changes; then give one of --before, --to-time, --to-name, "
            "--to-lsn and --latest"
        )
        if container and (is_absent or container.other_data):
            hint = Hint("if the container has lost its data: haop restore cluster --latest", "restore")
        raise Refused("restore to which moment?", hint=hint + "; what is possible: haop backup list")
    if is_lost:
        return NodesRequest(source=source, skips_ids=request.keeps_sequences is not False, dry_run=request.dry_run)
    if source.lineage or source.store_time:
        raise Refused(
            "--line and --store-as-of are only for a cluster whose nodes have lost their data",
            hint="to look at those backups beside this cluster, give the options to: haop copy FOLDER",
        )
    return None


def are_lost(cluster: Cluster) -> bool:
    """Return whether no node may have data, so that there is nothing to replace.

    Whose data a protected container has is known only while haop's services run on a repository. Without that, its
    restore begins like this one, and keeps any data that it finds.
    """
    spec, state = cluster.project.spec, cluster.runtime.state
    if spec.container:
        has_archive = (
            state(Archive.name).state is State.RUNNING and not BackupService.of(cluster).read(nowait=True).empty
        )
        return not (has_archive or cluster.engine.observe().primary)
    states = {state(node.name).state for node in spec.nodes if not node.volume}  # see `_prepare`
    return states <= {State.ABSENT, State.UNKNOWN} and not [*cluster.engine.observe().reachable]


def plan(cluster: Cluster, request: NodesRequest, operator: Operator) -> tuple[NodesRequest, list[str]]:
    """Return the request with the lineage that the operator has chosen, and the lines of its plan.

    This only lists the backups. The restore reads the WAL, which it may first have to download.
    """
    spec, source = cluster.project.spec, request.source
    _require_empty(cluster, [node.name for node in spec.nodes if not node.volume])
    with operator.step("list the backups"):
        local = commands.contents(cluster)
        if is_in_store := _reads_store(cluster, local, source, is_for_store=False):
            found = commands.offsite_contents(cluster, source.store_time)
        else:
            service = commands.fullest_service(cluster)
            with started(cluster, service.name):
                found = local_lineages(service)
    source, summary = preview(found, source, operator, is_in_store=is_in_store)
    where = f"into {spec.container}, which stops meanwhile" if spec.container else "and clone the other nodes"
    lines = [f"restore {summary}, in {'the offsite store' if is_in_store else local.folder}, {where}"]
    if spec.container:
        lines.append("any data that it has are moved into a volume")
    if request.skips_ids:
        lines.append(sequences.SKIPPED)
    return replace(request, source=source), lines


def restore(cluster: Cluster, request: NodesRequest, checks: Preflight, operator: Operator) -> Restored:
    """Restore a backup onto the first node, and start the cluster."""
    data = activate(cluster, request, checks, operator, compares_config=True)
    assessment = start(data, operator, on_writable=partial(announce_writable, checks, operator))
    verify(data, checks, operator)
    return Restored(data.cluster, assessment, install.summary(data.recovery))


def activate(
    cluster: Cluster, request: NodesRequest, checks: Preflight, operator: Operator, *, compares_config: bool
) -> Activated:
    """Choose a backup, check it, stage it and activate it. `compares_config`: compare `haop.toml` with the store's.

    Raises:
        Refused: a node has data, another cluster uses the repository, or the target cannot be reached.
    """
    for feature in features(cluster.deployment):
        feature.before_up_from_backup(cluster, operator)
    cluster = placement.for_up(up_steps.adapt_configuration(cluster, operator), operator)
    services = BackupService.all_of(cluster, running=False)
    _prepare(cluster, request.source, operator)
    with _services_stopped_on_error(cluster):
        service = _best_service(services, request.source.target)
    node = node_to_restore(service, cluster.project.spec.nodes[0].name)
    with _services_stopped_on_error(cluster), audited(cluster.project, "restore", node=node) as outcome:
        store, source = _start_reading(service, request.source, is_for_store=request.is_for_store)
        early = EarlyUnpack(service, node)
        origin = Origin(service, store, operator, early)
        with _with_offsite_hint(cluster, offered=store is None):
            with early.discarded_on_error():
                recovery = origin.recovery(source)
                checks.check_plan(cluster, recovery, node)
                checks.confirm()
            if compares_config:
                origin.begin_configuration()
            destination = Destination(
                cluster=cluster,
                node=node,
                source=request.source,
                note=note_of_new_cluster(recovery),
                command=replacement.FROM_BACKUP,
                skips_ids=request.skips_ids,
            )
            with alongside(partial(_prepare_start, cluster)):
                install.stage(recovery, destination, checks, operator)
            outcome.detail = recovery.choice.summary
            service.run("restored")
            install.activate(recovery, destination, checks)
    if compares_config:
        with tolerated("haop.toml was not compared with the store's", HaopError, OSError, ValueError):
            outdated_files.warn(cluster.project, origin.configuration(), operator)
    report_remarks(recovery, checks, operator)
    if recovery.has_sequences and (request.skips_ids or not request.lacks_no_row):
        checks.note(sequences.SKIPPED if request.skips_ids else sequences.REISSUED)
    return Activated(cluster=cluster, recovery=recovery, origin=origin, accepts_loss=request.source.accept_loss)


def start(data: Activated, operator: Operator, *, on_writable: Callable[[Cluster], None]) -> Assessment:
    """Start the cluster, and fetch the older backups. `on_writable` is called before the standbys are cloned."""
    assessment = up.up(data.cluster, operator, operator.consent, accept_loss=data.accepts_loss, on_writable=on_writable)
    if problem := data.origin.fetch_rest():
        operator.warn(problem, "they are still there: haop backup list --offsite")
    return assessment


def announce_writable(checks: Preflight, operator: Operator, _cluster: Cluster) -> None:
    """Tell the operator that the application may start, unless a check has found a reason against that."""
    if checks.is_safe_to_start:
        operator.remark(WRITABLE)


def verify(data: Activated, checks: Preflight, operator: Operator) -> None:
    """Report what the running cluster lacks, and try the application's login."""
    report_unlogged(data.cluster, "after a restore", checks, operator)
    checks.run(Check.LOGIN, lambda: trial.of_application(data.cluster, operator))


def _prepare(cluster: Cluster, source: Source, operator: Operator) -> None:
    """Create the services of a cluster without data, and refuse any other."""
    spec = cluster.project.spec
    if source.store_time:
        OffsiteStore.of(cluster, source.store_time)
    declared.check(cluster)
    require_hosts(cluster)
    cluster.runtime.check_image()
    # Only a container can tell whether an adopted volume is empty.
    _require_empty(cluster, [node.name for node in spec.nodes if not node.volume])
    folder.check(cluster, restoring=True)
    prepare_machine(cluster, operator)
    if spec.application.volumes:
        named = (volume for volume, _, _ in spec.compose.mounts if not volume.startswith("/"))
        adopted_volume.create_missing(cluster, *named)
    cluster.runtime.check(cluster.settings())
    apply(cluster, operator)
    _require_empty(cluster, [*spec.application.volumes])


def _start_reading(service: BackupService, source: Source, *, is_for_store: bool) -> tuple[OffsiteStore | None, Source]:
    """Start the services that read the backups. Return the store, if they come from there, and what to restore."""
    cluster = service.cluster
    cluster.runtime.start(service.service)
    found = service.read(nowait=True)
    if _reads_store(cluster, found, source, is_for_store=is_for_store):
        store = OffsiteStore.of(cluster, source.store_time)
        cluster.runtime.start(store.service)
        return store, source
    if is_for_store:
        return None, replace(source, lineage=None, store_time=None)
    if Offsite.name in cluster.project.spec.sidecars and source.target == Target():
        _LOG.warning(
            "only %s is read. If that folder is an older copy, as from a snapshot of the machine, the offsite "
            "store has later commits: to restore those, name an empty folder as backup.repository",
            found.folder,
        )
    return None, source


def _reads_store(cluster: Cluster, found: Repository, source: Source, *, is_for_store: bool) -> bool:
    """Return whether the backups come from the store, as they do if the repository is empty."""
    if found.receiving:
        hint = "for a rehearsal or for staging, run this in its project: haop copy FOLDER"
        raise Refused(f"a running cluster writes to {found.folder}", hint=hint)
    if source.store_time and not (found.empty or is_for_store):
        hint = "to restore from the offsite store, name an empty folder as backup.repository"
        raise Refused(f"--store-as-of reads the offsite store, but {found.folder} has backups", hint=hint)
    return found.empty and Offsite.name in cluster.project.spec.sidecars


def _prepare_start(cluster: Cluster) -> None:
    for feature in features(cluster.deployment):
        with suppress(HaopError, OSError):  # `haop up` does the same, and reports the error
            feature.beside_recovery(cluster)


def _best_service(services: Sequence[BackupService], target: Target) -> BackupService:
    """Return the backup service with the latest WAL, preferring those that have a backup for the target."""
    if len(services) == 1:
        return services[0]

    def rank(service: BackupService) -> tuple[bool, int, Lsn, float]:
        with started(service.cluster, service.name):
            found = service.read(nowait=True)
        try:
            has_target = bool(choice.find_route(found, target, SYSTEM_CLOCK.now()).backups)
        except Refused:
            has_target = False
        end, written = found.last_segment
        return has_target, found.highest, end, written.timestamp() if written else 0.0

    return max(services, key=rank)


def _require_empty(cluster: Cluster, nodes: Sequence[str]) -> None:
    left = [name for name in nodes if cluster.runtime.state(name).state is not State.ABSENT]
    # A protected container makes new data at its first start. They do not admit haop, and are kept in a volume.
    if left and (cluster.deployment.manages_nodes or cluster.engine.observe().primary):
        hint = Hint(
            "to replace those data, start the cluster: haop up; then, with a target: haop restore cluster",
            "restore",
            "up",
        )
        raise Refused(f"{' and '.join(left)} already {plural(len(left), 'has', 'have')} data", hint=hint)


@contextmanager
def _services_stopped_on_error(cluster: Cluster) -> Iterator[None]:
    """Stop the services on error, and on entry: the backup service may hold the lost cluster's lock."""

    def stop() -> None:
        for name in (Offsite.name, *archives(cluster.project.spec.sidecars)):
            if name in cluster.project.spec.sidecars:
                cluster.runtime.stop(name)

    stop()
    try:
        yield
    except BaseException:
        # If the lock is refused, the command that holds it decides about them.
        with (
            tolerated("the backup services may still run"),
            suppress(Refused),
            locks.hold_project(cluster.project, "up"),
        ):
            if not cluster.engine.observe().primary:  # another command may have started one during a question
                stop()
        raise


@contextmanager
def _with_offsite_hint(cluster: Cluster, *, offered: bool) -> Iterator[None]:
    try:
        yield
    except Refused as error:
        if offered and Offsite.name in cluster.project.spec.sidecars:
            error.hint = Hint(
                f"{error.hint}. To restore from the offsite store, name an empty folder as backup.repository",
                includes=[error.hint],
            )
        raise
