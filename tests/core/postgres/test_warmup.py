"""A switchover first loads the standby's cache with the primary's pages, and leaves nothing in the databases."""

from collections.abc import Iterator
from dataclasses import replace

import pytest
from typer.testing import CliRunner

from haop.cli.app import app
from haop.core.cluster import Cluster
from haop.core.cluster.feature import prepare_switchover
from haop.system.progress import NO_PROGRESS
from haop.system.waiting import wait_until
from tests import support

STEP = "warm the cache of"
ODD = "Odd %s {db}"
TABLES = """
CREATE EXTENSION pg_buffercache SCHEMA public;
CREATE TABLE public.hot (id int, filler char(1000)) WITH (autovacuum_enabled = off);
CREATE TABLE public.cold (LIKE public.hot) WITH (autovacuum_enabled = off);
CREATE UNLOGGED TABLE public.scratch AS SELECT generate_series(1, 1000);
INSERT INTO public.hot SELECT generate_series(1, 14000), '';
INSERT INTO public.cold SELECT generate_series(1, 42000), '';
CREATE FUNCTION public.forbid() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'no DDL here'; END $$;
CREATE EVENT TRIGGER forbid ON ddl_command_start EXECUTE FUNCTION public.forbid()
"""
CACHED = """
SELECT count(relblocknumber) FILTER (WHERE relfilenode = pg_relation_filenode('public.hot')),
    count(relblocknumber) FILTER (WHERE relfilenode = pg_relation_filenode('public.cold'))
FROM public.pg_buffercache WHERE relforknumber = 0
"""
HOT_PAGES = 2000
LEFT = "SELECT proname FROM pg_proc WHERE proname IN ('haop_cached', 'haop_load')"


def haop(cluster: Cluster, *arguments: str) -> str:
    done = CliRunner().invoke(app, ["-C", str(cluster.project.root), *arguments, "--yes"], catch_exceptions=False)
    assert done.exit_code == 0, done.output
    return done.stderr


@pytest.fixture(scope="module")
def large() -> Iterator[Cluster]:
    with support.folder() as folder:
        settings = {"shared_buffers": "128MB"}
        project = support.make_project(folder / "shop", parameters=settings)
        with support.running(project) as cluster:
            assert STEP not in haop(cluster, "switchover"), "an empty cluster has nothing to warm"
            support.sql(cluster, "db2", f'CREATE DATABASE "{ODD}"')
            support.sql(cluster, "db2", TABLES, database=ODD)
            support.sql(cluster, "db2", "SELECT count(*) FROM public.hot", database=ODD)  # the first read writes WAL
            yield cluster


@pytest.fixture
def standby(large: Cluster) -> str:
    """A standby with an empty cache, whose primary has just read the table `hot`."""
    primary = support.primary_of(large)
    [standby] = {"db1", "db2"} - {primary}
    haop(large, "restart")
    for table in ("hot", "scratch"):
        support.sql(large, primary, f"SELECT count(*) FROM public.{table}", database=ODD)
    return standby


def test_the_standby_gets_the_pages_of_the_primary_and_no_others(large: Cluster, standby: str) -> None:
    primary = support.primary_of(large)
    support.sql(large, standby, "CHECKPOINT")  # or its start would replay the tables into the cache
    haop(large, "restart", standby)
    assert support.sql(large, standby, CACHED, database=ODD) == [(0, 0)]
    prepare_switchover(large, standby, NO_PROGRESS)
    assert support.sql(large, standby, CACHED, database=ODD) == [(HOT_PAGES, 0)]
    for database in (ODD, "postgres"):
        wait_until(
            lambda database=database: not support.sql(large, primary, LEFT, database=database),
            deadline=30,
            waiting_for="the temporary functions to go",
        )


def test_a_warm_up_that_fails_does_not_stop_the_switchover(large: Cluster, standby: str) -> None:
    with support.connect(large, support.primary_of(large), replace(large.accounts.admin, database=ODD)) as holder:
        holder.execute("BEGIN; LOCK pg_proc IN SHARE MODE")  # no function can be declared
        assert f"failed {STEP} {standby}" in haop(large, "switchover")
        holder.close()
    assert support.primary_of(large) == standby
