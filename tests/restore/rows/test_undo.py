"""The undo that stops at its file, and that file, on real servers."""

import re
import shlex
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import pytest

from haop.clients.postgres.connection import connected
from haop.system.waiting import wait_until
from tests.restore.rows.support import SKIP, Database
from tests.tiers.versions import NEWEST, OLDEST

on_newest = pytest.mark.parametrize("shared", [NEWEST], ids="pg{}".format, indirect=True, scope="module")

ODD = '"o\'dd\n\\echo :USER $$ $body$ {0} %s ""é$"'
USERS = """
    CREATE TABLE users (id serial PRIMARY KEY, name text);
    CREATE TABLE orders (id serial PRIMARY KEY, owner int REFERENCES users ON DELETE CASCADE, name text);
    INSERT INTO users (name) SELECT 'old' || n FROM generate_series(1, 20) AS n;
    INSERT INTO orders (owner, name) TABLE users"""
REISSUED = "public.users has lost rows since, and may have issued their ids again"
# The sequence ends at its former value.
REUSE_LAST_ID = """
    DELETE FROM users WHERE id = 20; SELECT setval('users_id_seq', 19); INSERT INTO users (name) VALUES ('guest')"""
# The planner calls this function, too.
AS_CLERK_ONLY = """
    CREATE FUNCTION as_clerk(value int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
        IF (SELECT rolsuper FROM pg_roles WHERE rolname = current_user) THEN
            RAISE 'ran as a superuser';
        ELSIF current_setting('application_name') = 'haop psql' THEN
            BEGIN
                PERFORM set_config('role', 'none', true);
                RAISE 'could reset the role';
            EXCEPTION WHEN insufficient_privilege THEN
                RAISE NOTICE 'ran as %', current_user;
            END;
        END IF;
        RETURN value;
    END $$"""


@on_newest
def test_reused_ids_give_no_row_another_parent(shop):
    shop.write(USERS)
    commit = shop.commit("TRUNCATE users, orders RESTART IDENTITY")
    shop.write("INSERT INTO users (name) VALUES ('new1'), ('new2'); INSERT INTO orders VALUES (DEFAULT, 2, 'new2')")
    live = shop.rows("users", "orders")

    assert "--table public.orders --table public.users" in shop.refusal(commit, "--table", "orders")
    prepared = shop.prepare(commit)
    assert "public.orders: bring back 20 rows\n  public.users: bring back 20 rows\nWrites to" in prepared.screen
    assert re.search(r"\n  haop psql -f .haop/restores/restored_\w+\.sql\n$", prepared.screen)
    assert "repeat the command with: -v skip_conflicts=on" in prepared.run(code=1)
    assert shop.rows("users", "orders") == live
    assert prepared.conflicts("users") == dict.fromkeys((1, 2), "another row has its primary key")
    assert prepared.conflicts("orders") == {
        1: "another row has its primary key",
        2: "it refers to a skipped row of public.users",
    }

    assert "public.users: 18 returned, 0 changed back, 0 removed" in prepared.run(*SKIP)
    matching = "SELECT count(*), bool_and(u.name = o.name) FROM public.orders o JOIN public.users u ON u.id = owner"
    assert shop.sql(matching) == [(19, True)]
    assert shop.sql("INSERT INTO public.users DEFAULT VALUES RETURNING id") == [(21,)]
    shop.write("DELETE FROM users WHERE id = 3")
    assert "already undone" in prepared.run(*SKIP)
    assert shop.sql(matching) == [(18, True)]


@on_newest
def test_update_beside_reused_ids_gives_no_row_another_parent(shop):
    shop.write(USERS)
    commit = shop.commit("""
        DELETE FROM users WHERE id < 4; INSERT INTO users VALUES (1, 'new1'), (2, 'new2');
        UPDATE users SET name = 'edited' WHERE id IN (1, 9)""")
    shop.write("INSERT INTO orders (owner, name) VALUES (2, 'new2'); DELETE FROM users WHERE id = 9")
    prepared = shop.prepare(commit)
    prepared.run(*SKIP)
    matching = "SELECT count(*), bool_and(u.name = o.name) FROM public.orders o JOIN public.users u ON u.id = owner"
    assert shop.sql(matching) == [(19, True)]
    assert prepared.conflicts("users") == {2: "a row of public.orders refers to it", 9: "the row was deleted since"}


def test_any_type_and_name_returns_exactly_and_no_trigger_fires(shop):
    shop.write(f"""
        CREATE TYPE mood AS ENUM ('good', 'bad'); CREATE DOMAIN positive AS int NOT NULL CHECK (VALUE > 0);
        CREATE TYPE pair AS (n positive, at timestamptz); CREATE DOMAIN code AS varchar(5);
        CREATE TABLE {ODD} (
            gone int, {ODD} code COLLATE "C", mood mood, j json, p point, n numeric, f float8, c char(3), b bit(2),
            d positive, ds positive[], pair pair, r int4range, m money, t text, haop_row int, haop_undo int,
            x int, l int, fixed int GENERATED ALWAYS AS IDENTITY, PRIMARY KEY ({ODD}, mood)
        );
        ALTER TABLE {ODD} DROP gone;
        INSERT INTO {ODD} SELECT n, 'good', '{{"a":  1}}', '(1,2)', 1.0, 0.1, 'a', '01', n, ARRAY[n], (n, now())::pair,
            '[1,2)', 1, E'\\\\.\\n' FROM generate_series(1, 4) AS n;
        CREATE TABLE computed (n int, id int GENERATED ALWAYS AS (n + 1) STORED PRIMARY KEY, t text);
        CREATE TABLE parent (id int PRIMARY KEY, t text); CREATE TABLE child (PRIMARY KEY (id)) INHERITS (parent);
        INSERT INTO computed (n) VALUES (1), (2); INSERT INTO parent VALUES (1, 'p'); INSERT INTO child VALUES (1, 'c');
        ALTER ROLE shop SET TimeZone = 'Asia/Tokyo'""")
    tables = (ODD, "computed", "parent", "child")
    before = shop.rows(*tables)
    commit = shop.commit(f"""
        UPDATE {ODD} SET j = '{{"a": 1}}', p = '(1,2.0000001)', n = 1.00, f = 'NaN', c = NULL, b = '11', d = 9,
            ds = '{{9}}', pair = (9, now())::pair, r = 'empty', m = 2, t = '', x = 1 WHERE d < 3;
        UPDATE {ODD} SET fixed = DEFAULT WHERE {ODD} = '2'; DELETE FROM {ODD} WHERE d = 3;
        UPDATE {ODD} SET mood = 'bad' WHERE d = 4; UPDATE computed SET n = n * 2 - 1, t = 'x'; DELETE FROM parent""")
    shop.write(f"""
        CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'a trigger fired'; END $$;
        CREATE TRIGGER {ODD} BEFORE INSERT OR UPDATE OR DELETE ON {ODD} FOR EACH ROW EXECUTE FUNCTION fail();
        CREATE TRIGGER always AFTER INSERT ON child EXECUTE FUNCTION fail();
        ALTER TABLE child ENABLE ALWAYS TRIGGER always;
        CREATE TRIGGER off AFTER INSERT ON parent EXECUTE FUNCTION fail(); ALTER TABLE parent DISABLE TRIGGER off;
        CREATE RULE never AS ON INSERT TO computed DO INSTEAD NOTHING;
        ALTER TABLE parent ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY""")
    switches = """SELECT array_agg(state ORDER BY state) FROM (
        SELECT concat(tgname, tgenabled) FROM pg_trigger UNION SELECT concat(rulename, ev_enabled) FROM pg_rewrite
        UNION SELECT relname FROM pg_class WHERE relforcerowsecurity) AS each (state)"""
    states, mistaken = shop.sql(switches), shop.rows(ODD)

    prepared = shop.prepare(commit)
    prepared.run()
    assert shop.rows(*tables) == before
    assert shop.sql(switches) == states
    replaced = f'{prepared.schema}.{ODD[:-1]}_replaced"'
    assert sorted(shop.sql(f"SELECT haop_undo_ FROM {replaced}")) == [("remove",), ("update",), ("update",)]
    assert len(mistaken[0]) == 3

    again = shop.prepare(commit).run()
    assert {*re.findall(r"(\d+) (?:returned|changed back|removed)", again)} == {"0"}
    shop.write("ALTER ROLE shop RESET TimeZone")


@on_newest
def test_unique_keys_and_checks_are_conflicts_and_swapped_values_return(shop):
    shop.write("""
        CREATE TABLE accounts (id int PRIMARY KEY, email text, is_active bool, nick text UNIQUE NULLS NOT DISTINCT);
        CREATE UNIQUE INDEX emails ON accounts (lower(email)) WHERE is_active;
        INSERT INTO accounts VALUES (1, 'a', true, 'a'), (2, 'b', false, 'b'), (3, 'c', true, NULL),
            (4, 'd', true, 'd');
        CREATE TABLE stays (id int PRIMARY KEY, days int4range, EXCLUDE USING gist (days WITH &&));
        INSERT INTO stays VALUES (1, '[1,5)'), (2, '[5,9)');
        CREATE TABLE spans (id int PRIMARY KEY, low int, high int, note text, CONSTRAINT ordered CHECK (low < high));
        INSERT INTO spans VALUES (1, 5, 9, 'a'), (2, 5, 9, NULL), (3, 5, 9, 'c');
        CREATE TABLE ranks (id int PRIMARY KEY, place int UNIQUE);
        CREATE TABLE votes (rank int REFERENCES ranks DEFERRABLE INITIALLY DEFERRED);
        CREATE TABLE medals (rank int REFERENCES ranks ON DELETE CASCADE);
        INSERT INTO ranks SELECT n, n FROM generate_series(1, 5) AS n;
        INSERT INTO votes VALUES (1), (2); INSERT INTO medals VALUES (4);
        CREATE TABLE codes (id int PRIMARY KEY, code text UNIQUE);
        CREATE TABLE uses (id int PRIMARY KEY, code text REFERENCES codes (code) ON DELETE CASCADE);
        INSERT INTO codes VALUES (1, 'a'); INSERT INTO uses VALUES (1, 'a')""")
    commit = shop.commit("""
        DELETE FROM accounts; DELETE FROM stays; UPDATE spans SET low = 0, note = 'x';
        UPDATE ranks SET place = -place; UPDATE ranks SET place = (ARRAY[2, 3, 1, 5, 4])[id];
        DELETE FROM codes; INSERT INTO codes VALUES (2, 'a')""")
    shop.write("""
        INSERT INTO accounts VALUES (11, 'A', true, 'x'), (12, 'B', true, 'y'), (13, 'z', true, NULL);
        INSERT INTO stays VALUES (11, '[2,3)'); UPDATE spans SET high = 3 WHERE id = 1;
        ALTER TABLE spans ALTER note SET NOT NULL""")

    prepared = shop.prepare(commit)
    prepared.run(*SKIP)
    taken = "another row has its key in {}".format
    assert prepared.conflicts("accounts") == {1: taken("emails"), 3: taken("accounts_nick_key")}
    assert prepared.conflicts("stays") == {1: taken("stays_days_excl")}
    assert prepared.conflicts("spans") == {1: "it would violate ordered", 2: "note must not be NULL"}
    assert prepared.conflicts("ranks").keys() == {4, 5}
    assert prepared.conflicts("codes").keys() == {1, 2}
    assert shop.rows("ranks", "votes", "medals", "codes", "uses") == [
        ["(1,1)", "(2,2)", "(3,3)", "(4,5)", "(5,4)"],
        ["(1)", "(2)"],
        ["(4)"],
        ["(2,a)"],
        [],
    ]
    assert shop.sql("SELECT array_agg(id ORDER BY id) FROM public.accounts") == [([2, 4, 11, 12, 13],)]


@on_newest
def test_inserted_row_stays_if_a_hidden_or_uncommitted_row_refers_to_it(shop):
    shop.write(f"""{USERS}; ALTER TABLE orders ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
        CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'a trigger fired'; END $$;
        CREATE TRIGGER fail AFTER DELETE ON orders EXECUTE FUNCTION fail()""")
    prepared = shop.prepare(shop.commit("INSERT INTO users VALUES (21), (22), (23)"))
    shop.sql("INSERT INTO public.orders (owner) VALUES (21)")
    endpoint, admin = shop.cluster.runtime.endpoint("db1"), replace(shop.cluster.accounts.admin, database="shop")
    with ThreadPoolExecutor() as pool, connected(endpoint, admin) as link:
        with link.transaction():
            link.execute("INSERT INTO public.orders (owner) VALUES (22)")
            running = pool.submit(prepared.run, *SKIP)
            waiting = "SELECT FROM pg_locks WHERE NOT granted"
            wait_until(lambda: shop.sql(waiting), deadline=60, waiting_for="the undo to wait for its lock")
        running.result()
    assert prepared.conflicts("users") == dict.fromkeys((21, 22), "a row of public.orders refers to it")
    assert shop.sql("SELECT max(owner), count(*), (SELECT max(id) FROM public.users) FROM public.orders") == [
        (22, 22, 22)
    ]


@on_newest
def test_other_commits_of_a_range_need_their_own_consent(shop):
    shop.write(f"{USERS}; CREATE TABLE visits (n int)")
    shop.write("CREATE TABLE likes (id int PRIMARY KEY REFERENCES users ON DELETE CASCADE)")
    shop.write("INSERT INTO likes VALUES (2)")
    before = shop.rows("users", "orders", "likes")
    first = shop.commit("DELETE FROM users WHERE id = 1")
    shop.write("DELETE FROM users WHERE id = 2")
    shop.write("INSERT INTO visits VALUES (1)")
    shop.write("INSERT INTO visits VALUES (2); UPDATE users SET name = 'other' WHERE id = 9")
    commits = f"{first}..{shop.commit('DELETE FROM users WHERE id = 3')}"

    assert "2 other commits within" in shop.refusal(commits, "--yes")
    assert "plan: compare public.likes, public.orders, public.users" in shop.haop(
        "undo", "--sql-only", commits, "--dry-run"
    )
    prepared = shop.prepare(commits, "--with-other-commits")
    assert "also changed public.visits; those changes stay" in " ".join(prepared.screen.split())
    prepared.run()
    assert shop.rows("users", "orders", "likes", "visits") == [*before, ["(1)", "(2)"]]


@on_newest
def test_later_work_that_changes_what_a_key_means_is_a_conflict(shop):
    shop.write(USERS)
    shop.write("""
        CREATE TABLE seats (hall int, seat int, PRIMARY KEY (hall, seat));
        CREATE TABLE tickets (id int PRIMARY KEY, hall int, seat int, FOREIGN KEY (hall, seat) REFERENCES seats);
        INSERT INTO seats VALUES (1, 1), (1, 2), (2, 1), (2, 2); INSERT INTO tickets VALUES (1, 1, 1)""")
    commit = shop.commit("DELETE FROM orders WHERE id = 1; UPDATE users SET name = NULL; UPDATE tickets SET seat = 2")
    shop.write("TRUNCATE users RESTART IDENTITY CASCADE; INSERT INTO users DEFAULT VALUES; UPDATE tickets SET hall = 2")
    prepared = shop.prepare(commit)
    prepared.run(code=1)
    assert prepared.conflicts("orders") == {1: REISSUED}
    assert prepared.conflicts("users")[1].startswith("the table has lost rows since")
    assert prepared.conflicts("tickets") == {1: "tickets_hall_seat_fkey was changed since"}


@on_newest
@pytest.mark.parametrize(
    "reset",
    [
        "DELETE FROM users; ALTER SEQUENCE users_id_seq RESTART",
        "DELETE FROM users WHERE id = 1; SELECT setval('users_id_seq', 1, false)",
        "TRUNCATE users CASCADE; SELECT setval('users_id_seq', 1, false)",
    ],
    ids=["restart", "setval", "truncate"],
)
def test_no_row_returns_to_a_parent_whose_id_was_issued_again(shop, reset):
    shop.write(f"{USERS}; INSERT INTO users (name) SELECT 'idle' FROM generate_series(1, 50)")
    commit = shop.commit("DELETE FROM orders WHERE id = 1")
    shop.write(f"{reset}; INSERT INTO users (name) VALUES ('stranger')")
    prepared = shop.prepare(commit)
    prepared.run(code=1)
    assert prepared.conflicts("orders") == {1: REISSUED}


@on_newest
@pytest.mark.parametrize(
    ("before", "reset"),
    [
        ("SELECT", "TRUNCATE users CASCADE; SELECT setval('users_id_seq', 1, false)"),
        ("ALTER SEQUENCE users_id_seq OWNED BY NONE", "DELETE FROM users; ALTER SEQUENCE users_id_seq RESTART"),
    ],
    ids=["truncated", "sequence-without-owner"],
)
def test_new_row_with_an_old_id_does_not_get_the_old_values(shop, before, reset):
    shop.write(f"{USERS}; {before}")
    commit = shop.commit("UPDATE users SET name = 'guest'")
    shop.write(f"{reset}; INSERT INTO users (name) SELECT 'guest' FROM generate_series(1, 20)")
    prepared = shop.prepare(commit)
    prepared.run(code=1)
    assert prepared.conflicts("users")[1].startswith("the table has lost rows since")


@on_newest
def test_id_that_was_issued_again_within_the_range_is_a_conflict(shop):
    shop.write(USERS)
    first = shop.commit("DELETE FROM orders WHERE id = 1")
    shop.write("DELETE FROM users WHERE id = 1; ALTER SEQUENCE users_id_seq RESTART; INSERT INTO users DEFAULT VALUES")
    prepared = shop.prepare(f"{first}..{shop.commit('UPDATE orders SET name = NULL')}", "--table", "orders")
    prepared.run(code=1)
    assert prepared.conflicts("orders") == {1: REISSUED}


@on_newest
def test_parent_that_lost_rows_gets_a_warning_if_its_sequence_shows_nothing(shop):
    shop.write(USERS)
    commit = shop.commit("DELETE FROM orders WHERE id = 20")
    shop.write("UPDATE users SET name = 'edited'; ALTER SEQUENCE users_id_seq RESTART WITH 100")
    prepared = shop.prepare(commit)
    assert "has lost rows" not in prepared.screen
    assert "1 returned" in prepared.run()

    commit = shop.commit("DELETE FROM orders WHERE id = 20")
    shop.write("DELETE FROM users WHERE id = 20; INSERT INTO users VALUES (20, 'stranger')")
    screen = " ".join(shop.prepare(commit).screen.split())
    assert "public.users has lost rows since; if new rows got their keys" in screen
    assert f"haop restore table public.users --before {commit}" in screen


@on_newest
def test_updated_table_that_lost_rows_gets_a_warning_if_its_sequence_shows_nothing(shop):
    shop.write(USERS)
    commit = shop.commit("UPDATE users SET name = 'guest'")
    shop.write(REUSE_LAST_ID)
    assert "public.users has lost rows since; if new rows" in " ".join(shop.prepare(commit).screen.split())


@on_newest
@pytest.mark.parametrize(
    ("table", "mistake"),
    [("orders", "DELETE FROM orders"), ("users", "UPDATE users SET name = 'guest'")],
    ids=["parent", "own-table"],
)
def test_file_lists_the_rows_whose_key_may_have_been_reused_after_it_was_written(shop, table, mistake):
    shop.write(USERS)
    prepared = shop.prepare(shop.commit(mistake))
    shop.write(REUSE_LAST_ID)
    assert f"WARNING:  public.{table}: rows to check: 1; see: TABLE {prepared.schema}.{table}_to_check" in prepared.run(
        code=3
    )
    assert shop.sql(f"SELECT id FROM {prepared.schema}.{table}_to_check") == [(20,)]


@on_newest
def test_no_row_returns_to_a_parent_that_was_emptied_after_the_file_or_created_again(shop):
    shop.write(USERS)
    commit = shop.commit("DELETE FROM orders WHERE id = 1")
    prepared = shop.prepare(commit)
    shop.write("TRUNCATE users RESTART IDENTITY CASCADE; INSERT INTO users (name) VALUES ('stranger')")
    assert "truncated or rewritten since this file was written" in prepared.run(*SKIP, code=1)

    shop.write("""
        DROP TABLE users CASCADE; CREATE TABLE users (id int PRIMARY KEY); INSERT INTO users VALUES (1);
        ALTER TABLE orders ADD CONSTRAINT owned FOREIGN KEY (owner) REFERENCES users""")
    prepared = shop.prepare(commit)
    prepared.run(*SKIP)
    assert shop.rows("orders") == [[]]
    assert prepared.conflicts("orders") == {1: "public.users was created since, so its ids may mean other rows"}

    assert "drop the foreign keys that refer to it" in " ".join(prepared.screen.split())
    shop.write("ALTER TABLE orders DROP CONSTRAINT owned")
    shop.prepare(commit).run()
    assert shop.rows("orders") == [["(1,1,old1)"]]


@pytest.mark.parametrize(
    ("shared", "before", "mistake"),
    [
        (NEWEST, "SELECT", "DELETE FROM orders WHERE id = 19"),
        (OLDEST, "ALTER SEQUENCE users_id_seq RESTART 21", "UPDATE users SET name = 'guest' WHERE id = 19"),
    ],
    ids=[f"pg{NEWEST}-parent", f"pg{OLDEST}-own-table-after-an-import"],
    indirect=["shared"],
    scope="module",
)
def test_file_refuses_after_a_sequence_was_set_back(shop, before, mistake):
    shop.write(f"{USERS}; {before}")
    prepared = shop.prepare(shop.commit(mistake))
    shop.write("DELETE FROM users WHERE id > 18; SELECT setval('users_id_seq', 18)")
    shop.write("INSERT INTO users (name) VALUES ('guest')")
    live = shop.rows("users", "orders")
    assert "was written, so nothing was changed: public.users_id_seq" in prepared.run(*SKIP, code=1)
    shop.write("ALTER SEQUENCE users_id_seq RESTART 100")
    assert "its sequence restarted" in prepared.run(*SKIP, code=1)
    assert shop.rows("users", "orders") == live


@on_newest
def test_file_refuses_after_a_partition_has_restarted_its_own_identity(shop):
    shop.write("""
        CREATE TABLE users (id int PRIMARY KEY, name text) PARTITION BY RANGE (id);
        CREATE TABLE early (id serial, name text); ALTER TABLE users ATTACH PARTITION early DEFAULT;
        INSERT INTO early (name) VALUES ('old')""")
    prepared = shop.prepare(commit := shop.commit("UPDATE users SET name = NULL"))
    shop.write("DELETE FROM users; ALTER SEQUENCE early_id_seq RESTART; INSERT INTO early DEFAULT VALUES")
    assert "its sequence restarted" in prepared.run(code=1)
    assert "there are conflicts" in shop.prepare(commit).run(code=1)


@on_newest
def test_dropped_partition_with_its_own_sequence_is_no_restart(shop):
    shop.write("""
        CREATE TABLE users (id int PRIMARY KEY, name text) PARTITION BY LIST (id);
        CREATE TABLE early (id serial, name text); ALTER TABLE users ATTACH PARTITION early FOR VALUES IN (1);
        CREATE TABLE late PARTITION OF users DEFAULT; INSERT INTO users VALUES (2, 'old')""")
    commit = shop.commit("UPDATE users SET name = NULL")
    shop.write("DROP TABLE early")
    shop.prepare(commit).run()
    assert shop.rows("users") == [["(2,old)"]]


@on_newest
def test_file_runs_if_sequences_have_gone_on_or_cannot_be_read(shop):
    shop.write(f"{USERS}; ALTER TABLE orders ADD rank int GENERATED BY DEFAULT AS IDENTITY (INCREMENT -2)")
    shop.write("ALTER TABLE orders ADD ticket int GENERATED BY DEFAULT AS IDENTITY (MAXVALUE 99 CYCLE)")
    shop.write("SELECT setval('orders_ticket_seq', 99)")
    shop.sql("ALTER TABLE public.users OWNER TO clerk; GRANT ALL ON public.users TO shop")
    shop.sql("GRANT USAGE ON SCHEMA public TO clerk")
    prepared = shop.prepare(shop.commit("DELETE FROM orders WHERE id = 1"))
    shop.write("INSERT INTO orders DEFAULT VALUES; UPDATE users SET name = 'edited'")
    assert "1 returned" in (printed := prepared.run())
    assert "WARNING" not in printed

    shop.sql("REVOKE ALL ON public.users FROM shop; GRANT SELECT (id) ON public.users TO shop")
    printed = shop.prepare(shop.commit("DELETE FROM orders WHERE id = 1")).run()
    assert "public.orders: cannot tell whether a key was reused" in printed
    assert "1 returned" in printed


@on_newest
def test_refusals_name_a_command_that_works(shop):
    shop.write(f"{USERS}; CREATE TABLE log (line text); INSERT INTO log VALUES ('a')")
    commit = shop.commit("DELETE FROM log; UPDATE users SET name = NULL")
    refusal = shop.refusal(commit)
    assert "public.log has no primary key" in refusal
    restore, undo = (shlex.split(each) for each in re.findall(r"haop ((?:restore|undo) [^;]*)", refusal))
    restored = shop.haop(*restore, "--yes")
    assert "log has 1 row" in restored
    assert "Next, copy the rows that you need into public.log" in restored
    prepared = shop.prepare(*undo[1:])

    shop.write("ALTER TABLE users ADD age int")
    assert "has changed since this file was written" in prepared.run(code=1)
    shop.write("UPDATE users SET name = id; ALTER TABLE users ALTER name TYPE int USING name::int")
    refusal = shop.refusal(*undo[1:])
    assert "public.users had values that do not fit today's type of name" in refusal
    assert refusal.endswith(f"haop restore table public.users --before {commit}")

    dropped = shop.commit("DROP TABLE log; DELETE FROM orders")
    assert (
        f"public.log --before {dropped}; then, for the rows of the other tables: haop undo {dropped}"
        in shop.refusal(dropped)
    )
    shop.prepare(dropped, "--table", "orders").run()
    assert shop.sql("SELECT count(*) FROM public.orders") == [(20,)]
    assert "nothing to undo" in shop.haop("undo", "--sql-only", shop.commit("UPDATE orders SET name = name"))


def test_code_of_the_tables_runs_as_their_owner(books):
    books.write(f"""{AS_CLERK_ONLY};
        CREATE DOMAIN checked AS int CHECK (as_clerk(VALUE) > 0);
        CREATE TABLE loans (
            id checked PRIMARY KEY, ids checked[], n int DEFAULT as_clerk(1) CHECK (as_clerk(n) > as_clerk(0)),
            copy int GENERATED ALWAYS AS (as_clerk(n)) STORED
        );
        CREATE UNIQUE INDEX ON loans (as_clerk(n)) WHERE n > as_clerk(0);
        INSERT INTO loans VALUES (1, '{{1}}', 1), (2, '{{2}}', 2)""")
    prepared = books.prepare(books.commit("DELETE FROM loans WHERE id = 1; UPDATE loans SET n = 3, ids = '{3}'"))
    assert "psql --superuser -d" in prepared.screen
    assert {*re.findall(r"ran as (\w+)", prepared.run())} == {"clerk"}
    books.write("CREATE TABLE seen AS SELECT id::int, ids::text, n, copy FROM loans")
    assert books.rows("seen") == [["(1,{1},1,1)", "(2,{2},2,2)"]]
    owners = f"SELECT DISTINCT tableowner FROM pg_tables WHERE schemaname = '{prepared.schema}'"
    assert books.sql(owners) == [("clerk",)]


@on_newest
def test_no_role_gains_the_rights_of_another_owner(books):
    books.write("""
        CREATE FUNCTION fits(int) RETURNS bool LANGUAGE plpgsql AS 'BEGIN RETURN true; END';
        CREATE TABLE loans (id int PRIMARY KEY); INSERT INTO loans VALUES (1)""")
    admin = Database(books.cluster, books.name, "postgres")
    admin.write("""
        CREATE TABLE plain (id int PRIMARY KEY); CREATE TABLE checked (id int PRIMARY KEY CHECK (fits(id)));
        INSERT INTO plain VALUES (1); INSERT INTO checked VALUES (1)""")
    commit = admin.commit("TRUNCATE loans, plain, checked")
    assert "clerk has public.loans; postgres has public.checked, public.plain" in books.refusal(commit)
    assert "would run another role's code" in books.refusal(commit, "--table", "checked")
    books.prepare(commit, "--table", "plain").run()
    assert books.rows("plain") == [["(1)"]]
