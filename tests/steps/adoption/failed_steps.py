"""A stack whose adoption fails at a step."""

from tests import support
from tests.core.compose.application import Stack
from tests.core.compose.stacks import docker

RUNS = "the database runs again, in "


class Shop(Stack):
    rows = 1000

    def command(self, *options):
        port = () if self.project.exists() else ("--first-port", support.free_ports(2), *self.backups(options))
        return "-C", self.folder, "adopt", "db", "--yes", *options, *port

    def backups(self, options):
        return ("--no-backup-files",) if "--backup" in options else ("--no-backup",)

    def assert_served_by(self, node):
        """`node` is "" for the single container."""
        self.rows += 1
        write = "INSERT INTO orders VALUES (0); SELECT count(*), current_setting('cluster_name') FROM orders"
        assert self.sql(write) == f"{self.rows}|{node}"
        assert (self.folder / "compose.override.yaml").exists() == bool(node)
        assert policy(f"{self.name}-db-1") == ("unless-stopped" if node else "always")
        if node:
            assert policy(f"{self.name}-ha-{node}-1") == "unless-stopped"


def policy(container):
    return docker("inspect", "--format", "{{.HostConfig.RestartPolicy.Name}}", container).strip()
