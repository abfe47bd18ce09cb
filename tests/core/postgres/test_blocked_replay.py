"""A promotion clears anything that blocks or delays replay, and restores the standby's settings afterwards."""

import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import pytest

from haop.clients.postgres import replication
from haop.clients.postgres.connection import connected
from haop.core.cluster import Cluster
from haop.core.engines import nodes
from haop.core.engines.base import Salvage
from haop.core.engines.streaming import failover as module
from haop.core.engines.streaming import members
from haop.core.engines.streaming.guard_actions import start_rejoin
from haop.core.engines.streaming.salvage import salvage_wal
from haop.core.operations import failover, rejoin, status, switchover
from haop.core.runtimes.base import Data
from haop.model.lsn import Lsn
from haop.model.status import Reachable
from haop.system.clock import SystemClock
from haop.system.progress import NO_PROGRESS
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import Haop
from tests.core.postgres.diverging import KILLED, ROWS, damage, diverge, row_counts
from tests.support import Quiet

# An operator's own settings, which must survive.
OPERATOR_SETTINGS = {"recovery_min_apply_delay": "1h", "restore_command": "cp '/archive/%f' %p"}
SET = "SELECT name, setting FROM pg_file_settings WHERE sourcefile LIKE '%auto.conf' AND name <> ALL({}) ORDER BY name"
MANAGED_SETTINGS = "ARRAY['primary_conninfo', 'primary_slot_name', 'synchronous_standby_names']"


def ignore_event(event: str, node: str) -> None:
    pass


@pytest.fixture
def shop(shared: Cluster) -> Iterator[Cluster]:
    """A pair that is healthy before and after each test, without ALTER SYSTEM settings."""
    yield shared
    for node in status.observe(shared).status.reachable:
        for name in OPERATOR_SETTINGS:
            support.sql(shared, node.name, f"ALTER SYSTEM RESET {name}")
        support.sql(shared, node.name, "SELECT pg_reload_conf()")
    found = shared.engine.observe()
    for standby in {node.name for node in found.nodes} - {node.name for node in found.primaries}:
        if not found.streams(standby):
            rejoin.rejoin(shared, standby, ignore_event)
    support.await_health(shared)


def manual_settings(cluster: Cluster, node: str) -> dict[str, str]:
    return dict(support.sql(cluster, node, SET.format(MANAGED_SETTINGS)))  # type: ignore[arg-type]  # two texts a row


def apply_operator_settings(cluster: Cluster, node: str) -> None:
    for name, value in OPERATOR_SETTINGS.items():
        quoted = value.replace("'", "''")
        support.sql(cluster, node, f"ALTER SYSTEM SET {name} = '{quoted}'")
    support.sql(cluster, node, "SELECT pg_reload_conf()")


STARTUP_WAITS_FOR = "SELECT 1 FROM pg_stat_activity WHERE backend_type = 'startup' AND wait_event = '{}'"
NO_CONFLICT_TIMEOUT = {
    "max_standby_streaming_delay": "-1",
    "max_standby_archive_delay": "-1",
    "hot_standby_feedback": "off",
}


@contextmanager
def conflicting_query(cluster: Cluster, standby: str, *, snapshot: bool) -> Iterator[None]:
    """Open a session on the standby that blocks replay indefinitely, by a lock or a snapshot conflict."""
    primary = support.primary_of(cluster)
    for setting, value in NO_CONFLICT_TIMEOUT.items():
        support.sql(cluster, standby, f"ALTER SYSTEM SET {setting} = '{value}'")
    support.sql(cluster, standby, "SELECT pg_reload_conf()")
    await_row(cluster, standby, "SELECT 1 WHERE current_setting('max_standby_streaming_delay') = '-1'")
    await_row(cluster, primary, "SELECT 1 FROM pg_replication_slots WHERE active AND xmin IS NULL")
    support.sql(cluster, primary, "DROP TABLE IF EXISTS big")
    support.sql(cluster, primary, "CREATE TABLE big AS SELECT generate_series(1, 1000) AS i")
    nodes.verify_replay(support.streaming(cluster), cluster.engine.observe())
    with closing(support.connect(cluster, standby, cluster.accounts.admin)) as session:
        session.execute("BEGIN ISOLATION LEVEL REPEATABLE READ")
        session.execute("SELECT 1" if snapshot else "SELECT count(*) FROM big")
        for statement in ("DELETE FROM big", "VACUUM big") if snapshot else ("ALTER TABLE big ADD COLUMN j int",):
            support.sql(cluster, primary, statement)
        await_row(cluster, standby, STARTUP_WAITS_FOR.format("RecoveryConflictSnapshot" if snapshot else "relation"))
        yield
    for setting in NO_CONFLICT_TIMEOUT:
        support.sql(cluster, standby, f"ALTER SYSTEM RESET {setting}")
    support.sql(cluster, standby, "SELECT pg_reload_conf()")


def await_row(cluster: Cluster, node: str, statement: str) -> None:
    wait_until(lambda: support.sql(cluster, node, statement), deadline=30, waiting_for=statement)


@pytest.mark.parametrize("snapshot", [True, False], ids=["snapshot", "lock"])
def test_recovery_conflict_does_not_block_failover(
    shop: Cluster, monkeypatch: pytest.MonkeyPatch, snapshot: bool
) -> None:
    monkeypatch.setattr(members, "_PROMOTION_SECONDS", 20.0)
    old, standby = support.primary_of(shop), support.standby_of(shop)
    events: list[str] = []
    with conflicting_query(shop, standby, snapshot=snapshot):
        shop.runtime.kill(old)
        done = failover.execute(shop, None, lambda event, _: events.append(event))
    assert done.node == standby
    assert all(found.complete for found in done.salvaged)
    assert "ended sessions that blocked replay" in events


def test_short_query_is_not_cancelled(shop: Cluster) -> None:
    """Cancelling a short query, such as that of a web request, would gain nothing."""
    standby = support.standby_of(shop)
    with (
        conflicting_query(shop, standby, snapshot=False),
        connected(shop.runtime.endpoint(standby), shop.accounts.admin) as link,
    ):
        holding = "SELECT pid FROM pg_locks WHERE relation = 'big'::regclass AND granted"
        ((pid,),) = support.sql(shop, standby, holding)

        class QueryEndsDuringSleep(SystemClock):
            def sleep(self, seconds: float) -> None:
                support.sql(shop, standby, f"SELECT pg_terminate_backend({pid}, 10000)")
                super().sleep(seconds)

        assert replication.unblock_replay(link, QueryEndsDuringSleep()) == 0


def test_salvaged_wal_is_replayed_despite_pause_and_delay(shop: Cluster) -> None:
    _, standby = diverge(shop)
    apply_operator_settings(shop, standby)
    support.sql(shop, standby, "SELECT pg_wal_replay_pause()")
    done = failover.execute(shop, None, ignore_event)
    (found,) = done.salvaged
    assert found.complete, found.summary
    assert found.bytes > ROWS * 30
    assert row_counts(shop, standby) == (ROWS + 1, ROWS + 1)
    assert manual_settings(shop, standby) == OPERATOR_SETTINGS


def test_restart_restores_standby_settings_after_killed_failover(shop: Cluster) -> None:
    """haop is killed before the promotion, and then the standby restarts."""
    _, standby = diverge(shop)
    apply_operator_settings(shop, standby)
    subprocess.run([sys.executable, "-c", KILLED, str(shop.project.root)], check=False, timeout=120)
    shop.runtime.stop(standby)
    shop.runtime.start(shop.engine.services()[standby])
    wait_until(lambda: status.observe(shop).status.standbys, deadline=60, waiting_for=f"{standby} to answer")
    assert manual_settings(shop, standby) == OPERATOR_SETTINGS
    assert failover.execute(shop, None, ignore_event).salvaged[0].complete
    assert manual_settings(shop, standby) == OPERATOR_SETTINGS


def test_recovery_conflict_does_not_block_switchover(shop: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(members, "_PROMOTION_SECONDS", 20.0)
    old, standby = support.primary_of(shop), support.standby_of(shop)
    with conflicting_query(shop, standby, snapshot=False):
        switchover.execute(shop, switchover.plan(shop, None), Quiet(), ignore_event)
    assert support.primary_of(shop) == standby
    assert old in {node.name for node in shop.engine.observe().standbys}


@pytest.mark.parametrize("disk", ["whole", "damaged"])
def test_delayed_standby_is_last_resort(
    folder: Path, runtime: str, monkeypatch: pytest.MonkeyPatch, haop: Haop, disk: str
) -> None:
    """A delayed standby has received more WAL than the other. It is promoted only if salvage on the other fails."""
    monkeypatch.setattr(module, "LARGE_BACKLOG_BYTES", 2**20)
    with support.running(support.make_project(folder / "shop", runtime=runtime, nodes=3)) as cluster:
        support.sql(cluster, "db2", "ALTER SYSTEM SET recovery_min_apply_delay = '1h'")
        support.sql(cluster, "db2", "SELECT pg_reload_conf()")
        support.sql(cluster, "db1", "CREATE TABLE paid (id int)")
        await_row(cluster, "db2", STARTUP_WAITS_FOR.format("RecoveryApplyDelay"))
        support.sql(cluster, "db1", "INSERT INTO paid SELECT generate_series(1, 50000)")
        end, _ = flushed(cluster, "db1")
        await_row(cluster, "db3", f"SELECT 1 WHERE pg_last_wal_replay_lsn() >= '{end}'")
        support.cut_stream(cluster, "db3")
        support.sql(cluster, "db1", "INSERT INTO paid SELECT generate_series(1, 1000)")
        end, timeline = flushed(cluster, "db1")
        await_row(cluster, "db2", f"SELECT 1 WHERE pg_last_wal_receive_lsn() >= '{end}'")
        cluster.runtime.kill("db1")
        if disk == "damaged":
            at = cluster.engine.observe().node("db3")
            assert isinstance(at, Reachable)
            damage(cluster, "db1", timeline, Lsn(at.server.wal_end.position + 40))
        # Only a dry run: the command would wait for the delayed standby, which requests no WAL during its delay.
        shown = haop("-C", str(cluster.project.root), "failover", "--dry-run")
        assert "promote db3, or db2 if db3 lacks WAL after salvage" in shown.out
        tried: list[str] = []

        def noted(data: Data, dead: Sequence[str], standby: str, *given: Any, **options: Any) -> Salvage:
            tried.append(standby)
            return salvage_wal(data, dead, standby, *given, **options)

        monkeypatch.setattr(module, "salvage_wal", noted)
        done = cluster.engine.failover(None).run(NO_PROGRESS, ignore_event)
        assert tried == (["db3"] if disk == "whole" else ["db3", "db2"])
        assert done.node == tried[-1]
        assert support.sql(cluster, done.node, "SELECT count(*) FROM paid") == [(51000,)]


def flushed(cluster: Cluster, primary: str) -> tuple[Lsn, int]:
    found = cluster.engine.observe().node(primary)
    assert isinstance(found, Reachable)
    return found.server.lsn, found.server.timeline


def delay(cluster: Cluster, node: str, value: str) -> None:
    support.sql(cluster, node, f"ALTER SYSTEM SET recovery_min_apply_delay = '{value}'")
    support.sql(cluster, node, "SELECT pg_reload_conf()")


def write_delayed_commit(cluster: Cluster, late: str) -> None:
    """Commit on the primary, and wait until the delayed standby has received the commit and is delaying it."""
    support.sql(cluster, support.primary_of(cluster), "SELECT pg_logical_emit_message(true, 'x', 'y')")
    await_row(cluster, late, STARTUP_WAITS_FOR.format("RecoveryApplyDelay"))


def findings_of(cluster: Cluster, node: str) -> dict[str, str]:
    return {each.code: each.message for each in status.observe(cluster).findings if each.node == node}


def test_delayed_standby_does_not_block_commands(folder: Path, runtime: str, haop: Haop) -> None:
    """A delayed standby requests WAL from the new primary only after it has replayed its own, here in an hour."""
    late = "replay is delayed by 1h (recovery_min_apply_delay)"

    def without_waiting(*arguments: str) -> support.CommandResult:
        begun = time.monotonic()
        done = haop("-C", "shop", *arguments)
        assert time.monotonic() - begun < 60, "the shortest wait for a standby is that long"
        return done

    with support.running(support.make_project(folder / "shop", runtime=runtime, nodes=3)) as cluster:
        delay(cluster, "db3", "1h")
        write_delayed_commit(cluster, "db3")
        assert findings_of(cluster, "db3") == {"delayed": f"db3 is streaming, but {late}"}
        cluster.runtime.kill("db1")
        done = without_waiting("failover", "--yes")
        assert done.code == 0, done.err
        assert done.out.startswith("db2 is primary")
        assert f"db3 is not streaming yet: {late}" in " ".join(done.err.split())
        assert findings_of(cluster, "db3").keys() == {"not-streaming"}
        assert late in findings_of(cluster, "db3")["not-streaming"]
        assert start_rejoin(support.streaming(cluster), "db3", rebuild=True) is None, "the guard has nothing to do"
        assert without_waiting("rejoin", "db1", "--yes").code == 0
        assert without_waiting("up").code == 3  # degraded, not failed: one standby is not streaming
        assert without_waiting("restart", "db3").code == 3
        delay(cluster, "db3", "0")
        support.await_health(cluster)
        delay(cluster, "db3", "1h")
        write_delayed_commit(cluster, "db3")
        assert haop("-C", "shop", "up").code == 0
        done = haop("-C", "shop", "switchover", "--yes")
        assert (done.code, done.out.count(f"db3 is not streaming yet: {late}")) == (0, 1)
        assert support.primary_of(cluster) == "db1"
        assert findings_of(cluster, "db3").keys() == {"not-streaming"}
        delay(cluster, "db3", "0")
        support.await_health(cluster)
