"""A primary loses WAL that it had already sent: its standby is ahead and must not silently follow it."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from haop.core.cluster import Cluster
from haop.core.operations import failover, rejoin, status
from haop.core.operations.up import up
from haop.core.project import losses
from haop.errors import HaopError
from haop.model.lsn import Lsn
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import both_majors
from tests.soak.damage import damage
from tests.soak.invariants import reported_gaps
from tests.support import Quiet


def ignore_event(event: str, node: str) -> None:
    pass


def test_standby_ahead_of_primary_is_reported_and_its_wal_kept(shared: Cluster) -> None:
    """PostgreSQL ends crash recovery at the damaged record without an error."""
    old, standby = support.primary_of(shared), support.standby_of(shared)
    damage_sent_wal(shared, old, standby, stop=True)
    shared.runtime.start(shared.engine.services()[old])
    wait_until(lambda: shared.engine.observe().primary, deadline=60, waiting_for=f"{old} to accept writes")
    shared.runtime.start(shared.engine.services()[standby])
    wait_until(
        lambda: f"{old} has lost WAL after" in support.streaming(shared).last_decision(standby),
        deadline=60,
        waiting_for=f"{standby} to refuse",
    )
    with pytest.raises(HaopError, match=f"haop rebuild {standby}") as stranded:
        rejoin.rejoin(shared, standby, ignore_event)
    assert stranded.value.hint == f"clone it again: haop rebuild {standby}"
    found = next(finding for finding in status.observe(shared).findings if finding.node == standby)
    assert f"haop rebuild {standby}" in (found.hint or "")
    rejoin.rebuild(shared, standby, Quiet())
    (kept,) = (shared.project.dot_haop / "salvage").glob(f"{standby}-1-*")
    assert list(kept.glob("0*"))
    losses.acknowledge(shared.project)
    assert up(shared, Quiet()).health == "healthy"


def damage_sent_wal(cluster: Cluster, old: str, standby: str, *, stop: bool) -> None:
    """Kill the primary and corrupt WAL that the standby has already replayed."""
    support.sql(cluster, old, "CHECKPOINT")
    (begin,) = support.sql(cluster, old, "SELECT pg_current_wal_lsn()::text")[0]
    support.sql(cluster, old, "CREATE TABLE paid AS SELECT generate_series(1, 5000)")
    there = "SELECT 1 WHERE to_regclass('paid') IS NOT NULL"
    wait_until(lambda: support.sql(cluster, standby, there), deadline=60, waiting_for=f"{standby} to replay")
    name = support.sql(cluster, old, f"SELECT pg_walfile_name('{begin}')")[0][0]
    if stop:
        cluster.runtime.stop(standby)
    cluster.runtime.kill(old)
    at = Lsn.parse(str(begin)).position % 2**24 + 8192
    support.run_shell_on_node(
        cluster,
        old,
        f'printf haop-test-damage | dd of="$PGDATA/pg_wal/{name}" bs=1 seek={at // 8192 * 8192} conv=notrunc',
    )


@pytest.fixture
def shop(runtime: str, major: int, folder: Path) -> Iterator[Cluster]:
    with support.running(support.make_project(folder / "shop", runtime=runtime, postgres=major)) as cluster:
        yield cluster


@both_majors
def test_primary_refuses_to_start_with_less_wal_than_standby(shop: Cluster) -> None:
    """Otherwise the rows would be lost, and the standby would need a rebuild."""
    damage_sent_wal(shop, "db1", "db2", stop=False)
    shop.runtime.start(shop.engine.services()["db1"])
    wait_until(
        lambda: "its WAL is damaged at 0/" in support.streaming(shop).last_decision("db1"),
        deadline=60,
        waiting_for="db1 to refuse",
    )
    assert failover.execute(shop, None, ignore_event).node == "db2"
    assert support.sql(shop, "db2", "SELECT count(*) FROM paid") == [(5000,)]


def test_wal_skipped_by_crash_recovery_is_reported_and_kept(shop: Cluster) -> None:
    """No standby had that WAL, and PostgreSQL treats the damage as the end of WAL. Reported once, not per crash."""
    support.sql(shop, "db1", "CREATE TABLE counted AS SELECT 1 AS one")
    damage(shop, "db1")
    up(shop, Quiet())
    [gap] = [gap for event in shop.project.events() for gap in reported_gaps(event.detail or "")]
    [kept] = (shop.project.dot_haop / "salvage").glob("db1-1-*-lost")
    assert json.loads((kept / "meta.json").read_text())["from_lsn"] == str(gap.begin)
    assert [path.stat().st_size for path in kept.glob("0*")] == [2**24]
    assert len(losses.acknowledge(shop.project)) == 1
    support.sql(shop, "db1", "INSERT INTO counted VALUES (2)")
    shop.runtime.kill("db1")
    assert up(shop, Quiet()).health == "healthy"
    assert support.sql(shop, "db1", "SELECT count(*) FROM counted") == [(2,)]
    assert [*(shop.project.dot_haop / "salvage").glob("*-lost")] == [kept]
