"""The commands of a cluster on one protected container, which has no role postgres and a log format of its own."""

import re
import shlex
import shutil
import tarfile
from datetime import UTC, datetime, timedelta

import pytest
from dotenv import dotenv_values

from haop.clients.postgres.roles import password_matches
from haop.core.cluster import Cluster
from haop.core.project import load
from haop.system.waiting import wait_until
from tests import support
from tests.cli.watching import Terminal
from tests.steps.protect.stack import DATA, plain

pytestmark = pytest.mark.timeout(900)

OF_A_CLUSTER = re.compile(r"standby|failover|observer|async|postgres\.parameters|stack/pg_hba|drill (run|suite|alert)")
SETTINGS = ("log_line_prefix=%t %u@%d ", "log_timezone=Asia/Tokyo", "shared_preload_libraries=pg_stat_statements")


@pytest.fixture(scope="module")
def stack():
    """Yield a stack whose default database, wiki, belongs to an ordinary role and is closed to PUBLIC."""
    with plain(command=["postgres", *(f"--{each}" for each in SETTINGS)]) as stack:
        stack.sql(
            "CREATE ROLE wiki LOGIN",
            "CREATE ROLE reports LOGIN",
            "CREATE DATABASE wiki OWNER wiki",
            "REVOKE ALL ON DATABASE wiki FROM PUBLIC",
            "GRANT CREATE ON DATABASE shop TO reports",
        )
        stack.sql(
            "SET ROLE wiki",
            "CREATE TABLE pages AS SELECT generate_series(1, 50) AS id",
            "CREATE SCHEMA old CREATE TABLE drafts (id serial PRIMARY KEY CHECK (session_user <> 'haop_admin'))",
            "INSERT INTO old.drafts DEFAULT VALUES",
            database="wiki",
        )
        # The user's rules admit no role that haop creates.
        stack.docker("exec", "-u", "postgres", stack.container, "sh", "-c", 'sed -i "/scram/d" "$PGDATA/pg_hba.conf"')
        stack.protect("--database", "wiki")
        yield stack


def test_status_names_the_container(stack):
    assert f"protects the service db of {stack.name}" in (text := stack.haop("status", "--strict"))
    assert not OF_A_CLUSTER.search(text)
    assert stack.haop("status", "--json")["container"] == {"project": stack.name, "service": "db", "name": None}


def test_status_begins_with_its_verdict_and_what_can_be_restored(stack):
    before = datetime.fromisoformat(stack.sql("SELECT now()"))
    stack.write()

    def covers_the_write():
        return datetime.fromisoformat(stack.haop("status", "--json")["restorable"]["here"]["until"]) > before

    wait_until(covers_the_write, deadline=90, pause=1, waiting_for="the archive")
    assert re.match(
        r"\S+ is healthy .*\ncan be restored:\n  here +up to .* ago\n  from the store +nothing: .*\n  files +nothing: ",
        text := stack.haop("status"),
    )
    assert "images:" not in text


@pytest.mark.parametrize(
    ("command", "words"),
    [
        ("doctor", "0 errors, 0 warnings"),
        ("events", "protect db done"),
        ("guard status", "guard running"),
        ("render", "up to date"),
        ("acknowledge", "no loss"),
    ],
)
def test_command_works_without_the_words_of_a_cluster(stack, command, words):
    assert words in (text := stack.haop(*command.split()))
    assert not OF_A_CLUSTER.search(text)


def test_watch_shows_the_log_of_the_container(stack):
    terminal = Terminal(Cluster.of(load(stack.project)))
    try:
        terminal.await_text("log: 1 db · q quits")
        terminal.press("1")
        terminal.await_text("log of db")
    finally:
        terminal.press("q")
    assert terminal.process.wait(60) == 0


def test_metrics_have_no_error_for_the_rules_of_the_official_image(stack):
    assert 'haop_node_up{node="db"} 1' in (text := stack.haop("metrics"))
    assert 'severity="error"' not in text


@pytest.mark.parametrize(
    "command",
    [
        "switchover --yes", "failover --yes", "rejoin db", "rebuild db", "restart --yes", "check", "dsn",
        "upgrade --check", "salvage list", "salvage remove --older 1d", "guard pause", "drill failover --yes",
        "drill suite --yes", "drill follower", "promote --yes", "follow --stop --yes", "move --back --yes",
        "follow", "export cnpg", "psql --standby", "drill restore --yes --sql compose.yaml",
    ],
)  # fmt: skip
def test_command_that_needs_a_cluster_names_adopt(stack, command):
    assert re.fullmatch(r"error: .* needs a cluster; .*: haop adopt db\n", stack.haop(*command.split(), code=2))


def test_doctor_fixes_nothing_of_the_user(stack):
    reload = "SELECT pg_reload_conf()"
    stack.sql("SELECT pg_create_physical_replication_slot('mine', true)", "ALTER SYSTEM SET fsync = off", reload)
    try:
        assert "turn it on in the container's command" in stack.haop("doctor", "--fix", "--yes", code=3)
        assert stack.sql("SHOW fsync", "SELECT slot_name FROM pg_replication_slots WHERE NOT temporary") == "off\nmine"
    finally:
        stack.sql("ALTER SYSTEM RESET fsync", reload, "SELECT pg_drop_replication_slot('mine')")


@pytest.mark.parametrize(
    ("options", "session"),
    [("", "wiki|wiki|off"), ("--superuser", "shop|wiki|on"), ("-U reports -d shop", "reports|shop|off")],
)
def test_psql_logs_in_as_the_role_itself(stack, options, session):
    who = "RESET ROLE; SELECT session_user, current_database(), current_setting('is_superuser')"
    assert stack.haop("psql", *options.split(), "-qAtc", who).strip() == session


def test_logs_have_levels_and_times_with_any_prefix(stack):
    stack.haop("psql", "-c", "SELECT no_such_column", code=1)
    entry = stack.haop("logs", "--node", "db", "--level", "error", "--tail", "1", "--json")
    assert (entry["level"], entry["message"].splitlines()[-1]) == ("error", "STATEMENT: SELECT no_such_column")
    assert abs(datetime.fromisoformat(entry["at"]) - datetime.now(UTC)) < timedelta(hours=1)


def test_report_has_no_secret_or_value_of_the_container(stack, tmp_path):
    stack.haop("psql", "-c", "SELECT to_date('marmalade', 'Month')", "-c", "SELECT 1 marmalade(", code=1)
    stack.sql("COPY (SELECT WHERE false) TO PROGRAM 'echo the key is marmalade >&2'")
    stack.haop("report", "--output", str(tmp_path / "report.tar.gz"))
    with tarfile.open(tmp_path / "report.tar.gz") as archive:
        text = "".join(archive.extractfile(each).read().decode() for each in archive if each.isfile())
    assert "database system is ready to accept connections" in text
    assert not re.search("marmalade|the-secret-of-shop", text)


@pytest.mark.parametrize(
    ("options", "database", "table", "owner"),
    [
        ("--schema old", "wiki", "old.drafts", "wiki"),
        ("orders --database shop", "shop", "orders", "shop"),
        ("notes --database shop -U reports", "shop", "notes", "reports"),
    ],
)
def test_dropped_table_comes_back_with_the_printed_command(stack, options, database, table, owner):
    stack.sql("CREATE TABLE IF NOT EXISTS notes AS SELECT 1 AS id")
    facts = (f"TABLE {table}", "SELECT rolname FROM pg_roles ORDER BY 1")
    before = stack.sql(*facts, database=database)
    stack.haop("restore-point", owner)
    stack.sql(f"DROP TABLE {table}", database=database)
    text = stack.haop("restore", "table", "--sql-only", *options.split(), "--to-name", owner)
    stack.haop(*shlex.split(re.findall(r"haop (psql .*\.sql)", text)[-1]))
    assert stack.sql(*facts, database=database) == before
    assert (
        stack.sql(f"SELECT relowner::regrole FROM pg_class WHERE oid = '{table}'::regclass", database=database) == owner
    )


def test_changes_of_a_closed_database_get_names_after_the_hint(stack):
    stack.sql("CREATE TABLE mistake AS SELECT 1", database="wiki")
    (grant,) = re.findall("GRANT CONNECT .*;", stack.haop("backup", "changes"))
    stack.haop("psql", "--superuser", "-c", grant)
    assert "by number" not in stack.haop("backup", "changes")
    stack.sql("DROP TABLE mistake", database="wiki")
    assert "public.mistake" in stack.haop("backup", "changes")


def test_restore_drill_never_writes_to_a_database_of_the_user(stack):
    schemas_made = "SELECT pg_stat_get_tuples_inserted('pg_namespace'::regclass)"
    before = stack.sql(schemas_made, database="wiki")
    assert "PASSED" in (text := stack.haop("drill", "restore", "--yes"))
    assert not OF_A_CLUSTER.search(text)
    assert stack.sql(schemas_made, database="wiki") == before
    assert not stack.sql("SELECT to_regnamespace('haop_drill')", database="haop_maintenance")


def test_copy_is_an_ordinary_cluster_without_the_passwords_of_production(stack):
    copy = stack.folder.parent / f"{stack.name}-copy"
    psql = ("-C", str(copy), "psql", "-At")
    try:
        stack.haop("copy", str(copy), "--first-port", str(support.free_ports(4)))
        assert stack.haop(*psql, "--standby", "-c", "SELECT count(*) FROM pages") == "50\n"
        assert stack.haop(*psql, "--superuser", "-c", "SHOW shared_preload_libraries") == "pg_stat_statements\n"
        assert "haop-protected" not in (copy / "haop.toml").read_text()
        assert "settings-overridden" not in stack.haop("-C", str(copy), "doctor")
        verifiers = stack.haop(*psql, "--superuser", "-c", "SELECT rolpassword FROM pg_authid").split()
        passwords = dotenv_values(stack.project / ".env").values()
        assert verifiers
        assert not any(password_matches(each, "", password) for each in verifiers for password in passwords)
    finally:
        stack.haop("-C", str(copy), "down", "--volumes", "--yes", code=None)


def test_join_writes_a_lost_folder_again(stack):
    before = [(stack.project / name).read_text() for name in ("haop.toml", ".env")]
    shutil.rmtree(stack.project)
    stack.haop("join", "--name", stack.project.name)
    assert [(stack.project / name).read_text() for name in ("haop.toml", ".env")] == before
    assert stack.problems(0) == []


def test_other_data_have_a_status_and_psql(stack):
    volumes = stack.service["volumes"]
    stack.edit(volumes=[], tmpfs=[DATA])
    stack.docker("compose", "down")
    try:
        stack.up()
        assert "db has other data" in stack.haop("status", code=3)
        (node,) = stack.haop("status", "--json", code=3)["nodes"]
        assert (node["state"], node["host"], node["port"]) == ("other data", None, None)
        assert stack.haop("psql", "--superuser", "-d", "shop", "-Atc", "SELECT user") == "shop\n"
        assert not OF_A_CLUSTER.search(stack.haop("doctor", code=3))
    finally:
        stack.edit(volumes=volumes, tmpfs=[])
        stack.up()
        stack.await_archive()
