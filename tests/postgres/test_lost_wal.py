"""A primary that has lost WAL which it had sent: its standby knows more, and must not follow as if nothing were."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from haop.cluster import Cluster
from haop.errors import HaopError
from haop.model.lsn import Lsn
from haop.model.service import State
from haop.operations import failover, rebuild, rejoin, status
from haop.operations.up import up
from haop.system.waiting import wait_until
from tests import support
from tests.soak.damage import damage
from tests.soak.judging import told
from tests.support import Quiet


def quiet(event: str, node: str) -> None:
    """A rejoin's events."""


def test_a_standby_that_is_ahead_of_its_primary_is_told_and_its_wal_is_kept(shared: Cluster) -> None:
    """PostgreSQL recovers to the damage, and says nothing."""
    old, standby = support.primary_of(shared), support.standby_of(shared)
    damage_what_was_sent(shared, old, standby, stop=True)
    shared.runtime.start(shared.engine.services()[old])
    wait_until(lambda: shared.engine.observe().primary, deadline=60, waiting_for=f"{old} to accept writes")
    shared.runtime.start(shared.engine.services()[standby])
    wait_until(
        lambda: f"{old} has lost WAL after" in support.streaming(shared).last_decision(standby),
        deadline=60,
        waiting_for=f"{standby} to refuse",
    )
    if shared.project.spec.runtime == "compose":  # whose engine starts it again and again
        runs = lambda: shared.runtime.state(standby).state is State.RUNNING  # noqa: E731
        wait_until(runs, deadline=60, pause=0, waiting_for=f"{standby} to be started again")
    with pytest.raises(HaopError, match=f"haop rebuild {standby}") as stranded:
        rejoin.execute(shared, standby, quiet)
    assert stranded.value.hint == f"clone it again: haop rebuild {standby}"
    found = next(finding for finding in status.observe(shared).findings if finding.node == standby)
    assert f"haop rebuild {standby}" in (found.hint or "")
    rebuild.execute(shared, standby, Quiet())
    (kept,) = (shared.project.state / "salvage").glob(f"{standby}-1-*")
    assert list(kept.glob("0*"))
    assert up(shared, Quiet()).health == "healthy"


def damage_what_was_sent(cluster: Cluster, old: str, standby: str, *, stop: bool) -> None:
    """Of a primary that is killed then."""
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
    support.by_hand(
        cluster,
        old,
        f'printf haop-test-damage | dd of="$PGDATA/pg_wal/{name}" bs=1 seek={at // 8192 * 8192} conv=notrunc',
    )


@pytest.fixture
def shop(runtime: str, major: int, folder: Path) -> Iterator[Cluster]:
    with support.running(support.make_project(folder / "shop", runtime=runtime, postgres=major)) as cluster:
        yield cluster


def test_a_primary_does_not_start_without_what_a_standby_has(shop: Cluster) -> None:
    """Its rows would be gone, and that standby with them."""
    damage_what_was_sent(shop, "db1", "db2", stop=False)
    shop.runtime.start(shop.engine.services()["db1"])
    wait_until(
        lambda: "its WAL is damaged at 0/" in support.streaming(shop).last_decision("db1"),
        deadline=60,
        waiting_for="db1 to refuse",
    )
    assert failover.execute(shop, None, quiet).node == "db2"
    assert support.sql(shop, "db2", "SELECT count(*) FROM paid") == [(5000,)]


def test_what_a_primary_recovers_without_is_told_and_kept(shop: Cluster) -> None:
    """Nobody else had it: PostgreSQL goes on as if its WAL had ended at the damage. Told once, not at each crash."""
    support.sql(shop, "db1", "CREATE TABLE counted AS SELECT 1 AS one")
    damage(shop, "db1")
    up(shop, Quiet())
    [gap] = [gap for event in shop.project.events() for gap in told(event.detail or "")]
    [kept] = (shop.project.state / "salvage").glob("db1-1-*-lost")
    assert json.loads((kept / "meta.json").read_text())["from_lsn"] == str(gap.begin)
    assert [path.stat().st_size for path in kept.glob("0*")] == [2**24]
    support.sql(shop, "db1", "INSERT INTO counted VALUES (2)")
    shop.runtime.kill("db1")
    assert up(shop, Quiet()).health == "healthy"
    assert support.sql(shop, "db1", "SELECT count(*) FROM counted") == [(2,)]
    assert [*(shop.project.state / "salvage").glob("*-lost")] == [kept]


RECYCLED = "SELECT max(name) > pg_walfile_name(pg_current_wal_lsn()) FROM pg_ls_waldir() WHERE name !~ '[a-z]'"
MESSAGES = "SELECT pg_logical_emit_message(false, '', repeat('x', 3000)) FROM generate_series(1, {})"


def test_a_crash_is_no_damage(runtime: str, major: int, folder: Path) -> None:
    """The last record ends in a page that was not written yet: of a recycled segment, it has WAL of long ago."""
    parameters = {"wal_keep_size": "0", "autovacuum": "off"}
    made = support.make_project(folder / "shop", runtime=runtime, postgres=major, parameters=parameters)
    with support.running(made) as shop:

        def recycled() -> bool:
            support.sql(shop, "db1", MESSAGES.format(3000))
            support.sql(shop, "db1", "SELECT pg_switch_wal()")
            support.sql(shop, "db1", "CHECKPOINT")
            return support.sql(shop, "db1", RECYCLED) == [(True,)]

        wait_until(recycled, deadline=60, pause=0.5, waiting_for="a segment to be used again")
        support.sql(shop, "db1", "CREATE TABLE counted AS SELECT 1 AS one")
        support.sql(shop, "db1", "SELECT pg_switch_wal()")
        support.sql(shop, "db1", MESSAGES.format(99))
        shop.runtime.kill("db1")
        assert up(shop, Quiet()).health == "healthy"
        assert support.sql(shop, "db1", "SELECT one FROM counted") == [(1,)]
        assert not [gap for event in shop.project.events() for gap in told(event.detail or "")]
        assert not (shop.project.state / "salvage").exists()
