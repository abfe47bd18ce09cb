"""Prepared statements through PgBouncer, which tracks them per client only from version 1.21 on."""

import json

import psycopg
import pytest

from tests.addons.pooler.support import pooled, pooler_dsn, version

CODE = "pooler-prepared-statements"


@pytest.fixture(scope="module")
def shop(runtime):
    with pooled(runtime) as cluster:
        yield cluster


def is_old(cluster):
    return version(cluster) < (1, 21)


def test_prepared_statements_do_not_leak_between_clients(shop):
    """At its defaults psycopg prepares a statement at the sixth use; each client calls its first one `_pg3_0`."""
    add, subtract = "SELECT 100 + %s", "SELECT 100 - %s"
    with (
        psycopg.connect(pooler_dsn(shop)) as adder,
        psycopg.connect(pooler_dsn(shop)) as subtracter,
        psycopg.connect(pooler_dsn(shop)) as third,
    ):
        assert [adder.execute(add, [1]).fetchone() for _ in range(6)] == [(101,)] * 6
        adder.commit()
        third.execute("SELECT 1")  # its transaction occupies that server session: the two others share the next one
        assert [subtracter.execute(subtract, [1]).fetchone() for _ in range(6)] == [(99,)] * 6
        subtracter.commit()
        try:
            answer = adder.execute(add, [1]).fetchone()
        except psycopg.errors.InvalidSqlStatementName:
            answer = "no such statement"
    assert answer == ("no such statement" if is_old(shop) else (101,))


def test_a_client_that_does_not_prepare_gets_no_error(shop):
    with psycopg.connect(pooler_dsn(shop), autocommit=True, prepare_threshold=None) as client:
        assert [client.execute("SELECT %s + 1", [n]).fetchone()[0] for n in range(10)] == [*range(1, 11)]


@pytest.mark.parametrize("command", ["up", "doctor"])
def test_up_and_doctor_warn_of_old_pgbouncer(shop, haop, command):
    done = haop("-C", str(shop.project.root), command, "--json")
    document = json.loads(done.out)
    found = [finding for part in document.get("checks", [document]) for finding in part["findings"]]
    warnings = [finding for finding in found if finding["code"] == CODE]
    assert [finding["severity"] for finding in warnings] == ["warning"] * is_old(shop)
    assert all("prepared statements need PgBouncer 1.21" in finding["message"] for finding in warnings)
    if command == "up":
        assert done.code == 0
