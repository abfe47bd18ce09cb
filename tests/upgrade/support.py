"""Clusters of an old version with data, a writer with a ledger, and `haop upgrade` in a process of its own."""

import itertools
import json
import subprocess
import sys
import time
from contextlib import contextmanager
from dataclasses import dataclass, field

import psycopg

from haop.core.cluster import Cluster
from haop.core.project import load, load_folder
from haop.model.config.endpoint import WAIT_SECONDS
from haop.system.waiting import repeat_in_background, wait_until
from haop.upgrade import configuration
from haop.upgrade.records import Programs
from tests import support
from tests.conftest import require_bindir, require_image
from tests.releases import golden
from tests.releases.tour import keys

# Runs haop, which is killed or fails in the middle of the first step that begins with a title.
_INTERRUPTING = """
import contextlib, os, signal, sys, threading
from haop.cli import app
from haop.cli.output.console import Steps
from haop.errors import HaopError
how, wanted, step = sys.argv.pop(1), [sys.argv.pop(1)], Steps.step

@contextlib.contextmanager
def interrupted(self, title):
    is_wanted = wanted and title.startswith(wanted[0]) and wanted.pop()
    with step(self, title) as say:
        if is_wanted and how == "kill":
            threading.Timer(0.1, os.kill, (os.getpid(), signal.SIGKILL)).start()
        yield say
        if is_wanted and how == "kill":
            threading.Event().wait()
        if is_wanted:
            raise HaopError("a test")

Steps.step = interrupted
app.main()
"""


def programs(runtime, major):
    """The keys of haop.toml for that version; skips the test without it."""
    if runtime == "local":
        return Programs(major, bindir=str(require_bindir(major)))
    return Programs(major, image=require_image(major))


def write_programs(project, wanted):
    config = project.root / "haop.toml"
    config.write_text(configuration.config_with_programs(config.read_text(), wanted))


def to(runtime, major):
    """The options of `haop upgrade` for that version."""
    new = programs(runtime, major)
    return ("--to", str(major), *(("--image", new.image) if new.image else ("--bindir", new.bindir)))


@contextmanager
def old_cluster(runtime, major, *, tables="", **options):
    """A running cluster, which is removed with whatever version it has at the end."""
    with support.folder() as folder:
        made = support.make_project(folder / "shop", runtime=runtime, postgres=15, **options)
        write_programs(made.project, programs(runtime, major))
        with (made.project.root / "haop.toml").open("a") as config:
            config.write(tables)
        with support.running(current(made)) as cluster:
            try:
                yield cluster
            finally:
                support.destroy(current(cluster))


def current(cluster):
    """The cluster as its haop.toml is now."""
    return Cluster.of(load_folder(cluster.project.root))


def sql(cluster, statement, database="shop"):
    cluster = current(cluster)
    return support.sql(cluster, support.primary_of(cluster), statement, database=database)


def fill(cluster, tables=3):
    """Tables with two indexes each, the ledger's table, and what logical replication would not carry."""
    sql(
        cluster,
        f"""SET ROLE shop; SET search_path = public;
        DO $$ BEGIN FOR n IN 1..{tables} LOOP
            EXECUTE format('CREATE TABLE t%1$s (id serial PRIMARY KEY, name text UNIQUE);
                INSERT INTO t%1$s (name) SELECT md5(g::text) FROM generate_series(1, 100) g', n);
        END LOOP; END $$;
        CREATE TABLE ledger (id bigserial, token bigint);
        CREATE UNLOGGED TABLE sessions AS SELECT generate_series(1, 1000) AS id;
        SELECT lo_from_bytea(4711, 'a large object')""",
    )
    sql(cluster, 'CREATE DATABASE "other one"')
    sql(cluster, "CREATE TABLE public.notes AS SELECT 'ñ' AS note; CREATE EXTENSION citext SCHEMA public", "other one")
    sql(cluster, "ALTER SYSTEM SET work_mem = '7MB'")


def add_name_that_is_not_utf8(cluster):
    sql(cluster, "CREATE DATABASE legacy TEMPLATE template0 ENCODING SQL_ASCII LOCALE 'C'")
    create = "format('CREATE TABLE %I AS SELECT 1 AS n', convert_from('\\x61f16f', 'SQL_ASCII'))"
    sql(cluster, f"DO $$ BEGIN EXECUTE {create}; END $$", "legacy")


def assert_contents(cluster, major, *, unlogged_rows=1000):
    assert sql(cluster, "SELECT current_setting('server_version_num')::int / 10000") == [(major,)]
    assert current(cluster).project.spec.postgres == major
    assert sql(cluster, "SELECT count(*) FROM public.t1") == [(100,)]
    assert sql(cluster, "SELECT count(*) FROM public.sessions") == [(unlogged_rows,)]
    assert sql(cluster, "SELECT lo_get(4711)") == [(b"a large object",)]
    assert sql(cluster, "SELECT note FROM public.notes", "other one") == [("ñ",)]
    assert sql(cluster, "SELECT setting FROM pg_file_settings WHERE name = 'work_mem' AND applied") == [("7MB",)]
    support.await_health(current(cluster))


@dataclass
class Ledger:
    """What a client saw."""

    acknowledged: dict[int, int] = field(default_factory=dict)  # the sequence's value, by token
    times: list[float] = field(default_factory=list)
    refused: list[str] = field(default_factory=list)  # new connections that did not wait

    @property
    def before_longest_gap(self):
        """The tokens that the old version has acknowledged."""
        gaps = [later - earlier for earlier, later in itertools.pairwise(self.times)]
        return [*self.acknowledged][: gaps.index(max(gaps)) + 1]

    def await_write(self):
        count = len(self.times)
        wait_until(lambda: len(self.times) > count, deadline=60, waiting_for="a write")

    def assert_whole(self, cluster):
        rows = sql(cluster, "SELECT token, id FROM public.ledger")
        assert self.acknowledged.items() <= dict(rows).items(), "an acknowledged row is lost"
        assert len({value for _, value in rows}) == len(rows), "a value of the sequence was used twice"


@contextmanager
def writing(cluster, **address):
    """A client that inserts rows; by default it knows all nodes."""
    places = [cluster.runtime.endpoint(node.name) for node in cluster.project.spec.nodes]
    every_node = {"host": ",".join(each.host for each in places), "port": ",".join(str(each.port) for each in places)}
    login = {**cluster.accounts.application.parameters(), **(address or every_node), "prepare_threshold": None}
    ledger, sessions = Ledger(), []

    def write():
        begun = time.monotonic()
        try:
            sessions[:] = sessions or [psycopg.connect(**login, target_session_attrs="read-write", autocommit=True)]
        except psycopg.OperationalError as error:
            if time.monotonic() - begun < WAIT_SECONDS - 1:  # the endpoint holds a client no longer than that
                ledger.refused.append(str(error))
            return
        try:
            token = time.monotonic_ns()
            (value,) = sessions[0].execute("INSERT INTO ledger (token) VALUES (%s) RETURNING id", [token]).fetchone()
        except psycopg.OperationalError:
            sessions.pop().close()
        else:
            ledger.acknowledged[token] = value
            ledger.times.append(time.monotonic())

    try:
        with repeat_in_background(write, itertools.repeat(0.02), name="writer"):
            ledger.await_write()
            yield ledger
    finally:
        for session in sessions:
            session.close()


def haop(cluster, *arguments, code=0, interrupt=()):
    """Run haop; `interrupt` is "kill" or "fail", and the beginning of a step's title."""
    program = ("-c", _INTERRUPTING, *interrupt) if interrupt else ("-m", "haop")
    argv = (sys.executable, *program, "-C", cluster.project.root, *arguments)
    done = subprocess.run(argv, capture_output=True, text=True, stdin=subprocess.DEVNULL, check=False)
    assert done.returncode == code, done.stdout + done.stderr
    return done


def assert_up_keeps_version(cluster, major):
    """For a folder whose haop.toml is older than the upgrade."""
    config = cluster.project.root / "haop.toml"
    written = config.read_text()
    findings = json.loads(haop(cluster, "up", "--json").stdout)["findings"]
    (kept,) = (each for each in findings if each["code"] == "folder-overruled")
    assert f"the cluster keeps the {major} of its data" in kept["message"]
    assert "haop upgrade --back" in kept["hint"]
    assert (load(config.parent).spec.postgres, config.read_text()) == (major, written)


def upgrade(cluster, *arguments):
    """The document of a `haop upgrade` that succeeds."""
    return json.loads(haop(cluster, "upgrade", *arguments, "--yes", "--json").stdout)


def assert_public_keys(command, document):
    """The tour of tests/releases has only one version of PostgreSQL."""
    promised = {line for line in golden.read("json-upgrade") if line.startswith(f"{command}: ")}
    assert promised
    assert promised <= {f"{command}: {key}" for key in keys(document)}
