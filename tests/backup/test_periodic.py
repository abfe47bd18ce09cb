"""Weekly and monthly backups: `backup.sh prune` on a repository of made-up files, with a made-up clock."""

import pytest

from haop.cli.output import backup as output
from haop.core.cluster import Cluster
from haop.core.project import load_folder
from tests.backup.dated_backups import Calendar, backup_id, days_from

pytestmark = pytest.mark.quick


def test_weekly_and_monthly_backups_stay_unless_the_owner_declines(folder, haop):
    calendar = Calendar(folder, "")
    assert not {"HAOP_KEEP_WEEKLY", "HAOP_KEEP_MONTHLY"} & {*calendar.environment}
    calendar.add("2024-01-01", "2024-02-01", "2024-03-01")
    assert calendar.prune() == ["2024-02-01", "2024-03-01"]
    assert not (calendar.home / "periodic").exists()
    assert haop("init", "new", "--runtime", "local").code == 0
    environment = Cluster.of(load_folder(folder / "new")).services()["backup"].environment
    assert (environment["HAOP_KEEP_WEEKLY"], environment["HAOP_KEEP_MONTHLY"]) == ("4", "3")


def test_the_first_full_backup_of_a_period_stays_until_its_turn_ends(folder):
    calendar = Calendar(folder, "keep_weekly = 2\nkeep_monthly = 3")
    for number, day in enumerate(days_from("2023-11-30", 113)):  # from Thursday to Thursday
        calendar.add(day, full=number % 7 == 0)
        if number % 16 == 0:
            calendar.run("prune")
    kept = ["2024-01-04", "2024-02-01", "2024-02-29", "2024-03-07"]
    assert calendar.prune() == [*kept, *map(str, days_from("2024-03-14", 8))]
    listed = output.backups(calendar.state(), ()).document["backups"]
    assert [(each["weekly"], each["monthly"], each["later_wal"]) for each in listed[:5]] == [
        (False, True, False),
        (False, True, False),
        (True, False, False),
        (True, True, False),
        (False, False, True),
    ]
    segments = [path.read_text() for path in sorted(calendar.home.glob("wal/*"))]
    assert segments[:5] == [*map(backup_id, kept), backup_id("2024-03-14")]
    removed = (calendar.home / "offsite.removed").read_text()
    assert backup_id("2023-12-07") in removed
    assert not any(backup_id(day) in removed for day in kept)


@pytest.mark.parametrize(("first", "monday"), [("2024-02-27", "2024-03-04"), ("2024-12-31", "2025-01-06")])
def test_a_week_begins_on_monday(folder, first, monday):
    calendar = Calendar(folder, "keep_weekly = 9")
    calendar.add(*days_from(first, 8), "2025-06-01", "2025-07-01")
    assert calendar.prune()[:-2] == [first, monday]


def test_an_incremental_backup_stays_with_its_parents_and_the_wal_since_the_full_one(folder):
    calendar = Calendar(folder, "keep_weekly = 1")
    calendar.add("2024-01-06")
    calendar.add(*days_from("2024-01-07", 3), full=False)
    calendar.add("2024-02-01", "2024-03-01")
    assert calendar.prune()[:-2] == ["2024-01-06", "2024-01-07", "2024-01-08"]
    found = calendar.state()  # `haop backup verify` must not miss the WAL after any of the three
    assert [*map(found.is_standalone, found.backups)] == [True, True, True, False, False]
    first, last = found.number(found.backups[0].start), found.number(found.backups[2].end)
    assert {*range(first, last + 1)} <= {*found.numbers(found.history)}


def test_sound_backups_are_preferred(folder):
    calendar = Calendar(folder, "keep_monthly = 2")
    calendar.add(*days_from("2024-01-01", 5), *(f"2024-0{month}-01" for month in range(2, 9)))
    for day in ("2024-01-01", "2024-03-01"):
        calendar.mark(day, "unusable")
    for day in ("2024-01-02", "2024-02-01"):  # a restore has gone back to an earlier time
        calendar.mark(day, "left")
    suspects = ("2024-01-03", "2024-04-01", "2024-05-01", "2024-06-01")
    (calendar.home / "suspect").write_text("".join(f"{backup_id(day)}\n" for day in suspects))
    assert calendar.prune()[:-2] == ["2024-01-04", "2024-02-01", "2024-05-01", "2024-06-01"]


@pytest.mark.parametrize("today", ["2001-01-01", "2034-01-01"])
def test_a_jump_of_the_clock_expires_none(folder, today):
    calendar = Calendar(folder, "keep_monthly = 2")
    calendar.add("2024-01-01", "2024-02-01", *days_from("2024-02-25", 8))
    calendar.add(today)
    assert {"2024-01-01", "2024-02-01"} <= {*calendar.prune(HAOP_KEEP=calendar.run("keep_for_schedule").strip())}


def test_the_turns_go_on_after_an_upgrade(folder):
    calendar = Calendar(folder, "keep_monthly = 2")
    calendar.add("2024-01-01", "2024-02-01", "2024-02-02", "2024-02-03")
    calendar.run("switch", "7002")
    former = calendar.home / "former" / "7001"
    (former / "offsite.finished").touch()
    calendar.add("2024-02-04", "2024-03-01", "2024-04-01")
    assert calendar.prune()[:-2] == ["2024-01-01", "2024-02-01", "2024-02-03"]  # the last one is its `minimum`
    assert [each.monthly for each in calendar.state("in", "former/7001").backups] == [True, True, False]
    assert backup_id("2024-02-02") in (former / "offsite.removed").read_text()
    assert not (former / "offsite.finished").exists()
    calendar.add("2024-05-01")
    assert calendar.prune()[:-2] == ["2024-02-01", "2024-02-03", "2024-03-01"]
    calendar.add("2024-06-01")
    assert calendar.prune()[:-2] == ["2024-03-01", "2024-04-01"]
    assert not former.exists()


def test_file_snapshots_stay_as_long_as_the_databases_wal(folder):
    calendar = Calendar(folder, "keep_monthly = 1")
    days = [*map(str, days_from("2024-02-01", 12))]
    calendar.add(*days)
    calendar.mark("2024-02-03", "keep")
    alone = {"2024-02-01": False, "2024-02-03": False}
    # Until a prune, the expired backups and the monthly one still have their WAL.
    assert calendar.retention() == dict.fromkeys(days, True) | {"2024-02-03": False}
    calendar.prune()
    assert calendar.retention() == dict.fromkeys(days[4:], True) | alone
    calendar.run("switch", "7002")
    calendar.add("2024-02-13")
    assert calendar.retention() == dict.fromkeys([*days[4:], "2024-02-13"], True) | alone


def test_a_jump_of_the_clock_expires_no_file_snapshots(folder):
    calendar = Calendar(folder, "keep_monthly = 2")
    calendar.add(*days_from("2024-02-01", 4))
    calendar.today = "2034-01-01"
    assert [*calendar.retention().values()] == [True] * 4
