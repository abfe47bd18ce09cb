"""The base class of drills: a fault or planned operation applied to a cluster under load."""

from abc import ABC, abstractmethod
from typing import ClassVar

from haop.core.cluster import Cluster
from haop.drills.ledger import Source
from haop.drills.stage import Stage
from haop.model.service import Problem, State


class Drill(ABC):
    """One drill scenario. An instance of each subclass is listed in `DRILLS` of its file."""

    name: ClassVar[str]
    does: ClassVar[str]  # the effect on the cluster
    rehearses: ClassVar[str]  # the real incident that the drill simulates
    expects: ClassVar[str]  # the expected reaction of a healthy cluster
    fails_over: ClassVar[bool] = False  # whether another node is to become the primary
    hangs: ClassVar[bool] = False  # whether the node stops responding without exiting, which is slower to detect
    freezes: ClassVar[bool] = False  # whether all processes of the node are suspended, which the kernel may reveal
    predictable: ClassVar[bool] = True  # whether the failover time can be estimated from the configuration
    variant: ClassVar[bool] = False  # a variant of another drill, omitted from the quick suite
    stops_all_nodes: ClassVar[bool] = False  # whether all nodes go down, so that reads fail too
    loses_host: ClassVar[bool] = False  # whether, over several hosts, the target's whole host fails or is cut off
    moves_primary: ClassVar[bool] = False  # whether the drill performs a switchover
    crashes_primary: ClassVar[bool] = False  # whether the primary crashes, and may recover in place of a failover
    on_standby: ClassVar[bool] = False  # whether it breaks a standby instead of the primary
    keeps_standbys: ClassVar[bool] = False  # whether every standby keeps streaming
    spares_clients: ClassVar[bool] = False  # whether it injects no fault, and so may run in production
    reconnects: ClassVar[bool] = False  # whether each write needs a new connection, as in an application without a pool
    through_network: ClassVar[bool] = False  # whether the clients use a network that the drill can change
    through_endpoint: ClassVar[bool] = False  # whether only clients of the endpoint notice it
    # The sources that must observe the fault; otherwise the drill is inconclusive.
    witnesses: ClassVar[tuple[Source, ...]] = (Source.RUNTIME, Source.OBSERVER)

    @property
    def command(self) -> str:
        """The name of its runs in the audit trail and in report ids."""
        return f"failover {self.name}" if self.fails_over else self.name

    def unsupported_reason(self, cluster: Cluster) -> str | None:
        """Why this cluster cannot run the drill; None if it can."""
        return None

    @abstractmethod
    def inject(self, stage: Stage) -> None:
        """Inject the fault and return at once. Ctrl-C is deferred meanwhile: a partial fault could not be undone."""

    def evidence(self, stage: Stage) -> str | None:
        """Evidence of the fault from the runtime or a server; None if there is none yet."""
        found = stage.cluster.runtime.state(stage.target)
        if found.problem is Problem.CUT_OFF:
            return f"is {found.problem}"
        if found.state is State.RUNNING:
            return "was fenced, and runs again" if stage.was_fenced() else None
        return f"is {found.state}"  # the guard may have killed a hung node

    def react(self, stage: Stage) -> None:
        """Wait for the cluster's reaction, or perform the planned operation."""
        if self.fails_over:
            stage.await_failover()

    def undo(self, stage: Stage) -> None:  # noqa: B027 - most need nothing
        """Undo lasting effects. If haop is killed, `haop up` must be able to undo them without this process."""
