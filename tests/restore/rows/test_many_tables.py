"""An undo reads only the partitions that the mistake has written, and leaves room in the server's lock table."""

import re
import threading
import uuid
from contextlib import contextmanager
from dataclasses import replace

import pytest

from tests import support
from tests.backup.support import take_backup
from tests.restore.rows.support import Database, messages
from tests.tiers.versions import NEWEST

pytestmark = pytest.mark.parametrize("shared", [NEWEST], ids="pg{}".format, indirect=True, scope="module")

SCRATCH = "SELECT count(*) FROM pg_class WHERE relnamespace::regnamespace::text ~ '^restored' AND relkind = 'r'"
LOCKS = """SELECT count(DISTINCT (relation, classid, objid)) FROM pg_locks
    WHERE database = (SELECT oid FROM pg_database WHERE datname = current_database())"""
THIRD = 64 * 100 // 3  # of the lock table with PostgreSQL's defaults
EVENTS = """CREATE TABLE users (id int PRIMARY KEY, name text UNIQUE);
    INSERT INTO users VALUES (1, 'Ana'), (2, 'Li');
    CREATE TABLE events (day int, id int, note text, author int REFERENCES users ON DELETE CASCADE,
        PRIMARY KEY (day, id)) PARTITION BY LIST (day)"""


def with_events(database, days):
    database.write(EVENTS)
    for first in range(0, days, 100):
        partitions = range(first, min(first + 100, days))
        database.write("; ".join(f"CREATE TABLE day_{n} PARTITION OF events FOR VALUES IN ({n})" for n in partitions))
    database.write(f"INSERT INTO events SELECT n / 2, n, 'right', n % 2 + 1 FROM generate_series(0, {2 * days - 1}) n")
    take_backup(database.cluster)
    return database


@contextmanager
def highest(database, query):
    """Yield a list that gets the results of a query, which runs all the time."""
    cluster, results, ended = database.cluster, [], threading.Event()

    def watch():
        with support.connect(cluster, "db1", replace(cluster.accounts.admin, database=database.name)) as link:
            while not ended.wait(0.05):
                results.append(link.execute(query).fetchone()[0])

    watcher = threading.Thread(target=watch)
    watcher.start()
    try:
        yield results
    finally:
        ended.set()
        watcher.join()


@pytest.fixture
def events(shared):
    name = f"events_{uuid.uuid4().hex[:8]}"
    support.sql(shared, "db1", f"CREATE DATABASE {name} OWNER clerk")
    yield Database(shared, name, "clerk")
    support.sql(shared, "db1", f"DROP DATABASE {name} WITH (FORCE)")


def test_only_the_written_partitions_are_read_or_locked(events):
    with_events(events, 400).write("""CREATE TABLE stars (id int PRIMARY KEY, day int, event int,
        FOREIGN KEY (day, event) REFERENCES events); INSERT INTO stars SELECT n, 9, 18 FROM generate_series(1, 20) n""")
    expected = events.rows("users", "events", "stars")
    commit = events.commit("""UPDATE day_7 SET note = 'wrong'; UPDATE events SET day = 301 WHERE day = 300;
        TRUNCATE stars; CREATE TABLE day_400 PARTITION OF events FOR VALUES IN (400);
        UPDATE events SET day = 400 WHERE day = 5; UPDATE users SET name = name || '!'""")
    with highest(events, SCRATCH) as tables:
        screen = events.haop("undo", commit, "--sql-only")
    with highest(events, LOCKS) as locks:
        events.haop(*re.search(r"haop (psql .*\.sql)", screen)[1].split())
    assert events.rows("users", "events", "stars") == expected
    assert (max(tables) < 20, max(locks) < 400) == (True, True), (max(tables), max(locks))

    events.write("UPDATE day_8 SET note = 'wrong' WHERE id = 16")
    with highest(events, LOCKS) as locks:
        events.outcome("restore", "rows", "events", "-d", events.name, "--where", "day = 8 AND id = 16")
    assert (events.rows("users", "events", "stars"), max(locks) < 400) == (expected, True), max(locks)


def test_mistake_in_all_partitions_is_undone_in_parts_that_respect_conflicts(events):
    with_events(events, 200)
    expected = events.rows("users", "events")
    commit = events.commit("DELETE FROM users")
    events.write("INSERT INTO users VALUES (2, 'another')")
    damaged = events.rows("users", "events")

    with highest(events, LOCKS) as locks:
        refusal = " ".join(events.haop("undo", commit, "--yes", code=2).split())
        assert "200 rows of public.events (it refers to a skipped row of public.users)" in refusal
        assert events.rows("users", "events") == damaged
        events.sql(refusal.partition("or to give up: ")[2])
        assert events.sql(SCRATCH) == [(0,)]

        found = events.outcome("undo", commit, "--skip-conflicts", code=3)
        assert "public.events: 200 returned, 0 changed back, 0 removed" in found["restored"]
        assert "1 row of public.users (another row has its primary key)" in messages(found, "missing")[0]
        assert events.rows("events") == [[row for row in expected[1] if row.endswith(",1)")]]
    assert max(locks) < THIRD


def test_inserts_into_many_tables_are_removed_before_their_parents(events):
    events.write("CREATE TABLE users (id int PRIMARY KEY)")
    names = [f"tenant_{n}" for n in range(200)]
    events.write(
        "; ".join(f"CREATE TABLE {name} (id serial PRIMARY KEY, author int REFERENCES users)" for name in names)
    )
    take_backup(events.cluster)
    commit = events.commit(
        "; ".join(["INSERT INTO users VALUES (1)", *(f"INSERT INTO {n} VALUES (1, 1)" for n in names)])
    )
    screen = events.haop("undo", commit, "--sql-only")
    command = re.search(r"haop (psql .*\.sql)", screen)[1].split()
    with highest(events, LOCKS) as locks:
        printed = events.haop(*command)
    assert (events.rows("users", *names), max(locks) < THIRD) == ([[]] * 201, True), max(locks)
    assert "already undone" in events.haop(*command)
    events.sql(re.search("DO '.*", printed)[0])
    assert events.sql(SCRATCH) == [(0,)]
