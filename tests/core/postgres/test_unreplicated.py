"""What a standby does not have, member by member through a switchover: it is kept, restored, or named before."""

import json
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from pathlib import Path

import psycopg
import pytest
from typer.testing import CliRunner, Result

from haop.cli.app import app
from haop.clients.postgres.binaries import installation
from haop.core.cluster import Cluster
from haop.diagnostics.doctor.checks.unreplicated import UNREPLICATED
from haop.diagnostics.doctor.examination import examine
from haop.model.finding import Finding
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import NEWEST, OLDEST, require

SETTINGS = {
    "shared_preload_libraries": "pg_stat_statements",
    "max_prepared_transactions": "2",
    "track_commit_timestamp": "on",
    "archive_mode": "on",
    "archive_command": "true",
}
BUSY = "CREATE TABLE busy AS SELECT generate_series(1, 20000) AS id; DELETE FROM busy WHERE id > 19000"
COUNTED = "SELECT n_live_tup + n_dead_tup >= 19000 FROM pg_stat_user_tables WHERE relname = 'busy'"


@dataclass(frozen=True)
class Member:
    """Statements for the primary; a question for the new primary, and its answer; the finding that names it."""

    setup: str
    question: str
    answer: object
    code: str | None = None
    words: str = ""
    database: str = "shop"


MEMBERS = {
    "unlogged table": Member(
        "CREATE UNLOGGED TABLE cache (id serial); INSERT INTO cache DEFAULT VALUES",
        "SELECT count(*) FROM cache",
        0,
        "unlogged-table",
        "shop.public.cache",
    ),
    "unlogged table of another database": Member(
        'CREATE UNLOGGED TABLE "Odd %s" AS SELECT 1',
        'SELECT count(*) FROM "Odd %s"',
        0,
        "unlogged-table",
        'postgres.public."Odd %s"',
        database="postgres",
    ),
    "unlogged sequence": Member(
        "CREATE UNLOGGED SEQUENCE ticket; SELECT setval('ticket', 7)",
        "SELECT nextval('ticket')",
        1,
        "unlogged-sequence",
        "primary: shop.public.ticket",  # and not that of the unlogged table
    ),
    "sequence": Member("CREATE SEQUENCE invoice; SELECT nextval('invoice')", "SELECT nextval('invoice')", 34),
    "counters of autovacuum": Member(BUSY, COUNTED, True),
    "pg_stat_statements": Member(
        "CREATE EXTENSION pg_stat_statements",
        "SELECT count(*) FROM pg_stat_statements WHERE query LIKE 'CREATE EXTENSION%'",
        0,
        "query-statistics",
        "pg_stat_statements",
    ),
    "ALTER SYSTEM": Member(
        "ALTER SYSTEM SET work_mem = '7MB'; SELECT pg_reload_conf()",
        "SHOW work_mem",
        "4MB",
        "settings-overridden",
        "work_mem",
    ),
    "physical slot": Member(  # `switched` streams from it
        "SELECT pg_create_physical_replication_slot('barman', true)",
        "SELECT count(*) FROM pg_replication_slots WHERE slot_name = 'barman'",
        0,
        "slot-not-on-standby",
        ": barman",
    ),
    "file of file_fdw": Member(
        "CREATE EXTENSION file_fdw; CREATE SERVER files FOREIGN DATA WRAPPER file_fdw; "
        "COPY (SELECT 1) TO PROGRAM 'cat >rates.csv'; "
        "CREATE FOREIGN TABLE rates (rate int) SERVER files OPTIONS (filename 'rates.csv')",
        "SELECT * FROM rates",
        psycopg.errors.UndefinedFile,
        "file-not-on-standby",
        "foreign table public.rates reads rates.csv, which is missing on db2",
    ),
    "passfile of postgres_fdw": Member(
        "CREATE EXTENSION postgres_fdw; COPY (SELECT 1) TO PROGRAM 'cat >remote.pgpass'; "
        "CREATE SERVER remote FOREIGN DATA WRAPPER postgres_fdw OPTIONS (passfile 'remote.pgpass')",
        "SELECT size FROM pg_stat_file('remote.pgpass', true)",
        None,
        "file-not-on-standby",
        "foreign server remote reads remote.pgpass",
    ),
    "dictionary and library that both nodes have": Member("CREATE EXTENSION unaccent", "SELECT unaccent('é')", "e"),
    "temporary table": Member(
        "CREATE TEMPORARY TABLE basket ()",
        "SELECT count(*) FROM pg_class WHERE relname = 'basket'",
        0,
        "session-state",
        "temporary tables",
    ),
    "advisory lock": Member(
        "SELECT pg_advisory_lock(7)", "SELECT pg_try_advisory_lock(7)", True, "session-state", "advisory locks"
    ),
    "LISTEN": Member("LISTEN orders", "SELECT count(*) FROM pg_listening_channels()", 0, "session-state", "LISTEN"),
    "large object": Member("SELECT lo_from_bytea(4711, 'x')", "SELECT lo_get(4711)", b"x"),
    "commit timestamp": Member(
        "CREATE TABLE stamped AS SELECT 1", "SELECT pg_xact_commit_timestamp(xmin) < now() FROM stamped", True
    ),
    "archive_command": Member("SELECT", "SELECT archived_count > 0 FROM pg_stat_archiver", True),
    "subscription": Member(  # `switched` publishes a row before and one after
        "CREATE TABLE news (id int); CREATE SUBSCRIPTION feed CONNECTION '{publisher}' PUBLICATION news",
        "SELECT array_agg(id ORDER BY id) FROM news",
        [1, 2, 3],
    ),
    "prepared transaction": Member(
        "BEGIN; CREATE TABLE paid (); PREPARE TRANSACTION 'payment'", "SELECT gid FROM pg_prepared_xacts", "payment"
    ),
}


@dataclass
class Switched:
    """A cluster after its switchover to db2, and what haop said before."""

    cluster: Cluster
    quiet: list[dict[str, str]] = field(default_factory=list)  # the plan's findings while the databases were empty
    plan: list[dict[str, str]] = field(default_factory=list)
    dry_run: str = ""
    stderr: str = ""
    restart: str = ""  # a rolling restart that is not confirmed
    drills: dict[str, str] = field(default_factory=dict)  # by name; none is confirmed
    doctor: tuple[Finding, ...] = ()


def haop(cluster: Cluster, *arguments: str) -> Result:
    done = CliRunner().invoke(app, ["-C", str(cluster.project.root), *arguments], catch_exceptions=False)
    assert done.exit_code == 0, done.output
    return done


def plan(cluster: Cluster) -> list[dict[str, str]]:
    return list(json.loads(haop(cluster, "switchover", "--dry-run", "--json").stdout)["findings"])


def session(cluster: Cluster, node: str, database: str = "shop") -> psycopg.Connection[tuple[object, ...]]:
    return support.connect(cluster, node, replace(cluster.accounts.admin, database=database))


def await_answer(cluster: Cluster, node: str, question: str, answer: object, database: str = "shop") -> None:
    with session(cluster, node, database) as connection:
        wait_until(
            lambda: connection.execute(question.encode()).fetchall() == [(answer,)],
            deadline=90,
            pause=0.05,
            waiting_for=f"{answer} from {question}",
        )


@pytest.fixture(scope="module")
def switched() -> Iterator[Switched]:
    major = require(NEWEST)
    with support.folder() as folder, ExitStack() as stack:
        source = stack.enter_context(support.running(support.make_project(folder / "source", postgres=major)))
        support.sql(source, "db1", "ALTER SYSTEM SET wal_level = logical")
        haop(source, "restart", "db1", "--yes")
        publisher = stack.enter_context(session(source, "db1"))
        publisher.execute("CREATE TABLE news AS SELECT 1 AS id; CREATE PUBLICATION news FOR TABLE news")
        address = (
            f"host=127.0.0.1 port={publisher.info.port} dbname=shop user=postgres password={publisher.info.password}"
        )

        project = support.make_project(folder / "shop", postgres=major, parameters=SETTINGS)
        cluster = stack.enter_context(support.running(project))
        seen = Switched(cluster, quiet=plan(cluster))
        for member in MEMBERS.values():
            client = session(cluster, "db1", member.database)
            stack.callback(client.close)
            for statement in member.setup.format(publisher=address).split("; "):
                client.execute(statement.encode())
        await_answer(cluster, "db1", "SELECT srsubstate::text FROM pg_subscription_rel", "r")
        publisher.execute("INSERT INTO news VALUES (2)")
        await_answer(cluster, "db1", "SELECT count(*) FROM news", 2)

        endpoint, login = cluster.runtime.endpoint("db1"), cluster.accounts.admin.parameters()
        reader = psycopg.connect(host=endpoint.host, port=endpoint.port, replication="true", **login)
        with ExitStack() as reading:
            reading.callback(reader.close)
            ((position,),) = support.sql(cluster, "db1", "SELECT pg_current_wal_flush_lsn()::text")
            reader.pgconn.exec_(f"START_REPLICATION SLOT barman {position}".encode())
            seen.doctor = examine(cluster.project).findings
        seen.plan, seen.dry_run = plan(cluster), haop(cluster, "switchover", "--dry-run").stdout
        seen.restart = CliRunner().invoke(app, ["-C", str(cluster.project.root), "restart", "--rolling"]).stderr
        seen.drills = {
            name: CliRunner().invoke(app, ["-C", str(cluster.project.root), "drill", "run", name]).stderr
            for name in ("kill", "switchover", "power-cut", "standby")
        }
        seen.stderr = haop(cluster, "switchover", "--yes").stderr
        publisher.execute("INSERT INTO news VALUES (3)")
        yield seen


@pytest.mark.parametrize("member", MEMBERS.values(), ids=list(MEMBERS))
def test_each_member_is_kept_restored_or_named(switched: Switched, member: Member) -> None:
    if member.answer is psycopg.errors.UndefinedFile:
        with session(switched.cluster, "db2") as connection, pytest.raises(psycopg.errors.UndefinedFile):
            connection.execute(member.question.encode())
    else:
        await_answer(switched.cluster, "db2", member.question, member.answer, member.database)
    if member.code:
        (message,) = [
            it["message"] for it in switched.plan if it["code"] == member.code and member.words in it["message"]
        ]
        assert message in switched.dry_run
        assert message in switched.stderr
        assert message in switched.restart
        assert any(it.code == member.code and member.words in it.message for it in switched.doctor)


def test_drills_name_what_the_application_loses_before_they_ask(switched: Switched) -> None:
    assert all("to confirm: --yes" in text for text in switched.drills.values()), switched.drills
    for name, when in (
        ("kill", "on a new primary"),
        ("switchover", "on a new primary"),
        ("power-cut", "after a crash"),
    ):
        text = switched.drills[name]
        assert f"unlogged sequences repeat their values {when}: shop.public.ticket" in text
        assert (text.count("shop.public.cache"), "barman" in text, "LISTEN" in text) == (1, True, False)
    assert "warning" not in switched.drills["standby"]


def test_only_what_the_databases_have_is_named(switched: Switched) -> None:
    named = {member.code for member in MEMBERS.values() if member.code}
    assert switched.quiet == []
    assert {finding["code"] for finding in switched.plan} == named
    assert sum(finding["code"] == "file-not-on-standby" for finding in switched.plan) == 2
    checked = {check.code for check in UNREPLICATED}
    assert {finding.code for finding in switched.doctor} & checked == named & checked | {"subscription-ahead"}


def test_doctor_names_tables_that_autovacuum_does_not_know(switched: Switched) -> None:
    def named() -> list[str]:
        return [it.message for it in examine(switched.cluster.project).findings if it.code == "statistics-missing"]

    assert named() == []
    support.sql(switched.cluster, "db2", "SELECT pg_stat_reset()", database="shop")  # as Patroni's promotion leaves it
    assert "shop.public.busy" in named()[0]
    support.sql(switched.cluster, "db2", "ANALYZE public.busy", database="shop")
    assert named() == []


def test_pg_cron_works_at_its_defaults_before_and_after_a_switchover(folder: Path, runtime: str) -> None:
    if not (installation(require(OLDEST)).bindir.parent / "lib" / "pg_cron.so").exists():
        pytest.skip(f"postgresql-{OLDEST}-cron is not installed")
    project = support.make_project(folder / "shop", postgres=OLDEST, parameters={"shared_preload_libraries": "pg_cron"})
    with support.running(project) as cluster:
        with session(cluster, "db1", "postgres") as connection:
            connection.execute(
                "CREATE EXTENSION pg_cron; GRANT USAGE ON SCHEMA cron TO shop; "
                "GRANT CONNECT ON DATABASE postgres TO shop; "
                "CREATE TABLE ticks (node text DEFAULT current_setting('cluster_name'), who text DEFAULT user); "
                "GRANT INSERT ON ticks TO shop; SET ROLE shop; "
                "SELECT cron.schedule('@reboot', $$INSERT INTO ticks DEFAULT VALUES$$); "
                "SELECT cron.schedule('@reboot', 'SELECT * FROM pg_authid')"
            )
        haop(cluster, "restart", "db1", "--yes")  # any other schedule would wait for a full minute
        ran = "SELECT DISTINCT who FROM ticks WHERE node = current_setting('cluster_name')"
        await_answer(cluster, "db1", ran, "shop", "postgres")
        denied = "SELECT bool_or(return_message LIKE '%permission denied%') FROM cron.job_run_details WHERE jobid = 2"
        await_answer(cluster, "db1", denied, True, "postgres")
        assert plan(cluster) == []
        haop(cluster, "switchover", "--yes")
        await_answer(cluster, "db2", ran, "shop", "postgres")

        support.sql(cluster, "db2", "UPDATE cron.job SET nodename = 'reports', active = jobid = 1")
        (finding,) = plan(cluster)
        assert finding["message"].endswith("name another host, but run on the primary: 1")
        support.sql(cluster, "db2", "UPDATE cron.job SET nodename = 'localhost'")
        support.sql(cluster, "db2", "ALTER SYSTEM SET cron.use_background_workers = off")
        haop(cluster, "restart", "db2", "--yes")
        assert any("need a password file" in it.message for it in examine(cluster.project).findings)
