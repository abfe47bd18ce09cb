"""After an error in `haop adopt` the application has its database, also after a reboot."""

from contextlib import contextmanager

import pytest

from tests import support
from tests.conftest import require_image
from tests.core.compose.application import Stack
from tests.core.compose.stacks import docker
from tests.failure_points import fail

pytestmark = pytest.mark.timeout(1200)

RUNS = "the database runs again, in "
_HELPER = "before haop.steps.adoption.container.OldContainerClient._run_in_volume"


class Shop(Stack):
    rows = 1000

    def command(self, *options):
        port = () if self.project.exists() else ("--first-port", support.free_ports(2))
        return "-C", self.folder, "adopt", "db", "--yes", *options, *port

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


@contextmanager
def running(folder):
    variables = "POSTGRES_USER: postgres, POSTGRES_PASSWORD: secret", "PGUSER: postgres, PGPASSWORD: secret"
    with Shop(folder, 17, *variables, image=f"image: {require_image(17)}").running() as shop:
        yield shop


def test_old_container_runs_until_clients_are_admitted_and_the_cluster_until_the_volume_is_released(haop, folder):
    with running(folder) as shop:
        assert fail(shop.command(), _HELPER, lasting=True) == f"{RUNS}{shop.name}-db-1"
        shop.assert_served_by("")
        fail(shop.command(), "after start db1")
        shop.assert_served_by("")
        fail(shop.command(), "after set up roles")
        shop.assert_served_by("db1")
        assert (done := haop("adopt", "db", "--yes")).code == 0, done

        undo = shop.command("--undo")
        assert fail(undo, "after remove the containers").startswith(f"{RUNS}the cluster")
        shop.assert_served_by("db1")
        hint = f"is stopped); remove the cause, then: haop -C {shop.project} adopt --undo"
        assert fail(undo, _HELPER, lasting=True).endswith(hint)
        assert fail(undo, "after move the data back").startswith(f"{RUNS}{shop.name}-db-1")
        shop.assert_served_by("")
        assert (done := haop("adopt", "--undo", "--yes")).code == 0, done
        shop.assert_served_by("")
