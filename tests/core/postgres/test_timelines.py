"""A promotion never reuses a timeline ID, and timelines are compared by their history, not by their ID."""

from dataclasses import replace
from pathlib import Path

import pytest

from haop.core.cluster import Cluster
from haop.core.engines import nodes
from haop.core.engines.streaming.promotions import Promotions
from haop.core.operations import failover, rejoin, status
from haop.core.project import losses
from haop.errors import HaopError
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import require
from tests.core.postgres.diverging import HIDE, SHOW

ROWS = 3000


def ignore_event(event: str, node: str) -> None:
    pass


def timeline(cluster: Cluster, node: str) -> object:
    return support.sql(cluster, node, "SELECT ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int")[
        0
    ][0]


def test_standby_that_missed_failover_gets_unused_timeline_id(folder: Path, runtime: str) -> None:
    """Otherwise the other node's WAL would be mistaken for the new primary's, and would not be kept."""
    major = require(15)
    with support.running(support.make_project(folder / "shop", runtime=runtime, nodes=3, postgres=major)) as cluster:
        support.sql(cluster, "db1", "CREATE TABLE paid (id int)")
        status_before = cluster.engine.observe()
        nodes.await_replay(support.streaming(cluster), status_before.standbys[0].server.wal_end, status_before.standbys)
        cluster.runtime.kill("db1")
        cluster.runtime.pause("db3")
        assert failover.execute(cluster, "db2", ignore_event).node == "db2"
        support.sql(cluster, "db2", f"INSERT INTO paid SELECT generate_series(1, {ROWS})")
        cluster.runtime.kill("db2")
        assert (
            Promotions(
                replace(cluster.project, root=folder / "none", state_directory=None),
                support.streaming(cluster).data,
                ["db1", "db2"],
            ).highest_timeline(cluster.engine.observe())
            == 2
        )
        support.run_shell_on_node(cluster, "db2", HIDE)
        cluster.runtime.resume("db3")
        assert failover.execute(cluster, "db3", ignore_event, accept_loss=True).node == "db3"
        assert timeline(cluster, "db3") == 3
        assert [loss.node for loss in losses.acknowledge(cluster.project)] == ["db2"]
        assert support.sql(cluster, "db3", "SHOW restore_command") == [("",)]
        support.run_shell_on_node(cluster, "db2", SHOW)
        # db1 has never seen timeline 2, and must fetch its history file too.
        assert rejoin.rejoin(cluster, "db1", ignore_event)
        summary = rejoin.rejoin(cluster, "db2", ignore_event)
        assert summary.startswith("rewind: diverged at 0/")
        assert "WAL that only db2 had" in summary
        assert support.sql(cluster, "db2", "SELECT count(*) FROM paid") == [(0,)]
        support.await_health(cluster)


def test_timelines_with_same_id_are_distinguished(folder: Path, runtime: str) -> None:
    """After a manual promotion, a standby must not follow a primary with a different timeline history."""
    with support.running(support.make_project(folder / "shop", runtime=runtime, nodes=2)) as cluster:
        support.cut_stream(cluster, "db2")
        support.sql(cluster, "db1", "CREATE TABLE lost AS SELECT 1")
        support.sql(cluster, "db2", "SELECT pg_promote()")
        support.sql(cluster, "db2", "CREATE TABLE paid AS SELECT 1")
        support.sql(cluster, "db2", "CHECKPOINT")
        cluster.runtime.stop("db1")
        cluster.runtime.stop("db2")
        # db1 becomes a standby, and is promoted to the same timeline ID at another LSN.
        support.run_shell_on_node(cluster, "db1", ': >"$PGDATA/standby.signal"')
        cluster.runtime.start(cluster.engine.services()["db1"])
        wait_until(lambda: cluster.engine.observe().standbys, deadline=60, waiting_for="db1 to answer")
        support.sql(cluster, "db1", "SELECT pg_promote()")
        support.run_shell_on_node(cluster, "db2", ': >"$PGDATA/standby.signal"')
        assert timeline(cluster, "db1") == 2
        with pytest.raises(HaopError, match="its timeline 2 has another history"):
            rejoin.rejoin(cluster, "db2", ignore_event)
        found = {f.code: f for f in status.observe(cluster).findings if f.node == "db2"}
        assert "haop rebuild db2" in (found["fenced"].hint or "")
        rejoin.rebuild(cluster, "db2", support.Quiet())
        kept = [path.name for path in (cluster.project.dot_haop / "salvage").glob("db2-2-*")]
        assert kept, "what only it had"
        support.await_health(cluster)
