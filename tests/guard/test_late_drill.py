"""A guard may be quicker than the drill that watches it."""

from haop.cluster import Cluster
from haop.drills.catalogue.processes import Kill
from haop.drills.run import DrillRun
from haop.drills.stage import Stage
from haop.drills.verdict import Result
from haop.system.waiting import wait_until
from tests.support import Quiet


class Late(Kill):
    """As on a busy machine: the drill looks only when the node runs again."""

    def inject(self, stage: Stage) -> None:
        assert self.proof(stage) is None
        super().inject(stage)
        wait_until(stage.all_stream, deadline=90, waiting_for="the old primary to follow")


def test_a_fault_that_the_guard_has_already_repaired_is_proven(shop: Cluster) -> None:
    verdict = DrillRun(shop, Late(), Quiet()).run().verdict
    assert verdict.word is not Result.INCONCLUSIVE, verdict
