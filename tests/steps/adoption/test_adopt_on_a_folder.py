"""One adopted stack with its data in a folder: it is moved, its ports are taken, and hot copies are put back.

Each test but the last leaves db1 as the primary, with a thousand orders.
"""

import os
import shutil
import socket
import subprocess
from contextlib import ExitStack

import pytest

from haop.model.service import State
from haop.system.waiting import wait_until
from tests import support
from tests.core.compose.stacks import docker, try_docker
from tests.failure_points import fail
from tests.guard.conftest import await_healthy, await_watching
from tests.steps.adoption.edits import publish_port_of_db1, rows_at
from tests.steps.adoption.shop import (
    ROWS,
    adopt,
    await_put_back,
    copy,
    fail_over,
    findings,
    on_a_folder,
    put_back,
    succeed,
)

as_root = pytest.mark.skipif(os.geteuid() != 0, reason="needs root, for the files of volumes")


@pytest.fixture(scope="module")
def stack():
    with support.folder() as folder, on_a_folder(folder) as running:
        assert "hot-copy" in adopt(running, "--no-stop-with-stack")
        yield running


@pytest.fixture
def folder(stack):
    """The fixture `haop` runs its commands there."""
    return stack.folder


def assert_a_running_node_gives_up_its_port(haop, stack):
    await_watching(stack.cluster)
    port = publish_port_of_db1(stack)
    assert "port is already allocated" in stack.attempt("up", "--detach").stderr
    assert (stack.await_sql(ROWS), rows_at(port)) == ("1000", 1000)
    await_healthy(stack.cluster)
    assert support.primary_of(stack.cluster) == "db1"


def assert_a_node_starts_although_a_program_has_taken_its_port(haop, stack):
    runtime = stack.cluster.runtime
    await_watching(stack.cluster)
    succeed(haop, "guard", "pause")
    runtime.kill("db2")
    with ExitStack() as held:

        def take_port():
            try:
                return held.enter_context(socket.create_server(("127.0.0.1", runtime.endpoint("db2").port)))
            except OSError:
                return None

        wait_until(take_port, deadline=30, waiting_for="Docker to release the port")
        succeed(haop, "guard", "resume")
        await_healthy(stack.cluster)


def move(stack, *, beside):
    """Leave only the application's folder, which has the data, and unpack it from an archive."""
    cluster = stack.cluster
    subprocess.run(("tar", "cf", beside / "shop.tar", "-C", stack.folder, "."), check=True, capture_output=True)
    support.destroy(cluster)
    try_docker("volume", "rm", f"{stack.name}_haop-empty")
    shutil.rmtree(stack.folder / "pg")
    shutil.rmtree(stack.project)
    subprocess.run(("tar", "xf", beside / "shop.tar", "-C", stack.folder), check=True)
    assert "external" in stack.attempt("up", "--detach").stderr


@as_root
def test_the_folder_and_the_volume_are_enough_to_go_on(haop, stack, folder):
    with support.folder() as beside:
        stack.compose("down", "--timeout", "1")
        succeed(haop, "down")
        move(stack, beside=beside)
        assert findings(haop)["no-primary"]["hint"] == "haop up"
        assert "may lack commits" not in succeed(haop, "up").err
        stack.compose("up", "--detach", "--wait")
        assert (stack.sql(ROWS), "data-kept" in findings(haop)) == ("1000", False)

        succeed(haop, "switchover", "--yes")
        stack.compose("down", "--timeout", "1")
        succeed(haop, "down")
        move(stack, beside=beside)
        assert ((done := haop("up")).code, "may lack commits: db1 was a standby" in done.err) == (2, True), done
        assert stack.cluster.runtime.state("db1").state is State.STOPPED

        # A recovery that fails keeps the only copy, and its hint goes on from there.
        (settings := folder / "pg/haop/postgresql.auto.conf").write_text("include 'missing'\n")
        assert ((done := haop("up", "--yes")).code, "may lack commits" in done.err) == (1, True), done
        assert "--use-files" in done.err
        (folder / "pg/haop.restored" / settings.name).write_text("")
        succeed(haop, "adopt", "--use-files", "--yes")
        stack.compose("up", "--detach", "--wait")
        assert stack.sql(ROWS) == "1000"


@as_root
def test_ports_are_taken_while_the_nodes_run(haop, stack):
    await_healthy(stack.cluster)
    assert_a_running_node_gives_up_its_port(haop, stack)
    assert_a_node_starts_although_a_program_has_taken_its_port(haop, stack)


@as_root
def test_files_are_replaced_while_the_nodes_run(haop, stack):
    stack.sql("CHECKPOINT")
    copy(stack, "running")
    stack.sql("DELETE FROM orders WHERE id > 10")
    stack.compose("down", "--timeout", "1")
    put_back(stack, "running")
    stack.compose("up", "--detach", "db")
    assert "--use-files" in await_put_back(haop)["files-put-back"]["hint"]
    succeed(haop, "adopt", "--use-files", "--yes")
    stack.compose("up", "--detach", "--wait")
    assert stack.sql(ROWS) == "1000"


def test_hot_copy_that_is_put_back_is_not_overruled(haop, stack, folder):
    await_healthy(stack.cluster)
    await_watching(stack.cluster)
    stack.sql("CHECKPOINT")
    stack.compose("stop")
    assert "the nodes keep running" in stack.log()
    copy(stack, "hot")
    stack.compose("start")
    stack.await_sql("DELETE FROM orders WHERE id > 10")

    succeed(haop, "guard", "pause")  # it could not tell the half-deleted folder from a lost disk
    stack.cluster.runtime.kill("db1")
    put_back(stack, "hot")
    docker("start", f"{stack.name}-ha-db1-1")
    succeed(haop, "guard", "resume")
    await_put_back(haop)
    assert ((done := haop("failover", "--yes")).code, "--use-files" in done.err) == (2, True), done
    assert not stack.cluster.engine.observe().primary
    use = ("-C", folder, "adopt", "--use-files", "--yes")
    assert fail(use, "before recover the files").startswith("the database is down")
    assert fail(use, "after stop the other nodes") == "the database runs again"
    assert stack.sql(ROWS) == "1000"
    fail_over(stack)
    assert stack.await_sql(ROWS) == "1000"

    # Unpacked over the files, so that the inodes stay.
    copy(stack, "in-place")
    stack.sql("DELETE FROM orders WHERE id > 10")
    succeed(haop, "down")
    subprocess.run(("cp", "-a", "in-place/.", "pg"), cwd=folder, check=True)
    assert ((done := haop("up")).code, "--use-files" in done.err) == (2, True), done
    succeed(haop, "adopt", "--discard-files", "--yes")
    assert stack.sql(ROWS) == "10"
