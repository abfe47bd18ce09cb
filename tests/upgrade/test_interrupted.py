"""A failure and a SIGKILL in each step of an upgrade end in the old or the new version, whole."""

import re
import signal

import pytest

from haop.upgrade import record
from tests.failure_points import fail
from tests.hints import follow_hints
from tests.upgrade.support import assert_contents, fill, haop, old_cluster, to, upgrade, writing

OLD = {"local": 16, "compose": 15}
BEFORE_START = ("rehearse", "clone db1;", "checkpoint", "stop db1", "stop the standbys", "convert")
AFTER_START = ("start db1 with PostgreSQL 17", "make rough", "clone db2", "make statistics")
SURVIVED = ("make rough", "make statistics")  # their failure stops nothing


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
    [
        *(("kill", step) for step in (*BEFORE_START, *AFTER_START)),
        *(("fail", step) for step in AFTER_START if step not in SURVIVED),
    ],
)
@pytest.mark.sampled(cases="kill-(stop db1|convert|start)|fail-start")
@pytest.mark.runtimes("local", "compose")
def test_hints_complete_an_interrupted_upgrade(shop, runtime, how, step):
    with writing(shop) as ledger:
        code = -signal.SIGKILL if how == "kill" else 1
        haop(shop, "upgrade", *to(runtime, 17), "--yes", code=code, interrupt=(how, step))
        if step in {"rehearse", "clone db1;"}:  # nothing has changed, so there is no hint
            upgrade(shop, *to(runtime, 17))
        assert len(follow_hints(shop.project.root)) <= 1
        ledger.await_write()
    ledger.assert_whole(shop)
    assert_contents(shop, 17)


@pytest.mark.slow("compose")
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
    assert_contents(shop, OLD[runtime])


@pytest.mark.parametrize("point", ["after put the data", "before start db1"])
@pytest.mark.sampled(cases="start")
def test_error_while_no_node_runs_starts_the_chosen_version(shop, runtime, point):
    command = ("-C", shop.project.root, "upgrade", "--yes")
    assert fail((*command, *to(runtime, 17)), "before start db1") == "the database runs again, with PostgreSQL 17"
    assert_contents(shop, 17)
    assert fail((*command, "--back"), point) == f"the database runs again, with PostgreSQL {OLD[runtime]}"
    assert_contents(shop, OLD[runtime])


def test_lasting_error_names_both_ways_out(shop, runtime):
    last = fail(("-C", shop.project.root, "upgrade", "--yes", *to(runtime, 17)), "before start db1", lasting=True)
    assert re.fullmatch(r"the database is down .*: haop upgrade --to 17; .*: haop upgrade --back", last)


@pytest.mark.parametrize("step", SURVIVED)
def test_failed_statistics_stop_nothing(shop, runtime, step):
    said = haop(shop, "upgrade", *to(runtime, 17), "--yes", interrupt=("fail", step)).stdout
    assert ("statistics" in said) == (step == "make statistics")
    assert_contents(shop, 17)
    assert "statistics" not in haop(shop, "up").stdout
