"""One adopted application in the database postgres: haop's sessions take neither its connections nor its restores.

The last test renames its service, and ends the adoption.
"""

import pytest
import yaml

from haop.system.waiting import wait_until
from tests import support
from tests.core.compose.application import Stack
from tests.guard.conftest import await_healthy, await_watching
from tests.steps.adoption.shop import ROWS, adopt, fail_over, findings, succeed

POSTGRES = ("POSTGRES_USER: postgres, POSTGRES_PASSWORD: first", "PGUSER: postgres, PGPASSWORD: first")
CONTENTS = "SELECT datname FROM pg_database UNION ALL SELECT rolname FROM pg_roles ORDER BY 1"
ROLES = "SELECT oid, rolname FROM pg_roles WHERE rolname <> 'clerk' ORDER BY 1"
# Each session stays until all have connected.
CONNECT = "echo 'SELECT pg_sleep(3)' | pgbench -n -f - -t 1 -U {} -c {}"


def shell(stack, script):
    return stack.compose("exec", "-T", "app", "sh", "-ec", script)


@pytest.fixture(scope="module")
def stack():
    """Its `contents` and the dump before.sql are those of the single container."""
    with support.folder() as folder:
        made = Stack(folder, 17, *POSTGRES)
        made.edit("-c fsync=off", "-c fsync=off -c max_connections=30")
        with made.running():
            made.sql("CREATE ROLE clerk LOGIN PASSWORD 'first'")
            made.contents = made.sql(CONTENTS)
            shell(made, "pg_dumpall --clean >/tmp/before.sql")
            adopt(made, "--stop-with-stack")
            await_watching(made.cluster)
            yield made


@pytest.fixture
def folder(stack):
    """The fixture `haop` runs its commands there."""
    return stack.folder


def test_application_keeps_its_connections(stack):
    shell(stack, CONNECT.format("postgres", 30))
    shell(stack, CONNECT.format("clerk", 27))


def test_the_client_with_all_connections_is_named(haop, stack):
    sessions = "for i in $(seq 50); do sleep 600 | /usr/lib/postgresql/17/bin/psql >/dev/null 2>&1 & done; wait"
    stack.compose("exec", "--detach", "app", "sh", "-c", sessions)

    def message():
        return findings(haop).get("connections-full", {}).get("message")

    assert f"come from {stack.name}-app-1" in wait_until(message, deadline=90, pause=1, waiting_for="a full server")
    stack.compose("restart", "--timeout", "0", "app")
    await_healthy(stack.cluster)


def test_application_keeps_its_restores(haop, stack):
    roles = stack.sql(ROLES)
    shell(stack, "pg_dumpall --clean --if-exists >/tmp/after.sql")
    for dump in ("after", "before"):
        stack.sql("DELETE FROM orders WHERE id > 10")
        shell(stack, f"psql -q -f /tmp/{dump}.sql")
        assert (stack.sql(ROWS), stack.sql(ROLES)) == ("1000", roles)
        await_healthy(stack.cluster)
    assert support.primary_of(stack.cluster) == "db1"
    fail_over(stack)
    succeed(haop, "check")


def assert_rename_is_followed(haop, stack):
    stack.edit("  db:\n", "  postgres:\n")
    stack.edit("PGHOST: db", "PGHOST: postgres")
    stack.edit("{db: {", "{postgres: {")
    assert "invalid compose project" in stack.attempt("up", "--detach").stderr
    assert findings(haop)["service-renamed"]["hint"].endswith("haop up; docker compose up --detach")
    succeed(haop, "up", "--yes")
    stack.compose("up", "--detach", "--wait", "--remove-orphans")
    assert stack.sql(ROWS) == "1000"
    assert findings(haop).keys().isdisjoint({"service-renamed", "endpoint-differs"})


def test_undo_leaves_nothing_after_another_port_another_name_and_a_formatter(haop, stack, folder):
    stack.edit("environment: {", "environment: {PGPORT: 5555, ")
    assert_rename_is_followed(haop, stack)
    stack.edit("PGPORT: 5555, ", "")

    override = folder / "compose.override.yaml"
    override.write_text(yaml.safe_dump(yaml.safe_load(override.read_text())))
    assert "lines-missing" not in findings(haop)
    succeed(haop, "adopt", "--undo", "--yes")
    stack.compose("up", "--detach", "--wait")  # the application's container still has the other port
    assert (stack.sql(CONTENTS), stack.sql("SHOW max_connections")) == (stack.contents, "30")
    assert (override.exists(), stack.sql(ROWS)) == (False, "1000")
