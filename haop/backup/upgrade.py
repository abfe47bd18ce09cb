"""The backups' part of an upgrade to another major version, and of the return from one.

Both functions do nothing without `[backup]`, and are safe to repeat. `templates/backup/former.sh` moves the files.
"""

from haop.backup import commands
from haop.backup.config import Archive, Offsite
from haop.backup.service import BackupService, concise_errors
from haop.cluster import Cluster
from haop.errors import NoPrimary
from haop.operations import render
from haop.system.progress import Progress


def switch_history(cluster: Cluster, progress: Progress) -> None:
    """Make the repository that of the running primary. Its services are stopped afterwards; `haop up` starts them.

    Another cluster's history is set aside, and one that was set aside for this primary comes back.

    Raises:
        NoPrimary: there is no primary.
        HaopError: the repository cannot be written.
    """
    sidecars = cluster.project.spec.sidecars
    if Archive.name not in sidecars:
        return
    if not (primary := cluster.engine.observe().primary):
        raise NoPrimary("no primary", hint="haop status")
    service = BackupService.of(cluster, running=False)
    with progress.step(f"give the backup repository to PostgreSQL {cluster.project.spec.postgres}"):
        for name in (Offsite.name, Archive.name):
            if name in sidecars:
                cluster.runtime.stop(name)
        render.write(cluster.project, cluster.stack())
        cluster.runtime.create({Archive.name: service.service}, progress.step)
        with concise_errors():
            arguments = ("switch", primary.server.system_identifier)
            for _ in service.run_isolated(arguments, lambda _: None, node=Archive.name):
                pass


def take_first_backup(cluster: Cluster, progress: Progress) -> None:
    """Take a full backup, unless the present history has one that can be restored.

    Raises:
        HaopError: the backup service does not run, or the backup failed.
    """
    if Archive.name in cluster.project.spec.sidecars and not commands.health(cluster).restorable:
        commands.take(cluster, progress, full=True, unless_restorable=True)
