"""Killing a server's processes: its cost, and that it always completes."""

import os
from pathlib import Path

import psutil
import pytest

from haop.core.runtimes.local import processes
from haop.errors import HaopError
from haop.system.privileges import RunAs
from tests.clock import FakeClock


class Orphans(FakeClock):
    """Backends without a postmaster. Each inspection is counted; one backend exits in each pause."""

    def __init__(self, count: int, monkeypatch: pytest.MonkeyPatch) -> None:
        super().__init__()
        self.living = list(range(1, count + 1))
        self.killed: list[int] = []
        self.inspections = 0
        monkeypatch.setattr(processes, "_pids", lambda: list(range(1, count + 1)))
        monkeypatch.setattr(processes, "_works_in", self._works_in)
        monkeypatch.setattr(processes, "_kill_server", self._kill)

    def _works_in(self, pid: int, _folder: object) -> bool:
        self.inspections += 1
        return pid in self.living

    def _kill(self, pid: int, _folder: object, _user: int) -> bool:
        self.killed.append(pid)
        return True

    def sleep(self, seconds: float) -> None:
        assert {*self.living} <= {*self.killed}, "those without a signal would use all CPU time during the wait"
        super().sleep(seconds)
        self.living.pop(0)


def test_killing_orphans_takes_linear_time(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    inspections = []
    for count in (100, 400):
        orphans = Orphans(count, monkeypatch)
        processes.kill_servers(tmp_path, os.getuid(), clock=orphans)
        assert orphans.living == []
        assert orphans.killed == list(range(1, count + 1)), "each is signalled once"
        inspections.append(orphans.inspections)
    assert inspections[1] < 5 * inspections[0]


def test_kill_runs_with_realtime_priority_and_restores_it(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    asked = []
    monkeypatch.setattr(os, "sched_setscheduler", lambda _pid, policy, _param: asked.append(policy))
    orphans = Orphans(1, monkeypatch)
    with pytest.raises(HaopError, match="process 1 does not exit"):
        processes.kill_servers(tmp_path, os.getuid(), seconds=-1, clock=orphans)
    assert asked == [os.SCHED_FIFO, os.sched_getscheduler(0)]


def test_kill_works_without_realtime_permission(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    def refuse(*_: object) -> None:
        raise PermissionError

    monkeypatch.setattr(os, "sched_setscheduler", refuse)
    orphans = Orphans(3, monkeypatch)
    processes.kill_servers(tmp_path, os.getuid(), clock=orphans)
    assert orphans.living == []


@pytest.mark.skipif(not processes.HAS_PROC, reason="only /proc has a start time that is independent of the clock")
def test_recorded_process_is_found_after_a_clock_change(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    record, me = tmp_path / "processes" / "db1.json", RunAs("me", os.getuid(), os.getgid())
    processes.remember(record, os.getpid())
    monkeypatch.setattr(psutil._pslinux, "boot_time", lambda: 1.0)  # psutil's boot time moves with the clock
    assert (found := processes.recorded(record, me))
    assert found.pid == os.getpid()
