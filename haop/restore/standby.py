"""`haop rebuild`, which can take a standby's data from a backup in place of the primary."""

from haop.backup.choice import Target, find_route
from haop.backup.recovery import Recovery
from haop.backup.service import BackupService
from haop.clients.postgres import replication
from haop.clients.postgres.connection import connected
from haop.core.cluster import Cluster
from haop.core.operations import rejoin
from haop.errors import HaopError, NoPrimary, Refused
from haop.model.config import limits
from haop.system.clock import SYSTEM_CLOCK
from haop.system.dialogue import Operator, on_interrupt
from haop.system.progress import Progress


def plan_rebuild(cluster: Cluster, node: str, *, with_backup: bool) -> str:
    """Return the sentence that tells the operator what a rebuild of the node would do."""
    return rejoin.plan_rebuild(cluster, node) + (f"; {_plan_seed(cluster)}" if with_backup else "")


def rebuild(cluster: Cluster, node: str, operator: Operator, *, with_backup: bool) -> str:
    """Clone a node again, from the primary or `with_backup` from the newest backup; return what was done."""
    state = f"unless it is a standby again, {node} still has its old data: haop status"
    with on_interrupt(operator.caution, lambda: state):
        return rejoin.rebuild(cluster, node, operator, seed=seed_standby if with_backup else None)


def _plan_seed(cluster: Cluster) -> str:
    """Return the sentence for the plan of `haop rebuild --from-backup` that names the backup to use.

    Raises:
        Refused: no backup can be restored.
    """
    if cluster.project.spec.hosts:
        raise Refused(limits.SEED.reason, hint=limits.SEED.instead)
    newest = find_route(BackupService.of(cluster).read(), Target(), SYSTEM_CLOCK.now()).backups[0]
    return f"the copy is that of backup {newest.id}, and the primary sends only what is newer"


def seed_standby(cluster: Cluster, node: str, progress: Progress) -> list[str]:
    """Restore a backup next to a standby's data directory, to be used in place of a clone; return warnings.

    If the restore fails, that is a warning, and the node clones the primary.
    """
    if not (primary := cluster.engine.observe().primary):
        raise NoPrimary("no primary", hint="haop status")
    # The recovery ends with the last commit, and the primary must still have the WAL after that.
    with connected(primary.endpoint, cluster.accounts.admin) as link:
        replication.write_token(link, "rebuild")
    try:
        recovery = Recovery.plan_for_running(cluster, Target(), progress)
        with progress.step(f"copy backup {recovery.choice.backup.id} to {node}") as say:
            for _ in recovery.run(say, "standby", node=node):
                pass
    except HaopError as error:
        return [f"copied the primary, not a backup ({error.message})"]
    return recovery.warnings
