"""`haop undo` and `haop restore table` finish the job: they show the plan, ask, apply it, and say what is missing."""

import re
import shlex
import sys

import pytest

from tests import terminal
from tests.restore.rows.support import messages
from tests.tiers.versions import NEWEST

# `test_undo.py` and `test_random.py` have the oldest version, too.
pytestmark = pytest.mark.parametrize("shared", [NEWEST], ids="pg{}".format, indirect=True, scope="module")

ORDERS = """CREATE TABLE orders (id serial PRIMARY KEY, note text);
    INSERT INTO orders (note) SELECT 'note ' || n FROM generate_series(1, 5) AS n"""
ITEMS = "CREATE TABLE items (order_id int REFERENCES orders); INSERT INTO items VALUES (1)"


def on_terminal(database, words, answers, code):
    command = shlex.join([sys.executable, "-m", "haop", *words])
    return " ".join(terminal.run(command, database.cluster.project.root, answers=answers, code=code).split())


def test_undo_asks_and_leaves_its_file_to_an_operator_who_declines(shop):
    shop.write(ORDERS)
    before, commit = shop.rows("orders"), shop.commit("DELETE FROM orders WHERE id > 2")
    assert "to confirm: --yes" in shop.haop("undo", commit, code=2)

    screen = on_terminal(shop, ["undo", commit], {"Undo it now?": "n"}, code=2)
    assert ("public.orders: bring back 3 rows" in screen, len(*shop.rows("orders"))) == (True, 2)
    shop.haop(*shlex.split(re.search(r"haop (psql .*?\.sql)", screen)[1]))
    assert shop.rows("orders") == before


def test_conflict_stops_an_undo_and_skipping_it_is_no_success(books):
    books.write(ORDERS)
    commit = books.commit("UPDATE orders SET note = 'lost'")
    books.write("UPDATE orders SET note = 'later' WHERE id = 1")
    damaged = books.rows("orders")

    refusal = " ".join(books.haop("undo", commit, "--yes", code=2).split())
    assert ("--skip-conflicts" in refusal, "only the relations that foreign keys declare" in refusal) == (True, True)
    assert books.rows("orders") == damaged

    found = books.outcome("undo", commit, "--skip-conflicts", code=3)
    assert found["restored"] == ["public.orders: 0 returned, 4 changed back, 0 removed"]
    (conflicts,) = re.findall(r"restored_\S+", found["next_step"])
    assert books.sql(f"SELECT id, note FROM {conflicts}") == [(1, "note 1")]
    assert books.sql("SELECT note FROM public.orders WHERE id < 3 ORDER BY id") == [("later",), ("note 2",)]
    unlogged = "SELECT relname FROM pg_class WHERE relpersistence = 'u'"
    assert books.sql(unlogged) == [], "a crash would lose the only copy of the skipped rows"


def test_applied_file_runs_the_owners_code_without_a_superusers_rights(books):
    books.write("""CREATE FUNCTION as_owner() RETURNS boolean LANGUAGE sql IMMUTABLE RETURN current_user = 'clerk';
        CREATE TABLE pages (id int PRIMARY KEY CHECK (as_owner())); INSERT INTO pages VALUES (1)""")
    assert books.outcome("undo", books.commit("DELETE FROM pages"))["complete"]
    assert books.rows("pages") == [["(1)"]]


def test_dropped_table_moves_back_and_a_key_that_no_longer_holds_is_missing(shop):
    shop.write(f"{ORDERS}; {ITEMS}")
    before, commit = shop.rows("orders"), shop.commit("DROP TABLE orders CASCADE")
    found = shop.outcome("restore", "table", "orders", "--before", commit)
    assert (found["restored"][0], found["complete"], shop.rows("orders")) == ("public.orders with 5 rows", True, before)

    commit = shop.commit("DROP TABLE orders CASCADE")
    shop.write("INSERT INTO items VALUES (77)")
    found = shop.outcome("restore", "table", "orders", "--before", commit, code=3)
    assert "is NOT VALID" in messages(found, "missing")[0]
    assert ("VALIDATE CONSTRAINT" in found["next_step"], shop.rows("orders")) == (True, before)


def test_table_that_exists_or_was_only_renamed_is_never_replaced(shop):
    shop.write(ORDERS)
    commit = shop.commit("DELETE FROM orders WHERE id > 1")
    left = shop.rows("orders")
    found = shop.outcome("restore", "table", "orders", "--before", commit)
    (copy,) = re.findall(r"restored_\S+", found["restored"][0])
    assert messages(found, "notes") == ["public.orders exists, and was left as it is"]
    assert (shop.rows("orders"), shop.sql(f"SELECT count(*) FROM {copy}")) == (left, [(5,)])

    shop.write("ALTER TABLE orders RENAME TO purchases")
    for option in ("--yes", "--sql-only"):
        screen = shop.haop("restore", "table", "orders", option, "--before", commit, code=3)
        assert ("was renamed to public.purchases" in screen, "bring back" in screen) == (True, False)
        assert (shop.sql("SELECT to_regclass('public.orders')"), shop.rows("purchases")) == ([(None,)], left)
    shop.write(screen.splitlines()[-1])
    assert shop.rows("orders") == left


def test_copy_of_a_schema_without_its_unlogged_rows_is_no_success(shop):
    shop.write(f"{ORDERS}; CREATE UNLOGGED TABLE baskets AS SELECT 1 AS id")
    commit = shop.commit("DELETE FROM orders")
    found = shop.outcome("restore", "table", "--schema", "public", "--before", commit, code=3)
    assert messages(found, "missing") == ["not restored: rows of unlogged tables: public.baskets"]
