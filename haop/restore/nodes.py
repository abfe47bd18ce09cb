"""Restores a cluster whose nodes have lost their data."""

import logging
import secrets
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import partial

from haop.backup import choice, folder, repository
from haop.backup.choice import Target
from haop.backup.config import Offsite, archive_with_files, archives
from haop.backup.recovery import Recovery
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
from haop.model.hint import Hint
from haop.model.lsn import Lsn
from haop.model.service import State
from haop.restore import sequences
from haop.restore.cluster import node_to_restore, require_hosts
from haop.restore.origin import Origin
from haop.restore.request import Source
from haop.system.alongside import alongside
from haop.system.clock import SYSTEM_CLOCK
from haop.system.dialogue import Operator
from haop.system.tolerance import tolerated

_LOG = logging.getLogger(__name__)
WRITABLE = "the database takes writes: the application need not wait for the remaining steps"


def up_from_backup(
    cluster: Cluster,
    source: Source,
    operator: Operator,
    report: Callable[[Recovery], None],
    *,
    prune: bool,
    is_for_store: bool = False,
    fit: Callable[[Cluster, Recovery], Cluster] | None = None,
    start_application: Callable[[Cluster], None] | None = None,
) -> tuple[Cluster, Assessment]:
    """Restore a backup onto the first node, pass the recovery to `report`, and start the cluster.

    `fit` adapts a configuration that haop has written to the restored data. The user's own is only compared with the
    store's. `start_application` is called once the database takes writes; without it the operator is told so.
    """
    for feature in features(cluster.deployment):
        feature.before_up_from_backup(cluster, operator)
    cluster = placement.for_up(up_steps.adapt_configuration(cluster, operator), operator)
    recovery, origin = restore_first_node(cluster, source, operator, compares=not fit, is_for_store=is_for_store)
    if fit:
        cluster = fit(cluster, recovery)
    else:
        with tolerated("haop.toml was not compared with the store's", HaopError, OSError, ValueError):
            outdated_files.warn(cluster.project, origin.configuration(), operator)
    report(recovery)
    if recovery.has_sequences:
        operator.warn(f"the lost data's sequences cannot be read: {sequences.REISSUED}", sequences.SKIP_AHEAD)
    if archive_with_files(cluster.project.spec.sidecars) and not is_for_store:
        hint = Hint(
            "if they are lost too, get each folder or volume back before you start the application, with a time "
            "before the loss: haop restore --path PATH --to-time TIME",
            "restore",
        )
        operator.warn("only the database is restored, and not the application's files", hint)

    def announce(_: Cluster) -> None:
        if recovery.has_sequences:
            operator.remark("the command of the hint above, which skips ids ahead, works from here on")
        operator.remark(WRITABLE)

    assessment = up.up(
        cluster,
        operator,
        operator.consent,
        prune=prune,
        accept_loss=source.accept_loss,
        on_writable=start_application or announce,
    )
    if problem := origin.fetch_rest():
        operator.warn(problem, "they are still there: haop backup list --offsite")
    return cluster, assessment


def restore_first_node(
    cluster: Cluster, source: Source, progress: Operator, *, compares: bool, is_for_store: bool
) -> tuple[Recovery, Origin]:
    """Restore a backup onto the first node of a cluster without data; `haop up` then starts the cluster.

    With `compares`, the caller will ask for the store's configuration.

    Raises:
        Refused: a node has data, another cluster uses the repository, or the target cannot be reached.
    """
    spec = cluster.project.spec
    services = BackupService.all_of(cluster, running=False)
    if source.store_time:
        OffsiteStore.of(cluster, source.store_time)
    declared.check(cluster)
    require_hosts(cluster)
    cluster.runtime.check_image()
    # Only a container can tell whether an adopted volume is empty.
    _require_empty(cluster, [node.name for node in spec.nodes if not node.volume])
    folder.check(cluster, restoring=True)
    prepare_machine(cluster, progress)
    if spec.application.volumes:
        named = (source for source, _, _ in spec.compose.mounts if not source.startswith("/"))
        adopted_volume.create_missing(cluster, *named)
    cluster.runtime.check(cluster.settings())
    apply(cluster, progress)
    _require_empty(cluster, [*spec.application.volumes])
    with _services_stopped_on_error(cluster):
        service = _best_service(services, source.target)
    node = node_to_restore(service, spec.nodes[0].name)
    with _services_stopped_on_error(cluster), audited(cluster.project, "restore", node=node) as outcome:
        cluster.runtime.start(service.service)
        found = service.read(nowait=True)
        if found.receiving:
            hint = "for a rehearsal or for staging, run this in its project: haop copy FOLDER"
            raise Refused(f"a running cluster writes to {found.folder}", hint=hint)
        if source.store_time and not (found.empty or is_for_store):
            hint = "to restore from the offsite store, name an empty folder as backup.repository"
            raise Refused(f"--store-as-of reads the offsite store, but {found.folder} has backups", hint=hint)
        store = OffsiteStore.of(cluster, source.store_time) if found.empty and Offsite.name in spec.sidecars else None
        if store:
            cluster.runtime.start(store.service)
        elif is_for_store:
            source = replace(source, lineage=None, store_time=None)
        elif Offsite.name in spec.sidecars and source.target == Target():
            _LOG.warning(
                "only %s is read. If that folder is an older copy, as from a snapshot of the machine, the offsite "
                "store has later commits: to restore those, name an empty folder as backup.repository",
                found.folder,
            )
        origin = Origin(service, store, progress)
        with _with_offsite_hint(cluster, offered=store is None):
            recovery = origin.recovery(source)
            if compares:
                origin.begin_configuration()
            with alongside(partial(_prepare_start, cluster)):
                recovery.stage(node, progress, "primary", note_of_new_cluster(recovery))
        outcome.detail = recovery.choice.summary
        service.run("restored")
        replacement.begin(cluster.project, replacement.FROM_BACKUP, are_older=True)
        cluster.restorable().activate_restored_data(node, node)
    return recovery, origin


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


def note_of_new_cluster(recovery: Recovery, *, is_copy: bool = False) -> str:
    """Return the note for the timeline history file that gives a restored cluster its own writer name."""
    end, _ = recovery.repository.last_segment
    writer = f"{SYSTEM_CLOCK.now():%Y%m%dT%H%M%SZ}-{secrets.token_hex(2)}"
    return repository.restore_note(recovery.repository.history, end, repository.COPY_PREFIX * is_copy + writer)


def _require_empty(cluster: Cluster, nodes: Sequence[str]) -> None:
    left = [name for name in nodes if cluster.runtime.state(name).state is not State.ABSENT]
    # A protected container makes new data at its first start. They do not admit haop, and are kept in a volume.
    if left and (cluster.deployment.manages_nodes or cluster.engine.observe().primary):
        hint = Hint("to restore a cluster that has data: haop restore", "restore")
        raise Refused(f"{' and '.join(left)} already {'have' if len(left) > 1 else 'has'} data", hint=hint)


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
