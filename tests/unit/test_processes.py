"""What ending a server's processes costs, and that it is done in any case."""

import os
from pathlib import Path

import psutil
import pytest

from haop.errors import HaopError
from haop.runtimes.local import processes
from haop.system.privileges import RunAs
from tests.clock import FakeClock


class Orphans(FakeClock):
    """Sessions without a postmaster. Each look at one is counted; one of them ends in each pause."""

    def __init__(self, count: int, monkeypatch: pytest.MonkeyPatch) -> None:
        super().__init__()
        self.living = list(range(1, count + 1))
        self.killed: list[int] = []
        self.looks = 0
        monkeypatch.setattr(processes, "_pids", lambda: list(range(1, count + 1)))
        monkeypatch.setattr(processes, "_works_in", self._works_in)
        monkeypatch.setattr(processes, "_kill_server", self._kill)

    def _works_in(self, pid: int, _folder: object) -> bool:
        self.looks += 1
        return pid in self.living

    def _kill(self, pid: int, _folder: object, _user: int) -> bool:
        self.killed.append(pid)
        return True

    def sleep(self, seconds: float) -> None:
        super().sleep(seconds)
        self.living.pop(0)


def test_four_times_as_many_orphans_cost_four_times_as_many_looks(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    looks = []
    for count in (100, 400):
        orphans = Orphans(count, monkeypatch)
        processes.end_all(tmp_path, os.getuid(), clock=orphans)
        assert orphans.living == []
        assert orphans.killed == list(range(1, count + 1)), "each is signalled once"
        looks.append(orphans.looks)
    assert looks[1] < 5 * looks[0]


def test_who_ends_a_server_goes_ahead_of_others_until_that_is_done(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    asked = []
    monkeypatch.setattr(os, "sched_setscheduler", lambda _pid, policy, _param: asked.append(policy))
    orphans = Orphans(1, monkeypatch)
    with pytest.raises(HaopError, match="process 1 does not exit"):
        processes.end_all(tmp_path, os.getuid(), seconds=-1, clock=orphans)
    assert asked == [os.SCHED_FIFO, os.sched_getscheduler(0)]


def test_where_it_may_not_go_ahead_a_server_is_ended_all_the_same(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    def refuse(*_: object) -> None:
        raise PermissionError

    monkeypatch.setattr(os, "sched_setscheduler", refuse)
    orphans = Orphans(3, monkeypatch)
    processes.end_all(tmp_path, os.getuid(), clock=orphans)
    assert orphans.living == []


@pytest.mark.skipif(not processes.HAS_PROC, reason="only there the kernel tells what no clock changes")
def test_a_node_is_found_again_though_the_clock_was_set(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    record, me = tmp_path / "processes" / "db1.json", RunAs("me", os.getuid(), os.getgid())
    processes.remember(record, os.getpid())
    monkeypatch.setattr(psutil._pslinux, "boot_time", lambda: 1.0)  # what psutil counts from moves with the clock
    assert (found := processes.recorded(record, me))
    assert found.pid == os.getpid()
