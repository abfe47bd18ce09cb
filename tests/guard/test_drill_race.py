"""The guard may repair a fault before the drill has observed it."""

from haop.cluster import Cluster
from haop.drills.catalogue.processes import Kill
from haop.drills.measure import Result
from haop.drills.run import DrillRun
from haop.drills.stage import Stage
from haop.system.waiting import wait_until
from tests.support import Quiet


class SlowKill(Kill):
    """Simulates a busy machine: the drill checks the fault only after the node is running again."""

    def inject(self, stage: Stage) -> None:
        assert self.evidence(stage) is None
        super().inject(stage)
        wait_until(stage.all_streaming, deadline=90, waiting_for="the old primary to follow")


def test_drill_is_conclusive_after_early_repair(shop: Cluster) -> None:
    verdict = DrillRun(shop, SlowKill(), Quiet()).run().verdict
    assert verdict.result is not Result.INCONCLUSIVE, verdict
