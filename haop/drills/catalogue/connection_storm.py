"""All connections of the primary are in use."""

import resource
import time

from haop.cluster import Cluster
from haop.drills.catalogue.base import Drill
from haop.drills.ledger import Source
from haop.drills.stage import Stage
from haop.postgres import breaking

_SECONDS = 3.0
_OTHER_FILES = 100


class ConnectionStorm(Drill):
    """Idle sessions of the application's role, until the server refuses another one."""

    name = "connection-storm"
    does = "takes all free connections of the primary for 3 s"
    rehearses = "an application that leaks connections, too many workers after a deployment"
    expects = "new connections are refused meanwhile; no standby is promoted, because that would not help"
    keeps_standbys = True
    reconnects = True
    witnesses = (Source.SERVER,)

    def obstacle(self, cluster: Cluster) -> str | None:
        """Each connection is an open file of this process."""
        needed = int(cluster.project.spec.parameters.get("max_connections", 100)) + _OTHER_FILES
        most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
        enough = most >= needed or most == resource.RLIM_INFINITY
        return None if enough else f"haop may open only {most} files (ulimit -n), and needs {needed}"

    def inject(self, stage: Stage) -> None:
        """Open idle sessions until the server refuses one."""
        most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
        resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
        self._take(stage)
        stage.strike()

    def proof(self, stage: Stage) -> str | None:
        """What the server says: haop's own connection is a reserved one."""
        self._take(stage)  # what clients have closed meanwhile
        endpoint = stage.cluster.runtime.endpoint(stage.target)
        free = breaking.free_connections(endpoint, stage.cluster.accounts.admin)
        return None if free is None or free > 0 else "has no free connection"

    def react(self, stage: Stage) -> None:
        """Take also those that clients close meanwhile."""
        end = time.monotonic() + _SECONDS
        while time.monotonic() < end:
            self._take(stage)
            stage.hold(0.02)

    def _take(self, stage: Stage) -> None:
        endpoint = stage.cluster.runtime.endpoint(stage.target)
        breaking.take_connections(endpoint, stage.cluster.accounts.application, stage.until_undone)


DRILL = ConnectionStorm()
