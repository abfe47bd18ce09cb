"""One member of etcd is gone."""

from haop.cluster import Cluster
from haop.drills.catalogue.base import Drill
from haop.drills.ledger import Source
from haop.drills.stage import Stage
from haop.model.service import State
from haop.runtimes.base import Machines

_SECONDS = 10.0


class EtcdMember(Drill):
    """The others are a majority."""

    name = "etcd-member"
    does = "kills one member of etcd, and starts it after 10 s"
    rehearses = "a crash or an update of etcd"
    expects = "clients notice nothing"
    variant = True
    keeps_standbys = True
    witnesses = (Source.RUNTIME,)

    def obstacle(self, cluster: Cluster) -> str | None:
        """It needs others that go on."""
        if not (members := cluster.project.spec.voters):
            return "this cluster has no etcd"
        return "etcd has one member; etcd-majority is the drill for that" if len(members) == 1 else None

    def killed(self, cluster: Cluster) -> tuple[str, ...]:
        """The members that it kills."""
        return cluster.project.spec.voters[:1]

    def inject(self, stage: Stage) -> None:
        """Kill them."""
        assert isinstance(stage.cluster.runtime, Machines), "see obstacle()"
        stage.cluster.runtime.interrupt(self.killed(stage.cluster))

    def proof(self, stage: Stage) -> str | None:
        """Whether they have ended."""
        names = self.killed(stage.cluster)
        ended = all(stage.cluster.runtime.state(name).state is State.STOPPED for name in names)
        return f"goes on without {' and '.join(names)}" if ended else None

    def react(self, stage: Stage) -> None:
        """Nobody needs to react."""
        stage.hold(_SECONDS)

    def undo(self, stage: Stage) -> None:
        """Start them."""
        assert isinstance(stage.cluster.runtime, Machines), "see obstacle()"
        stage.cluster.runtime.mend()


DRILL = EtcdMember()
