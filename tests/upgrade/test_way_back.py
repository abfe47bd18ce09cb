"""The way back is there when it is needed, or is refused while the cluster still serves."""

import pytest

from haop.upgrade import records
from tests import support
from tests.addons.logical.support import eventually
from tests.upgrade.support import assert_contents, current, fill, haop, old_cluster, sql, to, upgrade, writing


@pytest.fixture(scope="module")
def shared(runtime):
    with old_cluster(runtime, 16) as cluster:
        fill(cluster, tables=1)
        yield cluster


@pytest.fixture
def shop(shared):
    yield shared
    if records.read(shared.project):
        upgrade(shared, "--back")
        upgrade(shared, "--finish")
    assert_contents(shared, 16)


@pytest.fixture(scope="module")
def second(runtime):
    with old_cluster(runtime, 16) as cluster:
        sql(cluster, 'CREATE DATABASE "other one"')
        sql(cluster, "CREATE TABLE orders AS SELECT 1 AS id")
        yield cluster


@pytest.fixture
def upgraded(second, runtime):
    """One upgrade serves the tests until one of them returns."""
    if current(second).project.spec.postgres == 16:
        upgrade(second, "--finish")
        upgrade(second, *to(runtime, 17))
    return second


def assert_refused_while_serving(cluster, reason, *arguments):
    before = sql(cluster, "SELECT pg_postmaster_start_time()")
    assert reason in " ".join(haop(cluster, "upgrade", *arguments, "--yes", code=2).stderr.split())
    assert sql(cluster, "SELECT pg_postmaster_start_time()") == before


def test_failed_upgrade_keeps_every_write_and_wal_that_was_not_collected(shop, runtime):
    support.run_shell_on_node(shop, "db2", 'mkdir -p "$PGDATA.discarded" && echo kept >"$PGDATA.discarded/.note"')
    with writing(shop) as ledger:
        haop(shop, "upgrade", *to(runtime, 17), "--yes", code=1, interrupt=("fail", "convert"))
        ledger.await_write()
    ledger.assert_whole(shop)
    assert not records.read(shop.project)
    assert support.run_shell_on_node(shop, "db2", 'cat "$PGDATA.discarded/.note"') == "kept\n"


def test_exit_code_is_not_0_if_the_application_cannot_write(shop, runtime):
    sql(shop, "ALTER ROLE shop CONNECTION LIMIT 0")
    try:
        said = " ".join(haop(shop, "upgrade", *to(runtime, 17), "--yes", code=3).stderr.split())
        assert "the cluster has PostgreSQL 17" in said
        assert "but shop cannot write" in said
        haop(shop, "upgrade", "--back", "--yes", code=3)
    finally:
        sql(shop, "ALTER ROLE shop CONNECTION LIMIT -1")


def test_edited_stack_is_refused_before_a_node_stops(shop, runtime):
    file = shop.project.stack / "postgresql.conf"
    with support.replaced_text(file, f"{file.read_text()}# mine\n"):
        assert_refused_while_serving(shop, "was edited by hand", *to(runtime, 17))


def test_question_before_a_return_never_understates_the_loss(upgraded):
    def question():
        return " ".join(haop(upgraded, "upgrade", "--back", code=2).stderr.split())

    sql(upgraded, "TRUNCATE orders")
    assert "the number of changed rows is unknown" in question()
    sql(upgraded, "INSERT INTO orders SELECT generate_series(1, 5000)")
    eventually(lambda: "at least these changed rows: 5000 in public.orders" in question(), "the counters")
    haop(upgraded, "switchover", "--yes")
    sql(upgraded, "INSERT INTO orders VALUES (1)")
    assert "the number of changed rows is unknown" in question()


def test_return_needs_the_old_data_but_no_healthy_database(upgraded):
    support.run_shell_on_node(current(upgraded), "db1", 'cd "$PGDATA/.." && mv postgres-16 elsewhere')
    assert_refused_while_serving(upgraded, "db1 no longer has the data of PostgreSQL 16", "--back")
    support.run_shell_on_node(current(upgraded), "db1", 'cd "$PGDATA/.." && mv elsewhere postgres-16')

    sql(upgraded, "UPDATE pg_database SET datcollate = 'no such locale' WHERE datname = 'other one'")
    assert "this loses every write since" in haop(upgraded, "upgrade", "--back", code=2).stderr
    file = upgraded.project.stack / "postgresql.conf"
    file.write_text(edited := f"{file.read_text()}# mine\n")
    assert upgrade(upgraded, "--back")["postgres"] == 16
    assert [each.read_text() for each in upgraded.project.dot_haop.glob("edited-*/postgresql.conf")] == [edited]
    assert sql(upgraded, "TABLE orders") == [(1,)]
