"""The commands of the manual's pages on backups and restores work as printed."""

import json
import re
from pathlib import Path

import pytest

from haop.backup import commands as backup
from tests import support
from tests.backup.recipes import BACKUP, DOCS, ELSEWHERE, PAGES, PORT, TIME, Operator, query, recipes
from tests.backup.support import (
    await_compressed,
    cleaned_up,
    switch_wal,
    with_repository,
)

COMMIT, ROW_COMMIT = "0/7A3F120", "0/7C01A90"
ROWS_COMMIT, CONFLICTS = "0/7B90D48", "TABLE restored_20260131_141500.customers_conflicts"


def orders(cluster):
    return [number for (number,) in query(cluster, "SELECT id FROM public.orders ORDER BY id")]


def set_up(operator):
    assert "no backup can be restored" in operator.follow("up", code=3)  # 0 with a schedule, which this test turns off
    operator.sql("CREATE TABLE orders (id int PRIMARY KEY); INSERT INTO orders VALUES (1)")
    operator.follow("backup")
    assert "can be restored" in operator.follow("backup list")
    operator.follow("drill restore", answer="shop")


def lose_some_wal(operator):
    operator.order(2)
    switch_wal(operator.cluster)
    operator.order(-1)
    lost = switch_wal(operator.cluster)
    operator.order(-2)
    switch_wal(operator.cluster)
    operator.order(-3)
    await_compressed(operator.cluster, lost).unlink()
    assert lost in operator.follow("backup verify", code=3)
    assert "--accept-loss" in operator.type("restore", "cluster", "--latest", code=2)
    operator.follow("restore cluster --latest --accept-loss", answer="shop")
    assert orders(operator.cluster) == [1, 2]


def drop_a_table(operator):
    operator.sql("DROP TABLE orders")
    listed = operator.follow("backup changes", code=3)  # for the WAL that was lost
    operator.values[COMMIT] = re.search(r"(\S+) +\S+ +shop +dropped public.orders", listed)[1]
    assert f"haop restore table public.orders --before {operator.values[COMMIT]}\n" in listed
    operator.follow("restore table", answer="y")
    assert orders(operator.cluster) == [1, 2]


def delete_a_row(operator):
    operator.sql("DELETE FROM orders WHERE id = 2")
    assert "deleted" not in operator.follow("backup changes --since", code=3)
    listed = operator.follow("backup changes --table", code=3)
    commit = re.search(r"(\S+) +\S+ +shop +deleted 1 row of public.orders", listed)[1]
    assert "has 2 rows" in operator.follow("restore table", answer=commit)

    operator.sql("ALTER TABLE orders ADD CONSTRAINT odd CHECK (id <> 2)")
    operator.values[ROWS_COMMIT] = commit
    stopped = operator.follow("undo", answer="y\nn", code=2)
    operator.values[CONFLICTS] = "TABLE " + re.search(r"restored_\w+\.orders_conflicts", stopped)[0]
    assert "it would violate odd" in operator.follow('psql -c "TABLE')
    operator.follow("undo", answer="y", code=3)
    assert orders(operator.cluster) == [1]
    operator.sql("ALTER TABLE orders DROP CONSTRAINT odd")
    operator.type("psql", "-f", operator.type("undo", commit, "--sql-only").split()[-1])
    assert orders(operator.cluster) == [1, 2]


def lose_a_customer(operator):
    operator.sql(
        "CREATE TABLE customers (id int PRIMARY KEY, name text, address text); ALTER TABLE orders ADD price int"
    )
    operator.sql("INSERT INTO customers VALUES (7, 'Ana Ruiz', 'right'); UPDATE orders SET price = 5")
    operator.type("backup")  # the WAL before it has a gap
    operator.sql("UPDATE customers SET address = 'wrong'")
    listed = operator.follow("backup changes --table customers", code=3)
    operator.values[ROW_COMMIT] = re.search(r"(\S+) +\S+ +shop +updated 1 row of public.customers", listed)[1]
    operator.follow('restore rows customers --where "id', answer="y")
    operator.sql("DELETE FROM customers")
    operator.follow("restore rows customers", answer="y")
    assert query(operator.cluster, "TABLE public.customers") == [(7, "Ana Ruiz", "right")]
    operator.sql("ALTER TABLE orders DROP price")
    operator.follow("restore rows orders", answer="y")
    assert query(operator.cluster, "SELECT DISTINCT price FROM public.orders") == [(5,)]


def restore_to_time(operator):
    operator.order(3)
    operator.note_the_time()
    operator.order(-4)
    assert "plan: " in operator.follow("restore cluster --to-time")
    assert orders(operator.cluster) == [-4, 1, 2, 3]
    operator.follow("restore cluster --to-time", answer="shop")
    assert orders(operator.cluster) == [1, 2, 3]


def use_restore_points(operator):
    operator.order(4)
    operator.follow("restore-point")
    operator.order(-5)
    operator.follow("restore cluster --to-name", answer="shop")
    assert orders(operator.cluster) == [1, 2, 3, 4]
    operator.values[BACKUP] = re.search(r"backup (\d{8}T\d{6}Z)", operator.type("backup"))[1]
    operator.follow("backup keep")
    assert [each.id for each in backup.contents(operator.cluster).backups if each.kept] == [operator.values[BACKUP]]
    operator.order(-6)
    operator.follow("restore cluster --to-name", answer="shop")
    assert orders(operator.cluster) == [1, 2, 3, 4]
    operator.follow("backup unkeep")
    assert not any(each.kept for each in backup.contents(operator.cluster).backups)


def lose_the_cluster(operator):
    operator.order(5)
    operator.lose_all_nodes()
    assert operator.values[BACKUP] in operator.follow("backup list")
    operator.follow("restore cluster --latest", answer="y")
    assert orders(operator.cluster) == [1, 2, 3, 4, 5]
    operator.order(6)
    operator.order(7)
    operator.note_the_time()
    operator.order(-8)
    operator.lose_all_nodes()
    operator.type("restore", "cluster", "--line", "original", "--to-time", operator.values[TIME], answer="y")
    assert orders(operator.cluster) == [1, 2, 3, 4, 5, 6, 7]


def copy_for_staging(operator):
    operator.values[PORT] = str(support.free_ports(2))
    staging = operator.cluster.project.root.with_name("staging")
    try:
        operator.follow("copy ../staging")
    finally:
        if (staging / "haop.toml").exists():
            with cleaned_up(staging) as copy:
                assert orders(copy) == orders(operator.cluster)
    assert staging.exists()


def rebuild_a_standby(operator):
    assert "copied the primary" not in operator.follow("rebuild db2 --from-backup", answer="y")
    count = "SELECT count(*) FROM public.orders"
    assert support.sql(operator.cluster, "db2", count, database="shop") == [(7,)]


def test_documented_backup_commands_work(folder):
    with support.running(support.make_project(folder / "shop")) as before:
        with_repository(before, folder / "backups", "times = []\naccept_same_disk = true")
        with cleaned_up(before.project.root) as cluster:
            operator = Operator(cluster)
            set_up(operator)
            lose_some_wal(operator)
            drop_a_table(operator)
            delete_a_row(operator)
            lose_a_customer(operator)
            restore_to_time(operator)
            use_restore_points(operator)
            lose_the_cluster(operator)
            copy_for_staging(operator)
            assert "can be restored" in operator.follow("backup list")
            rebuild_a_standby(operator)
            assert operator.left == [], "run these recipes here, or list them in ELSEWHERE"


@pytest.mark.quick
def test_the_other_documented_commands_have_tests():
    tests = "".join(path.read_text() for path in Path(__file__).parents[1].rglob("test_*.py"))
    assert {*ELSEWHERE} <= {*recipes(*PAGES)}
    assert [name for name in ELSEWHERE.values() if f"def {name}(" not in tests] == []


@pytest.mark.quick
def test_the_spanish_pages_have_the_same_commands():
    sources = json.loads((DOCS / "es" / "sources.json").read_text())
    spanish = {source["english"]: f"es/{name}" for name, source in sources.items()}
    assert recipes(*(spanish[page] for page in PAGES)) == recipes(*PAGES)
