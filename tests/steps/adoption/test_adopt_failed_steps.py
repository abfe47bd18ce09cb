"""After an error in `haop adopt` the application has its database, also after a reboot."""

from contextlib import contextmanager

import pytest

from tests.conftest import require_image
from tests.failure_points import fail
from tests.steps.adoption.failed_steps import RUNS, Shop

pytestmark = pytest.mark.timeout(1200)

_HELPER = "before haop.steps.adoption.container.OldContainerClient._run_in_volume"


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
