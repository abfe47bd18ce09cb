"""When the backup service takes a protected container for idle, and checks less often. Runs its functions."""

import os
import time

import pytest

from tests.backup.scheduled_backups import Backups

pytestmark = pytest.mark.quick


class Service(Backups):
    """The service of a server whose WAL ends at 0/1000100, with a partial segment."""

    def __init__(self, folder):
        super().__init__(folder)
        self._secrets, self.partial = folder, self.home / "wal" / "000000010000000000000001.partial"
        self.partial.touch()
        (self.home / "names").mkdir()
        (self.home / "names" / "state").write_text("file 1 0/1000100 0/1000100 0\n")

    def run(self, command):
        files = f"idle={self._secrets}/idle last_write={self._secrets}/last_write ran_schedule={self._secrets}/ran"
        server = "is_current() { echo asked; timeline=1 written=0/1000100; }; record_names() { :; }"
        return super().run(f"unmanaged=yes size=1 {files}; {server}; run_schedule() {{ echo schedule; }}; {command}")

    def is_idle(self):
        return self.run("is_idle && echo yes || true") == ["yes"]


def test_server_is_idle_after_two_checks_without_wal_and_until_the_next_write(folder):
    service, seen = Service(folder), []
    for _ in range(2):
        service.run("tend")
        seen.append(service.is_idle())
    os.utime(service.partial, (1, 1))  # also with a clock that was set back
    assert [*seen, service.is_idle()] == [False, True, False]


@pytest.mark.parametrize("reason", ["is_current() { false; }", "rm -f $lists/state", "FREE=0", "unmanaged="])
def test_server_is_not_idle_while_something_is_left_to_do(folder, reason):
    service = Service(folder)
    service.run(f"{reason}; received_lsn() {{ :; }}; prune_unattended() {{ :; }}; tend; tend")
    assert not service.is_idle()


def test_idle_server_is_asked_by_health_or_else_each_minute_and_keeps_its_schedule(folder):
    service = Service(folder)
    service.run("tend; tend")
    (current := service.home / "current").write_text("0 1 0/1000100\n")
    assert (service.run("tend"), service.run("health")[0]) == (["schedule"], "asked")
    os.utime(current, (current.stat().st_mtime - 61,) * 2)
    assert service.run("tend") == ["asked", "schedule"]


@pytest.mark.parametrize(("seconds", "is_idle"), [(40, False), (400, True)])
def test_server_is_idle_until_a_minute_before_its_names_are_due(folder, seconds, is_idle):
    service = Service(folder)
    (service.home / "names" / "state").write_text(f"file 1 0/1000000 0/1000000 {time.time() + seconds:.0f}\n")
    service.run("tend; tend")
    assert service.is_idle() is is_idle


@pytest.mark.parametrize(
    ("gigabytes", "meanwhile", "seconds"),
    [(1, ":", 1), (14, ":", 3), (900, ":", 10), (900, 'touch -d @1 "$wal"/*.partial', 1)],
)
def test_full_disk_of_an_idle_server_is_noticed_before_it_could_be_written_full(folder, gigabytes, meanwhile, seconds):
    service = Service(folder)
    service.run("tend; tend")
    fills = f"FREE={gigabytes * 10**6}; keeps_room; FREE=0; {meanwhile}"
    assert service.run(f"{fills}; n=1; while keeps_room; do n=$((n + 1)); done; echo $n") == [str(seconds)]


def test_schedule_keeps_its_minute_when_the_server_becomes_idle(folder):
    service = Service(folder)
    (service.home / "checked").touch()
    clock = "at=0; sleep() { at=$((at + $1)); [ $at -le 150 ]; }; is_idle() { [ $at -gt 50 ]; }"
    tend = "last=-60; sh() { echo $at; if [ $((at - last)) -ge 60 ]; then last=$at; note_schedule; fi; }"
    assert service.run(f"{clock}; {tend}; repeat_tend") == ["10", "20", "30", "40", "50", "70", "130"]


def test_ticks_need_no_sleep(folder):
    assert Service(folder).run("print_ticks 0.1 | head -n 2 | wc -l") == ["2"]
