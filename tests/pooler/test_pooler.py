"""Clients of the pooler while the primary changes: a switchover costs none an error."""

import re
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress

import psycopg
import pytest
from psycopg.conninfo import make_conninfo

from haop.cluster import Cluster
from haop.errors import HaopError
from haop.model.config.table import SpecError, Table
from haop.operations import rebuild, switchover
from haop.operations.up import up
from haop.pooler import feature
from haop.pooler.config import Pooler
from haop.pooler.feature import Pooled
from haop.project import load
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import Haop
from tests.pooler.support import await_writes, clients, connect, pooled, through
from tests.support import Quiet

pytestmark = pytest.mark.every_engine


@pytest.fixture(scope="module")
def shop(runtime: str) -> Iterator[Cluster]:
    with pooled(runtime) as cluster:
        yield cluster


def move(cluster: Cluster, *, force: bool = False) -> None:
    switchover.execute(cluster, switchover.plan(cluster, None), Quiet(), lambda *_: None, force=force)


@pytest.mark.core
def test_a_switchover_costs_no_client_an_error(shop: Cluster) -> None:
    old = support.primary_of(shop)
    with clients(through(shop)) as at_work:
        move(shop)
        await_writes(at_work)
    assert support.primary_of(shop) != old
    assert not [error for client in at_work for error in client.errors]
    print(f"longest transaction: {max(client.longest for client in at_work):.3f} s")


@pytest.mark.parametrize("drill", ["switchover", "rolling-restart"])
def test_its_drill_costs_none_either(haop: Haop, shop: Cluster, drill: str) -> None:
    old = support.primary_of(shop)
    with clients(through(shop)) as at_work:
        done = haop("-C", str(shop.project.root), "drill", "run", drill, "--yes")
        await_writes(at_work)
    assert support.primary_of(shop) != old, done
    assert not [error for client in at_work for error in client.errors]


def test_an_open_transaction_refuses_it_and_nobody_waits_longer(shop: Cluster) -> None:
    old = support.primary_of(shop)
    with clients(through(shop), 3) as at_work, connect(through(shop)) as sleepy:
        sleepy.execute("BEGIN")
        sleepy.execute("SELECT length('a secret')")
        with pytest.raises(HaopError, match=r"--force would end: process \d+ of shop, .* s \(SELECT length\(\.\.\.\)"):
            move(shop)
        await_writes(at_work)
        assert support.primary_of(shop) == old
        move(shop, force=True)
        assert support.primary_of(shop) != old
        with pytest.raises(psycopg.OperationalError):
            sleepy.execute("COMMIT")
    assert not [error for client in at_work for error in client.errors]


def test_force_goes_on_if_another_has_ended_the_transaction(shop: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """As the pooler of another host may have."""
    old = support.primary_of(shop)
    with connect(through(shop)) as sleepy:
        sleepy.execute("BEGIN")

        def ended_already(*_: object, **__: object) -> tuple[str, ...]:
            sleepy.close()
            return ()

        monkeypatch.setattr(feature, "blocking", ended_already)
        move(shop, force=True)
    assert support.primary_of(shop) != old


def test_writes_come_back_from_a_standby_that_was_promoted_by_mistake(shop: Cluster) -> None:
    if shop.engine.promotes_itself:
        pytest.skip("Patroni demotes it by itself")
    primary, standby = support.primary_of(shop), support.standby_of(shop)

    def leads_to(node: str) -> bool:
        with suppress(psycopg.Error), connect(through(shop)) as link:
            return link.execute("SHOW cluster_name").fetchall() == [(node,)]
        return False

    support.sql(shop, standby, "SELECT pg_promote()")
    wait_until(lambda: leads_to(standby), deadline=60, waiting_for="the pooler to follow the promotion")
    shop.runtime.stop(standby)
    rebuild.execute(shop, standby, Quiet())
    wait_until(lambda: leads_to(primary), deadline=60, waiting_for="the pooler to come back")


def test_reads_have_a_standby_while_there_is_one(shop: Cluster) -> None:
    wait_until(lambda: reads_from_standby(shop), deadline=30, waiting_for="reads from the standby")
    shop.runtime.kill(support.standby_of(shop))
    wait_until(lambda: reads_from_standby(shop) is False, deadline=30, waiting_for="reads from the primary")
    up(shop, Quiet())
    wait_until(lambda: reads_from_standby(shop), deadline=30, waiting_for="reads from the standby again")


def reads_from_standby(cluster: Cluster) -> bool | None:
    """Whether a standby answers reads; None if a session was just lost."""
    try:
        with connect(through(cluster, read=True)) as link:
            ((standby,),) = link.execute("SELECT pg_is_in_recovery()").fetchall()
    except psycopg.Error:
        return None
    return bool(standby)


def test_a_standby_without_a_primary_keeps_its_readers(shop: Cluster) -> None:
    """As in each switchover, only for longer."""
    if shop.engine.promotes_itself:
        pytest.skip("Patroni leaves no standby without a primary")
    standby, looks = support.standby_of(shop), set[tuple[object, ...]]()
    wait_until(lambda: reads_from_standby(shop), deadline=30, waiting_for="reads from the standby")

    def looked_again() -> bool:
        assert reads_from_standby(shop)
        looks.update(support.sql(shop, standby, "SELECT pid FROM pg_stat_activity WHERE application_name = 'pooler'"))
        return len(looks) >= 3

    shop.runtime.stop(support.primary_of(shop))
    try:
        wait_until(looked_again, deadline=60, pause=0.2, waiting_for="the pooler to look at the standby three times")
    finally:
        up(shop, Quiet())


def test_a_pause_that_nobody_ends_ends_by_itself(shop: Cluster) -> None:
    with clients(through(shop), 3) as at_work:
        for each in Pooled.of(shop):
            each.hold()
        connect(through(shop)).close()  # who comes now waits, too, with the timeout of `haop dsn`
        await_writes(at_work)
    assert min(client.longest for client in at_work) > 1, "they have waited"
    assert not [error for client in at_work for error in client.errors]


def test_the_timer_of_an_earlier_pause_ends_no_later_one(shop: Cluster) -> None:
    """It outlives a pooler that is killed."""
    first, *_ = Pooled.of(shop)
    assert not first.runtime.run_script(first.service, "hold", "30", "600").strip()

    def ask() -> None:
        with connect(through(shop)) as link:
            link.execute("SELECT 1")

    with ThreadPoolExecutor(1) as pool:
        try:
            first.runtime.run_script(first.service, "expire", "0")
            asking = pool.submit(ask)
            with pytest.raises(TimeoutError):
                asking.result(2)
        finally:
            first.resume()
        asking.result()


def test_more_connections_make_a_larger_pool_and_cost_no_client_an_error(runtime: str) -> None:
    with pooled(runtime, parameters={"max_connections": "30"}) as small, clients(through(small), 3) as at_work:
        config = small.project.root / "haop.toml"
        config.write_text(re.sub(r"(?m)^(.?max_connections.*)30", r"\g<1>60", config.read_text()))
        up(Cluster.of(load(small.project.root)), Quiet(), lambda _plan: True)
        with ExitStack() as until:
            for _ in range(9):  # the pool had 6 sessions
                until.enter_context(connect(through(small))).execute("BEGIN")
            await_writes(at_work)
    assert not [error for client in at_work for error in client.errors]


@pytest.mark.quick
@pytest.mark.parametrize("seconds", ["0s", "31s", "soon"])
def test_a_pause_has_a_limit(seconds: str) -> None:
    with pytest.raises(SpecError, match="pause_timeout"):
        Pooler.from_table(Table("pooler", {"pause_timeout": seconds}), given=True)


def test_only_ordinary_roles_get_in(shop: Cluster) -> None:
    admin = shop.accounts.admin
    with pytest.raises(psycopg.OperationalError):
        psycopg.connect(make_conninfo(through(shop), user=admin.user, password=admin.password))
    with connect(through(shop)) as link, pytest.raises(psycopg.errors.InsufficientPrivilege):
        link.execute("SELECT * FROM haop_pooler.credentials('shop')")
