"""`haop rejoin NODE`: make a former primary, or a standby that cannot follow, a standby of the primary."""

from haop.cluster import Cluster
from haop.engines.base import Note, Rejoining
from haop.project.audit import audited
from haop.system.progress import UNSEEN


def plan(cluster: Cluster, node: str) -> Rejoining:
    """The plan; changes nothing.

    Raises:
        Refused: there is no such node, it is the primary, or it needs a rebuild.
        NoPrimary: there is no primary to follow.
    """
    return cluster.engine.rejoin(cluster.require_node(node)).plan


def execute(cluster: Cluster, node: str, note: Note) -> str:
    """Rejoin the node. Returns how it became a standby, and which of its WAL was kept."""
    with audited(cluster.project, "rejoin", node=node) as outcome:
        decision = cluster.engine.rejoin(node).run(UNSEEN, note)
        outcome.detail = "; ".join(filter(None, (decision, cluster.engine.save_discarded_wal())))
    return outcome.detail
