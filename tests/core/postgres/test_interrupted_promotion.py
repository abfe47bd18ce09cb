"""A promotion that is killed between PostgreSQL's own steps leaves a standby, not a primary of the old timeline."""

from collections.abc import Iterator

import pytest

from haop.core.cluster import Cluster
from haop.core.operations import failover
from haop.core.operations.up import up
from haop.core.project import losses
from haop.errors import NoPrimary
from haop.model.health import Health
from haop.model.server import Role
from haop.system.waiting import wait_until
from tests import support
from tests.support import Quiet

# States on disk between steps of StartupXLOG. Up to version 15 standby.signal is removed first, later versions last.
NO_SIGNAL = 'rm "$PGDATA/standby.signal"'
BEGUN = f"""
    cp -p "$PGDATA/pg_wal/{{segment}}" "$PGDATA/pg_wal/{{new}}{{rest}}"
    cat "$PGDATA/pg_wal/{{was}}.history" >"$PGDATA/pg_wal/{{new}}.history" 2>/dev/null || true
    printf '{{old}}\\t{{at}}\\tno recovery target specified\\n' >>"$PGDATA/pg_wal/{{new}}.history"
    {NO_SIGNAL}
"""


def ignore_event(event: str, node: str) -> None:
    pass


@pytest.fixture
def shop(shared: Cluster) -> Iterator[Cluster]:
    assert up(shared, Quiet()).health is Health.HEALTHY
    yield shared
    up(shared, Quiet())
    support.sql(shared, support.primary_of(shared), "DROP TABLE IF EXISTS paid")


def timeline(cluster: Cluster, node: str) -> int:
    (found,) = (each for each in cluster.engine.observe().reachable if each.name == node)
    return found.server.timeline


@pytest.mark.parametrize("script", [NO_SIGNAL, BEGUN], ids=["before its timeline has begun", "after"])
@pytest.mark.parametrize("recorded", [True, False], ids=["by haop", "by hand"])
def test_standby_killed_during_promotion_is_promoted_again(shop: Cluster, script: str, recorded: bool) -> None:
    old, standby = support.primary_of(shop), support.standby_of(shop)
    before = timeline(shop, old)
    support.sql(shop, old, "CREATE TABLE paid AS SELECT 1 AS id")
    there = "SELECT 1 WHERE to_regclass('paid') IS NOT NULL"
    wait_until(lambda: support.sql(shop, standby, there), deadline=60, waiting_for=f"{standby} to replay")
    support.streaming(shop).data.fence(old)
    ((at, segment),) = support.sql(
        shop,
        standby,
        "SELECT pg_last_wal_replay_lsn()::text, max(name) FROM pg_ls_waldir() "
        f"WHERE name LIKE '{before:08X}%' AND length(name) = 24",
    )
    assert isinstance(segment, str)
    if recorded:
        support.streaming(shop).promotions.begin(standby, before + 1)
    shop.runtime.kill(standby)
    was, new = f"{before:08X}", f"{before + 1:08X}"
    values = {"segment": segment, "rest": segment[8:], "was": was, "new": new, "old": before, "at": at}
    support.run_shell_on_node(shop, standby, script.format(**values))
    # Once it has created its timeline it may have accepted writes; its files do not show whether it has.
    assert (shop.engine.role_on_disk(standby) is Role.STANDBY) is (recorded and script == NO_SIGNAL)
    with pytest.raises(NoPrimary) as raised:
        up(shop, Quiet())
    assert "haop failover" in (raised.value.hint or "")
    wait_until(lambda: shop.engine.observe().standbys, deadline=60, waiting_for=f"{standby} to be a standby")
    assert failover.execute(shop, None, ignore_event).node == standby
    assert support.sql(shop, standby, "SELECT id FROM paid") == [(1,)]
    assert timeline(shop, standby) > before
    assert (shop.project.dot_haop / "guard" / "timeline").read_text() == str(timeline(shop, standby)), "it is complete"
    is_unchecked = script == BEGUN and not recorded  # the old primary may have written on after that fork
    assert [loss.node for loss in losses.acknowledge(shop.project)] == ([old] if is_unchecked else [])
    assert up(shop, Quiet()).health is Health.HEALTHY
