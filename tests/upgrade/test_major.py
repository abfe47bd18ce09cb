"""Major upgrades under load, and the way back."""

import pytest

from haop.upgrade import major, records, rehearsal
from haop.upgrade.conversion import Target
from tests import support
from tests.addons.pooler.support import pooler_table
from tests.guard.conftest import await_healthy, await_primary, await_watching
from tests.upgrade.support import (
    add_name_that_is_not_utf8,
    assert_contents,
    assert_public_keys,
    assert_up_keeps_version,
    current,
    fill,
    haop,
    old_cluster,
    programs,
    sql,
    to,
    upgrade,
    writing,
)

_STATISTICS = "SELECT count(*) FROM pg_stats WHERE schemaname = 'public'"


def test_dump_loses_nothing(runtime):
    """Not even a type that pg_upgrade rejects, or a membership that another superuser has granted."""
    with old_cluster(runtime, 15) as cluster:
        fill(cluster)
        add_name_that_is_not_utf8(cluster)
        sql(cluster, "CREATE TABLE public.handlers AS SELECT 'now'::regproc AS handler")
        sql(cluster, "CREATE ROLE boss SUPERUSER; CREATE ROLE team; SET ROLE boss; GRANT team TO shop")
        assert "passed" in haop(cluster, "upgrade", *to(runtime, 16), "--by-dump", "--check").stdout
        with writing(cluster) as ledger:
            upgrade(cluster, *to(runtime, 16), "--by-dump")
            ledger.await_write()
        ledger.assert_whole(cluster)
        assert_contents(cluster, 16)
        assert sql(cluster, "SELECT handler::text, pg_has_role('shop', 'team', 'member') FROM public.handlers") == [
            ("now", True)
        ]
        assert sql(cluster, _STATISTICS, "legacy") == [(1,)]


@pytest.mark.runtimes("compose")
def test_upgrade_after_a_switchover_and_back(runtime):
    with old_cluster(runtime, 15, endpoint=True, guard=True, durability="sync") as cluster:
        haop(cluster, "switchover", "--yes")  # the new cluster begins on a lower timeline
        fill(cluster)
        before = (cluster.project.root / "haop.toml").read_text()
        with writing(cluster, host="127.0.0.1", port=cluster.project.spec.sidecars["endpoint"].port) as ledger:
            assert_public_keys("upgrade --to", upgrade(cluster, "--to", "17"))
            ledger.await_write()
        assert not ledger.refused, "clients of the endpoint wait"
        ledger.assert_whole(cluster)
        assert_contents(cluster, 17)
        assert sql(cluster, "SELECT count(*) FROM pg_stats WHERE tablename = 't1'") == [(2,)]
        assert sql(cluster, "SHOW synchronous_standby_names") != [("",)]
        assert "already" in haop(cluster, "upgrade", "--to", "17").stdout
        with support.replaced_text(cluster.project.root / "haop.toml", before):
            assert_up_keeps_version(cluster, 17)
        assert_contents(cluster, 17)

        assert "in public.ledger of shop" in haop(cluster, "upgrade", "--back", code=2).stderr
        upgrade(cluster, "--back")
        assert_contents(cluster, 15)
        assert (cluster.project.root / "haop.toml").read_text() == before
        kept = {token for (token,) in sql(cluster, "SELECT token FROM public.ledger")}
        assert {*ledger.before_longest_gap} <= kept < {*ledger.acknowledged, *kept}


def test_cluster_fails_over_after_the_rehearsal_and_after_the_upgrade_and_frees_the_old_data(runtime):
    with old_cluster(runtime, 16, guard=True, nodes=3, tables=pooler_table(runtime)) as cluster:
        fill(cluster)
        add_name_that_is_not_utf8(cluster)
        await_watching(cluster)
        plan = rehearsal.rehearse(cluster, Target(programs(runtime, 17)), support.Quiet())
        cluster.runtime.kill(plan.conversion.node)
        primary = await_primary(cluster, but=plan.conversion.node)
        pooler = {
            "host": "127.0.0.1",
            "port": cluster.project.spec.sidecars["pooler"].port,
            "channel_binding": "prefer",
        }
        with writing(cluster, **pooler) as ledger:
            major.upgrade(plan.conversion, support.Quiet(), update_extensions=True)
            assert support.primary_of(current(cluster)) == primary
            assert sql(cluster, _STATISTICS, "legacy") == [(1,)]
            ledger.await_write()
            await_watching(new := current(cluster))
            new.runtime.kill(primary)
            await_primary(new, but=primary)
            ledger.await_write()
        await_healthy(new)
        ledger.assert_whole(cluster)
        assert len([*(cluster.project.dot_haop / "local").glob("*/postgres-16/data/PG_VERSION")]) == 3
        assert "haop upgrade --finish" in haop(cluster, "upgrade", *to(runtime, 19), "--yes", code=2).stderr
        upgrade(cluster, "--finish")
        assert not [*(cluster.project.dot_haop / "local").glob("*/postgres-16")]
        assert not records.read(cluster.project)
        assert "no data of an older version" in haop(cluster, "upgrade", "--back", "--yes", code=2).stderr
