"""The endpoint dies."""

from haop.cluster import Cluster
from haop.drills.catalogue.base import Drill
from haop.drills.ledger import Source
from haop.drills.stage import Stage
from haop.endpoint.config import PrimaryEndpoint
from haop.guard import process
from haop.model.service import State
from haop.project import guard_hold

_NAME = PrimaryEndpoint.name


class EndpointKilled(Drill):
    """Every node is well, and no application that knows one host can write."""

    name = "endpoint-killed"
    does = "kills the endpoint, through which the clients write"
    rehearses = "a crash of HAProxy, an out-of-memory kill"
    expects = "the guard starts it again; no standby is promoted, and nothing is lost"
    keeps_standbys = True
    through_endpoint = True
    witnesses = (Source.RUNTIME,)

    def obstacle(self, cluster: Cluster) -> str | None:
        """It needs an endpoint on this machine, and a guard."""
        if _NAME not in cluster.project.spec.sidecars:
            return "this machine has no endpoint"
        watched = process.running_guard(cluster.project) and not guard_hold.paused(cluster.project)
        return None if watched else "no guard is running, or it is paused"

    def inject(self, stage: Stage) -> None:
        """The guard waits until the runtime has confirmed it."""
        stage.until_undone.enter_context(guard_hold.hold(stage.cluster.project, "drill"))
        stage.strike()
        stage.cluster.runtime.kill(_NAME)

    def proof(self, stage: Stage) -> str | None:
        """Of the endpoint, not of a node."""
        return None if stage.cluster.runtime.state(_NAME).state is State.RUNNING else "has lost its endpoint"

    def react(self, stage: Stage) -> None:
        """Wait for the guard."""
        stage.until_undone.close()
        stage.hold(0.1)  # answers that were on their way
        stage.await_writes("the guard to start the endpoint")

    def undo(self, stage: Stage) -> None:
        """If the guard has not."""
        stage.cluster.runtime.start(stage.cluster.services()[_NAME])


DRILL = EndpointKilled()
