"""The primary's whole machine is gone."""

from haop.cluster import Cluster
from haop.drills.catalogue.base import Drill
from haop.drills.stage import Stage
from haop.runtimes.base import Machines


class HostDown(Drill):
    """Its network goes silent first, so that nobody is told that a connection has ended: as without power."""

    name = "host-down"
    does = "kills everything on the primary's host, its member of etcd too, and cuts its network, at most for 60 s"
    rehearses = "a power cut or a crash of one of several machines"
    expects = "a standby on another host takes over, with all acknowledged writes"
    fails_over = True
    hangs = True

    def obstacle(self, cluster: Cluster) -> str | None:
        """It needs hosts that can fail alone."""
        if isinstance(cluster.runtime, Machines):
            return cluster.runtime.shared
        return "all nodes are on one machine: power-cut is the drill for that"

    def inject(self, stage: Stage) -> None:
        """Switch it off."""
        assert isinstance(stage.cluster.runtime, Machines), "see obstacle()"
        stage.cluster.runtime.power_off(stage.target)

    def undo(self, stage: Stage) -> None:
        """Switch it on."""
        assert isinstance(stage.cluster.runtime, Machines), "see obstacle()"
        stage.cluster.runtime.mend()


DRILL = HostDown()
