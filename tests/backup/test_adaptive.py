"""The adaptive schedule, which takes a full backup only when it pays. Runs the script's functions."""

import os
import time
from dataclasses import replace
from datetime import UTC, datetime

import pytest

from haop.backup import space
from haop.backup.config import Archive
from haop.backup.feature import assess
from haop.backup.repository import parse_health
from haop.model.lsn import Lsn
from tests.backup.dated_backups import Calendar, days_from
from tests.backup.scheduled_backups import DAY, SIZE, Backups

pytestmark = pytest.mark.quick

HOUR = 1 / 24


class Adaptive(Backups):
    """A database of 20 segments' size, whose scheduled time was some hours ago."""

    def __init__(self, folder, hours_ago=0.1, keys=""):
        self._shift = hours_ago * HOUR
        super().__init__(folder, hours_ago, keys)

    def add(self, nights_ago):
        name = super().add(nights_ago + self._shift)
        info = self.home / "backups" / f"{name}.info"
        info.write_text(info.read_text().replace(" 8 ", f" {20 * SIZE // 1024} "))
        self.write(0)
        return name

    def write(self, segments, *, before_the_time=True):
        files = [*(self.home / "wal").iterdir()]
        for number in range(len(files) + 1, len(files) + 1 + segments):
            files.append(path := self.home / "wal" / f"{Lsn(number * SIZE).segment(1, SIZE)}.gz")
            path.write_text("WAL")
        for path in files if before_the_time else ():
            os.utime(path, (time.time() - self._shift * DAY - 120,) * 2)

    def run(self, command):
        return super().run(f"HAOP_SECRETS={self.home.parent}; {command}")

    def codes(self):
        health = replace(parse_health(self.run("health")), free_share=None)
        return [each.code for each in assess(health, datetime.now(UTC), has_primary=False, scheduled=True)]


@pytest.mark.parametrize(
    ("nights", "segments", "due"),
    [(1, 0, "check"), (6, 0, "check"), (7, 0, "full"), (1, 6, "check"), (1, 7, "full"), (0.5, 99, "check")],
)
def test_backup_is_due_after_full_every_or_much_wal_but_not_twice_a_day(folder, nights, segments, due):
    backups = Adaptive(folder)
    backups.add(nights)
    backups.write(segments)
    assert backups.run("due_backup") == [due]


def test_wal_of_the_working_day_waits_for_the_night(folder):
    backups = Adaptive(folder, hours_ago=9)
    backups.add(2)
    (backups.home / "scheduled").touch()
    backups.write(30, before_the_time=False)
    assert (backups.run("due_backup"), backups.codes()) == ([], [])


@pytest.mark.parametrize(("keys", "due"), [("", "check"), ('full_every = "1d"', "full")])
def test_only_full_every_asks_for_daily_backups(folder, keys, due):
    backups = Adaptive(folder, hours_ago=3, keys=keys)
    backups.add(1)
    assert backups.run("due_backup") == [due]


def test_backup_is_due_at_once_after_an_incremental_one(folder):
    backups = Adaptive(folder)
    full, incremental = backups.add(1), backups.add(0)
    assert backups.run("due_backup") == []
    info = backups.home / "backups" / f"{incremental}.info"
    info.write_text(info.read_text().replace(" - ", f" {full} "))
    assert backups.run("due_backup; newest_restorable") == ["full", full]


@pytest.mark.parametrize(
    ("hours_ago", "nights", "segments", "codes"),
    [(3, 6, 0, []), (1, 7, 0, []), (3, 7, 0, ["backup-old"]), (1, 2, 30, []), (3, 2, 30, ["backup-old"])],
)
def test_backup_is_old_two_hours_after_a_newer_one_was_due(folder, hours_ago, nights, segments, codes):
    backups = Adaptive(folder, hours_ago)
    backups.add(nights)
    backups.write(segments)
    (backups.home / "scheduled").touch()
    assert backups.codes() == codes


@pytest.mark.parametrize(("checked", "started", "codes"), [(25, 99, []), (27, 99, ["backup-old"]), (27, 1, [])])
def test_backup_is_old_if_the_nightly_check_has_stopped(folder, checked, started, codes):
    backups = Adaptive(folder)
    backups.add(3)
    backups.run(
        f"touch -d '{checked} hours ago' $repository/scheduled; touch -d '{started} hours ago' {folder}/passfile"
    )
    assert backups.codes() == codes


def test_night_without_a_backup_checks_once_and_prunes_and_tests(folder):
    backups = Adaptive(folder)
    names = [*map(backups.add, (24, 17, 10.5, 3))]
    assert "no backup is needed yet" in backups.run("run_schedule")[0]
    assert backups.run("is_time_to_try && echo test; due_backup") == ["test"]
    backups.run("HAOP_KEEP=$(keep_for_schedule); prune")
    assert [each.id for each in backups.read().backups] == names[2:]


def test_check_has_the_server_read_its_files_also_without_checksums(folder):
    backups = Adaptive(folder)
    (program := folder / "pg_basebackup").write_text('#!/bin/sh\necho "$4 $5"\n')
    program.chmod(0o755)
    server = f"bin={folder}/; query_primary() {{ echo off; }}; maintenance_psql() {{ :; }}"
    assert backups.run(f"{server}; verify_pages") == ["--target blackhole"]


@pytest.mark.parametrize(
    "reason", ["echo damage >$repository/unsound", "unmanaged=yes; query_primary() { echo other settings; }"]
)
def test_failed_test_and_changed_settings_get_a_backup_in_the_next_night(folder, reason):
    backups = Adaptive(folder)
    backups.add(1)
    assert backups.run(f"{reason}; due_backup") == ["full"]


@pytest.mark.parametrize(("tested_nights_ago", "is_due"), [(7, True), (3, False)])
def test_new_backup_is_tested_once_the_tested_one_is_a_week_old(folder, tested_nights_ago, is_due):
    backups = Adaptive(folder)
    backups.run(f"record_passed {backups.add(tested_nights_ago)}")
    backups.add(0)
    (backups.home / "scheduled").touch()
    assert backups.run("is_time_to_try && echo due || true") == ["due"] * is_due


@pytest.mark.parametrize(("jump", "extra_days"), [(0, 0), (40, 38.5)])
def test_week_without_a_backup_is_no_jump_of_the_clock(folder, jump, extra_days):
    backups = Adaptive(folder, hours_ago=0)
    for nights in (21.5, 14.5, 7.5, 0.5):
        backups.add(nights + jump)
    assert int(*backups.run("keep_for_schedule")) / DAY == pytest.approx(10 + extra_days, abs=0.01)


@pytest.mark.parametrize(("checked_nights", "extra_days"), [(7, 0), (2, 3.5), (0, 5.5)])
def test_jump_of_the_clock_within_full_every_expires_two_days_at_most(folder, checked_nights, extra_days):
    backups = Adaptive(folder, hours_ago=0)
    checks = [f"{time.time() - (6.5 - night) * DAY}\n" for night in range(checked_nights)]
    (backups.home / "backups" / f"{backups.add(7.5)}.checks").write_text("".join(checks))
    assert int(*backups.run("keep_for_schedule")) / DAY == pytest.approx(10 + extra_days, abs=0.01)


@pytest.mark.parametrize(("times", "keep", "days"), [((), 30, 15), (("03:00",), 30, 22), (("03:00",), 10, 10)])
def test_store_keeps_the_backup_before_half_of_keep(times, keep, days):
    assert Archive(repository="/b", times=times, keep_seconds=keep * DAY).undeletable_seconds == days * DAY


@pytest.mark.parametrize("step", [1, 7])
def test_estimate_counts_the_backups_that_pruning_leaves(folder, step):
    calendar = Calendar(folder, "keep_weekly = 4\nkeep_monthly = 3")
    calendar.add(*days_from("2024-01-01", 92)[::step])
    archive = replace(calendar.cluster.project.spec.sidecars["backup"], full_seconds=step * DAY)
    estimate = space.kept(archive, 91)
    assert estimate.full_backups == pytest.approx(len(calendar.prune()), abs=1)
