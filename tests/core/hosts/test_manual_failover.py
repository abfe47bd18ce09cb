"""`haop failover --accept-loss` on Patroni promotes the most complete copy."""

from haop.system.waiting import wait_until
from tests import support
from tests.conftest import require_compose


def test_a_former_primary_of_an_earlier_timeline_is_not_promoted_over_a_standby(folder, haop):
    require_compose()
    with support.running(support.make_project(folder / "shop", runtime="hosts", nodes=3, durability="sync")) as shop:

        def run(*words):
            return haop("-C", str(shop.project.root), "failover", *words)

        def await_state(what, probe):
            return wait_until(lambda: probe(shop.engine.observe()), deadline=120, pause=0.2, waiting_for=what)

        def start(name):
            shop.runtime.start(shop.services()[name])
            await_state(name, lambda status: name in {node.name for node in status.standbys})

        first = support.primary_of(shop)
        support.sql(shop, first, "CREATE TABLE paid (id serial)")
        shop.runtime.kill(first)  # it recovers to the end of its segment, so its position is the highest
        second = await_state("a failover", lambda status: status.primary).name
        (third,) = {"db1", "db2", "db3"} - {first, second}
        support.sql(shop, second, "INSERT INTO paid SELECT generate_series(1, 100)")
        wait_until(lambda: support.sql(shop, third, "SELECT FROM paid"), deadline=60, waiting_for="the rows")
        shop.runtime.kill(third)
        await_state("no synchronous standby", lambda status: not status.primary.server.synchronous_standby_names)
        shop.runtime.kill(second)

        start(first)
        refused = run("--accept-loss", "--yes")
        assert (refused.code, f"is on timeline 2, {first} on 1" in refused.err, "haop up" in refused.err) == (
            2,
            True,
            True,
        )
        start(third)
        refused = run("--to", first, "--accept-loss", "--yes")
        assert (refused.code, f"haop failover --to {third} --accept-loss" in refused.err) == (2, True)
        done = run("--accept-loss", "--yes")
        assert f"{first}: a standby, timeline 1 up to" in done.err
        assert f"{third}: a standby, timeline 2 (forked from 1 at" in done.err
        assert support.sql(shop, third, "SELECT count(*) FROM paid HAVING NOT pg_is_in_recovery()") == [(100,)]
        assert support.sql(shop, third, "SELECT last_value >= 100000 FROM paid_id_seq") == [(True,)]
        assert "commits-lost" in haop("-C", str(shop.project.root), "status", "--json").out
