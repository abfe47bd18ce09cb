"""The guard protects the cluster while a command asks or works, and leaves alone what the command is changing."""

import re
import shlex
import signal
import sys
import time

import pytest

from haop.core.operations import status
from haop.core.project import claims, guard_hold, locks
from haop.guard import feature
from haop.model.service import State
from haop.monitoring.alerts import alert_of
from tests import failure_points, support, terminal
from tests.guard.conftest import await_healthy, await_primary, await_watching


@pytest.fixture(scope="module")
def shared(runtime):
    with (
        support.folder() as folder,
        support.running(support.make_project(folder / "shop", runtime=runtime, guard=True, nodes=3)) as cluster,
    ):
        yield cluster


def answered(shop, command, answer, code):
    printed = terminal.run(
        f"{shlex.quote(sys.executable)} -m haop {command}", shop.project.root, answers={"y/N": answer}, code=code
    )
    return " ".join(printed.split())


def suspended(shop, command, point):
    return failure_points.suspended(["-C", shop.project.root, *command.split(), "--yes"], point)


def resume(command):
    command.send_signal(signal.SIGCONT)
    output, _ = command.communicate(timeout=120)
    assert command.returncode == 0, output


def fail_over(shop):
    await_watching(shop)
    shop.runtime.kill(old := support.primary_of(shop))
    return await_primary(shop, but=old)


def test_failover_during_a_question_outdates_its_plan(shop):
    promoted = []

    def answer():
        promoted.append(fail_over(shop))
        return "y"

    assert "has changed while this question was open" in answered(shop, "switchover", answer, code=2)
    assert [support.primary_of(shop)] == promoted


@pytest.mark.parametrize("command", ["restart", "restart --rolling", "rebuild STANDBY"])
def test_question_holds_no_lock(shop, command):
    holders = []

    def answer():
        holders.extend((locks.command_record(shop.project), guard_hold.holding_command(shop.project)))
        return "n"

    assert "not confirmed" in answered(shop, command.replace("STANDBY", support.standby_of(shop)), answer, code=2)
    assert holders == [None, None]


def test_node_that_up_removes_is_not_promoted(shop):
    config, removed = shop.project.root / "haop.toml", support.standby_of(shop)
    before = config.read_text()
    config.write_text(re.sub(rf'\[\[nodes\]\].*\nname = "{removed}".*\nport.*\n', "", before))
    try:
        with suspended(shop, "up", "before haop.core.project.applied.stage"):
            assert fail_over(shop) != removed
    finally:
        config.write_text(before)


def test_manual_failover_works_during_a_question(shop, haop):
    def answer():
        guard_hold.pause(shop.project, None, "a test")
        shop.runtime.kill(support.primary_of(shop))
        assert haop("-C", str(shop.project.root), "failover", "--yes").code == 0
        guard_hold.resume(shop.project)
        return "y"

    assert "another command has changed the cluster" in answered(shop, "down --volumes", answer, code=2)


@pytest.mark.parametrize("point", ["after haop.core.operations.render.write", "before wait for every standby"])
def test_failover_during_up(shop, point):
    with suspended(shop, "up", point) as command:
        new = fail_over(shop)
        await_healthy(shop)
        resume(command)
    assert support.primary_of(shop) == new


@pytest.mark.parametrize(("side", "state"), [("before", State.RUNNING), ("after", State.STOPPED)])
def test_standby_that_a_command_restarts_is_neither_promoted_nor_started(shop, side, state):
    standby = support.standby_of(shop)
    with suspended(shop, f"restart {standby}", f"{side} haop.core.engines.streaming.restart.stop_cleanly") as command:
        assert fail_over(shop) != standby
        time.sleep(3)  # the guard starts a stopped node after a second
        assert shop.runtime.state(standby).state is state
        resume(command)


def test_guard_is_held_in_place_of_a_claim_that_was_not_stored(shop, monkeypatch):
    monkeypatch.setattr(claims, "claimed_services", lambda _: frozenset())  # as on a full disk
    with claims.claim(shop.project, ["db2"], cloning=True):
        assert guard_hold.holding_command(shop.project) is None
        with claims.claim(shop.project, ["db2"]):
            assert guard_hold.holding_command(shop.project) == "up"


def test_lasting_hold_is_a_finding_with_an_alert(shop, monkeypatch):
    def held():
        return [each for each in status.observe(shop).findings if each.code == "guard-held"]

    with suspended(shop, "switchover", "before stop db") as command:
        assert "is suspended; in its terminal: fg" in held()[0].hint
        monkeypatch.setattr(feature.pids, "is_stopped", lambda _: False)  # as if its step were slow
        assert held() == []
        monkeypatch.setattr(feature, "_HELD_SECONDS", 0)
        (finding,) = held()
        assert f"`haop switchover` (process {command.pid}," in finding.message
        assert alert_of(finding).name == "HaopFinding"
        resume(command)
    assert held() == []
