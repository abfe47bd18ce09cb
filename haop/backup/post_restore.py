"""The post-restore tasks of the backups, which run after the cluster's data were replaced.

Each function is safe to repeat.
"""

from functools import partial

from haop.backup import commands, folder
from haop.backup.config import Archive, Offsite, archives
from haop.backup.service import BackupService, concise_errors, started
from haop.clients.postgres import replication
from haop.core.cluster import Cluster
from haop.errors import HaopError, NoPrimary
from haop.model.lsn import Lsn
from haop.model.service import State
from haop.system.progress import NO_PROGRESS, Progress
from haop.system.tolerance import tolerated
from haop.system.waiting import wait_until

_START_SECONDS = 30.0


def resume_archive(cluster: Cluster, progress: Progress, *, is_other_cluster: bool) -> None:
    """Start the backup services with their current configuration, to archive the WAL of the running primary.

    With `is_other_cluster`, the backups of the previous system identifier are first set aside.

    Raises:
        HaopError: the repository cannot be used.
    """
    runtime = cluster.runtime
    names = {*archives(cluster.project.spec.sidecars), Offsite.name}
    services = {
        name: each
        for name, each in cluster.services().items()
        if name in names and runtime.state(name).state is not State.UNKNOWN
    }
    with progress.step(f"start {', '.join(services)} for these data"):
        if is_other_cluster:
            for name in reversed(services):
                runtime.stop(name)
            folder.require_mounted(cluster)
        folder.check(cluster, restoring=True, switching=is_other_cluster)
        if outdated := runtime.create(services, progress.step):
            for name in outdated:
                runtime.stop(name)
            runtime.create(services, progress.step)
        if is_other_cluster:
            _switch_history(cluster)
        for name, service in services.items():
            if runtime.state(name).state is not State.RUNNING:
                runtime.start(service)


def retain_wal(cluster: Cluster) -> None:
    """Create the archive's replication slot on the primary. Over hosts, Patroni keeps that slot."""
    spec = cluster.project.spec
    if not spec.hosts and Archive.name in spec.sidecars and (primary := cluster.engine.observe().primary):
        with cluster.connected(primary.name) as session:
            replication.ensure_slots(session, Archive.slots)


def begin_offsite_lineage(cluster: Cluster) -> None:
    """Make offsite backups go to a new lineage: a set of backups and WAL apart from those of the replaced data.

    A restore then regards the earlier lineage as ended.
    """
    # Without the mark `haop status` reports a second writer, and a restore asks for the lineage.
    with tolerated("the offsite copy has no new backup history"), started(cluster, Archive.name):
        BackupService.of(cluster).run("restored")


def await_archive(cluster: Cluster) -> None:
    """Wait until every backup service receives the primary's WAL. Raises `HaopError` if one does not."""
    for service in BackupService.all_of(cluster, running=False):
        hint = f"see why: haop logs --node {service.name}"
        receives_wal = partial(_receives_wal, service, hint)
        wait_until(receives_wal, deadline=_START_SECONDS, waiting_for="the archive", hint=hint)
    if cluster.project.spec.zero_loss:  # from here on, commits wait for it
        cluster.engine.converge(cluster.services(), NO_PROGRESS)


def _receives_wal(service: BackupService, hint: str) -> bool:
    cluster = service.cluster
    if cluster.runtime.state(service.name).state is not State.RUNNING:
        raise HaopError("the backup service has ended", hint=hint)
    if not (primary := cluster.engine.observe().primary):
        raise NoPrimary("no primary", hint="haop status")
    with cluster.connected(primary.name) as session:
        return replication.has_sent(session, service.archive.slots[0], Lsn(1))


def _switch_history(cluster: Cluster) -> None:
    """Set aside the backups of another system identifier, and bring back those of the primary; see former.sh."""
    if not (primary := cluster.engine.observe().primary):
        raise NoPrimary("no primary", hint="haop status")
    arguments = ("switch", primary.server.system_identifier)
    for service in BackupService.all_of(cluster, running=False):
        with concise_errors():
            for _ in service.run_isolated(arguments, lambda _: None, node=service.name):
                pass


def take_first_backup(cluster: Cluster, progress: Progress) -> None:
    """Take a full backup, unless the present history has one that can be restored.

    Raises:
        HaopError: the backup service does not run, or the backup failed.
    """
    if not all(commands.health(cluster, each.name).restorable for each in BackupService.all_of(cluster)):
        commands.take(cluster, progress, unless_restorable=True)
