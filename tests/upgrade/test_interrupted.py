"""A failure and a SIGKILL in each phase of an upgrade end in the old or the new version, whole."""

import re
import signal

import pytest

from haop.upgrade import records
from tests.failure_points import fail
from tests.hints import follow_hints
from tests.upgrade.support import assert_contents, fill, haop, old_cluster, to, upgrade, writing


@pytest.fixture(scope="module")
def shared(runtime):
    with old_cluster(runtime, 16, guard=True) as cluster:
        fill(cluster)
        yield cluster


@pytest.fixture
def shop(shared):
    yield shared
    if records.read(shared.project):
        upgrade(shared, "--back")
        upgrade(shared, "--finish")


@pytest.mark.runtimes("compose")  # a job's container outlives haop
def test_hints_complete_an_upgrade_that_was_killed_in_the_conversion(runtime):
    with old_cluster(runtime, 15, guard=True) as cluster:
        fill(cluster)
        with writing(cluster) as ledger:
            haop(cluster, "upgrade", *to(runtime, 18), "--yes", code=-signal.SIGKILL, interrupt=("kill", "convert"))
            assert len(follow_hints(cluster.project.root)) == 1
            ledger.await_write()
        ledger.assert_whole(cluster)
        assert_contents(cluster, 18)


def test_other_commands_name_the_way_out_and_a_killed_return_is_completed(shop, runtime):
    with writing(shop) as ledger:
        haop(shop, "upgrade", *to(runtime, 17), "--yes", code=-signal.SIGKILL, interrupt=("kill", "convert"))
        for command, code in ((("status",), 4), (("up",), 2), (("failover", "--yes"), 2)):
            done = haop(shop, *command, code=code)
            said = " ".join((done.stdout + done.stderr).split())
            assert ("haop upgrade --back" in said, bool(re.search(r"haop (up|failover)\b", said))) == (True, False)
        haop(shop, "upgrade", "--back", code=-signal.SIGKILL, interrupt=("kill", "put the data"))
        assert follow_hints(shop.project.root) == ["upgrade --back"]  # it loses nothing, so it asks nothing
        ledger.await_write()
    ledger.assert_whole(shop)
    assert_contents(shop, 16)


def test_error_while_no_node_runs_starts_the_chosen_version(shop, runtime):
    command = ("-C", shop.project.root, "upgrade", "--yes")
    assert fail((*command, *to(runtime, 17)), "before start db1") == "the database runs again, with PostgreSQL 17"
    assert_contents(shop, 17)
    assert fail((*command, "--back"), "before start db1") == "the database runs again, with PostgreSQL 16"
    assert_contents(shop, 16)
