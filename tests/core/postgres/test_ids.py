"""A failover that loses commits issues none of their ids again. The clients' own ledger says which ids they got."""

import json
import time
from contextlib import contextmanager
from dataclasses import replace

import psycopg
import pytest

from haop.core.cluster import Cluster
from haop.core.engines import ids
from haop.core.project import load
from haop.system.waiting import wait_until
from tests import support
from tests.core.postgres.orders import ORDER, ORDERS, address, ledger, order

OTHER = "zoë's other"
MANY = 4_000  # With FEW_LOCKS, their locks do not fit into the lock table at once.
FEW_LOCKS = {"max_locks_per_transaction": "10", "max_connections": "40"}
CREATE_MANY = f"""DO $$ BEGIN FOR i IN 1..{MANY} LOOP
    EXECUTE format('CREATE TABLE public.t%s (id serial)', i); IF i % 50 = 0 THEN COMMIT; END IF;
END LOOP; END $$"""


def edited(cluster, old, new):
    config = cluster.project.root / "haop.toml"
    assert old in config.read_text()
    config.write_text(config.read_text().replace(old, new))
    return Cluster.of(load(cluster.project.root))


def await_replay(cluster):
    ((position,),) = support.sql(cluster, "db1", "SELECT pg_current_wal_lsn()::text")
    replayed = f"SELECT WHERE pg_last_wal_replay_lsn() >= '{position}'"
    wait_until(lambda: support.sql(cluster, "db2", replayed), deadline=60, waiting_for="the replay")


def lose_orders(cluster):
    """Return the ids of 100 orders that only db1 had."""
    await_replay(cluster)
    support.cut_stream(cluster, "db2")
    lost = [order(cluster, "db1") for _ in range(100)]
    cluster.runtime.kill("db1")
    support.delete_data(cluster, "db1")
    return lost


@contextmanager
def shop_in(folder, change=lambda cluster: cluster, **options):
    with support.running(change(support.make_project(folder / "shop", **options))) as cluster:
        support.sql(cluster, "db1", ORDERS, database="shop")
        yield cluster


def codes(haop, cluster):
    return {
        finding["code"]
        for finding in json.loads(haop("-C", str(cluster.project.root), "status", "--json").out)["findings"]
    }


@pytest.mark.runtimes("local", "compose")
def test_no_route_and_no_database_issues_an_id_twice(runtime, folder, haop):
    def with_pooler(cluster):
        if runtime == "local":
            return cluster
        return edited(cluster, "[database]", f"[pooler]\nport = {support.free_ports(1)}\n\n[database]")

    options = {"runtime": runtime, "endpoint": True, "parameters": FEW_LOCKS}
    with shop_in(folder, with_pooler, **options) as shop, ledger() as clients:
        support.sql(shop, "db1", f'CREATE DATABASE "{OTHER}"')
        support.sql(shop, "db1", CREATE_MANY, database=OTHER, answer_seconds=300)
        support.sql(shop, "db1", ORDERS, database=OTHER)
        await_replay(shop)
        support.cut_stream(shop, "db2")
        owner, nodes = shop.accounts.application, [address(shop, "db1"), address(shop, "db2")]
        superuser = replace(owner, user="postgres", password=shop.secrets.postgres_password, database=OTHER)
        routes = ["endpoint", "hosts", "superuser", *(["pooler"] if runtime == "compose" else [])]
        clients.start("endpoint", owner, [address(shop, "endpoint")])
        clients.start("hosts", owner, nodes, target_session_attrs="read-write")
        clients.start("superuser", superuser, nodes, target_session_attrs="primary")
        clients.start("standby", superuser, nodes[1:])
        if "pooler" in routes:
            clients.start("pooler", replace(owner, pooled=True), [address(shop, "pooler")])
        clients.await_writes(routes)
        shop.runtime.kill("db1")
        support.delete_data(shop, "db1")

        done = haop("-C", str(shop.project.root), "failover", "--yes", "--json")

        clients.await_writes([*routes, "standby"])
        assert clients.issued_twice() == []
        assert (done.code, json.loads(done.out)["skipped_ids"]) == (3, True), done
        with support.connect(shop, "db2", superuser) as session:
            following = {session.execute(f"SELECT nextval('t{i}_id_seq')").fetchone() for i in range(1, MANY + 1)}
        assert following == {(100_001,)}
        print(done.err)


@pytest.mark.runtimes("local", "compose")
def test_the_guard_skips_ids_although_no_standby_confirms(runtime, folder, haop):
    options = {"runtime": runtime, "guard": True, "parameters": {"synchronous_commit": "off"}, "durability": "sync"}
    with shop_in(folder, **options) as shop, ledger() as clients:
        assert haop("-C", str(shop.project.root), "up").code in {0, 3}
        nodes = [address(shop, "db1"), address(shop, "db2")]
        clients.start("hosts", shop.accounts.application, nodes, target_session_attrs="read-write")
        clients.await_writes(["hosts"])
        time.sleep(2)  # The guard must have seen the standby stream.
        support.delete_data(shop, "db1")

        wait_until(lambda: clients.entries[-1][2] > 100_000, deadline=90, waiting_for="an id after the skip")

        assert clients.issued_twice() == []
        assert "skip ids" in haop("-C", str(shop.project.root), "events").out


def test_a_failover_without_a_loss_skips_nothing_and_keeps_sessions(folder, haop):
    with shop_in(folder) as shop:
        await_replay(shop)
        support.cut_stream(shop, "db2")
        last = [order(shop, "db1") for _ in range(100)][-1]
        shop.runtime.kill("db1")
        with support.connect(shop, "db2", shop.accounts.application) as reader:
            assert haop("-C", str(shop.project.root), "failover", "--yes").code == 0
            assert last < reader.execute(ORDER).fetchone()[0] <= last + 33


def test_the_key_declines_the_skip(folder, haop):
    with shop_in(folder, lambda cluster: edited(cluster, "# skip_ids = true ", "skip_ids = false ")) as shop:
        lose_orders(shop)
        assert haop("-C", str(shop.project.root), "failover", "--yes").code == 3
        assert order(shop, "db2") == 1


def test_a_former_primary_that_is_reinstated_skips_the_ids_of_its_successor(folder, haop):
    with shop_in(folder) as shop, ledger() as clients:
        where = ("-C", str(shop.project.root))
        nodes = [address(shop, "db1"), address(shop, "db2")]
        clients.start("hosts", shop.accounts.application, nodes, target_session_attrs="read-write")
        clients.await_writes(["hosts"])
        shop.runtime.kill("db1")
        assert haop(*where, "failover", "--yes").code == 0
        clients.await_writes(["hosts"])
        shop.runtime.kill("db2")
        support.delete_data(shop, "db2")

        assert haop(*where, "failover", "--to", "db1", "--accept-loss", "--yes").code == 3

        clients.await_writes(["hosts"])
        assert clients.issued_twice() == []


def test_a_failed_skip_is_an_error_and_leaves_writes_open(folder, haop):
    with shop_in(folder, parameters={"max_prepared_transactions": "2"}) as shop:
        where = ("-C", str(shop.project.root))
        support.sql(shop, "db1", "CREATE SEQUENCE public.held", database="shop")
        support.sql(shop, "db1", "BEGIN; DROP SEQUENCE public.held; PREPARE TRANSACTION 'open'", database="shop")
        lost = lose_orders(shop)

        done = haop(*where, "failover", "--yes")

        assert (done.code, "public.held" in done.err) == (1, True), done
        assert order(shop, "db2") > max(lost)
        assert "ids-not-skipped" in codes(haop, shop)
        support.sql(shop, "db2", "ROLLBACK PREPARED 'open'", database="shop")
        haop(*where, "up")
        assert "ids-not-skipped" not in codes(haop, shop)
        assert support.sql(shop, "db2", "SELECT nextval('public.held')", database="shop") == [(100_001,)]


def test_ctrl_c_waits_for_the_skip_and_leaves_writes_open(folder, monkeypatch):
    def interrupted(*_):
        monkeypatch.undo()
        raise KeyboardInterrupt

    with shop_in(folder) as shop:
        lose_orders(shop)
        monkeypatch.setattr(ids, "_skip_databases", interrupted)
        with pytest.raises(KeyboardInterrupt):
            shop.replication.failover(None).run(support.NO_PROGRESS, support.ignore_event)
        assert order(shop, "db2") == 100_001


def test_node_stays_closed_if_its_promotion_goes_on_after_ctrl_c(folder, haop, monkeypatch):
    def interrupted(*_):
        raise KeyboardInterrupt

    with shop_in(folder) as shop:
        lost = lose_orders(shop)
        monkeypatch.setattr(type(shop.engine), "_end_recovery", interrupted)
        with pytest.raises(KeyboardInterrupt):
            shop.replication.failover(None).run(support.NO_PROGRESS, support.ignore_event)
        monkeypatch.undo()
        with shop.connected("db2") as standby:
            standby.execute("SELECT pg_promote()")
        with pytest.raises(psycopg.OperationalError, match="haop: ids are being skipped"):
            order(shop, "db2")
        haop("-C", str(shop.project.root), "up", "--yes")
        assert order(shop, "db2") > max(lost)


def test_up_completes_the_skip_of_a_killed_failover_and_keeps_the_users_settings(folder, haop, monkeypatch):
    with shop_in(folder) as shop:
        support.sql(shop, "db1", "CREATE SEQUENCE public.wide", database="shop")
        support.sql(shop, "db1", "CREATE TABLE public.small (id smallint DEFAULT nextval('wide'))", database="shop")
        lost = lose_orders(shop)
        support.sql(shop, "db2", "ALTER SYSTEM SET work_mem = '5MB'")
        with monkeypatch.context() as killed:
            killed.setattr(ids, "skip_ahead", lambda *_: None)
            killed.setattr(ids, "finish", lambda *_: None)
            shop.replication.failover(None).run(support.NO_PROGRESS, support.ignore_event)
        with pytest.raises(psycopg.OperationalError, match="haop: ids are being skipped"):
            order(shop, "db2")
        assert "ids-not-skipped" in codes(haop, shop)

        haop("-C", str(shop.project.root), "up", "--carry-edits")

        assert "being skipped" not in (shop.project.root / "haop.toml").read_text()
        assert order(shop, "db2") > max(lost)
        assert order(shop, "db2") < 200_000
        small = "INSERT INTO public.small DEFAULT VALUES RETURNING id, current_setting('work_mem')"
        assert support.sql(shop, "db2", small, database="shop") == [(16_384, "5MB")]
        support.sql(shop, "db1", "SELECT")  # Its clone is open, too.
