"""The next command removes what a killed undo or restore of tables has left, and nothing else."""

import shlex
import subprocess
import sys
from contextlib import contextmanager
from dataclasses import replace

import pytest

from haop.clients.postgres.connection import connected
from haop.system.waiting import wait_until
from tests.tiers.versions import NEWEST

pytestmark = pytest.mark.parametrize("shared", [NEWEST], ids="pg{}".format, indirect=True, scope="module")

ORDERS = "CREATE TABLE orders (id int PRIMARY KEY, note text); INSERT INTO orders VALUES (1, 'a'), (2, 'b')"
LEFT = """SELECT nspname::text FROM pg_namespace WHERE nspname ~ '^restored'
    UNION ALL SELECT rolname FROM pg_roles WHERE rolname ~ '^restored' ORDER BY 1"""


@contextmanager
def killed(database, words, is_far_enough):
    """Run haop until a condition holds, and kill it after the block."""
    argv, quiet = [sys.executable, "-m", "haop", *words, "--yes"], subprocess.DEVNULL
    with subprocess.Popen(argv, cwd=database.cluster.project.root, stdin=quiet, stdout=quiet, stderr=quiet) as process:
        try:
            wait_until(is_far_enough, deadline=120, waiting_for="the restore")
            yield
        finally:
            process.kill()


def test_killed_undo_is_removed_and_a_running_one_refuses_the_next(books):
    books.write(ORDERS)
    expected, commit = books.rows("orders"), books.commit("UPDATE orders SET note = 'x'")
    prepared = books.prepare(commit)
    with killed(books, ["undo", commit], lambda: len(books.sql(LEFT)) == 2):
        refusal = books.haop("restore", "table", "orders", "--before", commit, "-d", books.name, "--yes", code=2)
        assert ("another restore is running: haop undo" in refusal, "WAL" in refusal) == (True, False)
    assert len(books.sql(LEFT)) == 2
    subprocess.run([sys.executable, "-m", "haop", "up"], cwd=books.cluster.project.root, check=False)  # it may warn
    assert books.sql(LEFT) == [(prepared.schema,)]
    books.haop(*shlex.split(prepared.screen.splitlines()[-1])[1:])
    assert books.rows("orders") == expected


@pytest.mark.parametrize("is_used", [False, True])
def test_killed_restore_of_a_table_is_removed_unless_a_view_needs_it(books, is_used):
    books.write(f"{ORDERS}; CREATE TABLE items (id int PRIMARY KEY, note text, parent int REFERENCES orders)")
    commit = books.commit("DROP TABLE items")
    mistake = books.commit("UPDATE orders SET note = 'x'")
    endpoint, admin = books.cluster.runtime.endpoint("db1"), replace(books.cluster.accounts.admin, database=books.name)
    waiting = "SELECT FROM pg_locks WHERE NOT granted"
    with connected(endpoint, admin) as blocker, blocker.transaction():
        blocker.execute("LOCK public.orders")  # the move back needs it for the foreign key
        words = ["restore", "table", "items", "--before", commit, "-d", books.name]
        with killed(books, words, lambda: books.sql(waiting)):
            pass
        books.sql("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE query ~ '^BEGIN ISOLATION'")
    ((schema,),) = books.sql(LEFT)
    if is_used:
        books.sql(f"CREATE VIEW public.earlier AS TABLE {schema}.items")
    screen = books.haop("undo", mistake, "--yes")
    assert (schema in screen, (schema,) in books.sql(LEFT)) == (True, is_used)
