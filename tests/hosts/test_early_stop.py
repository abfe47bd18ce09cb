"""One stop signal ends each container, however soon after its start: `docker stop` and a shutdown send only one."""

import os
import signal
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from haop.cluster import Cluster
from haop.model.health import Health
from haop.operations.up import up
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import require_compose

pytestmark = pytest.mark.timeout(900)
DELAYS = (0, 0.05, 0.4, 1.2)
KILLED = 137


@pytest.fixture(scope="module")
def shop() -> Iterator[Cluster]:
    require_compose()
    with support.folder() as folder:
        made = support.make_project(folder / "shop", runtime="hosts", endpoint=True)
        with support.running(made) as cluster:
            yield cluster


@pytest.fixture(scope="module")
def stack() -> Iterator[Cluster]:
    require_compose()
    with (
        support.folder() as folder,
        support.running(support.make_project(folder / "shop", runtime="compose")) as cluster,
    ):
        yield cluster


def await_program(container):
    """Docker reports the start before its init has a handler. A signal that is lost until then is not haop's loss."""
    if container["HostConfig"].get("Init"):
        children = Path("/proc/{0}/task/{0}/children".format(container["State"]["Pid"]))
        wait_until(children.read_text, deadline=30, pause=0.001, waiting_for="the child of Docker's init")


def stop_after_each_delay(cluster, name):
    containers = cluster.runtime.containers(name)
    cluster.runtime.stop(name)
    for delay in DELAYS:
        containers.start(name)
        await_program(containers.inspect(name))
        time.sleep(delay)
        containers.stop(name, 30)
        assert containers.inspect(name)["State"]["ExitCode"] != KILLED, f"{name} ignored a stop after {delay} s"


@pytest.mark.parametrize("prefix", ["watch-", "proxy-"])
def test_service_ends(shop, prefix):
    name = next(name for name in shop.services() if name.startswith(prefix))
    try:
        stop_after_each_delay(shop, name)
    finally:
        shop.runtime.start(shop.services()[name])


def test_nodes_end_and_up_needs_no_accept_loss(shop):
    up(shop, support.Quiet())
    primary, standby = support.primary_of(shop), support.standby_of(shop)
    stop_after_each_delay(shop, standby)
    stop_after_each_delay(shop, primary)
    assert up(shop, support.Quiet()).health is not Health.NO_PRIMARY
    assert support.primary_of(shop) == primary


def test_node_on_compose_ends_before_postgres_has_a_handler(stack):
    """The signal goes directly to the container's init: a request to Docker would come too late."""
    containers = stack.runtime.containers("db2")
    stack.runtime.stop("db2")
    containers.start("db2")
    process = containers.inspect("db2")["State"]["Pid"]
    children = Path(f"/proc/{process}/task/{process}/children")
    script = wait_until(lambda: children.read_text().split(), deadline=60, pause=0.0005, waiting_for="the script")[0]
    name = Path(f"/proc/{script}/comm")
    wait_until(lambda: name.read_text() == "postgres\n", deadline=60, pause=0.0005, waiting_for="PostgreSQL")
    os.kill(process, signal.SIGINT)
    wait_until(lambda: not name.exists(), deadline=30, waiting_for="the node to end")
