"""`haop rebuild NODE`: clone the primary again, then delete the old data of the node."""

from haop.backup import choice
from haop.backup.choice import Target
from haop.backup.recovery import Recovery
from haop.backup.service import BackupService
from haop.cluster import Cluster
from haop.engines.base import ignored
from haop.errors import HaopError, NoPrimary, Refused
from haop.postgres import replication
from haop.postgres.connection import connected
from haop.project.audit import audited
from haop.system.clock import SYSTEM_CLOCK
from haop.system.progress import Progress


def plan(cluster: Cluster, node: str, *, from_backup: bool = False) -> str:
    """The plan, in a sentence; changes nothing.

    Raises:
        Refused: there is no such node, or it is the primary; or no backup can be restored.
        NoPrimary: there is no primary to clone.
    """
    cluster.check_image()
    plan = cluster.engine.rebuild(cluster.require_node(node)).plan
    if from_backup:
        if cluster.project.spec.places:
            raise Refused("Patroni copies a running node, not a backup", hint="leave out --from-backup")
        newest = choice.route(BackupService.of(cluster).read(), Target(), SYSTEM_CLOCK.now()).backups[0]
        return f"{plan}; the copy is that of backup {newest.id}, and the primary sends only what is newer"
    return plan


def execute(cluster: Cluster, node: str, progress: Progress, *, from_backup: bool = False) -> str:
    """Rebuild the node. Returns how it became a standby, and which of its WAL was kept.

    Args:
        cluster: the cluster.
        node: its name.
        progress: reports each step.
        from_backup: copy the newest backup, not the primary, which then sends only the last seconds. If no
            backup leads to the present, the primary is copied.

    Raises:
        HaopError: the clone failed, and the node has its old data again; or it does not stream after the clone.
    """
    with audited(cluster.project, "rebuild", node=node) as outcome:
        remarks = _copy_backup(cluster, node, progress) if from_backup else []
        decision = cluster.engine.rebuild(node).run(progress, ignored)
        outcome.detail = "; ".join(filter(None, (*remarks, decision, cluster.engine.save_discarded_wal())))
    return outcome.detail


def _copy_backup(cluster: Cluster, node: str, progress: Progress) -> list[str]:
    """Put a recovered backup beside the node's data. If that fails, the node clones the primary; returns why."""
    if not (primary := cluster.engine.observe().primary):
        raise NoPrimary("no primary", hint="haop status")
    # The copy ends with the last commit, and the primary must still have the WAL after that.
    with connected(primary.endpoint, cluster.accounts.admin) as link:
        replication.write_token(link, "rebuild")
    try:
        recovery = Recovery.of_running(cluster, Target(), progress)
        with progress.step(f"copy backup {recovery.choice.backup.id} to {node}") as say:
            for _ in recovery.run(say, "standby", node=node):
                pass
    except HaopError as error:
        return [f"copied the primary, not a backup ({error.message})"]
    return recovery.warnings
