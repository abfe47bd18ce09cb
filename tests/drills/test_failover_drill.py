"""The failover drill on real clusters: its guarantees, and that it detects lost writes."""

import json
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

import pytest

from haop.core.cluster import Cluster
from haop.core.operations.salvage import segments
from haop.core.project import intent
from haop.drills import ledger as ledger_file
from haop.drills import queries
from haop.drills.ledger import Ledger, Outcome
from haop.drills.measure import Result, judge, measure
from haop.drills.report import Report
from haop.drills.run import DrillRun
from haop.drills.scenarios import find
from haop.drills.summary import anomalous_rows
from haop.drills.workload import Workload
from haop.errors import NoPrimary
from haop.system.waiting import wait_until
from tests import support
from tests.schemas import validated
from tests.support import Quiet


def drill(cluster: Cluster, fault: str = "kill") -> Report:
    return DrillRun(cluster, find(fault), Quiet()).run()


@pytest.fixture(scope="module")
def shared(runtime: str) -> Iterator[Cluster]:
    with (
        support.folder() as folder,
        support.running(support.make_project(folder / "shop", runtime=runtime, durability="sync")) as cluster,
    ):
        yield cluster


@pytest.fixture(scope="module")
def start_time(shared: Cluster) -> datetime:
    return datetime.now(UTC)


@pytest.fixture(scope="module")
def report(shared: Cluster, start_time: datetime) -> Report:
    """One failover for the next three tests, which do not affect each other."""
    return drill(shared)


def test_synchronous_replication_is_restored_after_a_drill(shared: Cluster, report: Report) -> None:
    primary = support.primary_of(shared)
    assert support.sql(shared, primary, "SHOW synchronous_standby_names") == [
        (f'ANY 1 ("{support.standby_of(shared)}")',)
    ]
    support.sql(shared, primary, "CREATE TABLE IF NOT EXISTS not_hanging (id int)")


def test_drill_clients_do_not_flood_the_server_log(shared: Cluster, report: Report, start_time: datetime) -> None:
    names = [node.name for node in shared.project.spec.nodes]
    errors = [
        line for line in shared.runtime.logs(names, since=start_time) if line.level in {"error", "fatal", "panic"}
    ]
    assert not [line for line in errors if "haop_drill" in line.message], "no refused INSERT"
    assert len(errors) < 150, "retrying clients do not flood the log"


def test_the_ledger_is_dropped_and_the_report_is_stored(shared: Cluster, report: Report) -> None:
    schemas = support.sql(
        shared, support.primary_of(shared), "SELECT 1 FROM pg_namespace WHERE nspname = 'haop_drill'", database="shop"
    )
    assert schemas == []
    stored = json.loads((shared.project.dot_haop / "drills" / f"{report.id}.json").read_text())
    validated(stored)
    assert stored["verdict"] == "passed"
    ledger = ledger_file.load(shared.project.dot_haop / "drills" / f"{report.id}.ledger.gz")
    assert judge(measure(ledger), shared.project.spec.objectives) == report.verdict, (
        "the stored ledger gives the same verdict"
    )
    # The chart counts the writers that follow the primary until their stop; each may get one more acknowledgement.
    assert 0 <= ledger.acknowledged() - sum(stored["acknowledged_per_bucket"]) <= len(ledger.writers)
    assert intent.read(shared.project) is None


class CutStream(DrillRun):
    """Stops the standby's streaming before the primary dies, so the writes acknowledged meanwhile are lost."""

    def warm_up(self) -> None:
        super().warm_up()
        support.cut_stream(self.cluster, "db2")
        before = len(self.acknowledged())
        wait_until(lambda: len(self.acknowledged()) > before + 50, deadline=10, waiting_for="writes to be lost")

    def acknowledged(self) -> set[int]:
        logs = (*self.ledger.writers, self.ledger.pinned)
        return {write.id for log in logs for write in log if write.outcome is Outcome.ACKNOWLEDGED}

    def missing(self) -> set[int]:
        logs = (*self.ledger.writers, self.ledger.pinned)
        return {write.id for log in logs for write in log if not write.survived} & self.acknowledged()


@pytest.mark.core
def test_every_lost_acknowledged_write_is_reported(folder: Path, runtime: str) -> None:
    made = support.make_project(folder / "shop", runtime=runtime, salvage=False)
    with support.running(made) as cluster:
        cut = CutStream(cluster, find("kill"), Quiet())
        report = cut.run()
        missing = cut.missing()
        assert len(missing) > 50
        assert set(report.measured.lost) == missing
        assert report.verdict.result is Result.MISSED
        assert report.document()["lost_writes"] == len(missing)
        assert support.streaming(cluster).last_decision("db1").startswith("rewind")


def test_split_brain_of_unfenced_primary_is_detected(
    folder: Path, runtime: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Without the fence, the returning old primary acknowledges writes of the client that stayed connected."""
    with support.running(support.make_project(folder / "shop", runtime=runtime)) as cluster:
        real, calls = support.streaming(cluster).data.fence, []

        def skip_first_fence(name: str) -> None:
            calls.append(name)
            if len(calls) > 1:
                real(name)

        monkeypatch.setattr(support.streaming(cluster).data, "fence", skip_first_fence)
        report = drill(cluster, "pause")
        assert calls[0] == "db1"
        assert len(report.measured.old_primary) > 10
        assert set(report.measured.old_primary) <= set(report.measured.lost)
        assert report.verdict.result is Result.MISSED
        assert any(each.event == "two nodes answer as primary" for each in report.events)
        ledger = ledger_file.load(cluster.project.dot_haop / "drills" / f"{report.id}.ledger.gz")
        lost = [
            row
            for row in anomalous_rows(ledger, report.measured, segments(cluster.project, report.at))
            if row.kind == "lost"
        ]
        assert [row.id for row in lost] == [*report.measured.lost]
        assert all(row.kept for row in lost), "each of them is in WAL that was kept"


def test_commit_with_cancelled_syncrep_wait_is_not_acknowledged(folder: Path, runtime: str) -> None:
    """PostgreSQL reports success with a warning: the row is on the primary, and perhaps on no standby."""
    with support.running(support.make_project(folder / "shop", durability="sync")) as cluster:
        nodes = {node.name: cluster.runtime.endpoint(node.name) for node in cluster.project.spec.nodes}
        spec, accounts, ledger = cluster.project.spec, cluster.accounts, Ledger(old_primary="db1")
        made = queries.make_ledger(nodes["db1"], accounts.admin, spec.database, spec.owner)
        cluster.engine.await_replay(made)
        waiting = "SELECT pid FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND application_name = 'haop drill'"
        with Workload(ledger, nodes, accounts.application).running():
            wait_until(lambda: ledger.acknowledged() > 20, deadline=30, waiting_for="writes")
            cluster.runtime.pause("db2")
            try:
                pids = wait_until(lambda: support.sql(cluster, "db1", waiting), deadline=10, waiting_for="a wait")
                support.sql(cluster, "db1", f"SELECT pg_cancel_backend({pids[0][0]})")
                wait_until(lambda: indeterminate(ledger), deadline=10, pause=0.01, waiting_for="an answer")
            finally:
                cluster.runtime.resume("db2")
        cancelled = indeterminate(ledger)
        ledger.read_back(*queries.read_ledger(nodes["db1"], accounts.admin, spec.database))
        assert set(cancelled) & set(measure(ledger).recovered), "the row is there all the same"


def indeterminate(ledger: Ledger) -> list[int]:
    """The IDs of writes that a server answered but whose outcome is unknown."""
    logs = (*ledger.writers, ledger.pinned)
    return [write.id for log in logs for write in log if write.outcome is Outcome.INDETERMINATE and write.node]


def test_drill_is_refused_without_steady_state(folder: Path, runtime: str) -> None:
    with support.running(support.make_project(folder / "shop", runtime=runtime)) as cluster:
        cluster.runtime.stop("db2")
        with pytest.raises(NoPrimary, match="drill not started: db2"):
            drill(cluster)
        assert support.primary_of(cluster) == "db1"
        assert not (cluster.project.dot_haop / "drills").exists()
