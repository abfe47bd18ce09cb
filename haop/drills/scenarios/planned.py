"""Drills without a failure: planned changes, and the null drill that measures the machine itself."""

from haop.core.cluster.feature import planned_stop, prepare_switchover
from haop.core.project import guard_hold
from haop.drills.ledger import Source
from haop.drills.scenarios.base import Drill
from haop.drills.stage import Stage
from haop.system.progress import NO_PROGRESS


class Nothing(Drill):
    """The baseline: the same workload without a fault."""

    name = "null"
    does = "breaks nothing"
    rehearses = "an ordinary moment: the noise of this machine, to compare the other drills with"
    expects = "no gap longer than a few hundredths of a second"
    keeps_standbys = True
    witnesses = ()

    def inject(self, stage: Stage) -> None:
        pass

    def react(self, stage: Stage) -> None:
        stage.hold(5)


class Switchover(Drill):
    """Runs `haop switchover` under load."""

    name = "switchover"
    does = "moves the primary role to a standby; the old primary becomes its standby"
    rehearses = "maintenance of the primary's machine"
    expects = "writes fail for less than a second, and none is lost"
    moves_primary = True
    witnesses = (Source.OBSERVER,)

    def inject(self, stage: Stage) -> None:
        pass

    def react(self, stage: Stage) -> None:
        """Switch over; the guard is idle meanwhile."""
        prepare_switchover(stage.cluster, None, NO_PROGRESS)
        with (
            guard_hold.hold(stage.cluster.project, f"drill {self.name}"),
            planned_stop(stage.cluster, stage.note) as note,
        ):
            stage.cluster.replication.switchover(None).run(NO_PROGRESS, note)


class RollingRestart(Drill):
    """Runs `haop restart --rolling` under load."""

    name = "rolling-restart"
    does = "restarts the standbys, switches over, and restarts the old primary"
    rehearses = "a minor update, a setting that needs a restart"
    expects = "writes fail only during the switchover, for less than a second"
    moves_primary = True
    witnesses = (Source.OBSERVER,)

    def inject(self, stage: Stage) -> None:
        pass

    def react(self, stage: Stage) -> None:
        """Restart; the guard is idle meanwhile."""
        prepare_switchover(stage.cluster, None, NO_PROGRESS)
        with (
            guard_hold.hold(stage.cluster.project, f"drill {self.name}"),
            planned_stop(stage.cluster) as note,
        ):
            stage.cluster.replication.restart(NO_PROGRESS, rolling=True, note=note)


DRILLS = (Nothing(), Switchover(), RollingRestart())
