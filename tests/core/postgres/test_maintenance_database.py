"""haop's sessions are in a database of their own: they hinder no statement on another one, and need no other one."""

import psycopg
import pytest

from haop.core.operations.up import up
from haop.errors import ConnectionFailed, HaopError
from haop.system.waiting import wait_until
from tests import support
from tests.addons.pooler.support import connect, pooler_dsn, pooler_table
from tests.backup import support as backups
from tests.core.postgres.maintenance_database import OWN, await_health, copy_and_rename, sql
from tests.guard.conftest import await_watching
from tests.releases.versions import baseline_exit_code


@pytest.fixture(scope="module")
def shop(runtime):
    """A cluster with every part that keeps a session."""
    with support.folder() as folder:
        parameters, guard = {"wal_level": "logical"}, runtime != "hosts"
        made = support.make_project(folder / "shop", runtime=runtime, guard=guard, endpoint=True, parameters=parameters)
        config = made.project.root / "haop.toml"
        config.write_text(config.read_text() + pooler_table(runtime))
        with support.running(backups.with_repository(made, folder / "backups")) as cluster:
            if guard:
                await_watching(cluster)
            backups.take_backup(cluster)
            yield cluster


@pytest.mark.runtimes("local", "hosts")
@pytest.mark.parametrize("name", ["postgres", "template1", "shop"])
def test_database_can_be_copied_and_renamed(shop, name):
    await_health(shop)  # its check leaves an idle server connection in the pooler
    copy_and_rename(shop, name)


def test_client_of_the_pooler_still_prevents_a_drop(shop):
    with connect(pooler_dsn(shop)) as client:
        client.execute("SELECT")
        with pytest.raises(ConnectionFailed) as refused:
            sql(shop, "DROP DATABASE shop", "postgres")
    assert refused.value.code == psycopg.errors.ObjectInUse.sqlstate


def test_application_cannot_connect_to_it(shop):
    assert sql(shop, f"SELECT has_database_privilege('shop', '{OWN}', 'CONNECT, CREATE, TEMPORARY')") == [(False,)]


def test_database_of_an_ordinary_role_is_not_taken(shop):
    sql(shop, f"ALTER DATABASE {OWN} OWNER TO shop")
    with pytest.raises(HaopError, match="its owner is not a superuser"):
        up(shop, support.Quiet())
    sql(shop, f"ALTER DATABASE {OWN} OWNER TO postgres")
    up(shop, support.Quiet())


def test_sessions_use_postgres_without_it_until_up_creates_it(shop):
    sql(shop, f"ALTER DATABASE {OWN} IS_TEMPLATE false", "postgres")
    sql(shop, "GRANT EXECUTE ON FUNCTION pg_stat_file(text, boolean) TO monitor", "postgres")  # as earlier releases do
    sql(shop, f"DROP DATABASE {OWN} WITH (FORCE)", "postgres")
    watcher = "SELECT FROM pg_stat_activity WHERE application_name = 'haop_endpoint' AND datname = 'postgres'"
    wait_until(lambda: sql(shop, watcher, "postgres"), deadline=30, pause=0.2, waiting_for="the endpoint")
    up(shop, support.Quiet())
    copy_and_rename(shop, "postgres")
    await_health(shop)


def test_backup_failover_and_rewind_need_neither_postgres_nor_template1(shop, haop):
    def succeed(*arguments, code=0):
        done = haop("-C", str(shop.project.root), *arguments)
        assert done.code == code, done.out + done.err

    old, new = support.primary_of(shop), support.standby_of(shop)
    sql(shop, "CREATE TABLE kept AS SELECT 1 AS id; ALTER TABLE kept OWNER TO shop", "shop")
    sql(shop, "DROP DATABASE postgres", "shop")
    sql(shop, "ALTER DATABASE template1 RENAME TO renamed")
    await_health(shop)
    succeed("up", code=baseline_exit_code(shop.project.root))
    for command in (["check"], ["backup"], ["restore", "table", "--sql-only", "kept", "--latest"]):
        succeed(*command)
    assert support.primary_of(shop) == old

    succeed("guard", "pause")
    support.sql(shop, new, "ALTER SYSTEM SET primary_conninfo = ''", database=OWN)
    support.sql(shop, new, "SELECT pg_reload_conf()", database=OWN)
    wait_until(lambda: not shop.engine.observe().streams(new), deadline=30, waiting_for="the cut")
    sql(shop, "INSERT INTO kept VALUES (2)", "shop")
    shop.runtime.kill(old)
    support.promote_without_salvage(shop)
    succeed("rejoin", old, "--yes")
    assert any("rewind: diverged" in line.message for line in shop.runtime.logs([old]))
    succeed("guard", "resume")
    assert support.primary_of(shop) == new
    wait_until(lambda: shop.engine.observe().streams(old), deadline=60, waiting_for=old)
    with connect(pooler_dsn(shop)) as client:
        assert client.execute("TABLE kept").fetchall() == [(1,)]

    sql(shop, "ALTER DATABASE renamed RENAME TO template1")
    sql(shop, "CREATE DATABASE postgres")
    await_health(shop)
