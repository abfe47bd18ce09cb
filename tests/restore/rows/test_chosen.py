"""`haop restore rows` and `haop backup changes --where`. The expected rows are read before each mistake."""

import re
import shlex
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from pathlib import Path

import pytest

from haop.restore.request import Consent, RowsRequest
from haop.restore.rows.chosen import mistakes
from haop.restore.rows.chosen.restore import planning
from tests.backup.recipes import Operator
from tests.backup.support import take_backup
from tests.restore.rows.feeds import FEEDS, OF_FEEDS, PAUSE, follow, in_turn, restore
from tests.support import Quiet
from tests.tiers.versions import NEWEST, OLDEST

# Each version of pg_waldump has its own format, so both get inserts, updates and deletes. A case runs on one of them.
oldest = pytest.mark.parametrize("shared", [OLDEST], ids="pg{}".format, indirect=True)
newest = pytest.mark.parametrize("shared", [NEWEST], ids="pg{}".format, indirect=True)
RENTALS = """
    CREATE FUNCTION touch() RETURNS trigger LANGUAGE plpgsql
        AS 'BEGIN NEW.last_update = clock_timestamp(); RETURN NEW; END';
    CREATE TABLE address (id int PRIMARY KEY, street text, phone text, last_update timestamptz DEFAULT now());
    CREATE TABLE customer (id serial PRIMARY KEY, name text, address int NOT NULL REFERENCES address);
    CREATE TABLE rental (id int PRIMARY KEY, customer int NOT NULL REFERENCES customer);
    CREATE TABLE payment (id int, day int, customer int NOT NULL, rental int, PRIMARY KEY (day, id))
        PARTITION BY LIST (day);
    CREATE TABLE payment_0 PARTITION OF payment FOR VALUES IN (0);
    CREATE TABLE payment_1 PARTITION OF payment FOR VALUES IN (1);
    ALTER TABLE payment_0 ADD FOREIGN KEY (customer) REFERENCES customer, ADD FOREIGN KEY (rental) REFERENCES rental;
    CREATE TRIGGER touch BEFORE UPDATE ON address FOR EACH ROW EXECUTE FUNCTION touch();
    INSERT INTO address SELECT n, 'street ' || n, 'phone ' || n FROM generate_series(1, 9) AS n;
    INSERT INTO customer (name, address) SELECT 'customer ' || n, n FROM generate_series(1, 9) AS n;
    INSERT INTO rental SELECT n, 1 + n % 9 FROM generate_series(1, 90) AS n;
    INSERT INTO payment SELECT id, id % 2, customer, id FROM rental"""
OF_RENTALS = ("address", "customer", "rental", "payment")


def now(database):
    return database.sql("SELECT clock_timestamp()")[0][0].isoformat()


def delete_customer(database, number):
    tables = (("payment", "customer"), ("rental", "customer"), ("customer", "id"))
    in_turn(database, *(f"DELETE FROM {table} WHERE {column} = {number}" for table, column in tables))


@oldest
def test_a_feed_returns_with_the_entries_that_a_loop_has_deleted(shop):
    shop.write(FEEDS)
    take_backup(shop.cluster)
    shop.write("INSERT INTO entries (id, feed, body) VALUES (22, 1, 'younger than the backup'), (23, 2, 'too')")
    shop.write("UPDATE entries SET body = 'read' WHERE id = 4; DELETE FROM entries WHERE id = 5")
    expected = shop.rows(*OF_FEEDS)
    in_turn(shop, *(f"DELETE FROM entries WHERE id = {n}" for n in range(22, 0, -2)), "DELETE FROM feeds WHERE id = 1")
    lost = shop.rows(*OF_FEEDS)

    plan = restore(shop, "feeds", "title = 'news'", "--dry-run")
    assert "id = 1: now deleted; was owner = 1, title = 'news'" in plan
    assert "entry: was 2, is NULL" in plan
    assert re.search(r"as in the state before \d{4}-\d\d-\d\d \d\d:\d\d:\d\d", plan)
    assert shop.rows(*OF_FEEDS) == lost

    restore(shop, "feeds", "title = 'news'")
    assert shop.rows(*OF_FEEDS) == expected
    assert "nothing was changed" in restore(shop, "feeds", "title = 'news'")

    shop.write("UPDATE entries SET body = 'between the mistakes' WHERE id = 6")
    expected = shop.rows(*OF_FEEDS)
    shop.write("DELETE FROM users WHERE id = 1")  # the backup shows the first delete of the feed, which is past
    restore(shop, "users", "name = 'ana'")
    assert shop.rows(*OF_FEEDS) == expected
    shop.write("DELETE FROM feeds WHERE id = 1")
    restore(shop, "feeds", "title = 'news'")
    assert shop.rows(*OF_FEEDS) == expected


@oldest
def test_a_revoked_token_returns_only_with_its_own_consent(shop):
    shop.write(FEEDS)  # no backup has these rows
    target, with_token = now(shop), shop.rows(*OF_FEEDS)
    shop.write("DELETE FROM tokens WHERE id = 1")
    expected = shop.rows(*OF_FEEDS)
    time.sleep(PAUSE)
    shop.write("DELETE FROM users WHERE id = 1")

    assert "stay away: 1 of public.tokens" in restore(shop, "users", "name = 'ana'", code=3)
    assert shop.rows(*OF_FEEDS) == expected
    follow(shop, "restore", "rows", "users", "--where", "name = 'ana'", "--to-time", target, code=3)
    assert shop.rows(*OF_FEEDS) == with_token


@oldest
def test_a_row_that_was_deleted_just_after_its_parent_had_let_it_go_stays_away(shop):
    shop.write(FEEDS)
    target = now(shop)
    in_turn(shop, "DELETE FROM entries WHERE id = 2", "DELETE FROM shares WHERE id = 1")
    assert "stay away: 1 of public.shares" in restore(shop, "entries", "id = 2", "--to-time", target, code=3)
    assert shop.rows("shares") == [["(2,3,)"]]


@oldest
def test_an_overwritten_row_is_found_among_similar_commits(shop):
    shop.write(RENTALS)
    take_backup(shop.cluster)
    expected = shop.sql("SELECT * FROM public.address WHERE id = 5")
    commits = [shop.commit(f"UPDATE address SET street = '007' WHERE id = {n}") for n in (4, 5, 6)]

    listed = shop.haop("backup", "changes", "--table", "address", "--where", "id = 5")
    assert {*re.findall(r"\b[0-9A-F]+/[0-9A-F]{6,}", listed)} == {commits[1]}
    assert "street: was 'street 5', is '007'" in restore(shop, "address", "id = 5")
    assert "nothing was changed" in restore(shop, "address", "id = 5")
    assert shop.sql("SELECT * FROM public.address WHERE id = 5") == expected

    shop.write("UPDATE address SET phone = 'later' WHERE id = 4")
    assert "has left phone the same" in restore(shop, "address", "id = 6", "--column", "phone", code=2)
    screen = restore(shop, "address", "id = 4", "--column", "street", "--before", commits[0], "--sql-only")
    assert shop.sql("SELECT street FROM public.address WHERE id = 4") == [("007",)]
    shop.haop(*shlex.split(screen.rpartition(" haop ")[2]))
    rows = shop.sql("SELECT street, phone FROM public.address WHERE id IN (4, 6) ORDER BY id")
    assert rows == [("street 4", "later"), ("007", "phone 6")]

    shop.write("UPDATE address SET street = 'wrong' WHERE id = 8")
    shop.sql("VACUUM FULL public.address")
    assert "cannot follow" in restore(shop, "address", "id = 8", code=2)


@newest
def test_a_row_is_found_in_a_night_without_a_backup(shop):
    shop.write("CREATE TABLE carts (id int PRIMARY KEY)")
    take_backup(shop.cluster)
    shop.write("INSERT INTO carts VALUES (1)")
    info = max(Path(shop.cluster.project.spec.sidecars["backup"].repository).glob("backups/*.info"))
    info.write_text(f"{info.read_text().rpartition(' ')[0]} {time.time() - 24 * 3600}\n")  # it has ended a day ago
    shop.write("DELETE FROM carts")
    time.sleep(PAUSE)
    in_turn(shop, *["INSERT INTO carts VALUES (2)", "DELETE FROM carts"] * 10)  # more than the search looks at
    restore(shop, "carts", "id = 1")
    assert shop.rows("carts") == [["(1)"]]


@newest
def test_a_token_that_was_revoked_long_before_is_listed_and_returns_without_older_values(shop, monkeypatch):
    shop.write(f"{FEEDS}; ALTER TABLE users ADD email text")
    take_backup(shop.cluster)
    shop.write("DELETE FROM tokens WHERE id = 1")
    time.sleep(PAUSE)
    shop.write("UPDATE users SET email = 'new' WHERE id = 1; INSERT INTO tokens (owner) VALUES (1)")
    shop.write("DELETE FROM users WHERE id = 1")

    plan = restore(shop, "users", "name = 'ana'", "--with-other-deletes", "--dry-run")
    assert "without the changes between that state and their delete: 1 of public.users (id = 1)" in plan
    assert "younger than that state, and they stay away: 1 of public.tokens" in plan

    monkeypatch.setattr(mistakes, "LOOK_BACK", timedelta(seconds=1))
    with planning(shop.cluster, RowsRequest(table="users", condition="name = 'ana'"), Quiet()) as planner:
        (listed,) = (each for each in planner.plan(Consent()).remarks if "1 of public.tokens" in each.message)
    restore(shop, "users", "name = 'ana'", code=3)
    shop.haop(*shlex.split(listed.hint.partition(": haop ")[2]), "--yes")
    assert shop.rows("users", "tokens") == [["(1,ana,new)", "(2,ben,)"], ["(1,1)", "(2,1)", "(3,2)", "(4,1)"]]


@newest
def test_overwritten_later_work_is_no_success(shop):
    shop.write(RENTALS)
    take_backup(shop.cluster)
    mistake = shop.commit("UPDATE address SET street = 'wrong' WHERE id < 5")
    time.sleep(PAUSE)
    shop.write("UPDATE address SET phone = 'later' WHERE id IN (4, 5)")
    assert "has 2 changes" in restore(shop, "address", "id < 6", "--dry-run", code=2)
    screen = restore(shop, "address", "id < 6", "--before", mistake, code=3)
    assert "may be later work, in these rows: 2 of public.address (id = 4; id = 5)" in screen

    target = now(shop)
    in_turn(shop, "UPDATE rental SET customer = 1 WHERE id = 1", "UPDATE rental SET customer = 2 WHERE id = 1")
    assert "their old values again" in restore(shop, "rental", "id = 1", "--to-time", target, code=3)


@newest
def test_a_row_that_has_moved_to_another_partition_is_not_doubled(shop):
    shop.write(RENTALS)
    target = now(shop)
    shop.write("UPDATE payment SET day = 1 WHERE id = 2")
    assert "have got another key" in restore(shop, "payment", "id = 2", "--to-time", target, code=3)
    assert shop.sql("SELECT day FROM public.payment WHERE id = 2") == [(1,)]


@newest
def test_a_counter_that_the_delete_has_lowered_is_offered_and_a_lost_large_object_returns(shop):
    shop.write("""
        CREATE TABLE forums (id int PRIMARY KEY, posts int, title text, visits int DEFAULT 0);
        CREATE TABLE posts (id int PRIMARY KEY, forum int REFERENCES forums, picture oid);
        INSERT INTO forums VALUES (1, 2); INSERT INTO posts VALUES (1, 1, NULL), (2, 1, lo_from_bytea(70002, 'x'))""")
    expected = shop.rows("forums", "posts")
    shop.write("DELETE FROM posts WHERE id = 1; UPDATE forums SET posts = posts - 1")
    follow(shop, "restore", "rows", "posts", "--where", "id = 1", code=3)
    assert shop.rows("forums", "posts") == expected

    target = now(shop)
    in_turn(
        shop,
        "UPDATE forums SET title = 'before'",
        "DELETE FROM posts WHERE id = 1; UPDATE forums SET posts = posts - 1, visits = visits - 1",
        "UPDATE forums SET title = 'after', visits = visits + 1",
    )
    screen = restore(shop, "posts", "id = 1", "--to-time", target, "--with-nearby-deletes", code=3)
    assert "the columns visits keep their values" in screen
    assert "files that the application has deleted with the rows" in screen
    assert shop.rows("forums", "posts") == [["(1,2,after,0)"], expected[1]]

    target = now(shop)
    shop.write("DELETE FROM posts WHERE id = 2; SELECT lo_unlink(70002)")
    restore(shop, "posts", "id = 2", "--to-time", target)
    assert shop.sql("SELECT lo_get(70002)") == [(b"x",)]


@newest
def test_a_customer_returns_after_a_migration_and_a_missing_parent_needs_consent(books):
    books.write(RENTALS)
    target, expected = now(books), books.rows(*OF_RENTALS)
    delete_customer(books, 7)
    books.write("DELETE FROM address WHERE id = 7")
    books.write("ALTER TABLE rental ADD kind text NOT NULL DEFAULT 'new'; ALTER TABLE rental ALTER id TYPE bigint")
    lost = books.rows(*OF_RENTALS)

    refusal = restore(books, "customer", "id = 7", "--to-time", target, code=2)
    assert "parents that were deleted, and stay away: 1 of public.address (id = 7)" in refusal
    assert refusal.endswith("repeat this command with --with-parents")
    assert books.rows(*OF_RENTALS) == lost
    restore(books, "customer", "id = 7", "--to-time", target, "--with-parents")
    assert books.sql("SELECT DISTINCT kind FROM public.rental") == [("new",)]
    books.write("ALTER TABLE rental DROP kind")
    assert books.rows(*OF_RENTALS) == expected


@newest
def test_a_loop_over_matching_rows_is_found_from_its_first_commit(shop):
    shop.write(FEEDS)
    take_backup(shop.cluster)
    shop.write("INSERT INTO entries (id, feed) VALUES (22, 1), (24, 1)")  # the backup has none of the first rows
    expected = shop.rows(*OF_FEEDS)
    in_turn(shop, *(f"DELETE FROM entries WHERE id = {n}" for n in range(24, 0, -2)))
    restore(shop, "entries", "feed = 1")
    assert shop.rows(*OF_FEEDS) == expected


@newest
def test_a_customer_returns_among_continuing_writes_and_deletes(shop):
    shop.write(RENTALS + "; CREATE TABLE job (id int PRIMARY KEY)")
    take_backup(shop.cluster)
    shop.write("INSERT INTO rental VALUES (100, 7); INSERT INTO payment VALUES (100, 1, 7, 100)")
    expected, is_done = shop.rows(*OF_RENTALS), threading.Event()

    def write():
        while not is_done.wait(0.1):
            in_turn(shop, "INSERT INTO rental VALUES (200, 2); INSERT INTO job VALUES (1)", "DELETE FROM job")
            shop.write("DELETE FROM rental WHERE id = 200")

    with ThreadPoolExecutor(1) as pool:
        writing = pool.submit(write)
        try:
            time.sleep(1)
            delete_customer(shop, 7)
            time.sleep(2 * PAUSE + 1)  # until the deletes of jobs are seen to go on
            screen = restore(shop, "customer", "name = 'customer 7'")
        finally:
            is_done.set()
        writing.result()
    assert "public.job lost rows in the same seconds" in screen
    assert shop.rows(*OF_RENTALS) == expected


@newest
def test_a_terminal_asks_for_a_missing_parent_on_its_own(shop):
    shop.write(RENTALS)
    target, expected = now(shop), shop.rows(*OF_RENTALS)
    delete_customer(shop, 7)
    operator, words = (
        Operator(shop.cluster),
        ("restore", "rows", "rental", "--where", "customer = 7", "--to-time", target),
    )
    operator.type(*words, answer="n\ny\nn", code=2)
    assert shop.sql("SELECT count(*) FROM public.customer") == [(8,)]
    operator.type(*words, answer="y\ny")
    assert shop.rows(*OF_RENTALS) == expected


@newest
def test_a_target_within_the_run_is_not_taken_for_the_whole_mistake(shop):
    shop.write(RENTALS)
    expected = shop.rows(*OF_RENTALS)
    shop.write("DELETE FROM payment WHERE customer = 7; DELETE FROM rental WHERE customer = 7")
    commit = shop.commit("DELETE FROM customer WHERE id = 7")
    follow(shop, "restore", "rows", "customer", "--where", "id = 7", "--before", commit, code=3)
    assert shop.rows(*OF_RENTALS) == expected


@newest
def test_a_reused_key_is_a_conflict_and_gets_no_children(shop):
    shop.write(RENTALS)
    target = now(shop)
    delete_customer(shop, 7)
    shop.write("INSERT INTO customer VALUES (7, 'somebody else', 1)")
    later = shop.rows(*OF_RENTALS)
    assert "another row has this key" in restore(shop, "customer", "id = 7", "--to-time", target, code=2)
    restore(shop, "rental", "customer = 7", "--to-time", target, "--skip-conflicts", code=3)
    assert shop.rows("customer", "rental") == later[1:3]


@newest
def test_without_foreign_keys_the_nearby_deletes_are_offered(shop):
    shop.write("""
        CREATE TABLE "user" (id int PRIMARY KEY, name text, is_locked bool DEFAULT false, followers int, repos int);
        CREATE TABLE repository (id int PRIMARY KEY, owner int); CREATE TABLE follow (id int PRIMARY KEY, follower int);
        INSERT INTO "user" VALUES (1, 'ana', false, 0, 2), (2, 'ben', false, 1, 1);
        INSERT INTO repository VALUES (1, 1), (2, 1), (3, 2); INSERT INTO follow VALUES (1, 1)""")
    expected = shop.rows('"user"', "repository", "follow")
    in_turn(
        shop,
        'UPDATE "user" SET is_locked = true WHERE id = 1',
        *(f'DELETE FROM repository WHERE id = {n}; UPDATE "user" SET repos = repos - 1 WHERE id = 1' for n in (1, 2)),
        'UPDATE "user" SET followers = 0 WHERE id = 2; DELETE FROM follow; DELETE FROM "user" WHERE id = 1',
    )
    assert "1 of public.follow, 2 of public.repository" in restore(shop, "user", "name = 'ana'", "--dry-run")
    follow(shop, "restore", "rows", "user", "--where", "name = 'ana'", code=3)
    assert shop.rows('"user"', "repository", "follow") == expected


@newest
def test_a_dropped_column_returns_and_keeps_the_values_written_since(shop):
    shop.write("""
        CREATE TABLE orders (id int PRIMARY KEY, price numeric(8, 2) DEFAULT 1, note text);
        INSERT INTO orders VALUES (1, 1.5, 'one'), (2, 2.5, 'two'), (3, NULL, 'three')""")
    shop.haop("backup", "changes")  # records the names
    shop.write("ALTER TABLE orders DROP note; ALTER TABLE orders ADD note varchar(20) NOT NULL DEFAULT ''")
    shop.write("UPDATE orders SET note = 'typed since' WHERE id = 2")
    restore(shop, "orders", None, "--column", "note")
    time.sleep(6)  # the list makes one entry of the commits within a few seconds
    shop.haop("backup", "changes")  # records the changed columns, which the service does only every ten seconds
    drop = shop.commit("ALTER TABLE orders DROP price")
    shop.write("INSERT INTO orders VALUES (4, 'four')")
    listed = shop.haop("backup", "changes", "--table", "orders")
    assert f"haop restore rows public.orders --column price --before {drop}" in listed
    restore(shop, "orders", None, "--column", "price", "--before", drop)
    shop.write("INSERT INTO orders VALUES (5, 'five')")
    assert shop.rows("orders") == [
        ["(1,one,1.50)", '(2,"typed since",2.50)', "(3,three,)", "(4,four,)", "(5,five,1.00)"]
    ]

    target = now(shop)
    shop.write("ALTER TABLE orders DROP note; ALTER TABLE orders ADD note text DEFAULT random()")
    restore(shop, "orders", None, "--column", "note", "--to-time", target, code=3)  # nobody has typed those values


@newest
def test_the_condition_runs_only_on_the_copy_and_without_a_superusers_rights(shop):
    shop.write("CREATE TABLE orders (id int PRIMARY KEY); INSERT INTO orders VALUES (1), (2)")
    shop.sql("CREATE FUNCTION public.version_file() RETURNS text SECURITY DEFINER RETURN pg_read_file('PG_VERSION')")
    target = now(shop)
    shop.write("DELETE FROM orders")
    for condition, reason in {
        "public.version_file() <> ''": "permission denied",
        "true); SELECT (1": "multi-query",
        "colour = 1": 'column "colour" does not exist',
        "id = 3 -- \\q '": "has no row of public.orders",
    }.items():
        assert reason in restore(shop, "orders", condition, "--to-time", target, code=2)
    assert restore(shop, "order", "true", code=2).endswith("haop restore table public.order --database shop")
    assert shop.rows("orders") == [[]]
