"""What the schedule takes and prunes after a wrong clock, and while restore tests fail. Runs the script's functions."""

import os
import time
from datetime import UTC, datetime

import pytest

from haop.backup.choice import Target, find_route
from haop.model.lsn import Lsn
from tests.backup.scheduled_backups import DAY, SIZE, Backups

pytestmark = pytest.mark.quick


@pytest.fixture
def backups(folder):
    return Backups(folder)


def test_child_of_a_backup_from_the_future_is_usable_and_listed_last(backups):
    child = backups.add(0, future := backups.add(-40))
    found = backups.read()
    assert [(each.id, each.intact) for each in found.backups] == [(future, True), (child, True)]
    assert (found.health.ends_with_chain, found.ranges[0].begin) == (True, found.backups[1].ended)
    assert backups.run(f"backup_chain {child}") == [f"{future} 8", f"{child} 8"]


@pytest.mark.parametrize(
    ("ages", "due"), [([-40], ["full"]), ([2, -40], ["check"]), ([9, -40], ["full"]), ([-40, 0], [])]
)
def test_backup_from_the_future_does_not_count_for_the_schedule(backups, ages, due):
    for age in ages:
        backups.add(age)
    assert backups.run("due_backup") == due


@pytest.mark.parametrize("cause", ["deleted", "damaged"])
def test_any_gap_after_the_newest_backup_is_recorded_once_and_ends_the_pause_after_a_failure(backups, cause):
    name = backups.add(1)
    for number in (3, 4):
        (backups.home / "wal" / f"{Lsn(number * SIZE).segment(1, SIZE)}.gz").write_text(name)
    assert backups.run("record_gap") == []
    assert backups.read().health.gaps == ()
    lost = Lsn(3 * SIZE).segment(1, SIZE)
    backups.run(f"rm $wal/{lost}.gz" if cause == "deleted" else f"damaged {lost}")
    (backups.home / "failed").touch()
    assert "take a scheduled backup" in backups.run("last_commit_of_run() { :; }; run_schedule")[0]
    backups.run("record_gap")
    health = backups.read().health
    assert ([each.backup for each in health.gaps], health.is_cut_off) == ([name], True)


@pytest.mark.parametrize(("resumes", "is_kept"), [(9, True), (10, False)])
def test_gap_during_a_backup_is_recorded_and_the_backup_is_kept_only_with_its_wal(backups, resumes, is_kept):
    """The backup's own checkpoint removes the WAL that a slow receiver lacks."""
    older = backups.add(1)
    manifest = '"PostgreSQL-Backup-Manifest-Version": %s\\n"Timeline": 1\\n'
    manifest += '"Start-LSN": "0/9000028"\\n"End-LSN": "0/9000100"\\n'
    server = f"""
        identify_primary() {{ :; }}; query_primary() {{ :; }}; record_names() {{ :; }}; last_commit_of_run() {{ :; }}
        base_backup() {{ mkdir "$new"; printf '{manifest}' "$manifest_version" >"$new/backup_manifest"; }}
        await_received() {{ segment_size; echo WAL >"$wal/{Lsn(resumes * SIZE).segment(1, SIZE)}.gz"; }}"""
    backups.run(f"{server}; ticker=; (real_take full) || true")
    assert [each.backup for each in backups.read().health.gaps] == [older]
    assert len(backups.run("list_backups")) == 1 + is_kept


def test_backup_is_taken_while_the_receiver_is_behind(backups):
    behind = "is_current() { false; }; received_lsn() { echo 0/1000000; }"
    assert "take a scheduled backup" in backups.run(f"{behind}; tend")[0]


def test_marks_from_the_future_delay_neither_backups_nor_tests(backups):
    for name in ("checked", "failed", "tried", "untried"):
        (backups.home / name).touch()
        os.utime(backups.home / name, (time.time() + 40 * DAY,) * 2)
    assert "take a scheduled backup" in backups.run("run_schedule")[0]
    assert backups.run("is_time_to_try && echo due") == ["due"]


@pytest.mark.parametrize(
    ("ages", "expired"),
    [
        ([-40, 12, 11, 1], [0, 1]),  # the future one expires with its neighbours
        ([12, 11, 5, 400, 1], [0]),  # the clock was behind for one backup
        ([-38, -39, -40, 0], []),  # the clock is behind
    ],
)
def test_misdated_backup_expires_in_its_turn(backups, ages, expired):
    names = [*map(backups.add, ages)]
    assert {*backups.run("prune")} == {names[index] for index in expired}


@pytest.mark.parametrize("jump", [0, 40])
def test_jump_of_the_clock_does_not_make_the_schedule_prune_the_history(backups, jump):
    names = [backups.add(jump + age + 0.5) for age in range(14, 0, -1)]
    backups.run("run_schedule")
    assert [each.id for each in backups.read().backups] == names[5 if jump else 4 :]


@pytest.mark.parametrize(
    ("failure", "keeps_later_wal"),
    [
        ("pg_amcheck found damage", True),
        ("it needs 9 MiB, and the disk has 1 MiB", False),
        ("the disk of /backups/trial is full: free some space", False),
        (None, False),
    ],
)
def test_last_backup_that_passed_stays_with_its_parent_here_and_offsite(backups, failure, keeps_later_wal):
    older = backups.add(31)
    passed = backups.add(29, backups.add(30))
    between, _, newest = map(backups.add, (20, 11, 1))
    (backups.home / "tried").write_text(f"{passed}\n")
    if failure:
        (backups.home / "untried").write_text(f"backup {newest}: {failure}\n")
    assert backups.run("prune") == [between, older]
    removed = (backups.home / "offsite.removed").read_text().split()
    assert {name[8:24] for name in removed if name.startswith("backups/")} == {between, older}
    segments = {int(name[20:28], 16) for name in removed if name.startswith("wal/")}
    assert segments == ({1, 2} if keeps_later_wal else {1, 2, 6, 7, 8})
    found = backups.read()
    assert found.is_standalone(found.backups[1]) is not keeps_later_wal


def test_schedule_gives_up_held_wal_when_the_disk_runs_low(backups):
    passed, *_, newest = map(backups.add, range(15, 0, -1))
    backups.run(f"record_passed {passed}; unsound {newest}; prune")
    assert backups.read().health.held_backup == passed
    (logged,) = backups.run("export FREE=9; due_backup() { :; }; run_schedule")
    assert f"removed expired WAL after backup {passed}" in logged
    found = backups.read()
    assert (found.backups[0].id, found.is_standalone(found.backups[0]), found.health.held_backup) == (passed, True, "")


@pytest.mark.parametrize("tests_off", ["HAOP_TRY=0", "HAOP_TIMES="])
def test_old_failure_holds_no_wal_when_tests_are_off(backups, tests_off):
    passed, _, newest = map(backups.add, (30, 11, 1))
    backups.run(f"record_passed {passed}")
    (backups.home / "untried").write_text(f"backup {newest}: the recovery failed\n")
    backups.run(f"{tests_off}; prune")
    found = backups.read()
    assert found.is_standalone(found.backups[0])


def test_damaged_backups_stay_suspect_after_later_tests_pass(backups):
    passed, untested, damaged, repaired = map(backups.add, (5, 4, 3, 2))
    backups.run(f"record_passed {passed}; unsound {damaged}; record_passed {repaired}")
    backups.run(f"record_passed {backups.add(1)}")
    found = backups.read()
    assert [each.id for each in found.backups if each.suspect] == [untested, damaged]
    assert find_route(found, Target(time=found.backups[2].ended), datetime.now(UTC)).backups[0].id == passed


@pytest.mark.parametrize(
    ("error", "repeats"),
    [("requested WAL segment 000000010000000000000003 has already been removed", True), ("checksum error", False)],
)
def test_backup_is_repeated_without_wal_only_if_wal_was_removed(backups, error, repeats):
    server = f'maintenance_psql() {{ echo t; }}; copy_server() {{ [ "$3" = none ] || ! echo {error} >&2; }}'
    assert backups.run(f"{server}; base_backup any || echo failed") == ([] if repeats else ["failed"])


@pytest.mark.parametrize(
    ("logged", "verdict"),
    [
        ("ERROR:  XX002: item order invariant violated", "damaged"),
        ("LOG:  server process was terminated by signal 11: Segmentation fault", "damaged"),
        ("LOG:  server process was terminated by signal 9: Killed", "unchecked"),
        ("ERROR:  53200: out of memory", "unchecked"),
        ("ERROR:  58P01: could not access file amcheck", "unchecked"),
    ],
)
def test_only_corruption_or_a_crash_counts_as_damage(backups, logged, verdict):
    tool = f'private=$repository; : >"$private/log"; sleep() {{ :; }}; tool() {{ ! echo "{logged}" >"$private/log"; }}'
    assert backups.run(f"{tool}; finds_damage tool && echo damaged || echo unchecked") == [verdict]


def test_changed_settings_of_a_protected_container_get_one_backup_an_hour(backups, folder):
    def takes_backup(digest):
        (backups.home / "checked").unlink(missing_ok=True)
        server = f"unmanaged=yes HAOP_SECRETS={folder}; query_primary() {{ echo {digest}; }}"
        return any("took backup" in line for line in backups.run(f"{server}; run_schedule 2>&1"))

    (backups.home / "backups" / f"{backups.add(0)}.settings").write_text("first\n")
    assert [*map(takes_backup, ("first", "second", "third"))] == [False, True, False]
    assert not (backups.home / "scheduled").exists()  # that would start the restore test by day
    os.utime(folder / "settings", (time.time() - 3700,) * 2)
    (backups.home / "offsite.begun").unlink()
    assert not takes_backup("third")
    (backups.home / "offsite.begun").touch()
    assert takes_backup("third")
