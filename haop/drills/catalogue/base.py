"""What a drill is: something that breaks or changes a cluster while clients use it."""

from abc import ABC, abstractmethod
from typing import ClassVar

from haop.cluster import Cluster
from haop.drills.ledger import Source
from haop.drills.stage import Stage
from haop.model.service import Problem, State


class Drill(ABC):
    """One drill of the catalogue. An instance of each subclass is listed in `DRILLS` of its file."""

    name: ClassVar[str]
    does: ClassVar[str]  # to the cluster
    rehearses: ClassVar[str]  # what it stands for in real life
    expects: ClassVar[str]  # of a healthy cluster
    fails_over: ClassVar[bool] = False  # whether another node is to become the primary
    hangs: ClassVar[bool] = False  # whether the node goes on and does not answer, so that it takes longer to notice
    freezes: ClassVar[bool] = False  # whether it hangs with all its processes stopped, which the kernel may show
    predictable: ClassVar[bool] = True  # whether the configuration tells how long a failover takes
    variant: ClassVar[bool] = False  # of another drill: not in the quick suite
    ends_all: ClassVar[bool] = False  # whether no node is left to read from
    moves_primary: ClassVar[bool] = False  # whether it is about a planned change of the primary
    on_standby: ClassVar[bool] = False  # whether it breaks a standby instead of the primary
    keeps_standbys: ClassVar[bool] = False  # whether every standby goes on streaming
    reconnects: ClassVar[bool] = False  # whether each write needs a new connection, as in an application without a pool
    through_network: ClassVar[bool] = False  # whether the clients use a network that the drill can change
    through_endpoint: ClassVar[bool] = False  # whether only clients of the endpoint notice it
    # Who must notice it; otherwise nothing was measured.
    witnesses: ClassVar[tuple[Source, ...]] = (Source.RUNTIME, Source.OBSERVER)

    @property
    def command(self) -> str:
        """How its runs are named, in the audit trail and in their ids."""
        return f"failover {self.name}" if self.fails_over else self.name

    def obstacle(self, cluster: Cluster) -> str | None:
        """Why this cluster cannot run it; None if it can."""
        return None

    @abstractmethod
    def inject(self, stage: Stage) -> None:
        """Break something, and return at once. Ctrl-C waits for this: what is broken halfway could not be undone."""

    def proof(self, stage: Stage) -> str | None:
        """What the runtime or a server says of the damage; None if it notices none."""
        found = stage.cluster.runtime.state(stage.target)
        if found.problem is Problem.CUT_OFF:
            return f"is {found.problem}"
        if found.state is State.RUNNING:
            return "was fenced, and runs again" if stage.was_fenced() else None
        return f"is {found.state}"  # a guard may have ended one that hung

    def react(self, stage: Stage) -> None:
        """Wait for the cluster's reaction, or do what the drill is about."""
        if self.fails_over:
            stage.take_over()

    def undo(self, stage: Stage) -> None:  # noqa: B027 - most need nothing
        """Undo what would last. After a drill that was killed `haop up` does it: it must not need this process."""
