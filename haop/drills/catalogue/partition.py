"""The primary's network is cut."""

from typing import ClassVar

from haop.cluster import Cluster
from haop.drills.catalogue.base import Drill
from haop.drills.stage import Stage
from haop.runtimes.base import Machines, Partitionable


class Partition(Drill):
    """It goes on running, out of reach, and is connected again later."""

    name = "partition"
    does = "disconnects the primary from clients and standbys; it keeps running"
    rehearses = "a network failure"
    expects = "a standby takes over; the old primary accepts no write when it is back (split-brain)"
    fails_over = True
    hangs = True
    clients: ClassVar[bool] = True  # whether they are cut off, too

    def obstacle(self, cluster: Cluster) -> str | None:
        """Processes of one machine have no network between them."""
        if isinstance(cluster.runtime, Machines):
            return cluster.runtime.shared
        if isinstance(cluster.runtime, Partitionable):
            return None
        return f"the {cluster.project.spec.runtime} runtime cannot cut the network of a node"

    def inject(self, stage: Stage) -> None:
        """Cut it."""
        assert isinstance(stage.cluster.runtime, Partitionable), "see obstacle()"
        stage.cluster.runtime.cut(stage.target, clients=self.clients)

    def undo(self, stage: Stage) -> None:
        """Connect it: a primary that was not fenced would accept writes now."""
        assert isinstance(stage.cluster.runtime, Partitionable), "see obstacle()"
        stage.cluster.runtime.reconnect(stage.target)
        stage.hold(0.5)


DRILL = Partition()
