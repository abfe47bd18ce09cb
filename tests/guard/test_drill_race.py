"""Races of a drill with the guard, which may repair a fault early, and make a standby synchronous late."""

from pathlib import Path

import pytest

from haop.cluster import Cluster
from haop.drills.catalogue.processes import Kill
from haop.drills.measure import Result
from haop.drills.run import DrillRun
from haop.drills.stage import Stage
from haop.engines.streaming import unconfirmed_standbys
from haop.model.finding import Severity
from haop.operations import status
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import Haop
from tests.guard.conftest import await_watching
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


@pytest.mark.usefixtures("default_timings")
def test_drill_is_in_progress_until_the_cluster_is_whole(runtime: str, folder: Path, haop: Haop, monkeypatch) -> None:
    project = support.make_project(folder / "shop", runtime=runtime, guard=True, durability="sync")
    seen, read_back = {}, DrillRun.read_back

    def look(run: DrillRun) -> None:
        seen.update({finding.code: finding.severity for finding in status.observe(project).findings})
        read_back(run)

    monkeypatch.setattr(DrillRun, "read_back", look)
    with support.running(project) as shop:
        await_watching(shop)
        assert haop("-C", "shop", "drill", "failover", "--yes").code == 0
        assert (seen["in-progress"], "interrupted" in seen) == (Severity.INFO, False)
        assert not unconfirmed_standbys.names(shop.project)
        done = haop("-C", "shop", "switchover", "--yes")
        assert done.code == 0, done.err
