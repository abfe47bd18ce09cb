"""The primary's host cannot reach the other hosts, and clients can reach it."""

from haop.cluster import Cluster
from haop.drills.catalogue.partition import Partition
from haop.runtimes.base import Machines


class PartitionPeers(Partition):
    """The worst cut: the old primary would go on acknowledging writes that nobody else has."""

    name = "partition-peers"
    does = "disconnects the primary's host from the other hosts, at most for 60 s; clients still reach it"
    rehearses = "a broken link between two data centres"
    expects = "a standby takes over; with durability sync the old primary acknowledges no write that would be lost"
    variant = True
    clients = False

    def obstacle(self, cluster: Cluster) -> str | None:
        """On one machine the guard sees the primary as the clients do, and nobody takes over."""
        if isinstance(cluster.runtime, Machines):
            return cluster.runtime.shared
        return "all nodes are on one machine"


DRILL = PartitionPeers()
