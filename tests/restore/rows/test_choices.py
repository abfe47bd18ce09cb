"""`haop restore rows` without a target guesses no change, and loses none of several deletes."""

import json
import re
import shlex
import time
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import suppress
from pathlib import Path

import pytest

from tests.backup.recipes import Operator
from tests.backup.support import take_backup
from tests.restore.rows.feeds import FEEDS, OF_FEEDS, PAUSE, follow, in_turn, restore
from tests.tiers.versions import NEWEST

pytestmark = pytest.mark.parametrize("shared", [NEWEST], ids="pg{}".format, indirect=True, scope="module")

PEOPLE = """
    CREATE TABLE people (id int PRIMARY KEY, street text, phone text, version int DEFAULT 0);
    INSERT INTO people SELECT n, 'street ' || n, 'phone ' || n FROM generate_series(1, 3) AS n"""


def refusal(database, table, condition, *options):
    """Return the screen of a script that is refused, and the arguments of each choice's command."""
    printed = database.haop("restore", "rows", table, "--where", condition, *options, "--yes", "--json", code=2)
    hint = json.loads(printed.splitlines()[-1])["hint"]
    return printed, [shlex.split(command) for command in re.findall(r"change \d+: haop (.*)", hint)]


def test_a_script_gets_each_change_with_its_values_and_a_command_that_keeps_the_others(shop):
    shop.write(PEOPLE)
    take_backup(shop.cluster)
    wrong = shop.commit("UPDATE people SET street = 'wrong', version = 1 WHERE id = 1")
    take_backup(shop.cluster)  # a night has passed
    rightful = shop.commit("UPDATE people SET phone = 'new', version = 2 WHERE id = 1")
    live = shop.rows("people")

    screen, (first, second) = refusal(shop, "people", "id = 1")
    assert shop.rows("people") == live
    assert re.search(rf"1  \d{{4}}-.* commit {wrong}\n +id = 1: street from 'street 1' to 'wrong'", screen)
    assert re.search(rf"2  \d{{4}}-.* commit {rightful}\n +id = 1: phone from 'phone 1' to 'new'", screen)
    assert second[-2:] == ["--before", rightful]
    assert "the later values of version stay" in screen
    shop.haop(*first, "--yes")
    assert shop.sql("SELECT * FROM public.people WHERE id = 1") == [(1, "street 1", "new", 2)]


def test_a_column_is_no_choice_unless_only_one_change_has_written_it(shop):
    shop.write(PEOPLE)
    in_turn(
        shop, *(f"UPDATE people SET {each} WHERE id = 1" for each in ("street = 'a'", "phone = 'b'", "street = 'c'"))
    )
    screen, commands = refusal(shop, "people", "id = 1", "--column", "street")
    assert len(commands) == 2
    assert "overwrites the later values of street" in screen
    restore(shop, "people", "id = 1", "--column", "phone")
    assert shop.sql("SELECT street, phone FROM public.people WHERE id = 1") == [("c", "phone 1")]


def test_a_terminal_asks_also_if_the_changes_are_of_different_rows(shop):
    shop.write(PEOPLE)
    shop.write("UPDATE people SET street = 'wrong' WHERE id = 1")
    time.sleep(PAUSE)
    shop.write("UPDATE people SET street = 'moved' WHERE id = 2")
    Operator(shop.cluster).type("restore", "rows", "people", "--where", "id < 3", answer="7\n1\ny")
    assert shop.sql("SELECT street FROM public.people ORDER BY id") == [("street 1",), ("moved",), ("street 3",)]


def test_a_later_delete_of_another_matching_row_is_a_choice_too(shop):
    shop.write(PEOPLE)
    take_backup(shop.cluster)
    shop.write("UPDATE people SET street = 'wrong' WHERE id = 1")
    time.sleep(PAUSE)  # Commits without a pause are one change.
    shop.write("DELETE FROM people WHERE id = 2")
    screen, (first, _) = refusal(shop, "people", "id < 3")
    assert "id = 2: deleted" in screen
    shop.haop(*first, "--yes")
    assert shop.sql("SELECT street FROM public.people ORDER BY id") == [("street 1",), ("street 3",)]


def test_a_change_before_a_rewrite_of_the_table_is_listed(shop):
    shop.write(PEOPLE)
    take_backup(shop.cluster)
    shop.write("UPDATE people SET street = 'wrong' WHERE id = 1")
    shop.sql("VACUUM FULL public.people")
    shop.write("UPDATE people SET phone = 'new' WHERE id = 1")
    screen, commands = refusal(shop, "people", "id = 1")
    assert (len(commands), "street from 'street 1' to 'wrong'" in screen) == (2, True)


@pytest.mark.parametrize("is_backed_up", [True, False])
def test_feeds_that_were_deleted_at_different_times_each_return_with_their_entries(shop, is_backed_up):
    shop.write(f"""{FEEDS}; CREATE TABLE twins (id int PRIMARY KEY, one int REFERENCES feeds ON DELETE CASCADE,
        other int REFERENCES feeds ON DELETE CASCADE); INSERT INTO twins VALUES (1, 1, 2);
        CREATE TABLE pins (id int PRIMARY KEY, one int REFERENCES feeds ON DELETE SET NULL,
        other int REFERENCES feeds ON DELETE CASCADE); INSERT INTO pins VALUES (1, 1, 2)""")
    if is_backed_up:
        take_backup(shop.cluster)
    tables = (*OF_FEEDS, "twins", "pins")
    expected = shop.rows(*tables)
    in_turn(shop, *(f"DELETE FROM entries WHERE id = {n}" for n in range(2, 21, 2)), "DELETE FROM feeds WHERE id = 1")
    time.sleep(PAUSE)
    shop.write("INSERT INTO entries VALUES (99, 2, 'between')")
    expected[3] = sorted([*expected[3], "(99,2,between)"])
    in_turn(shop, "DELETE FROM entries WHERE feed = 2", "DELETE FROM feeds WHERE id = 2")

    restore(shop, "feeds", "id IN (1, 2)")
    assert shop.rows(*tables) == expected
    assert "nothing was changed" in restore(shop, "feeds", "id IN (1, 2)")


def test_rows_that_are_younger_than_the_backup_are_found(shop):
    shop.write("CREATE TABLE carts (id int PRIMARY KEY, owner text)")
    take_backup(shop.cluster)
    shop.write("INSERT INTO carts VALUES (1, 'ana'), (2, 'ben')")
    time.sleep(1)
    in_turn(shop, "DELETE FROM carts WHERE id = 1", "UPDATE carts SET owner = 'wrong'")
    time.sleep(PAUSE)
    in_turn(shop, *["INSERT INTO carts VALUES (3)", "DELETE FROM carts WHERE id = 3"] * 20)
    restore(shop, "carts", "owner = 'ana'")
    restore(shop, "carts", "owner = 'ben'")
    assert shop.rows("carts") == [["(1,ana)", "(2,ben)"]]


@pytest.mark.parametrize(("reference", "order"), [("REFERENCES forums", 1), ("REFERENCES forums", -1), ("", 1)])
def test_a_counter_that_fell_in_a_neighbouring_commit_is_offered(shop, reference, order):
    shop.write(f"""
        CREATE TABLE forums (id int PRIMARY KEY, posts int); INSERT INTO forums VALUES (1, 2);
        CREATE TABLE posts (id int PRIMARY KEY, forum int {reference}); INSERT INTO posts VALUES (1, 1), (2, 1)""")
    take_backup(shop.cluster)
    expected = shop.rows("forums", "posts")
    in_turn(shop, *["DELETE FROM posts WHERE id = 1", "UPDATE forums SET posts = posts - 1"][::order])
    follow(shop, "restore", "rows", "posts", "--where", "id = 1", code=3)
    assert shop.rows("forums", "posts") == expected


PAGES = """
    CREATE TABLE pages (id int PRIMARY KEY, children int, alias int REFERENCES pages);
    CREATE TABLE revisions (id int PRIMARY KEY, page int REFERENCES pages ON DELETE CASCADE);
    INSERT INTO pages VALUES (1, 4), (2, 0), (3, 0), (4, 0), (5, 0); INSERT INTO revisions SELECT id, id FROM pages"""
LOWER = "UPDATE pages SET children = children - 1 WHERE id = 1"


@pytest.mark.parametrize("separator", ["; COMMIT; BEGIN; ", "; "], ids=["before", "within"])
def test_a_counter_in_the_table_of_the_deleted_row_is_offered(shop, separator):
    shop.write(PAGES)
    take_backup(shop.cluster)
    expected = shop.rows("pages", "revisions")
    in_turn(shop, f"{LOWER}{separator}DELETE FROM pages WHERE id = 2")
    follow(shop, "restore", "rows", "pages", "--where", "id = 2", code=3)
    assert shop.rows("pages", "revisions") == expected


def test_a_terminal_offers_the_counter_of_each_run_of_deletes(shop):
    shop.write(PAGES)
    take_backup(shop.cluster)
    expected = shop.rows("pages", "revisions")
    for page in range(2, 6):
        time.sleep(PAUSE)
        in_turn(shop, LOWER, f"DELETE FROM pages WHERE id = {page}")
    screen = Operator(shop.cluster).type("restore", "rows", "pages", "--where", "id > 1", answer="y\ny")
    assert shop.rows("pages", "revisions") == expected
    assert screen.partition("Bring them back, too?")[0].count("such as counters") == 4


def test_a_counter_in_a_row_that_a_later_run_has_deleted_is_reported(shop):
    shop.write(PAGES)
    take_backup(shop.cluster)
    in_turn(shop, LOWER, "DELETE FROM pages WHERE id = 2")
    time.sleep(PAUSE)
    shop.write("DELETE FROM pages WHERE id = 1")
    assert "children keep their values" in restore(shop, "pages", "id < 3", "--with-nearby-deletes", code=3)


def test_ordinary_traffic_in_the_table_of_the_deleted_row_is_no_counter(shop):
    shop.write(PAGES)
    take_backup(shop.cluster)
    shop.write("DELETE FROM pages WHERE id = 2")
    for _ in range(14):
        in_turn(shop, "INSERT INTO pages VALUES (9)", LOWER, "DELETE FROM pages WHERE id = 9")
        time.sleep(0.5)
    assert "such as counters" not in restore(shop, "pages", "id = 2")


@pytest.mark.parametrize(("later", "is_lost"), [("phone", False), ("street", True)])
def test_only_later_work_in_the_named_column_gets_a_warning(shop, later, is_lost):
    shop.write(PEOPLE)
    wrong = shop.commit("UPDATE people SET street = 'wrong' WHERE id = 1")
    shop.write(f"UPDATE people SET {later} = 'new' WHERE id = 1")
    screen = restore(shop, "people", "id = 1", "--column", "street", "--before", wrong)
    assert ("may be later work" in screen, "give --column" in screen) == (is_lost, False)
    assert shop.sql("SELECT street FROM public.people WHERE id = 1") == [("street 1",)]


def test_the_plan_shows_no_whole_token(shop):
    secrets = "9f86d081884c7d659a2feaa0c55ad015", "hunter2", "ghp_16C7e42F292c6912E7710c838347"
    shop.write("CREATE TABLE logins (id int PRIMARY KEY, access_token text, password text, link text, name text)")
    shop.write("INSERT INTO logins VALUES (1, '{}', '{}', '/?k={}', 'Ana')".format(*secrets))
    expected = shop.rows("logins")
    shop.write("DELETE FROM logins")
    screen = restore(shop, "logins", "id = 1")
    assert "access_token = '9f86…'" in screen
    assert [secret for secret in secrets if secret[:7] in screen] == []
    assert shop.rows("logins") == expected


def test_a_dropped_column_returns_with_not_null_and_its_default_as_in_a_twin(shop):
    table = "CREATE TABLE {0} (id int PRIMARY KEY, state mood NOT NULL DEFAULT 'new', price int NOT NULL)"
    shop.write("CREATE TYPE mood AS ENUM ('new', 'paid')")
    for name in "orders", "twin":
        shop.write(f"{table}; INSERT INTO {{0}} VALUES (1, 'paid', 5)".format(name))
    drop = shop.commit("ALTER TABLE orders DROP state, DROP price")
    shop.write("INSERT INTO orders VALUES (2); INSERT INTO twin (id, price) VALUES (2, 7)")

    screen = restore(shop, "orders", None, "--column", "state", "--column", "price", "--before", drop, code=3)
    assert "the column price returns without NOT NULL" in screen
    assert "state returns without" not in screen
    shop.write("UPDATE orders SET price = 7 WHERE id = 2; " + re.search(r"fill them, and run: ([^;]*)", screen)[1])
    columns = "SELECT column_name, is_nullable, column_default FROM information_schema.columns WHERE table_name = '{}'"
    assert sorted(shop.sql(columns.format("orders"))) == sorted(shop.sql(columns.format("twin")))
    assert shop.rows("orders") == shop.rows("twin")


def test_a_dropped_column_returns_with_its_constraints_and_indexes(shop):
    shop.write("""
        CREATE TABLE orders (id int PRIMARY KEY, code text UNIQUE, size int CHECK (size > 0), later int);
        ALTER TABLE orders ADD parent text REFERENCES orders (code), ADD CONSTRAINT sized CHECK (size IS NOT NULL);
        CREATE INDEX "100% sure" ON orders (lower(code), size) WHERE code <> 'it''s';
        INSERT INTO orders VALUES (1, 'a', 5, 0, NULL), (2, 'b', 6, 0, 'a')""")
    parts = """SELECT pg_get_indexdef(indexrelid) FROM pg_index WHERE indrelid = 'public.orders'::regclass
        UNION SELECT conname || pg_get_constraintdef(oid) FROM pg_constraint WHERE conrelid = 'public.orders'::regclass
        ORDER BY 1"""
    expected = shop.sql(parts)
    drop = shop.commit("ALTER TABLE orders DROP parent, DROP code, DROP size")
    shop.write("INSERT INTO orders VALUES (3)")

    columns = ("--column", "parent", "--column", "code", "--column", "size")
    screen = restore(shop, "orders", None, *columns, "--before", drop, code=3)

    assert (screen.count("does not return") > 0, "returns without" in screen) == (True, False)
    shop.write("UPDATE orders SET size = 7 WHERE id = 3; " + re.search(r"the cause, and run: ([^;]*)", screen)[1])
    assert shop.sql(parts) == expected


def reader_kilobytes(database):
    """Return the peak memory of the sessions that read the rows of this database in a recovered copy."""
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError, TypeError):  # it has ended
            if f"haop_rows_reader {database.name}".encode() in (process / "cmdline").read_bytes():
                yield int(re.search(r"VmHWM:\s*(\d+)", (process / "status").read_text())[1])


def test_rows_of_many_partitions_are_read_with_little_memory(books):
    books.write("""CREATE TABLE users (id int PRIMARY KEY); INSERT INTO users VALUES (1);
        CREATE TABLE events (day int, id int, author int REFERENCES users, PRIMARY KEY (day, id))
        PARTITION BY LIST (day)""")
    books.write("; ".join(f"CREATE TABLE day_{n} PARTITION OF events FOR VALUES IN ({n})" for n in range(200)))
    books.write("""INSERT INTO events SELECT n / 40, n, 1 FROM generate_series(0, 7999) AS n;
        CREATE TABLE stars (id int PRIMARY KEY, day int, event int, FOREIGN KEY (day, event) REFERENCES events);
        INSERT INTO stars VALUES (1, 5, 200), (2, 6, 240)""")
    expected = books.rows("events", "stars")
    commit = books.commit("DELETE FROM stars WHERE id = 1; DELETE FROM events WHERE id = 200")
    peaks = []
    with ThreadPoolExecutor(1) as pool:
        restoring = pool.submit(restore, books, "events", "true", "--before", commit)
        while wait([restoring], timeout=0.1).not_done:
            peaks += reader_kilobytes(books)
        restoring.result()
    assert books.rows("events", "stars") == expected
    assert max(peaks) < 200_000
