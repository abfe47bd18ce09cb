"""`haop rebuild NODE`: clone the primary again, then delete the old data of the node."""

from haop.control.audit import audited
from haop.engines.base import ignored
from haop.errors import Refused
from haop.model import backups
from haop.model.backups import Target
from haop.operations.backup import Store, explained, recovered
from haop.operations.cluster import Cluster
from haop.progress import Progress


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
        newest = backups.choose(Store.of(cluster).read(), Target())
        return f"{plan}; the copy is that of backup {newest.backup.id}, and the primary sends only what is newer"
    return plan


def execute(cluster: Cluster, node: str, progress: Progress, *, from_backup: bool = False) -> str:
    """Rebuild the node. Returns how it became a standby, and which of its WAL was kept.

    Args:
        cluster: the cluster.
        node: its name.
        progress: reports each step.
        from_backup: copy the newest backup, not the primary, which then sends only the last seconds.

    Raises:
        HaopError: the clone failed, and the node has its old data again; or it does not stream after the clone.
    """
    with audited(cluster.project, "rebuild", node=node) as outcome:
        if from_backup:
            store = Store.of(cluster)
            newest = backups.choose(store.read(), Target())
            with progress.step(f"copy backup {newest.backup.id} to {node}") as say, explained():
                for _ in recovered(store, newest, say, "standby", node=node):
                    pass
        decision = cluster.engine.rebuild(node).run(progress, ignored)
        outcome.detail = "; ".join(filter(None, (decision, cluster.engine.save_discarded_wal())))
    return outcome.detail
