"""The primary hangs."""

from haop.drills.catalogue.base import Drill
from haop.drills.stage import Stage


class Pause(Drill):
    """Its processes are frozen, and continue later."""

    name = "pause"
    does = "freezes the primary's processes: connections stay open, and nothing answers"
    rehearses = "a hang: a stalled disk, a swapping machine"
    expects = "a standby takes over once the hang is noticed; the old primary accepts no write when it continues"
    fails_over = True
    hangs = True
    freezes = True

    def inject(self, stage: Stage) -> None:
        """Freeze them."""
        stage.cluster.runtime.pause(stage.target)

    def undo(self, stage: Stage) -> None:
        """Let them continue: a primary that was not fenced would accept writes now."""
        stage.cluster.runtime.resume(stage.target)
        stage.hold(0.5)


DRILL = Pause()
