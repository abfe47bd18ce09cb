"""Clients of the pooler during role changes: a switchover causes no client errors."""

import re
import select
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress

import psycopg
import pytest
from psycopg.conninfo import make_conninfo

from haop.addons.pooler.config import Pooler
from haop.addons.pooler.feature import RunningPooler
from haop.core.cluster import Cluster
from haop.core.operations import rejoin
from haop.core.operations.up import up
from haop.core.project import load_folder
from haop.errors import Refused
from haop.model.config.table import SpecError, Table
from haop.system.waiting import wait_until
from tests import support
from tests.addons.pooler.support import (
    answers,
    await_writes,
    clients,
    connect,
    pooled,
    pooler_dsn,
    reads_from_standby,
    switch_over,
)
from tests.support import Quiet


@pytest.fixture(scope="module")
def shop(runtime: str) -> Iterator[Cluster]:
    with pooled(runtime) as cluster:
        yield cluster


@pytest.mark.runtimes("local", "hosts")  # test_clients.py has a switchover on Compose
def test_switchover_causes_no_client_error(shop: Cluster) -> None:
    old = support.primary_of(shop)
    with clients(pooler_dsn(shop)) as writers:
        switch_over(shop)
        await_writes(writers)
    assert support.primary_of(shop) != old
    assert not [error for client in writers for error in client.errors]
    print(f"longest transaction: {max(client.longest for client in writers):.3f} s")


def test_open_transaction_blocks_switchover_unless_forced(shop: Cluster) -> None:
    old = support.primary_of(shop)
    with clients(pooler_dsn(shop), 3) as writers, connect(pooler_dsn(shop)) as idle:
        idle.execute("BEGIN")
        idle.execute("SELECT length('a secret')")
        with pytest.raises(Refused, match=r"--force would end: process \d+ of shop, .* s \(SELECT length\(\.\.\.\)"):
            switch_over(shop)
        await_writes(writers)
        assert support.primary_of(shop) == old
        switch_over(shop, force=True)
        assert support.primary_of(shop) != old
        with pytest.raises(psycopg.OperationalError):
            idle.execute("COMMIT")
    assert not [error for client in writers for error in client.errors]


def test_pooler_returns_to_primary_after_mistaken_promotion(shop: Cluster) -> None:
    primary, standby = support.primary_of(shop), support.standby_of(shop)

    def leads_to(node: str) -> bool:
        with suppress(psycopg.Error), connect(pooler_dsn(shop)) as link:
            return link.execute("SHOW cluster_name").fetchall() == [(node,)]
        return False

    support.sql(shop, standby, "SELECT pg_promote()")
    wait_until(lambda: leads_to(standby), deadline=60, waiting_for="the pooler to follow the promotion")
    shop.runtime.stop(standby)
    rejoin.rebuild(shop, standby, Quiet())
    wait_until(lambda: leads_to(primary), deadline=60, waiting_for="the pooler to come back")


def test_fenced_node_gets_no_transactions(shop: Cluster) -> None:
    primary = support.primary_of(shop)

    def is_writable() -> bool:
        with suppress(psycopg.Error), closing(connect(make_conninfo(pooler_dsn(shop), connect_timeout=2))) as link:
            link.pgconn.send_query(b"INSERT INTO pooled VALUES (1)")
            if select.select([link], [], [], 3)[0] and (result := link.pgconn.get_result()):
                return result.command_tuples == 1
        return False

    wait_until(is_writable, deadline=30, waiting_for="a write")
    support.run_shell_on_node(shop, primary, 'touch "$PGDATA/FENCED.txt"')
    try:
        wait_until(lambda: not is_writable(), deadline=15, pause=0.2, waiting_for="the pooler to leave the node")
        assert not is_writable()
        wait_until(lambda: reads_from_standby(shop), deadline=30, waiting_for="reads from the standby")
    finally:
        support.run_shell_on_node(shop, primary, 'rm "$PGDATA/FENCED.txt"')
    wait_until(is_writable, deadline=30, waiting_for="the pooler to come back")


def test_pooler_finds_the_primary_with_the_grants_of_an_earlier_release(shop: Cluster) -> None:
    revoke = "REVOKE EXECUTE ON FUNCTION pg_stat_file(text, boolean) FROM haop_pooler"
    support.sql(shop, support.primary_of(shop), revoke, database="haop_maintenance")
    try:
        shop.runtime.stop("pooler")
        shop.runtime.start(shop.sidecar("pooler"))
        wait_until(lambda: answers(pooler_dsn(shop)), deadline=30, waiting_for="the pooler")
        with connect(pooler_dsn(shop)) as link:
            assert link.execute("INSERT INTO pooled VALUES (1)").rowcount == 1
    finally:
        up(shop, Quiet())


def test_reads_prefer_standby_and_fall_back_to_primary(shop: Cluster) -> None:
    wait_until(lambda: reads_from_standby(shop), deadline=30, waiting_for="reads from the standby")
    shop.runtime.kill(support.standby_of(shop))
    wait_until(lambda: reads_from_standby(shop) is False, deadline=30, waiting_for="reads from the primary")
    up(shop, Quiet())
    wait_until(lambda: reads_from_standby(shop), deadline=30, waiting_for="reads from the standby again")


def test_pooler_pause_times_out(shop: Cluster) -> None:
    with clients(pooler_dsn(shop), 3) as writers:
        for each in RunningPooler.of(shop):
            each.hold()
        connect(pooler_dsn(shop)).close()  # a new client waits too, with the timeout of `haop dsn`
        await_writes(writers)
    assert min(client.longest for client in writers) > 1, "they have waited"
    assert not [error for client in writers for error in client.errors]


def test_stale_pause_timer_does_not_end_later_pause(shop: Cluster) -> None:
    """The timer survives if the pooler is killed."""
    first, *_ = RunningPooler.of(shop)
    assert not first.runtime.run_script(first.service, "hold", "30", "600").strip()

    def ask() -> None:
        with connect(pooler_dsn(shop)) as link:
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


def test_pool_grows_with_max_connections_without_client_errors(runtime: str) -> None:
    with pooled(runtime, parameters={"max_connections": "30"}) as small, clients(pooler_dsn(small), 3) as writers:
        config = small.project.root / "haop.toml"
        config.write_text(re.sub(r"(?m)^(.?max_connections.*)30", r"\g<1>60", config.read_text()))
        up(Cluster.of(load_folder(small.project.root)), Quiet(), lambda _plan: True)
        with ExitStack() as until:
            for _ in range(9):  # the pool had 6 sessions
                until.enter_context(connect(pooler_dsn(small))).execute("BEGIN")
            await_writes(writers)
    assert not [error for client in writers for error in client.errors]


@pytest.mark.quick
@pytest.mark.parametrize("seconds", ["0s", "31s", "soon"])
def test_invalid_pause_timeout_is_rejected(seconds: str) -> None:
    with pytest.raises(SpecError, match="pause_timeout"):
        Pooler.from_table(Table("pooler", {"pause_timeout": seconds}), given=True)
