"""`haop rejoin` and `haop rebuild`: make a node a standby of the primary, by a rewind or by a new clone."""

from collections.abc import Callable

from haop.core.cluster import Cluster
from haop.core.engines.base import EventCallback, Rejoining, ignore_event
from haop.core.project.audit import audited
from haop.system.progress import NO_PROGRESS, Progress

type Seed = Callable[[Cluster, str, Progress], list[str]]


def plan_rejoin(cluster: Cluster, node: str) -> Rejoining:
    """Return how the node would become a standby of the primary again. Changes nothing.

    Raises:
        Refused: there is no such node, it is the primary, or it needs a rebuild.
        NoPrimary: there is no primary to follow.
    """
    return cluster.replication.rejoin(cluster.require_node(node)).plan


def rejoin(cluster: Cluster, node: str, note: EventCallback) -> str:
    """Make the node a standby again, by a rewind if needed; return a text on how, and on any WAL saved from it."""
    with audited(cluster.project, "rejoin", node=node) as outcome:
        decision = cluster.replication.rejoin(node).run(NO_PROGRESS, note)
        outcome.detail = "; ".join(filter(None, (decision, cluster.replication.save_discarded_wal())))
    return outcome.detail


def plan_rebuild(cluster: Cluster, node: str) -> str:
    """Return a sentence on how the node's data would be replaced by a new clone. Changes nothing.

    Raises:
        Refused: there is no such node, or it is the primary.
        NoPrimary: there is no primary to clone.
    """
    cluster.runtime.check_image()
    return cluster.replication.rebuild(cluster.require_node(node)).plan


def rebuild(cluster: Cluster, node: str, progress: Progress, *, seed: Seed | None = None) -> str:
    """Replace the node's data by a new clone; return a text on how, and on any WAL saved from it.

    Args:
        cluster: the cluster.
        node: its name.
        progress: reports each step.
        seed: restores a backup next to the node's data directory, to replace the clone; returns remarks.

    Raises:
        HaopError: the clone failed, and the node has its old data again; or it does not stream after the clone.
    """
    with audited(cluster.project, "rebuild", node=node) as outcome:
        remarks = seed(cluster, node, progress) if seed else []
        decision = cluster.replication.rebuild(node).run(progress, ignore_event)
        outcome.detail = "; ".join(filter(None, (*remarks, decision, cluster.replication.save_discarded_wal())))
    return outcome.detail
