"""`haop undo` on schemas and mistakes as applications have them."""

import re
import shlex
import time

import pytest

from tests.restore.rows.support import messages
from tests.tiers.versions import NEWEST

pytestmark = pytest.mark.parametrize("shared", [NEWEST], ids="pg{}".format, indirect=True, scope="module")

USERS = """
    CREATE TABLE users (id serial PRIMARY KEY, name text);
    INSERT INTO users (name) SELECT 'user ' || n FROM generate_series(1, 5) AS n"""
PAUSE = 5.5  # after it, a delete is no neighbour of an earlier one


@pytest.fixture
def shop(shop):
    """An empty database whose earlier deletes are no neighbours of the test's."""
    time.sleep(PAUSE)
    return shop


def test_rows_return_across_a_migration_as_those_of_a_twin(shop):
    definition = """
        CREATE TABLE {0} (code text NOT NULL UNIQUE, n int, note text, title varchar(20), price numeric(6,2));
        INSERT INTO {0} SELECT n, n, 'note', 'title', 1.5 FROM generate_series(1, 4) AS n"""
    migration = """ALTER TABLE {0} ALTER n TYPE bigint, ALTER title TYPE text, ALTER price TYPE numeric(8,3),
            ADD flags text[] NOT NULL DEFAULT '{{a,b}}', ADD twice bigint GENERATED ALWAYS AS (n * 2) STORED;
        ALTER TABLE {0} ADD color text NOT NULL DEFAULT 'it''s red'; ALTER TABLE {0} ALTER color DROP DEFAULT;
        ALTER TABLE {0} RENAME note TO remark"""
    shop.write("; ".join(map(definition.format, ("items", "twin"))))
    shop.write("CREATE TABLE tags (id int PRIMARY KEY); INSERT INTO tags VALUES (1), (2)")
    commit = shop.commit("DELETE FROM items WHERE n < 3; UPDATE items SET note = 'x', price = 0; DELETE FROM tags")
    shop.write("; ".join(map(migration.format, ("items", "twin"))))
    shop.write(
        "ALTER TABLE tags ADD rank int GENERATED ALWAYS AS IDENTITY, ADD u uuid UNIQUE DEFAULT gen_random_uuid()"
    )
    found = shop.outcome("undo", commit)
    assert shop.rows("items") == shop.rows("twin")
    assert shop.sql("SELECT sum(rank), count(DISTINCT u) FROM public.tags") == [(3, 2)]
    assert "public.items has got the columns flags, color since; returning rows take their defaults" in messages(
        found, "notes"
    )

    shop.write("UPDATE items SET remark = 'x'")  # as the mistake had it
    for statement in "SELECT", found["next_step"].partition(": ")[2]:  # the second drops the undo's schema
        shop.write(statement)
        again = shop.outcome("undo", commit)
        assert (again["restored"], messages(again, "notes")[-1].split(":")[0]) == ([], "already undone")
    assert shop.sql("SELECT DISTINCT remark FROM public.items") == [("x",)]


def test_data_that_cannot_be_restored_exactly_are_named(shop):
    shop.write("""
        CREATE TABLE people (id int PRIMARY KEY, name text, nick text, photo oid, cents int);
        INSERT INTO people VALUES (1, 'Ana', 'a', lo_from_bytea(70001, 'x'), 1), (2, 'Li', 'too long', NULL, 2)""")
    commit = shop.commit("DELETE FROM people")
    unlink = shop.commit("SELECT lo_unlink(70001)")
    shop.write("ALTER TABLE people DROP name, ADD surname text, ALTER nick TYPE varchar(3), ALTER cents TYPE numeric")
    assert re.search(rf"{unlink} .* unlinked 1 large object\n", shop.haop("backup", "changes", "--since", "1m"))

    found = shop.outcome("undo", commit, "--skip-conflicts", code=3)
    assert "1 row of public.people (its value is too long for nick)" in messages(found, "missing")[0]
    assert shop.sql("SELECT lo_get(70001)") == [(b"x",)]
    shop.sql("SELECT lo_unlink(70001)")  # The next tests share this database.
    moved, converted = messages(found, "unknown")
    assert moved.startswith("public.people has lost the columns name since, and has got surname")
    assert converted.startswith("the column cents of public.people has changed from integer to numeric")
    assert shop.rows("people") == [["(1,a,70001,1,)"]]


def test_conflict_keeps_only_its_column_and_an_old_value_is_no_proof(shop):
    shop.write("""
        CREATE TABLE orders (id int PRIMARY KEY, is_deleted bool, code text UNIQUE, stock int, updated_at int);
        INSERT INTO orders SELECT n, false, n, 10, 0 FROM generate_series(1, 4) AS n""")
    commit = shop.commit("UPDATE orders SET is_deleted = true, code = -id, stock = stock - 1, updated_at = 1")
    shop.write("""
        UPDATE orders SET updated_at = 2 WHERE id = 1; INSERT INTO orders VALUES (5, false, '2', 0, 2);
        UPDATE orders SET stock = stock + 1 WHERE id = 3""")
    found = shop.outcome("undo", commit, "--skip-conflicts", code=3)
    assert shop.rows("orders") == [["(1,f,1,10,2)", "(2,f,-2,10,0)", "(3,f,3,10,0)", "(4,f,4,10,0)", "(5,f,2,0,2)"]]
    (warning,) = messages(found, "unknown")
    assert shop.sql(f"SELECT id FROM {re.search(r'restored_[^;]*', warning)[0]}") == [(3,)]

    # Without the causes, a second undo does the rest. The rows of the first one are no doubt.
    shop.write("DELETE FROM orders WHERE id = 5; UPDATE orders SET updated_at = 1 WHERE id = 1")
    screen = shop.haop("undo", commit, "--yes", code=3)
    assert shop.rows("orders") == [[f"({n},f,{n},10,0)" for n in range(1, 5)]]
    assert "rows in which a column has its old value again: 1;" in " ".join(screen.split())


def test_deletes_of_the_same_seconds_are_named_and_return_without_touching_other_work(shop):
    shop.write(f"""{USERS}; CREATE TABLE posts (id serial PRIMARY KEY, author int); CREATE TABLE stars (author int);
        ALTER TABLE stars ADD PRIMARY KEY (author); INSERT INTO stars VALUES (1);
        INSERT INTO posts (author) VALUES (1), (1), (2)""")
    shop.write("DELETE FROM posts WHERE id = 1")
    shop.write("INSERT INTO posts (author) VALUES (3); UPDATE users SET name = 'later' WHERE id = 2")
    shop.write("DELETE FROM posts WHERE id = 2")
    commit = shop.commit("DELETE FROM stars; DELETE FROM users WHERE id = 1")
    assert "deleted 1 row of public.stars" in shop.haop("backup", "changes", "--table", "users", "--since", "1m")

    found = shop.outcome("undo", commit, code=3)
    assert "2 other commits deleted 2 rows of public.posts" in messages(found, "unknown")[0]
    shop.outcome(*shlex.split(found["next_step"].partition(": haop ")[2]))
    assert shop.rows("posts", "stars") == [["(1,1)", "(2,1)", "(3,2)", "(4,3)"], ["(1)"]]
    assert shop.sql("SELECT name FROM public.users WHERE id < 3 ORDER BY id") == [("user 1",), ("later",)]


def test_undo_follows_tables_that_haop_has_brought_back(shop):
    shop.write(f"""{USERS}; CREATE TABLE orders (id serial PRIMARY KEY, owner int REFERENCES users);
        INSERT INTO orders (owner) VALUES (1), (2); CREATE FUNCTION one() RETURNS int RETURN 1""")
    before = shop.rows("users", "orders")
    commit = shop.commit("DELETE FROM orders WHERE id = 1; UPDATE users SET name = NULL")
    shop.haop("backup", "changes")  # records the names
    drop = shop.commit("DROP SCHEMA public CASCADE")
    (command,) = re.findall(rf"haop (restore table .* {drop})", shop.haop("backup", "changes", "--since", "1m"))
    assert command == f"restore table --schema public --before {drop}"
    shop.outcome(*shlex.split(command))
    shop.outcome("undo", commit)
    assert (shop.rows("users", "orders"), shop.sql("SELECT public.one()")) == (before, [(1,)])

    shop.write(f"DROP TABLE users CASCADE; {USERS}")
    assert "public.users is unlogged, or was dropped since" in shop.refusal(commit)
