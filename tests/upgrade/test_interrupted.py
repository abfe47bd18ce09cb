"""A failure and a SIGKILL in each step of an upgrade end in the old or the new version, whole."""

import signal

import pytest

from haop.upgrade import record
from tests.upgrade.support import assert_contents, fill, haop, old_cluster, to, upgrade, writing

pytestmark = pytest.mark.matrix_only
OLD = {"local": 16, "compose": 15}
BEFORE_START = ("rehearse", "clone db1;", "checkpoint", "stop db1", "stop the standbys", "convert")
AFTER_START = ("start db1 with PostgreSQL 17", "make rough", "clone db2", "make statistics")


@pytest.fixture(scope="module")
def shared(runtime):
    with old_cluster(runtime, OLD[runtime], guard=True) as cluster:
        fill(cluster, tables=3)
        yield cluster


@pytest.fixture
def shop(shared):
    yield shared
    if record.read(shared.project):
        upgrade(shared, "--back")
        upgrade(shared, "--finish")


@pytest.mark.parametrize("step", BEFORE_START)
@pytest.mark.differs("compose", cases="convert")  # the data are moved within volumes
@pytest.mark.sampled(cases="rehearse|convert")
@pytest.mark.slow("compose")
def test_failure_before_the_start_returns_to_the_old_version(shop, runtime, step):
    with writing(shop) as ledger:
        haop(shop, "upgrade", *to(runtime, 17), "--yes", code=1, interrupt=("fail", step))
        ledger.await_write()
    ledger.assert_whole(shop)
    assert_contents(shop, OLD[runtime])
    assert not record.read(shop.project)


@pytest.mark.parametrize(
    ("how", "step"),
    [*(("kill", step) for step in (*BEFORE_START, *AFTER_START)), *(("fail", step) for step in AFTER_START)],
)
@pytest.mark.differs("compose", cases="kill-(convert|start)")  # a job's container outlives haop
@pytest.mark.sampled(cases="kill-(stop db1|convert|start)|fail-start")
def test_same_command_completes_an_interrupted_upgrade(shop, runtime, how, step):
    with writing(shop) as ledger:
        code = -signal.SIGKILL if how == "kill" else 1
        haop(shop, "upgrade", *to(runtime, 17), "--yes", code=code, interrupt=(how, step))
        upgrade(shop, *to(runtime, 17))
        ledger.await_write()
    ledger.assert_whole(shop)
    assert_contents(shop, 17)


@pytest.mark.differs("compose")
@pytest.mark.slow("compose")
def test_other_commands_name_the_way_out_and_a_killed_return_is_completed(shop, runtime):
    with writing(shop) as ledger:
        haop(shop, "upgrade", *to(runtime, 17), "--yes", code=-signal.SIGKILL, interrupt=("kill", "convert"))
        for command, code in ((("status",), 4), (("up",), 2), (("failover", "--yes"), 2)):
            done = haop(shop, *command, code=code)
            assert "haop upgrade --back" in " ".join((done.stdout + done.stderr).split())
        haop(shop, "upgrade", "--back", code=-signal.SIGKILL, interrupt=("kill", "put the data"))
        haop(shop, "upgrade", "--back")  # it loses nothing, so it asks nothing
        ledger.await_write()
    ledger.assert_whole(shop)
    assert_contents(shop, OLD[runtime])
