"""The SQL of an upgrade, on a running cluster; and logical slots in an upgrade."""

import pytest

from haop.upgrade import databases
from tests.addons.logical.support import LOGICAL, eventually, findings
from tests.upgrade.support import current, haop, old_cluster, sql, to

_BOUNDS = "SELECT tablename::text, cardinality(histogram_bounds::text::int[]) FROM pg_stats WHERE schemaname = 'public'"


@pytest.fixture(scope="module")
def shop(runtime):
    with old_cluster(runtime, 17, guard=True, parameters={**LOGICAL, "autovacuum": "off"}) as cluster:
        yield cluster


def test_rough_statistics_replace_none_and_one_table_does_not_stop_the_others(shop):
    sql(
        shop,
        """SET search_path = public;
        CREATE FUNCTION f(n int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN n; END';
        CREATE TABLE broken AS SELECT 1 AS n; CREATE INDEX ON broken (f(n));
        CREATE OR REPLACE FUNCTION f(n int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN n / 0; END';
        CREATE TABLE carried AS SELECT generate_series(1, 1000) AS n; ANALYZE carried;
        CREATE TABLE without AS SELECT generate_series(1, 1000) AS n""",
    )
    databases.analyse(shop, print, rough=True)
    assert dict(sql(shop, _BOUNDS)) == {"carried": 101, "without": 2}
    (warning,) = databases.analyse(shop, print)
    assert "public.broken" in warning
    assert dict(sql(shop, _BOUNDS)) == {"carried": 101, "without": 101}
    sql(shop, "DROP TABLE public.broken")


@pytest.mark.parametrize("collation", ["unicode", '"de-x-icu"'])  # pg_depend has no rows for the first
@pytest.mark.parametrize(
    "table", ["(word text COLLATE {} UNIQUE)", "(word text) PARTITION BY RANGE (word COLLATE {})"], ids=["key", "range"]
)
def test_every_collation_that_orders_rows_is_compared(shop, collation, table):
    sql(shop, f"CREATE TABLE public.words {table.format(collation)}")
    found = databases.examine_primary(shop).collations
    sql(shop, "DROP TABLE public.words")
    assert [each.database for each in found if each.provider == "i"] == ["shop"]


def test_upgrade_reports_a_lost_logical_slot_and_failed_statistics(shop, runtime):
    sql(shop, "SELECT pg_create_logical_replication_slot('orders', 'pgoutput')")
    noted = "SELECT FROM pg_shdescription WHERE description LIKE '%orders%'"
    eventually(lambda: sql(shop, noted), "the guard to note the slot")
    assert sql(shop, "SHOW synchronized_standby_slots") != [("",)]
    done = haop(shop, "upgrade", *to(runtime, 19), "--yes", interrupt=("fail", "make statistics"))
    assert "statistics" in done.stdout
    assert "the replication slot orders is not carried over" in done.stderr
    assert "orders" in findings(current(shop))["logical-slot-lost"].message
    assert sql(shop, "SELECT current_setting('wal_level'), current_setting('synchronized_standby_slots')") == [
        ("logical", "")
    ]
    haop(shop, "acknowledge")
    assert "statistics" not in haop(shop, "up").stdout
