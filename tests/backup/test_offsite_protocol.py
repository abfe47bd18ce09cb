"""The offsite service with rclone and an S3 mock, one pass at a time, on a repository of made-up files."""

import errno
import os
import re
import shutil
import time
from dataclasses import replace
from datetime import UTC, datetime

import pytest

from haop.backup.repository import active_lineages, parse_lineages
from haop.backup.store.rules import journal
from haop.backup.store.rules.objects import WAL
from haop.backup.store.worker import description, pruning
from haop.backup.store.worker.folder import Folder
from haop.backup.store.worker.rclone import Rclone
from haop.errors import HaopError
from tests.backup.made_up import FIRST, SECOND, SIZE, segment, wal
from tests.backup.offsite_machine import machine, methods, store
from tests.backup.store import BUCKET, CAP_EXCEEDED

__all__ = ["machine", "store"]  # fixtures


def test_upload_records_up_to_when_the_archive_was_complete(machine):
    (first := machine()).put("current", "1767225700.5 1 0/100060\n")
    first.start()
    assert (first.home / "offsite.complete").read_text() == "1767225700.5\n"


def test_segment_that_was_empty_for_a_while_is_uploaded_once_it_is_filled(machine):
    first, partial = machine(), f"wal/{segment(2)}.partial"
    first.write(partial, b"")
    first.start().run(*["copy_changes"] * 6)
    first.put(partial, wal(1000))
    first.run("copy_changes")
    first.assert_wal_is_stored()


def test_unreadable_description_of_a_backup_stops_no_wal(machine, monkeypatch):
    first, content = machine().start(), Folder.content

    def failing(folder, name):
        if name.endswith(".info"):
            raise OSError(errno.EIO, "Input/output error")
        return content(folder, name)

    monkeypatch.setattr(Folder, "content", failing)
    first.put(f"wal/{segment(2)}", wal(1000))
    first.run("copy_changes")
    first.assert_wal_is_stored()


def test_only_new_wal_is_uploaded_and_no_object_twice(machine, store, monkeypatch):
    store.locked = True
    first, partial, content = machine(), f"wal/{segment(2)}.partial", wal(300_000)
    first.put(partial, content[:100_000])
    first.put("points", "0/200010 1 one 1\n")
    first.start()
    assert methods(store, first, "copy_wal", "copy_backups", "copy_metadata") == []

    first.put(partial, content[:101_000])
    assert methods(store, first, "copy_wal") == ["GET", "PUT"]
    assert store.requests[-1][2] < 1300
    first.put(partial, content[:50_000])  # the receiver fills the file again
    assert methods(store, first, "copy_wal") == []

    first.put(partial, content[:200_000])
    first.put("points", "0/200010 1 two 1\n")
    for step in ("copy_wal", "copy_metadata"):
        store.lost_answers = 1
        first.fails(step)
        first.run(step)
    first.put(partial, content[:150_000] + b"other WAL after a crash")
    first.run("copy_wal")
    first.assert_wal_is_stored()

    first.put(partial, content)
    first.start()
    monkeypatch.setattr(journal, "BATCH_SIZE", 3)
    first.age("announced")
    first.run("copy_wal")  # an idle cluster begins a batch
    first.assert_wal_is_stored()
    (line,) = first.lines()
    assert ([point.name for point in line.repository.points], store.overwrites) == (["two"], [])


def test_lost_and_abandoned_wal_is_replaced_without_a_deletion(machine, store):
    store.locked = True
    first = machine()
    for number in (2, 3):
        first.put(f"wal/{segment(number)}", wal(1000))
    first.start()

    def abandon(folder, *numbers):
        for number in numbers:
            os.renames(first.home / "wal" / segment(number), first.home / "abandoned" / folder / segment(number))
        first.put("offsite.aside", "".join(f"{segment(number)}\n" for number in numbers))

    abandon(f"{FIRST}-lost", 2, 3)
    first.put(f"wal/{segment(2)}", wal(1000))
    first.put(f"wal/{segment(3)}.partial", wal(10))
    first.run("copy_wal")
    first.assert_wal_is_stored()

    (first.home / f"wal/{segment(3)}.partial").unlink()
    abandon(SECOND, 2)
    first.put(f"wal/{segment(1, timeline=2)}.partial", wal(10))
    first.run("copy_wal", "copy_backups")
    first.assert_wal_is_stored()
    assert (first.folder / "fetched/abandoned" / SECOND / segment(2)).exists()
    assert store.overwrites == []


def test_older_wal_and_backups_do_not_delay_new_wal(machine, store, capfd):
    first = machine()
    first.put(f"wal/{segment(2)}", wal(10))
    first.back_up(SECOND, 3)
    first.put(f"wal/{segment(4)}.partial", wal(10))
    first.start(["copy_changes"])
    assert {*first.lines()[0].repository.segments} == {(1, 3), (1, 4)}
    store.lost_answers = 1
    first.fails("copy_backups")
    first.run("copy_backups")
    assert (re.findall(r"copied backup (\S+)", capfd.readouterr().out), store.overwrites) == ([SECOND, FIRST], [])
    first.assert_wal_is_stored()


def test_deletions_are_tried_once_and_never_by_a_rehearsal(machine, store, monkeypatch, capfd):
    monkeypatch.setattr(journal, "BATCH_SIZE", 1)
    first = machine().start()
    first.put(f"wal/{segment(3)}.partial", wal(10))
    first.run("copy_wal")
    first.age("announced")
    first.run("copy_wal")
    monkeypatch.undo()
    first.back_up(SECOND, 2)
    expired = [path for path in first.home.rglob("*") if path.is_file() and re.search(f"{FIRST}|0001$", str(path))]
    names = (str(path.relative_to(first.home)).replace(segment(1), f"{segment(1)}.gz") for path in expired)
    first.put("offsite.removed", "".join(f"{name}\n" for name in names))
    for path in expired:
        path.unlink()
    daily = []
    for _ in range(4):
        first.age("listed")
        daily += methods(store, first, "copy_wal", "copy_metadata", "copy_backups")
    time.sleep(2)  # longer than HAOP_KEEP

    def prune(*, after_a_week=False, is_rehearsal=False):
        if after_a_week:
            os.utime(first.home / "offsite.undeletable", (1000, 1000))
        first.age("pruned")
        session = first.tasks.session
        store.requests.clear()
        session = replace(session, settings=replace(session.settings, is_rehearsal=is_rehearsal))
        pruning.prune_lineage(session, first.tasks.inventory)
        return [method for method, _, _ in store.requests]

    assert prune(is_rehearsal=True) == []
    store.locked = True
    assert [*prune(), *prune()].count("DELETE") == 1
    prune(after_a_week=True)
    assert capfd.readouterr().out.count("refuses deletions") == 1

    store.locked = False
    daily += prune(after_a_week=True)
    assert daily.count("DELETE") > len(expired)  # also the first batch
    assert len(daily) <= 100
    for version in store.bucket.object_versions.all():
        if not version.is_latest:
            version.delete()
    assert [each.id for each in first.lines()[0].repository.backups] == [SECOND]
    first.assert_wal_is_stored()


def test_a_former_history_is_completed_and_expires(machine, store):
    store.locked = True
    first = machine().start()
    first.put(f"wal/{segment(2)}.partial", wal(10))
    first.put("ended", f"{time.time()}\n")
    os.renames(first.home.rename(first.folder / "aside"), first.home / "former/7")
    for name, text in (("system_identifier", 8), ("relatives", 7), ("segment_size", SIZE)):
        first.put(name, f"{text}\n")
    first.back_up(SECOND, 1)
    first.put(f"backups/{SECOND}/PG_VERSION", wal(300_000))  # a plain backup is uploaded in parts
    former, present = first.start(["copy_changes", "copy_backups", "copy_former"]).lines()
    assert (bool(former.repository.ended), {*former.repository.segments}) == (True, {(1, 1), (1, 2)})
    assert ([each.id for each in present.repository.backups], present.split, store.overwrites) == ([SECOND], False, [])
    assert not (first.home / "offsite.rival").exists()

    store.locked = False
    first.put("offsite.expired", "original\n")
    time.sleep(2)  # longer than HAOP_KEEP
    first.run("copy_former")
    for version in store.bucket.object_versions.all():
        if not version.is_latest:
            version.delete()
    assert [each.name for each in first.lines()] == [present.name]


def test_a_clone_leaves_the_line_and_does_not_end_it(machine, store):
    first, clone = machine().start(), machine("clone")
    shutil.copy(first.home / "offsite.line", clone.home)
    clone.start()
    first.put(f"wal/{segment(2)}.partial", wal(10))
    assert first.fails("copy_wal") == "another cluster writes to the backup history original of the store"
    assert first.tasks.session.is_lost
    before = store.contents(f"{BUCKET}/shop")
    lines = active_lineages(first.start().lines())
    assert [(each.split, len(each.repository.segments)) for each in lines] == [(False, 1), (True, 2)]
    assert [len(each.repository.backups) for each in lines] == [1, 1]
    assert before.items() <= store.contents(f"{BUCKET}/shop").items()


def test_emptied_store_is_refilled_at_the_next_start(machine, store):
    first = machine().start()
    store.bucket.object_versions.delete()
    (line,) = first.start().lines()
    assert (line.name, [each.id for each in line.repository.backups]) == ("original", [FIRST])
    first.assert_wal_is_stored()


def test_idle_clusters_notice_each_other_and_a_dead_key(machine, store):
    old, new = machine().start(), machine("new", HAOP_REHEARSAL="yes")
    new.put("offsite.restored", "")
    new.start()
    assert [each.rehearsal for each in active_lineages(new.lines())] == [False, True]
    new.environment["HAOP_REHEARSAL"] = ""
    (production,) = active_lineages(new.start().lines())
    assert not (new.home / "offsite.rival").exists()

    look = ("hurry", "copy_changes")
    old.run(*look)
    new.run(*look)
    assert [(each.home / "offsite.rival").read_text().split()[1] for each in (old, new)] == [
        production.name,
        "original",
    ]
    assert len(active_lineages(new.lines())) == 2
    assert methods(store, new, *look, *look) == ["GET", "GET"]
    store.fault = 403
    new.run("hurry")
    for _ in range(2):
        new.fails("copy_changes")


def test_overwritten_objects_are_read_as_of_an_earlier_time(machine, store):
    first = machine()
    first.put(f"wal/{segment(2)}.partial", wal(10))
    first.start()
    before = datetime.now(UTC).isoformat()
    time.sleep(1)  # the store's times are whole seconds
    for each in store.bucket.objects.all():
        each.put(Body=b"junk")
    assert "--store-as-of" in first.read("list", code=78)
    first.assert_wal_is_stored("at", before)
    first.age("sound")
    assert "were overwritten" in first.fails("copy_changes")
    assert first.tasks.session.is_lost
    damaged, new = first.start().lines()
    assert (damaged.damaged, new.damaged, new.split) == (True, False, True)
    first.assert_wal_is_stored(line=new.name)


def test_a_locked_store_without_versions_is_read_without_later_objects(machine, store):
    store.locked = True
    first = machine().start(["copy_wal"])
    before = datetime.now(UTC).isoformat()
    time.sleep(1)  # the store's times are whole seconds
    first.tasks.inventory.withdraw(WAL, first.tasks.inventory[WAL].files)
    first.assert_wal_is_stored("at", before)


def test_a_deleted_piece_is_replaced(machine, store):
    first, partial, content = machine(), f"wal/{segment(2)}.partial", wal(1000)
    first.put(partial, content[:200])
    first.put(f"{partial}.gz", "left by a killed backup service")
    first.start(["copy_wal"])
    piece = store.requests[-1][1].partition("?")[0].removeprefix(f"/{BUCKET}/")
    (first.home / f"{partial}.gz").unlink()
    for length in (400, 600, 800):
        first.put(partial, content[:length])
        first.run("copy_wal")
        store.bucket.object_versions.filter(Prefix=piece).delete()
    first.assert_wal_is_stored()


def test_each_reason_for_an_unreadable_store_is_named(machine, store):
    first = machine()
    store.locked = True
    assert first.read("probe") == "kept\n"
    assert first.lines() == []
    first.start()
    assert "add one of its folders" in first.read("list", code=78, HAOP_STORE=BUCKET)
    assert "the bucket other does not exist" in first.read("list", code=78, HAOP_STORE="other/shop")
    assert "keeps no earlier" in first.read("at", "2026-01-01T00:00:00Z", "list", code=78, HAOP_SFTP="a 127.0.0.1 1")
    first.put("../secrets/password", "another")
    assert "OFFSITE_PASSWORD is wrong" in first.read("list", code=78)
    first.put("../secrets/key", "another")
    assert "refuses the key" in first.read("list", code=78)


def test_backblazes_cap_is_not_taken_for_a_wrong_key(machine, store):
    first = machine().start()
    store.denial = lambda method, url: CAP_EXCEEDED if method in {"GET", "HEAD"} and "prefix=" not in url else ""
    assert "has reached a cap; raise it" in first.read("list", code=78)


@pytest.mark.parametrize("is_pruned", [True, False], ids=["pruned meanwhile", "still listed"])
def test_an_object_that_cannot_be_fetched_is_an_error_only_if_it_is_still_listed(
    machine, store, monkeypatch, is_pruned
):
    first = machine()
    first.back_up(SECOND, 2)
    rclone, download, gone = first.start().rclone, Rclone.download, f"backups/{FIRST}.info"
    store.locked = True  # It then lists no versions.

    def download_all_but_one(self, folder, paths, target):
        if is_pruned and gone in paths:
            store.locked = False
            rclone.delete_one(gone)
            store.locked = True
        download(self, folder, [path for path in paths if path != gone], target)

    monkeypatch.setattr(Rclone, "download", download_all_but_one)
    if is_pruned:
        (line,) = parse_lineages(description.describe(rclone, first.folder, first.folder))
        assert [backup.id for backup in line.repository.backups] == [SECOND]
    else:
        with pytest.raises(HaopError, match=f"lists {gone}, and does not give it"):
            description.describe(rclone, first.folder, first.folder)
