"""Non-default settings of servers, databases and roles break neither the commands nor the guard."""

from collections.abc import Iterator

import pytest

from haop.cluster import Cluster
from tests import support
from tests.conftest import Haop
from tests.guard.conftest import await_healthy
from tests.guard.events import events

# Server-wide settings, in haop.toml.
SETTINGS = {
    "DateStyle": "SQL, DMY",
    "IntervalStyle": "sql_standard",
    "TimeZone": "America/Bogota",
    "bytea_output": "escape",
    "default_transaction_isolation": "serializable",
    "quote_all_identifiers": "on",
}
# Settings of haop's roles, also in the database that they connect to; the application uses another one.
OWN = {
    "default_transaction_read_only": "on", "default_transaction_deferrable": "on", "statement_timeout": "'1ms'",
    "lock_timeout": "'1ms'", "idle_in_transaction_session_timeout": "'1ms'", "idle_session_timeout": "'50ms'",
    "client_encoding": "LATIN1", "search_path": "shadow, pg_catalog", "extra_float_digits": "-15",
    "standard_conforming_strings": "off", "exit_on_error": "on", "session_replication_role": "replica",
}  # fmt: skip
SHADOW = """
    CREATE SCHEMA shadow; GRANT USAGE ON SCHEMA shadow TO PUBLIC;
    CREATE FUNCTION shadow.pg_is_in_recovery() RETURNS boolean LANGUAGE sql AS 'SELECT NULL::boolean';
    CREATE VIEW shadow.pg_replication_slots AS SELECT 1 AS nothing
"""
# A login event trigger (PostgreSQL 17 and later) that writes an audit row rejects every login on a standby.
TRIGGER = """
    CREATE FUNCTION shadow.audit() RETURNS event_trigger LANGUAGE plpgsql
        AS 'BEGIN IF session_user = ''postgres'' THEN RAISE EXCEPTION ''nobody gets in''; END IF; END';
    CREATE EVENT TRIGGER audit ON login EXECUTE FUNCTION shadow.audit();
    ALTER EVENT TRIGGER audit ENABLE ALWAYS
"""


@pytest.fixture
def hostile(runtime: str) -> Iterator[Cluster]:
    with support.folder() as folder:
        made = support.make_project(folder / "shop", runtime=runtime, guard=True, parameters=SETTINGS)
        with support.running(made) as cluster:
            statements, secrets = [SHADOW], cluster.secrets
            if cluster.project.spec.postgres >= 17:
                statements.append(TRIGGER)
            for role in (secrets.replication_user, secrets.rewind_user, secrets.monitor_user, "postgres"):
                rules = OWN if role == "postgres" else {k: v for k, v in OWN.items() if "replication" not in k}
                for name, value in rules.items():
                    setting = f"{name} {'TO' if name == 'search_path' else '='} {value}"
                    statements.append(
                        f"ALTER ROLE {role} SET {setting}; ALTER ROLE {role} IN DATABASE haop_maintenance SET {setting}"
                    )
            support.sql(cluster, "db1", "; ".join(statements), database="haop_maintenance")
            yield cluster


def test_commands_and_guard_work_with_unusual_settings(hostile: Cluster, haop: Haop) -> None:
    root = str(hostile.project.root)

    def run(*arguments: str, code: int = 0) -> str:
        done = haop("-C", root, *arguments)
        assert done.code == code, (arguments, done.out, done.err)
        return done.out

    run("status")
    run("status", "--json")
    run("up", "--yes")
    without_fsync = not hostile.project.spec.deployment.in_containers  # doctor reports that as an error
    assert "not examined" not in run("doctor", code=3 if without_fsync else 0)
    run("check", "--contents")
    run("dsn")
    run("psql", "-c", "SELECT 1")
    run("guard", "status")
    run("switchover", "--to", "db2", "--yes")
    run("restart", "--rolling", "--yes")
    run("drill", "failover", "--yes")
    assert events(hostile, "guard failover")
    await_healthy(hostile)
    run("guard", "pause", "--why", "by hand")
    old = support.primary_of(hostile)
    hostile.runtime.kill(old)
    run("failover", "--yes")
    run("rejoin", old, "--yes")
    run("rebuild", old, "--yes")
    run("guard", "resume")
    run("status")
