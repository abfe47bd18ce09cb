"""The cluster lock: two haop commands do not change one cluster at once. A subprocess holds the lock."""

import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import psutil
import pytest

from haop.core.cluster import Cluster
from haop.core.operations import status
from haop.core.project import guard_hold, intent, locks, moved
from haop.core.state.records.move import Arrival
from tests import support
from tests.conftest import Haop

# Takes the lock as `haop up` does, spawns a process that outlives haop, prints its pid, and waits for end of input.
HOLD_LOCK = """
import sys
from pathlib import Path
from haop.core.project import locks
from haop.system.programs import spawn
from haop.core.project import load

project = load(Path(sys.argv[1]))
with locks.hold_project(project, "up"):
    print(spawn(("sleep", "60"), log=Path("/dev/null")), flush=True)
    sys.stdin.read()
"""
# Takes the lock as often as it can; two simultaneous holders would collide on a marker file.
CONTEND_FOR_LOCK = """
import os, sys
from pathlib import Path
from haop.errors import Refused
from haop.core.project import locks
from haop.core.project import load

project, inside, entered = load(Path(sys.argv[1])), Path(sys.argv[2]), 0
for _ in range(300):
    try:
        with locks.hold_project(project, "up"):
            os.close(os.open(inside, os.O_CREAT | os.O_EXCL))
            inside.unlink()
            entered += 1
    except Refused:
        pass
print(entered)
"""
TRY_LOCK = """
import sys
from pathlib import Path
from haop.errors import Refused
from haop.core.project import locks
from haop.core.project import load

try:
    with locks.hold_project(load(Path(sys.argv[1])), "up"):
        print("held")
except Refused as error:
    print(error.message)
"""
WRITING_COMMANDS = [
    ("up",),
    ("down",),
    ("render",),
    ("failover", "--yes"),
    ("rejoin", "db1"),
    ("drill", "failover", "--yes"),
]
READING_COMMANDS = [("events",), ("logs",), ("status",), ("render", "--check"), ("failover", "--dry-run")]


@pytest.fixture
def shop(folder: Path) -> Cluster:
    """A project that never ran."""
    return support.make_project(folder / "shop")


@contextmanager
def another_haop(root: Path) -> Iterator[subprocess.Popen[str]]:
    argv = (sys.executable, "-c", HOLD_LOCK, str(root))
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as child:
        assert child.stdout
        server = int(child.stdout.readline())
        try:
            yield child
            assert psutil.pid_exists(server), "the spawned process outlives haop"
        finally:
            child.kill()
            os.kill(server, signal.SIGKILL)


@pytest.mark.core
def test_second_command_is_refused_and_names_the_lock_holder(haop: Haop, shop: Cluster) -> None:
    with another_haop(shop.project.root) as other:
        for command in WRITING_COMMANDS:
            done = haop("-C", "shop", *command)
            assert done.code == 2, done
            message = (
                rf"error: `haop up` \(process {other.pid}, started by \S+\) has been running on this cluster "
                rf"since [\d:]{{8}} \(\d+ s\)"
            )
            assert re.search(message, done.err), done.err
            assert "hint:  wait until it ends" in done.err
        for command in READING_COMMANDS:
            assert "has been running on" not in haop("-C", "shop", *command).err, command
        other.communicate("")
        assert haop("-C", "shop", "down").code == 0
    assert not (shop.project.dot_haop / "lock").exists()


def test_lock_of_a_killed_command_is_released_and_not_inherited(haop: Haop, shop: Cluster) -> None:
    with another_haop(shop.project.root) as other:
        assert haop("-C", "shop", "down").code == 2
        other.kill()
        other.wait()
        left = locks._read_holder(shop.project.dot_haop / "lock")
        assert left
        assert left.pid == other.pid
        assert haop("-C", "shop", "down").code == 0


def test_lock_is_reentrant(shop: Cluster) -> None:
    with locks.hold_project(shop.project, "demo"):
        with locks.hold_project(shop.project, "up"):
            pass
        found = locks._read_holder(shop.project.dot_haop / "lock")
        assert found
        assert (found.command, found.pid) == ("demo", os.getpid())
    assert locks._read_holder(shop.project.dot_haop / "lock") is None


def test_lock_is_exclusive_under_contention(shop: Cluster) -> None:
    """Lock and unlock race with the removal of the file: one process holds the lock, the others are refused."""
    argv = (sys.executable, "-c", CONTEND_FOR_LOCK, str(shop.project.root), str(shop.project.root / "inside"))
    several = [subprocess.Popen(argv, stdout=subprocess.PIPE, text=True) for _ in range(3)]
    outputs = [child.communicate(timeout=60)[0] for child in several]
    assert [child.returncode for child in several] == [0, 0, 0]
    assert sum(map(int, outputs)) > 100


def test_refused_command_leaves_no_state_folder(haop: Haop, shop: Cluster) -> None:
    (shop.project.root / ".env").unlink()
    (shop.project.dot_haop / "rendered.json").unlink()
    (shop.project.dot_haop / "events.jsonl").unlink()
    shop.project.dot_haop.rmdir()
    assert haop("-C", "shop", "up").code == 2
    assert not shop.project.dot_haop.exists()


@pytest.mark.ci
def test_lock_in_a_project_of_another_user(shop: Cluster, other_user: dict[str, Any]) -> None:
    """A user without write access gets an error, or the holder's pid; a stale lock of another user is replaced."""
    state = shop.project.dot_haop

    def as_nobody() -> str:
        argv = (sys.executable, "-c", TRY_LOCK, str(shop.project.root))
        return str(subprocess.run(argv, capture_output=True, text=True, check=True, cwd="/", **other_user).stdout)

    assert f"cannot write to {state}" in as_nobody()
    with another_haop(shop.project.root) as other:
        assert f"(process {other.pid}, " in as_nobody()
        other.kill()
        other.wait()
    assert f"cannot write to {state}" in as_nobody()
    state.chmod(0o777)
    assert as_nobody() == "held\n"


@pytest.mark.quick
def test_ctrl_c_while_waiting_for_the_guard_leaves_no_hold(shop: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    def interrupted(attempt, **_: object) -> None:
        attempt()
        raise KeyboardInterrupt

    monkeypatch.setattr(guard_hold, "wait_until", interrupted)
    with guard_hold.guard_may_act(shop.project), pytest.raises(KeyboardInterrupt):
        guard_hold.await_action(shop.project)
    with guard_hold.guard_may_act(shop.project) as allowed:
        assert (allowed, guard_hold.ACTING.command(shop.project)) == (True, None)


def unfinished(shop: Cluster) -> list[tuple[str, str]]:
    found = status.observe(shop).findings
    return [(each.code, each.severity) for each in found if each.code in {"in-progress", "interrupted"}]


@pytest.mark.quick
@pytest.mark.parametrize("lock", [lambda project: locks.hold_project(project, "drill"), guard_hold.guard_may_act])
def test_operation_is_in_progress_while_its_process_holds_a_lock(shop: Cluster, lock: Any) -> None:
    with lock(shop.project):
        intent.begin(shop.project, "switchover", "db1")
        assert unfinished(shop) == [("in-progress", "info")]
    assert unfinished(shop) == [("interrupted", "warning")]
    with another_haop(shop.project.root):
        assert unfinished(shop) == [("interrupted", "warning")]


@pytest.mark.quick
def test_running_move_is_not_called_unfinished(haop: Haop, shop: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    moved.set_arrival(shop.project, Arrival("/old", "127.0.0.1", 1))
    assert "complete the move" in haop("-C", "shop", "status").err
    monkeypatch.setattr(f"{__name__}.HOLD_LOCK", HOLD_LOCK.replace('"up"', '"move"'))
    with another_haop(shop.project.root):
        assert "`haop move` (process" in haop("-C", "shop", "status").err


@pytest.mark.quick
def test_command_is_refused_while_the_guard_acts(haop: Haop, shop: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(guard_hold, "_WAIT_SECONDS", 0)
    with guard_hold.guard_may_act(shop.project):
        done = haop("-C", "shop", "switchover", "--yes")
    assert (done.code, "the guard to finish" in done.err) == (2, True)
