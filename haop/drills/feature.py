"""Remove what an interrupted drill left: its table, its unfinished reports, its record."""

from haop.cluster import Cluster
from haop.drills import queries
from haop.errors import NoPrimary
from haop.model.lsn import Lsn
from haop.project import intent


def withdraw(cluster: Cluster) -> None:
    """End a drill that has not broken anything yet."""
    _drop_ledger(cluster)
    intent.clear(cluster.project)


def finish(cluster: Cluster) -> None:
    """Once the cluster is repaired, drop the drill's table on every node, then remove the record.

    Raises:
        DeadlineExceeded: a standby does not replay the removal of the table.
    """
    cluster.engine.await_replay(_drop_ledger(cluster))
    for unfinished in (cluster.project.state / "drills").glob("*.new"):
        unfinished.unlink(missing_ok=True)
    intent.clear(cluster.project)


def _drop_ledger(cluster: Cluster) -> Lsn:
    primary = cluster.engine.observe().primary
    if not primary:
        raise NoPrimary("there is no longer a primary", hint="haop status")
    return queries.drop_ledger(primary.endpoint, cluster.accounts.admin, cluster.project.spec.database)
