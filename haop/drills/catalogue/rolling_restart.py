"""A restart of all nodes, one after the other."""

from haop.drills.catalogue.base import Drill
from haop.drills.ledger import Source
from haop.drills.stage import Stage
from haop.operations import planned_stop
from haop.project import guard_hold
from haop.system.progress import UNSEEN


class RollingRestart(Drill):
    """What `haop restart --rolling` does."""

    name = "rolling-restart"
    does = "restarts the standbys, switches over, and restarts the old primary"
    rehearses = "a minor update, a setting that needs a restart"
    expects = "writes fail only during the switchover, for less than a second"
    moves_primary = True
    witnesses = (Source.OBSERVER,)

    def inject(self, stage: Stage) -> None:
        """Nothing is broken."""

    def react(self, stage: Stage) -> None:
        """Restart; the guard is idle meanwhile."""
        with (
            guard_hold.hold(stage.cluster.project, f"drill {self.name}"),
            planned_stop.waiting_clients(stage.cluster) as note,
        ):
            stage.cluster.engine.restart(UNSEEN, rolling=True, note=note)


DRILL = RollingRestart()
