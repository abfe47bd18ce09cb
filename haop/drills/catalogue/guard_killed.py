"""The guard dies in the middle of a failover."""

import signal

from haop.cluster import Cluster
from haop.drills.catalogue.base import Drill
from haop.drills.stage import Stage
from haop.guard import process
from haop.project import guard_hold
from haop.system import pids
from haop.system.waiting import wait_until


class GuardKilled(Drill):
    """The primary is fenced, and no standby is promoted yet."""

    name = "guard-killed"
    does = "kills the primary, then the guard as soon as it has fenced the primary; starts the guard again after 2 s"
    rehearses = "an out-of-memory kill that takes the guard, too"
    expects = "the next guard completes the failover, and no write is lost"
    fails_over = True
    predictable = False

    def obstacle(self, cluster: Cluster) -> str | None:
        """It needs a guard."""
        watched = process.running_guard(cluster.project) and not guard_hold.paused(cluster.project)
        return None if watched else "no guard is running, or it is paused"

    def inject(self, stage: Stage) -> None:
        """Kill the primary. The promotion would follow the fence within milliseconds, so the guard is made to wait."""
        stage.until_undone.enter_context(guard_hold.hold_promotion(stage.cluster.project))
        stage.cluster.runtime.kill(stage.target)

    def react(self, stage: Stage) -> None:
        """Kill the guard; start another one, as systemd would."""
        runtime, project = stage.cluster.runtime, stage.cluster.project
        guard = process.running_guard(project)
        wait_until(
            lambda: runtime.state(stage.target).fenced, deadline=30, pause=0.001, waiting_for="the guard to fence it"
        )
        if guard:
            pids.signal_to(guard.pid, guard.process, signal.SIGKILL)
            stage.note("guard killed", stage.target)
        stage.until_undone.close()  # the next guard does not wait
        if not guard or stage.promotion():  # a guard that an older haop has started does not wait
            stage.doubt("the guard had already promoted a standby when it was killed")
        stage.hold(2)
        self.undo(stage)
        stage.note("guard started again", stage.target)
        stage.take_over()

    def undo(self, stage: Stage) -> None:
        """Start a guard: without one nobody would complete the failover."""
        process.ensure(stage.cluster.project)


DRILL = GuardKilled()
