"""A restore of the whole cluster issues no id twice, or says that it will."""

import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import replace

import pytest

from haop.clients.postgres.connection import connected
from haop.errors import HaopError
from haop.model.service import State
from tests import support
from tests.backup.support import archived, await_archived, take_backup

ODD = "-o'dd $é\n"  # a database
SEQUENCES = """
    CREATE TABLE public.users (id int GENERATED ALWAYS AS IDENTITY); INSERT INTO public.users DEFAULT VALUES;
    CREATE SEQUENCE public.unused; CREATE SEQUENCE public.once; CREATE SEQUENCE public.down INCREMENT -2;
    CREATE SEQUENCE public.renamed; CREATE SEQUENCE public.anew; CREATE SEQUENCE public.dropped;
    CREATE SEQUENCE public.imported; CREATE SEQUENCE public.lowered; SELECT setval('public.lowered', 500)"""
LATER = """
    SELECT nextval('public.once'), setval('public.down', -301), setval('public.renamed', 400);
    SELECT setval('public.lowered', 3), setval('public.imported', 900, false);
    ALTER SEQUENCE public.renamed RENAME TO other; DROP SEQUENCE public.anew, public.dropped;
    CREATE SEQUENCE public.anew; SELECT setval('public.anew', 600)"""
NEXT = {"unused": 1, "once": 2, "down": -303, "renamed": 401, "anew": 601, "lowered": 501, "imported": 900}
SIGN_UP = "INSERT INTO public.users DEFAULT VALUES RETURNING id"


def query(cluster, statement, database="shop"):
    return support.sql(cluster, support.primary_of(cluster), statement, database=database)


def sign_up_until_stopped(cluster):
    """Return the highest id that the present primary has issued."""
    endpoint, highest = cluster.runtime.endpoint(support.primary_of(cluster)), 0
    login = replace(cluster.accounts.admin, database="shop")
    with suppress(HaopError), connected(endpoint, login, answer_seconds=120) as link:
        while True:
            ((highest, _),) = link.execute(f"{SIGN_UP}, pg_sleep(0.01)")
    return highest


@pytest.mark.runtimes("local", "hosts")  # Compose has the engine of the first, and the job's container of the second
def test_sequences_keep_their_highest_values_while_the_application_writes(runtime, haop):
    with archived(runtime, more="times = []\naccept_same_disk = true") as shop:
        where = ("-C", str(shop.project.root))
        query(shop, f'CREATE DATABASE "{ODD}"')
        query(shop, SEQUENCES)
        query(shop, "CREATE SEQUENCE public.numbers", ODD)
        take_backup(shop)
        assert haop(*where, "restore-point", "good").code == 0
        query(shop, LATER)
        query(shop, "SELECT setval('public.numbers', 70)", ODD)
        assert "keep their highest" in haop(*where, "restore", "cluster", "--to-name", "good", "--dry-run").out

        query(shop, "UPDATE pg_database SET datcollate = 'gone' || datcollate WHERE datname ~ '^-'")  # refuses sessions
        done = haop(*where, "restore", "cluster", "--to-name", "good", "--keep-sequences", "--yes")
        assert (done.code, "--no-keep-sequences" in done.err) == (2, True), done
        query(shop, "UPDATE pg_database SET datcollate = substr(datcollate, 5) WHERE datname ~ '^-'")

        with ThreadPoolExecutor() as pool:
            writer = pool.submit(sign_up_until_stopped, shop)
            try:
                done = haop(*where, "restore", "cluster", "--to-name", "good", "--yes")
            finally:
                query(shop, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE query ~ '^INSERT'")
        assert done.code == 0, done
        assert "go on from their values of then: shop.public.dropped\n" in done.err
        assert query(shop, "TABLE public.users") == [(1,)]
        ((first,),) = query(shop, SIGN_UP)
        assert 2 < writer.result() < first <= writer.result() + 2  # one insert may have been under way
        assert {name: query(shop, f"SELECT nextval('public.{name}')")[0][0] for name in NEXT} == NEXT
        assert query(shop, "SELECT nextval('public.numbers')", ODD) == [(71,)]
        await_archived(shop)
        assert haop(*where, "backup", "verify").code == 0


@pytest.mark.runtimes("compose")  # test_documented_commands.py runs the command on lost processes
def test_lost_nodes_skip_ids_ahead_before_they_start(runtime, haop):
    with archived(runtime, more="times = []\naccept_same_disk = true") as shop:
        where = ("-C", str(shop.project.root))
        query(shop, SEQUENCES)
        query(shop, "CREATE SEQUENCE public.short MAXVALUE 10; CREATE SEQUENCE public.odd INCREMENT 2")
        query(shop, "CREATE SEQUENCE public.ring MAXVALUE 3 CYCLE; SELECT nextval('public.odd')")
        take_backup(shop)
        await_archived(shop)
        assert haop(*where, "down", "--volumes", "--yes").code == 0

        plan = haop(*where, "restore", "cluster", "--dry-run")
        assert (plan.code, "skips up to 100,000 ids ahead" in plan.out) == (0, True), plan
        assert "to confirm: --yes" in haop(*where, "restore", "cluster").err
        assert {shop.runtime.state(node).state for node in ("db1", "db2")} == {State.ABSENT}
        done = haop(*where, "restore", "cluster", "--yes", "--json")

        outcome = json.loads(done.out)["outcome"]
        assert (outcome["kind"], outcome["complete"], "haop psql" in done.err) == ("from-backup", True, False), done
        assert query(shop, SIGN_UP) == [(100_002,)]
        expected = {"unused": 100_001, "down": -200_001, "short": 6, "odd": 200_003, "ring": 1}
        assert {name: query(shop, f"SELECT nextval('public.{name}')")[0][0] for name in expected} == expected
