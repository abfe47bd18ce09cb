"""The server ends by itself, and its restart policy acts."""

from haop.cluster import Cluster
from haop.drills.catalogue.base import Drill
from haop.drills.stage import Stage
from haop.postgres import breaking
from haop.runtimes.base import Unattended


class Crash(Drill):
    """A container whose first process ends is started again by Docker, unless the guard is quicker."""

    name = "crash"
    does = "ends the primary's server from within its container; Docker's restart policy restarts it"
    rehearses = "a crash of PostgreSQL itself"
    expects = "one primary: the guard is quicker than Docker; without a guard, the old one is back after some seconds"

    def obstacle(self, cluster: Cluster) -> str | None:
        """Processes have no restart policy."""
        if isinstance(cluster.runtime, Unattended):
            return None
        return f"the {cluster.project.spec.runtime} runtime has no restart policy"

    def inject(self, stage: Stage) -> None:
        """End it."""
        end = breaking.end_patroni if stage.cluster.engine.promotes_itself else breaking.end_server
        end(stage.cluster.runtime.endpoint(stage.target), stage.cluster.accounts.admin)

    def react(self, stage: Stage) -> None:
        """Whoever is quicker."""
        stage.bring_up()


DRILL = Crash()
