"""A planned change of the primary."""

from haop.drills.catalogue.base import Drill
from haop.drills.ledger import Source
from haop.drills.stage import Stage
from haop.operations import planned_stop
from haop.project import guard_hold
from haop.system.progress import UNSEEN


class Switchover(Drill):
    """What `haop switchover` does."""

    name = "switchover"
    does = "moves the primary role to a standby; the old primary becomes its standby"
    rehearses = "maintenance of the primary's machine"
    expects = "writes fail for less than a second, and none is lost"
    moves_primary = True
    witnesses = (Source.OBSERVER,)

    def inject(self, stage: Stage) -> None:
        """Nothing is broken."""

    def react(self, stage: Stage) -> None:
        """Switch over; the guard is idle meanwhile."""
        with (
            guard_hold.hold(stage.cluster.project, f"drill {self.name}"),
            planned_stop.waiting_clients(stage.cluster, stage.note) as note,
        ):
            stage.cluster.engine.switchover(None).run(UNSEEN, note)


DRILL = Switchover()
