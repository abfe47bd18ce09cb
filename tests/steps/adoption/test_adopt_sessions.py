"""haop's own sessions take nothing from an adopted application: neither its restores nor its connections."""

from tests import support
from tests.core.compose.application import Stack
from tests.guard.conftest import await_healthy, await_watching
from tests.steps.adoption.shop import ROWS, fail_over, succeed

POSTGRES = ("POSTGRES_USER: postgres, POSTGRES_PASSWORD: first", "PGUSER: postgres, PGPASSWORD: first")
CONTENTS = "SELECT datname FROM pg_database UNION ALL SELECT rolname FROM pg_roles ORDER BY 1"
ROLES = "SELECT oid, rolname FROM pg_roles WHERE rolname <> 'clerk' ORDER BY 1"
# Each session stays until all have connected.
CONNECT = "echo 'SELECT pg_sleep(3)' | pgbench -n -f - -t 1 -U {} -c {}"


def shell(stack, script):
    return stack.compose("exec", "-T", "app", "sh", "-ec", script)


def use_every_connection(stack):
    shell(stack, CONNECT.format("postgres", 30))
    shell(stack, CONNECT.format("clerk", 27))


def test_application_in_postgres_keeps_its_restores_and_its_connections(folder, haop):
    stack = Stack(folder, 17, *POSTGRES)
    stack.edit("-c fsync=off", "-c fsync=off -c max_connections=30")
    with stack.running():
        stack.sql("CREATE ROLE clerk LOGIN PASSWORD 'first'")
        before = stack.sql(CONTENTS)
        shell(stack, "pg_dumpall --clean >/tmp/before.sql")
        assert stack.adopt(haop).code == 0
        await_watching(stack.cluster)
        use_every_connection(stack)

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

        succeed(haop, "adopt", "--undo", "--yes")
        assert (stack.await_sql(CONTENTS), stack.sql("SHOW max_connections")) == (before, "30")
