"""The offsite service after objects were deleted from the store, as by a lifecycle rule."""

import shutil
import subprocess
from collections import Counter

import pytest

from haop.backup.repository import parse_health
from haop.backup.store.worker.folder import Folder
from tests.backup.made_up import FIRST, SECOND, THIRD, segment, wal
from tests.backup.offsite_machine import MINUTE, machine, methods, store
from tests.backup.store import BUCKET
from tests.checkout import ROOT

__all__ = ["machine", "store"]  # fixtures

SIX_HOURS = ("listed", "sound", "announced")


@pytest.fixture
def first(machine):
    """A machine whose store has a full backup, two segments, a partial one in three pieces, and the configuration."""
    made, content = machine(), wal(3000)
    made.put("README.txt", "how to restore\n")
    made.put("../secrets/configuration.json", '{"haop.toml": ""}')
    made.put(f"wal/{segment(2)}", wal(10))
    made.put(f"wal/{segment(3)}.partial", content[:1000])
    made.start(("copy_changes", *MINUTE))
    for length in (2000, 3000):
        made.put(f"wal/{segment(3)}.partial", content[:length])
        made.run("copy_changes")
    assert (health(made).offsite_lacks, health(made).offsite_deleted) == ("", None)
    return made


def health(machine):
    files = (machine.home / f"offsite.{name}" for name in ("lacking", "deleted"))
    return parse_health(f"{file.suffix[1:]} {file.read_text()}" for file in files if file.exists())


def delete(machine, store, pattern):
    machine.rclone.run("delete", "closed:", "--include", pattern)
    for version in store.bucket.object_versions.all():  # a restore would read those
        if not version.is_latest:
            version.delete()


def names(machine):
    return sorted(machine.rclone.names("", "--recursive", "--files-only", "--exclude=/journal/**"))


def complete_segment(machine):
    (machine.home / f"wal/{segment(3)}.partial").rename(machine.home / f"wal/{segment(3)}")


@pytest.mark.parametrize("restarts", [False, True])
def test_every_kind_of_object_is_uploaded_again_with_a_message(first, store, restarts):
    before = names(first)
    delete(first, store, f"/{{writer,system_identifier,README.txt,configuration/*,backups/*/base*,wal/{segment(2)}*}}")
    assert len(names(first)) == len(before) - 6

    if restarts:
        first.start(())
    first.age(*SIX_HOURS)
    for folder in ("wal", "backups"):
        first.tasks.inventory.refresh(folder)
    assert health(first).offsite_lacks == f"backups/{FIRST}"
    first.run(*MINUTE)

    assert names(first) == before
    assert (health(first).offsite_lacks, health(first).offsite_deleted.is_lost) == ("", False)
    assert [each.name for each in first.lines()] == ["original"]
    first.assert_wal_is_stored()


def test_an_incremental_backup_first_gets_its_parent_and_the_rest_back(first, store):
    before = names(first)
    delete(first, store, "/{README.txt,configuration/*,backups/*/*,wal/*}")
    complete_segment(first)
    first.back_up(SECOND, 4, parent=FIRST)

    first.run(*MINUTE)

    assert {*before} < {*names(first)}
    assert [(each.id, each.intact) for each in first.lines()[0].repository.backups] == [(FIRST, True), (SECOND, True)]
    assert health(first).offsite_lacks == ""


def test_a_new_segment_first_gets_the_earlier_ones_back(first, store):
    delete(first, store, f"/wal/{segment(2)}*")
    complete_segment(first)
    first.run("copy_wal")
    assert health(first).offsite_deleted.path == f"wal/{segment(2)}.gz"
    first.assert_wal_is_stored()


@pytest.mark.parametrize("entries", ["000004-*", "00000[5-9]-*", "*"], ids=["middle", "end", "all"])
def test_an_idle_cluster_mends_its_journal_and_keeps_its_lineage(first, store, entries):
    delete(first, store, f"/journal/*/{entries}")
    first.age("announced")
    if entries == "*":
        assert (first.fails("copy_wal"), first.tasks.session.is_lost) == ("files of the store were deleted", True)
        first.start()
    else:
        first.run("copy_wal")
    assert health(first).offsite_deleted.path == "journal"
    assert [each.name for each in first.lines()] == ["original"]
    first.assert_wal_is_stored()


@pytest.mark.parametrize("gone", [f"backups/{FIRST}/base.tar.gz", f"backups/{FIRST}", f"wal/{segment(2)}"])
def test_objects_missing_in_both_places_are_reported_and_replaced(first, store, gone):
    delete(first, store, f"/{gone}{{,.gz,/*}}")
    subprocess.run(("rm", "-r", first.home / gone), check=True)

    first.age(*SIX_HOURS)
    first.run(*MINUTE)

    found = health(first)
    assert (bool(found.offsite_lacks), found.offsite_deleted.is_lost) == (True, True)
    assert {*(first.home / "offsite.unmendable").read_text().split()} == {FIRST}
    complete_segment(first)
    first.back_up(SECOND, 4)
    first.run(*MINUTE)
    assert health(first).offsite_lacks == ""


def test_a_damaged_backup_of_the_repository_is_not_uploaded(first):
    complete_segment(first)
    first.back_up(SECOND, 4)
    first.put(f"backups/{SECOND}/base.tar.gz", "dama")
    first.run(*MINUTE)
    assert not any(SECOND in name for name in names(first))
    assert (first.home / "offsite.unmendable").read_text() == f"{SECOND}\n"


def test_expired_objects_are_no_loss(first, store):
    complete_segment(first)
    first.back_up(SECOND, 4)
    first.run(*MINUTE)
    shutil.rmtree(first.home / "backups" / FIRST)
    for name in (f"backups/{FIRST}.info", f"wal/{segment(1)}"):
        (first.home / name).unlink()
    delete(first, store, f"/{{backups/{FIRST}**,wal/{segment(1)}*}}")
    first.age(*SIX_HOURS)
    first.run(*MINUTE)
    assert (health(first).offsite_lacks, health(first).offsite_deleted) == ("", None)


def test_uploads_to_the_former_store_do_not_count(first, store):
    first.environment["HAOP_STORE"] = f"{BUCKET}/other"
    first.start(())
    assert [name for name in ("copied", "backups", "deleted") if (first.home / f"offsite.{name}").exists()] == []


def test_first_upload_has_its_newest_backup_before_the_older_ones_and_a_position_after_all_wal(machine):
    made, needs = machine(), f"repository={{}}; . {ROOT}/templates/backup/store_needs.sh; print_stored_backup"

    def stored_backup():
        return subprocess.check_output(("sh", "-ec", needs.format(made.home)), text=True).split()[1:]

    made.back_up(SECOND, 2)
    made.put(f"wal/{segment(3)}.partial", wal(100))
    made.start(()).tasks.inventory.refresh("wal")
    assert (stored_backup(), made.read("reached", "original")) == ([], "")
    made.run("copy_changes")
    made.tasks.backups.upload_one(SECOND)
    assert (stored_backup(), made.read("reached", "original").split()[0]) == ([SECOND], segment(3))


def test_a_day_with_a_commit_each_minute_stays_within_6000_requests(first, store):
    """Each kind of minute runs once, and counts as often as a day has it. Each upload is deleted on a later day."""
    content, counts = (first.home / f"wal/{segment(3)}.partial").read_bytes().rstrip(b"\0"), Counter()

    def minute(name, times, *expired):
        nonlocal content
        for partial in first.home.glob("wal/*.partial"):
            first.put(f"wal/{partial.name}", content := content + b"commit")
        first.timers.mark("watched")
        first.age(*expired)
        sent = methods(store, first, *MINUTE)
        counts[name] = times * (len(sent) + sent.count("PUT") - counts["commit"] // 1440)

    minute("commit", 1440)
    minute("other writers", 720, "watched")
    minute("content", 8, "sound")
    minute("listings", 4, "listed")
    complete_segment(first)
    first.put(f"wal/{segment(4)}.partial", content)
    minute("segment", 24)
    first.back_up(THIRD, 2, parent=FIRST)
    minute("backup and pruning", 1, "pruned")
    print(dict(counts), counts.total())
    assert min(counts.values()) > 0
    assert counts.total() <= 6000 - 24 * 28  # with a snapshot of the files each hour


def test_idle_minutes_read_no_listing_and_miss_no_change(first, store, monkeypatch):
    idle_minutes = MINUTE * 4
    first.run(*idle_minutes)
    with monkeypatch.context() as patched:
        patched.delattr(Folder, "wal")
        first.run(*MINUTE)

    def uploads_after(change):
        first.run(*idle_minutes)
        change()
        return methods(store, first, *MINUTE).count("PUT")

    partial = f"wal/{segment(3)}.partial"
    assert uploads_after(lambda: first.put(partial, (first.home / partial).read_bytes().rstrip(b"\0") + b"more")) == 1
    first.assert_wal_is_stored()
    assert uploads_after(lambda: first.put("README.txt", "HOW TO RESTORE\n")) == 1
    assert uploads_after(lambda: first.put("../secrets/configuration.json", '{"haop.TOML": ""}')) == 1
    assert uploads_after(lambda: first.put(f"backups/{FIRST}.keep", "")) == 1
    assert uploads_after(lambda: first.put(f"abandoned/{SECOND}-lost/{segment(9)}", wal(10))) == 1
    assert uploads_after(lambda: (delete(first, store, f"/wal/{segment(2)}*"), first.age(*SIX_HOURS))) > 1
    first.assert_wal_is_stored()
