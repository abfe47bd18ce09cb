"""Major upgrades under load, and the way back."""

import pytest

from haop.upgrade import record
from tests import support
from tests.guard.conftest import await_healthy, await_primary, await_watching
from tests.pooler.support import pooler_table
from tests.upgrade.support import (
    assert_contents,
    assert_public_keys,
    current,
    fill,
    haop,
    old_cluster,
    sql,
    to,
    upgrade,
    writing,
)

# The minor releases of the other pairs that can be installed fail in pg_upgrade, or one of the two has no TLS.
STEPS = [
    ("local", 15, 16, "dump"),
    ("local", 16, 17, "link"),
    ("local", 17, 19, "link"),
    ("compose", 15, 17, "link"),
    ("compose", 15, 18, "link"),
    ("compose", 17, 18, "dump"),
    ("compose", 18, 19, "link"),
]


@pytest.mark.parametrize(("runtime", "before", "after", "method"), STEPS, indirect=["runtime"])
@pytest.mark.sampled(cases="15-16-dump|17-19-link|17-18-dump")
def test_upgrade_with_300_tables_loses_nothing(runtime, before, after, method):
    """Prints the times; benchmarks, not tests, judge them."""
    options = (*to(runtime, after), *(["--by-dump"] if method == "dump" else []))
    with old_cluster(runtime, before) as cluster:
        fill(cluster)
        with writing(cluster) as ledger:
            done = upgrade(cluster, *options)
            ledger.await_write()
        print(f"write gap {ledger.longest_gap:.1f} s, estimated {done['plan']['outage_seconds']} s")
        ledger.assert_whole(cluster)
        assert_contents(cluster, after)


@pytest.mark.runtimes("compose")
@pytest.mark.ci
def test_upgrade_after_a_switchover_and_back(runtime):
    with old_cluster(runtime, 15, endpoint=True, guard=True, durability="sync") as cluster:
        haop(cluster, "switchover", "--yes")  # the new cluster begins on a lower timeline
        fill(cluster, tables=3)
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

        assert "in public.ledger of shop" in haop(cluster, "upgrade", "--back", code=2).stderr
        upgrade(cluster, "--back")
        assert_contents(cluster, 15)
        assert (cluster.project.root / "haop.toml").read_text() == before
        kept = {token for (token,) in sql(cluster, "SELECT token FROM public.ledger")}
        assert {*ledger.before_longest_gap} <= kept < {*ledger.acknowledged, *kept}


def test_upgraded_cluster_fails_over_behind_its_pooler_and_frees_the_old_data(runtime):
    with old_cluster(runtime, 16, guard=True, nodes=3, tables=pooler_table(runtime)) as cluster:
        haop(cluster, "switchover", "--yes")
        fill(cluster, tables=3)
        pooler = {
            "host": "127.0.0.1",
            "port": cluster.project.spec.sidecars["pooler"].port,
            "channel_binding": "prefer",
        }
        with writing(cluster, **pooler) as ledger:
            upgrade(cluster, *to(runtime, 17))
            ledger.await_write()
            await_watching(new := current(cluster))
            new.runtime.kill(old := support.primary_of(new))
            await_primary(new, but=old)
            ledger.await_write()
        await_healthy(new)
        ledger.assert_whole(cluster)
        assert len([*(cluster.project.state / "local").glob("*/postgres-16/data/PG_VERSION")]) == 3
        assert "haop upgrade --finish" in haop(cluster, "upgrade", *to(runtime, 19), "--yes", code=2).stderr
        upgrade(cluster, "--finish")
        assert not [*(cluster.project.state / "local").glob("*/postgres-16")]
        assert not record.read(cluster.project)
        assert "no data of an older version" in haop(cluster, "upgrade", "--back", "--yes", code=2).stderr
