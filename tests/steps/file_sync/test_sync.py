"""Rounds of the follower's copy between two folders, with the source's real rsync daemon."""

import mmap
import os
import random
import shutil
import stat
import struct
import subprocess
import sys
import time
from dataclasses import replace
from unittest.mock import Mock

import pytest

from haop.model.application_report import Obstacle
from haop.steps.file_sync import rsync, sync_status
from haop.steps.file_sync.mount_sync import MountSync
from haop.steps.file_sync.protocol import InheritedFiles
from tests.steps.file_sync.folders import (
    DAY,
    MARKS,
    OWN_LINES,
    THEIR_LINES,
    Folders,
    before_fetch_of,
    contents,
    mounted,
    rights,
    write,
)

pytestmark = MARKS


@pytest.fixture
def pair(tmp_path):
    return Folders(tmp_path)


def test_any_name_is_copied_replaced_and_deleted(pair):
    names = ["#a", ";a", "-a", " a ", "a\nb", "a|b|", "ñ", "\udcff", "a\\#012", "*", "[a]\\/b", "a -> b", "%n", "a\r"]
    write(pair.source, dict.fromkeys([*names, "rest"], "1"))
    assert pair.complete().files == len(names) + 1
    write(pair.source, dict.fromkeys(names, "2"))
    pair.complete()
    assert contents(pair.follower) == contents(pair.source)
    for name in names:
        (pair.source / name).unlink()
    sync_status.acknowledge(pair.folder, pair.complete().held)
    assert pair.complete().edited == ()
    assert contents(pair.follower) == {"rest": "1"}
    assert pair.kept() == sorted((name, text) for name in names for text in "12")
    pair.store.expire(time.time() + 6.9 * DAY)
    assert len(pair.kept()) == 2 * len(names)
    pair.store.expire(time.time() + 7.1 * DAY)
    assert pair.kept() == []


def test_owners_and_modes_are_kept_but_no_privileges(pair):
    write(pair.source, {"run": "x", "compose.yaml": THEIR_LINES, "data/uploads/a": "x"})
    for name, mode in {"run": 0o6750, "compose.yaml": 0o640, "data/uploads/a": 0o600, "data/uploads": 0o2770}.items():
        os.chown(pair.source / name, 1001, 1002)
        (pair.source / name).chmod(mode)
    os.setxattr(pair.source / "run", "security.capability", bytes.fromhex("0100000280" + "00" * 15))
    os.mkfifo(pair.source / "pipe")
    os.mknod(pair.source / "null", stat.S_IFCHR, os.makedev(1, 3))
    pair.follower.chmod(0o710)
    pair.complete()
    assert {name: rights(pair.follower / name) for name in [*contents(pair.follower), "data/uploads", "."]} == {
        ".": (0, 0, 0o710),
        "run": (2001, 2002, 0o750),
        "compose.yaml": (2001, 2002, 0o640),
        "data/uploads": (1001, 1002, 0o2770),
        "data/uploads/a": (1001, 1002, 0o600),
    }
    assert "security.capability" not in os.listxattr(pair.follower / "run")


def test_extended_attributes_of_users_are_copied_also_if_nothing_else_changes(pair):
    write(pair.source, {"data/uploads/a": "x"})
    theirs, own = pair.source / "data/uploads/a", pair.follower / "data/uploads/a"
    os.setxattr(theirs, "trusted.overlay.opaque", b"y")
    for value in (b"short", b"long" * 50, b"more" * 50):  # rsync abbreviates long values
        os.setxattr(theirs, "user.origin", value)
        assert pair.complete().edited == ()
        assert {name: os.getxattr(own, name) for name in os.listxattr(own)} == {"user.origin": value}
    assert pair.kept() == []


def test_the_operators_compose_folder_gets_the_mode_that_protects_its_files(pair):
    write(pair.source, {".env": "secret"})
    os.chown(pair.source, 33, 33)
    pair.source.chmod(0o550)
    os.chown(pair.follower, 2001, 2002)
    pair.complete()
    assert rights(pair.follower) == (2001, 33, 0o750)


def test_the_database_and_what_either_machine_excludes_are_left_alone(pair):
    names = ("postgres/base", "a.log", "data/uploads/tmp/a", "rest", "data/uploads/rest")
    write(pair.source, dict.fromkeys(names, "first"))
    write(pair.follower, dict.fromkeys(names[:3], "second"), age=DAY)
    assert pair.complete(exclude=["./*.log"], hidden=["./data/uploads/tmp"]).edited == ()
    assert contents(pair.follower) == dict.fromkeys(names, "first") | dict.fromkeys(names[:3], "second")


def test_no_link_is_followed_on_either_machine(pair):
    write(outside := pair.folder / "outside", {"uploads/secret": "x"})
    write(pair.source, {"media/a": "1", "data/uploads/a": "1"})
    (pair.source / "out").symlink_to(outside)
    (pair.follower / "media").symlink_to(outside)
    assert pair.complete().edited == ("./media",)
    assert contents(pair.follower)["out"] == f"-> {outside}"
    (pair.source / "out").unlink()
    write(pair.source, {"out/uploads/secret": "other", "out/a.yaml": "other"})
    pair.complete()
    shutil.rmtree(pair.source / "data")
    (pair.source / "data").symlink_to(outside)
    assert "symbolic link" in pair.copy().problem
    assert contents(outside) == {"uploads/secret": "x"}
    assert contents(pair.follower / "data") == {"uploads/a": "1"}


def test_the_daemon_takes_no_file_and_hides_the_database(pair):
    write(pair.source, {"postgres/base": "x", "a": "1"})
    with pair.daemon(mounted(pair.source, ())) as url:
        subprocess.run(("rsync", "-a", f"{url}/0/", pair.follower), check=True)
        sent = subprocess.run(("rsync", pair.follower / "a", f"{url}/0/b"), check=False, capture_output=True)
    assert b"read only" in sent.stderr
    assert contents(pair.follower) == {"a": "1"}


@pytest.mark.parametrize("is_missing", [False, True])
def test_an_emptied_place_empties_nothing(pair, is_missing):
    write(pair.source, {"a": "1", "data/uploads/b/c": "1"})
    pair.complete()
    shutil.rmtree(pair.source / ("data" if is_missing else "data/uploads/b"))
    assert pair.complete().emptied == ("./data/uploads",)
    assert contents(pair.follower) == {"a": "1", "data/uploads/b/c": "1"}


def test_edits_stay_and_are_named_until_they_are_deleted(pair):
    write(pair.source, {".env": "1", "gone": "1", "both": "1"}, age=DAY)
    pair.complete()
    write(pair.follower, {".env": "mine", "gone": "mine", "new/a": "mine", "both": "2"}, age=60)
    write(pair.source, {".env": "2", "both": "2", "new": "2"})
    (pair.source / "gone").unlink()
    assert sorted(pair.complete().edited) == ["./.env", "./gone", "./new/a"]
    assert contents(pair.follower) == {".env": "mine", "gone": "mine", "new/a": "mine", "both": "2"}
    for name in (".env", "gone", "new/a"):
        (pair.follower / name).unlink()
    assert pair.complete().edited == ()
    assert contents(pair.follower) == contents(pair.source)


def test_haops_lines_stay_this_machines_and_are_no_edit(pair):
    file, newer = pair.follower / "compose.yaml", OWN_LINES.replace("second", "upgraded")
    write(pair.source, {"compose.yaml": "a: 1\n" + THEIR_LINES})
    pair.complete()
    assert file.read_text() == "a: 1\n" + OWN_LINES
    file.write_text("a: 1\n" + newer)
    before = file.stat().st_ctime_ns
    assert (pair.complete().edited, file.stat().st_ctime_ns, pair.kept()) == ((), before, [])
    write(pair.source, {"compose.yaml": "a: 2"})  # a deployment has dropped the lines there
    assert (pair.complete().edited, file.read_text()) == ((), "a: 2\n" + newer)
    file.write_text("a: mine\n" + newer)
    assert (pair.complete().edited, file.read_text()) == (("./compose.yaml",), "a: mine\n" + newer)


def test_the_first_round_over_a_manual_copy_loses_nothing(pair):
    write(pair.source, {"stale": "new", "edited": "old", "same": "1", "compose.yaml": "a: 1\n" + THEIR_LINES}, age=DAY)
    write(pair.follower, {"stale": "old"}, age=2 * DAY)
    write(pair.follower, {"edited": "new", "same": "1", "compose.yaml": "a: 1\n" + OWN_LINES})
    assert pair.complete().edited == ("./edited",)
    assert (contents(pair.follower)["stale"], pair.kept("set-aside")) == ("new", [("stale", "old")])


def test_files_only_on_the_returning_machine_are_kept(pair):
    old, new = pair.follower / "data/uploads", pair.source / "data/uploads"
    write(old, {"deleted": "shared", "changed": "shared"})
    write(pair.follower, {".env": "first"})
    hidden = {each.name: each.hidden for each in mounted(pair.source, ())}
    inherited = InheritedFiles(term=0, until=time.time(), edited=("./.env",), edited_count=1, hidden=hidden)
    time.sleep(0.05)  # the kernel's times of files are coarse
    write(old, {"last upload": "only here", "index": "only here"})
    write(new, {"changed": "later", "index": "shared"}, age=60)
    write(pair.source, {".env": "second"}, age=-60)
    state = pair.complete(inherited=inherited)
    assert state.edited == ("./.env", "./data/uploads/last upload")
    assert contents(old) == {"changed": "later", "index": "shared", "last upload": "only here"}
    pair.store.expire(time.time() + 365 * DAY)
    assert pair.kept("set-aside") == [("data/uploads/index", "only here")]


def test_files_of_a_killed_round_are_no_edits(pair, monkeypatch):
    write(pair.source, {"a": "1"}, age=DAY)
    pair.complete()
    write(pair.source, {"a": "22", "b": "22"})
    with monkeypatch.context() as patch:
        patch.setattr(MountSync, "_finish", lambda *_: None)
        patch.setattr(rsync.Client, "unstage", lambda *_: sys.exit())
        with pytest.raises(SystemExit):
            pair.copy()
    write(pair.follower, {".haop-partial/.c.123456": "half"})
    write(pair.source, {"a": "333", "b": "333"})
    assert pair.complete().edited == ()
    assert contents(pair.follower) == contents(pair.source)


def test_a_large_file_that_changes_all_the_time_is_kept_once_a_day(pair, monkeypatch):
    monkeypatch.setattr("haop.steps.file_sync.store._today", lambda: 1)
    for letter in "abc":
        write(pair.source, {"log": letter * 10 * 2**20})
        pair.complete()
    assert [text[0] for _, text in pair.kept()] == ["a"]
    write(pair.source, {"log": "begun anew"})
    pair.complete()
    assert [text[0] for _, text in pair.kept()] == ["a", "c"]


def test_a_file_without_room_does_not_keep_the_others_out(pair):
    subprocess.run(("mount", "-t", "tmpfs", "-o", "size=4m", "tmpfs", pair.follower), check=True)
    try:
        write(pair.source, {"dump": "x" * 7 * 2**19, "upload": "1"})
        state = pair.copy()
        assert (state.obstacle, state.copied_at, contents(pair.follower)) == (Obstacle.DISK, None, {"upload": "1"})
    finally:
        subprocess.run(("umount", pair.follower), check=True)


@pytest.mark.parametrize("seed", range(2))
def test_files_folders_and_links_replace_each_other(pair, seed, monkeypatch):
    monkeypatch.setattr("haop.steps.file_sync.mount_sync._BATCH_FILES", 100 if seed % 2 else 3)
    choose, versions = random.Random(seed), set()
    write(pair.source, {"rest": ""})
    for step in range(6):
        for _ in range(8):
            path = pair.source
            for name in choose.choices(("a", "b", "c.yml"), k=choose.randint(1, 3)):
                path.mkdir(exist_ok=True)
                if (path := path / name).is_symlink() or path.is_file():
                    path.unlink()
            shutil.rmtree(path, ignore_errors=True)
            match choose.choice(("file", "file", "link", "folder", "nothing")):
                case "file":
                    path.write_text(str(step))
                case "link":
                    path.symlink_to(choose.choice(("a", "..", "../b")))
                case "folder":
                    path.mkdir()
        assert pair.complete().edited == ()
        assert contents(pair.follower) == contents(pair.source)
        versions |= contents(pair.source).items()
    assert versions == {*pair.kept(), *contents(pair.follower).items()}


def test_edits_during_a_long_transfer_stay(pair, monkeypatch):
    write(pair.source, {"early": "1", "late": "1", "gone": "1"}, age=DAY)
    pair.complete()
    write(pair.source, {"early": "2", "dump": "2" * 100, "late": "2" * 200}, age=60)
    (pair.source / "gone").unlink()
    edits = dict.fromkeys(("early", "gone", "late"), "mine")
    monkeypatch.setattr("haop.steps.file_sync.mount_sync._BATCH_BYTES", 50)
    before_fetch_of(monkeypatch, "dump", lambda: write(pair.follower, edits))
    pair.complete()
    assert sorted(pair.complete().edited) == ["./early", "./gone", "./late"]
    assert contents(pair.follower) == edits | {"dump": "2" * 100}


def test_failed_rounds_do_not_keep_a_deleted_file_again(pair, monkeypatch):
    write(pair.source, {"old": "1"})
    pair.complete()
    (pair.source / "old").rename(pair.source / "new")
    with monkeypatch.context() as patch:
        before_fetch_of(patch, "new", (pair.folder / "missing").read_text)
        assert pair.copy().obstacle is Obstacle.OTHER
    pair.complete()
    assert pair.kept() == [("old", "1")]


def test_a_folder_that_vanishes_during_a_round_is_no_failure(pair, monkeypatch):
    write(pair.source, {"tmp/a/b/c": "1", "tmp/a/d": "1", "tmp/a/e.yml": "1", "upload": "1"})
    before_fetch_of(monkeypatch, "upload", lambda: shutil.rmtree(pair.source / "tmp/a"))
    pair.complete()
    assert contents(pair.follower)["upload"] == "1"
    assert pair.complete().edited == ()
    assert contents(pair.follower) == {"upload": "1"}


def test_an_upload_with_haops_lines_is_not_changed(pair):
    write(pair.source, {"data/uploads/compose.yaml": "a: 1\n" + THEIR_LINES})
    pair.complete()
    assert contents(pair.follower) == contents(pair.source)


def test_the_copy_grows_old_while_the_sources_compose_folder_is_gone(pair):
    write(pair.source, {"a": "1", "data/uploads/b": "1"})
    before = pair.complete()
    pair.source.rename(pair.folder / "renamed")
    state = pair.copy()
    assert (state.obstacle, state.copied_at) == (Obstacle.OTHER, before.copied_at)
    assert contents(pair.follower) == {"a": "1", "data/uploads/b": "1"}


def test_the_copy_grows_old_while_the_followers_compose_folder_is_gone(pair):
    write(pair.source, {"compose.yaml": THEIR_LINES, "words": "1"})
    pair.complete()
    pair.follower.rename(pair.folder / "renamed")
    (pair.follower / "words").mkdir(parents=True)
    assert "after a rename" in pair.copy().problem
    write(pair.follower, {"shop-ha/haop.toml": ""})
    pair.complete(exclude=["./shop-ha"])
    assert contents(pair.follower) == {"compose.yaml": OWN_LINES, "words": "1", "shop-ha/haop.toml": ""}


def test_the_followers_link_to_another_disk_is_no_old_copy(pair):
    write(pair.source, {"media/a": "1"})
    (pair.follower / "media").symlink_to("../disk")
    os.utime(pair.follower / "media", (DAY, DAY), follow_symlinks=False)
    assert pair.complete().edited == ("./media",)


def test_a_folder_around_a_place_stays_if_the_source_has_a_link_there(pair):
    write(pair.source, {"a": "1", "data/b": "1", "data/uploads/c": "1"})
    pair.complete()
    (pair.source / "data").rename(pair.folder / "disk")
    (pair.source / "data").symlink_to("../disk")
    assert pair.complete(hidden=["./data/uploads"]).edited == ()
    assert contents(pair.follower / "data") == {"b": "1", "uploads/c": "1"}


def test_a_folder_with_an_excluded_file_stays_if_the_source_has_a_file_there(pair):
    write(pair.source, {"logs": "1"})
    write(pair.follower, {"logs/a.log": "mine"})
    assert pair.complete(exclude=["./logs/*.log"]).edited == ("./logs",)


@pytest.mark.parametrize("excluded", ["./data/uploads", "./data/uploads/old"])
def test_uncopied_files_stay_on_the_returning_machine(pair, excluded):
    write(pair.source, {"data/uploads/old": "only here"})
    history = pair.exchange_roles(exclude=[excluded])
    write(pair.source, {"data/uploads/new": "1"})
    assert pair.complete(inherited=history).edited == ("./data/uploads/old",)


def test_a_folder_that_was_moved_in_after_the_last_round_stays(pair):
    write(pair.source, {"data/uploads/a": "1", "data/uploads/deleted/a": "1"})
    write(pair.folder, {"album/2020/photo": "only here"})
    history = pair.exchange_roles()
    (pair.folder / "album").rename(pair.follower / "data/uploads/album")
    shutil.rmtree(pair.source / "data/uploads/deleted")
    assert pair.complete(inherited=history).edited == ("./data/uploads/album/2020/photo",)


def test_the_last_upload_gives_way_when_the_new_source_uses_its_name(pair):
    write(pair.source, {"data/uploads/41": "shared"})
    history = pair.exchange_roles()
    write(pair.follower, {"data/uploads/42": "of a lost commit"})
    pair.complete(inherited=history)
    assert pair.complete(inherited=history).edited == ("./data/uploads/42",)
    write(pair.source, {"data/uploads/42": "new"})
    assert pair.complete(inherited=history).edited == ()
    assert contents(pair.follower) == contents(pair.source)
    assert pair.kept("set-aside") == [("data/uploads/42", "of a lost commit")]


def test_a_new_relation_may_have_the_term_of_an_earlier_one(pair):
    write(pair.source, {"data/uploads/index": "1"})
    pair.complete(inherited=pair.exchange_roles())
    pair.source, pair.follower = pair.follower, pair.source
    write(pair.source, {"data/uploads/index": "22"})
    history = pair.exchange_roles()
    write(pair.source, {"data/uploads/index": "333"})
    assert pair.complete(inherited=history).edited == ()


@pytest.mark.parametrize("is_list_whole", [True, False], ids=["this version", "a source of 0.4.0"])
def test_every_file_that_the_other_machine_had_edited_survives_on_the_returning_machine(pair, is_list_whole):
    settings, uploads = [f"{n}.conf" for n in range(60)], [f"data/uploads/{n}\udcff" for n in range(5)]
    write(pair.source, dict.fromkeys(settings + uploads, "first"), age=DAY)
    pair.complete()
    write(pair.follower, dict.fromkeys(settings + uploads, "second"))
    history = pair.exchange_roles()
    if not is_list_whole:
        history = replace(history, edited=history.edited[:50], edited_count=None)
    pair.complete(inherited=history)
    assert contents(pair.follower) == dict.fromkeys(settings, "first") | dict.fromkeys(uploads, "second")
    assert pair.kept("set-aside") == [(name, "first") for name in uploads]


@pytest.mark.parametrize("when", [{"is_last": True}, {"later": 600}], ids=["the last round", "some minutes later"])
def test_a_second_write_to_a_mapped_page_arrives(pair, monkeypatch, when):
    monkeypatch.setattr("haop.steps.file_sync.checksums._SMALL_BYTES", 0)
    write(pair.source, {"index": "0"})
    with (pair.source / "index").open("r+b") as file, mmap.mmap(file.fileno(), 0) as page:
        page[:] = b"1"
        before = os.fstat(file.fileno())
        pair.complete()
        page[:] = b"2"
    os.utime(pair.source / "index", ns=(before.st_atime_ns, before.st_mtime_ns))  # the round's flush may renew it
    assert pair.complete(**when).edited == ()
    assert (contents(pair.follower), pair.kept()) == ({"index": "2"}, [("index", "1")])


def test_the_last_round_finds_a_change_whose_time_was_set_back(pair):
    for text in "12":
        write(pair.source, {"version": text})
        os.utime(pair.source / "version", (DAY, DAY))
        pair.complete(is_last=True)
    assert contents(pair.follower) == {"version": "2"}


def test_a_change_whose_time_was_set_back_arrives_within_a_day(pair):
    for text in "12":
        write(pair.source, {"version": text})
        os.utime(pair.source / "version", (DAY, DAY))
        pair.complete()
    for later in range(3000, DAY + 6000, 3000):
        pair.complete(later=later)
    assert (contents(pair.follower), pair.kept()) == ({"version": "2"}, [("version", "1")])


def test_the_time_limit_of_checksums_grows_with_the_files(pair, monkeypatch):
    monkeypatch.setattr(rsync.programs, "watch", watch := Mock())
    rsync.Client("", [], pair.folder).compare_checksums([rsync.Entry("video", ">f", 100 * 2**30, "")], pair.follower)
    assert [each for each in watch.call_args.args[0] if each.startswith("--timeout")][-1] == "--timeout=102520"


def test_the_mask_of_an_acl_does_not_become_the_right_of_the_group(pair):
    owner, named_user, group, mask, others = (1, 6, -1), (2, 6, 33), (4, 4, -1), (16, 6, -1), (32, 0, -1)
    acl = struct.pack("<I" + "HHi" * 5, 2, *owner, *named_user, *group, *mask, *others)
    write(pair.source, {"data/uploads/a": "1"})
    os.setxattr(pair.source / "data/uploads/a", "system.posix_acl_access", acl)
    pair.complete()
    assert os.getxattr(pair.follower / "data/uploads/a", "system.posix_acl_access") == acl


def test_a_sparse_file_needs_only_the_room_of_its_data(pair):
    subprocess.run(("mount", "-t", "tmpfs", "-o", "size=8m", "tmpfs", pair.follower), check=True)
    try:
        for text in "12":
            write(pair.source, {"data.mdb": text})
            os.truncate(pair.source / "data.mdb", 2**24)
            pair.complete()
            assert (pair.follower / "data.mdb").read_bytes() == (pair.source / "data.mdb").read_bytes()
        write(pair.source, {"dump": "x" * 2**24})
        assert pair.copy().obstacle is Obstacle.DISK
        assert {each.name for each in pair.follower.iterdir()} == {"data", "data.mdb"}
    finally:
        subprocess.run(("umount", pair.follower), check=True)
