"""The nodes of an adoption admit no more clients than the old server, and have its secret settings."""

import pytest

from tests import support
from tests.steps.protect.stack import DATA, plain

pytestmark = pytest.mark.timeout(1200)

RULES = "host shop shop all scram-sha-256\nhost reports reports all scram-sha-256\n"
ON_NODE = "SELECT current_setting('cluster_name'), current_setting('app.signing')"


def admitted(stack):
    """Return the roles and databases with which a container of the application's network can log in."""
    script = """for role in shop reports; do for database in shop reports; do
        if psql -Xqw -h db -U $role -d $database -c '' 2>/dev/null; then echo $role:$database; fi; done; done"""
    client = ("run", "--rm", f"--network={stack.name}_default", "--env=PGPASSWORD=the-secret-of-shop", "postgres:17")
    return stack.docker(*client, "sh", "-c", script).split()


def test_restrictions_and_secret_settings_outlast_adoption_switchover_and_undo():
    with plain(command=["postgres", "-c", "app.signing=it's hush"]) as stack:
        stack.sql("CREATE ROLE reports LOGIN PASSWORD 'the-secret-of-shop'", "CREATE DATABASE reports")
        script = f"sed -i '/^host all all all/d' {DATA}/pg_hba.conf; printf '{RULES}' >>{DATA}/pg_hba.conf"
        stack.docker("exec", "-u", "postgres", stack.container, "sh", "-c", script)
        stack.sql("SELECT pg_reload_conf()")
        assert admitted(stack) == ["shop:shop", "reports:reports"]

        ports = ("--first-port", str(support.free_ports(2)))
        stack.haop("adopt", "db", "--yes", "--backup", str(stack.repository), *ports)

        assert (admitted(stack), stack.sql(ON_NODE)) == (["shop:shop", "reports:reports"], "db1|it's hush")
        public = [stack.project / "haop.toml", *(stack.project / "stack").rglob("*")]
        assert [path for path in public if path.is_file() and "hush" in path.read_text()] == []

        env = (stack.project / ".env").resolve()
        env.write_text(env.read_text().replace("hush", "quiet"))
        stack.haop("up")
        stack.haop("switchover", "--yes")
        assert (admitted(stack), stack.sql(ON_NODE)) == (["shop:shop", "reports:reports"], "db2|it's quiet")

        # A table of a superuser is loaded by a temporary role.
        stack.haop("restore-point", "before")
        stack.sql("DROP TABLE orders")
        stack.haop("restore", "table", "orders", "--to-name", "before", "--yes")
        assert (stack.orders(), stack.problems(0)) == (1000, [])

        stack.haop("adopt", "--undo", "--yes")
        assert admitted(stack) == ["shop:shop", "reports:reports"]
        assert stack.sql("SELECT to_regrole('haop_loaders')") == ""
