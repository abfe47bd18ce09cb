"""The mirror of a cluster's home, and the refill from it, on plain folders."""

import errno
import os
import shutil
import subprocess
import sys
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from haop.core.engines import discarded_wal
from haop.core.project import applied
from haop.core.state import directory, mirror
from haop.core.state.record import Record
from haop.core.state.records import pairing
from haop.core.state.records.failover import LAST_PRIMARY, PAUSE, Pause
from haop.core.state.records.pairing import LINK_FOLDER
from haop.guard.failed_services import has_its_role
from haop.guard.other_machine import OtherMachine
from haop.system.files import shipped

pytestmark = [pytest.mark.quick, pytest.mark.skipif(sys.platform != "linux", reason="only Linux has homes")]


def shell(home, commands):
    script = (shipped("templates") / "common" / "home.sh").read_text() + commands
    variables = {"PATH": os.environ["PATH"], "HAOP_HOME": str(home), "HAOP_MIRRORS": str(home.parents[1] / "volume")}
    return subprocess.run(("sh", "-euc", script), env=variables, check=False).returncode


@pytest.fixture
def home(tmp_path, monkeypatch):
    monkeypatch.setattr(mirror, "_REMOVAL_SECONDS", 0)
    home = tmp_path / "homes" / "0123"
    for folder in (home / "applied", tmp_path / "volume" / "0123" / "applied"):
        folder.mkdir(parents=True)
    directory.attach_mirror(home, lambda: tmp_path / "volume" / "0123")
    return home


def mirrored(home):
    return applied.read_folder(home.parents[1] / "volume" / home.name)


def test_a_lost_home_gets_back_what_was_written_last_and_nothing_that_was_removed(home):
    for primary in ("db1", "db2"):
        replace(LAST_PRIMARY, secret=True).write(home, primary)
    PAUSE.write(home, Pause(why="a test", actor="", at=""))
    PAUSE.remove(home)
    pairing.write(home, own := pairing.Pairing(stage=pairing.Stage.YIELDED, peer="b", term=3))
    shutil.rmtree(home)
    (home / "link").mkdir(parents=True)  # as Docker does for a mount

    assert shell(home, "await_commands -n; refill_home") == 0
    assert (applied.read_folder(home / "guard"), pairing.read(home)) == ({"last": b"db2"}, own)
    assert [(home / name).stat().st_mode & 0o777 for name in (".", "link", "guard/last")] == [0o700, 0o700, 0o600]


def test_the_removal_of_a_record_is_followed_but_not_that_of_the_home(home):
    for name in ("a", "b"):
        (home / name).write_text(name)
    (home / "link").symlink_to(home / "a")
    with mirror.for_path(home).in_use():
        (home / "a").unlink()
    assert mirrored(home) == {"b": b"b"}
    with mirror.for_path(home).in_use():
        shutil.rmtree(home)
        assert shell(home, "await_commands -n") == 1
    assert mirrored(home) == {"b": b"b"}


def test_a_command_does_not_wait_at_its_end_for_the_folder_of_its_locks(home, monkeypatch):
    monkeypatch.setattr(mirror, "time", clock := Mock())
    (home / "guard/claims").mkdir(parents=True)
    with mirror.for_path(home).in_use():
        (home / "guard/claims").rmdir()
    clock.sleep.assert_not_called()


def test_a_mirror_on_a_full_disk_lacks_a_record_rather_than_keep_an_old_one(home, monkeypatch):
    def fail(*_):
        raise OSError(errno.ENOSPC, "full")

    Record("behind.json", str, about="").write(home, "db2 has everything")
    monkeypatch.setattr(shutil, "copyfileobj", fail)
    Record("behind.json", str, about="").write(home, "db2 is behind")
    assert mirrored(home) == {}
    with pytest.raises(OSError, match="full"):
        mirror.copy(home / "behind.json")


def test_a_slow_copy_does_not_replace_a_newer_record(home, monkeypatch):
    def overtaken(old, new):
        monkeypatch.undo()
        new.write(old.read())
        Record("last", str, about="").write(home, "db2")

    (home / "last").write_text("db1")
    monkeypatch.setattr(shutil, "copyfileobj", overtaken)
    mirror.for_path(home).catch_up()
    assert mirrored(home) == {"last": b"db2"}


def test_a_guard_that_has_lost_its_relation_does_not_act_but_one_whose_relation_has_ended_does(home):
    project = SimpleNamespace(records=home, spec=SimpleNamespace(follows=False, has_link=True))
    LINK_FOLDER.path(home).mkdir()
    assert "is missing" in OtherMachine(project).why_wait()
    assert not has_its_role(project)
    LINK_FOLDER.remove(home)
    assert (OtherMachine(project).why_wait(), has_its_role(project)) == (None, True)


def test_a_mirror_that_cannot_be_opened_is_not_tried_in_each_round(home):
    find = Mock(side_effect=OSError("hidden"))
    closed = mirror.Mirror(home, find, marker="applied", is_ignored=Mock(), is_volatile=Mock())
    for _ in range(10):
        closed.catch_up()
    assert find.call_count == 2


def test_old_wal_leaves_the_servers_room(home, monkeypatch):
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=2**29))
    (home / "segment").write_bytes(bytes(2**21))
    (home / "last").write_text("db1")
    mirror.for_path(home).catch_up()
    assert [*mirrored(home)] == ["last"]


def test_saved_wal_is_in_the_mirror_before_the_node_loses_it(home):
    name, seen = "1-0_1000000-0_1000100-20260101T000000Z", {}

    def collect(_node, into):
        (into / name).mkdir(parents=True)
        (into / name / "segment").write_text("commits")
        return [name]

    project = SimpleNamespace(records=home, spec=SimpleNamespace(nodes=[SimpleNamespace(name="db1")]))
    discarded_wal.collect(project, SimpleNamespace(collect=collect, discard=lambda *_: seen.update(mirrored(home))))
    assert seen[f"salvage/db1-{name}/segment"] == b"commits"
