"""Records survive a power cut, and what a cut has left in a file hides nothing else."""

import os
from dataclasses import dataclass
from pathlib import Path

import pytest

from haop.core.operations import render
from haop.core.runtimes.local import logs
from haop.core.state import event_log
from haop.core.state.record import Record
from haop.core.state.records.operations import EVENTS
from haop.system import state_file
from tests import support


@dataclass
class Step:
    number: int


@pytest.fixture
def flushed(monkeypatch):
    """What a cut would leave, by inode: the content of each file and the names in each folder, as last flushed."""
    found = {}

    def fsync(descriptor):
        path = Path(f"/proc/self/fd/{descriptor}")
        is_folder = path.is_dir()
        found[path.stat().st_ino] = (
            {e.name: e.lstat().st_ino for e in path.iterdir()} if is_folder else path.read_bytes()
        )

    monkeypatch.setattr(os, "fsync", fsync)
    return found


def after_cut(flushed, base, path):
    found = flushed.get(base.stat().st_ino)
    for name in path.relative_to(base).parts:
        found = flushed.get((found or {}).get(name))
    return found


def event(action):
    return {"at": "2026-01-31T12:00:00+00:00", "action": action}


@pytest.mark.parametrize("write", [state_file.replace, state_file.write])
@pytest.mark.parametrize("folder_by", ["the write", "a reservation", "a write that is not durable"])
def test_a_record_in_new_folders_is_durable(tmp_path, flushed, write, folder_by):
    path = tmp_path / "a/b/record"
    if folder_by == "a reservation":
        state_file.reserve(path)
    elif folder_by != "the write":
        write(path, "old", durable=False)
    write(path, "new")
    assert after_cut(flushed, tmp_path, path) == b"new"


def test_a_removed_record_stays_removed_and_nothing_is_flushed_needlessly(tmp_path, flushed):
    record = Record("step.json", Step, about="", reserved=True)
    record.write(tmp_path, Step(1))
    record.write(tmp_path, None)
    assert after_cut(flushed, tmp_path, record.path(tmp_path)) is None
    flushed.clear()
    record.write(tmp_path, None)
    state_file.replace(tmp_path / "cache", "", durable=False)
    assert flushed == {}


def test_events_are_durable_also_across_rotations(tmp_path, flushed, monkeypatch):
    monkeypatch.setattr(event_log, "LIMIT", 100)
    for number in range(7):
        event_log.append(tmp_path / "state", event(f"failover {number}"))
        for path in (tmp_path / "state").iterdir():
            assert after_cut(flushed, tmp_path, path) == path.read_bytes()


def test_a_new_project_is_durable(folder, flushed, haop):
    assert haop("init", "shop", "--runtime", "compose", "--postgres", "17").code == 0
    for name in ("haop.toml", ".env", ".haop/tls/ca.key", ".haop/tls/ca.crt"):
        assert after_cut(flushed, folder, path := folder / "shop" / name) == path.read_bytes(), name


@pytest.mark.parametrize("rest", [bytes(300), b'{"at": "20', b'{"at": "20' + bytes(300)], ids=len)
def test_the_first_event_after_a_cut_is_shown(tmp_path, rest):
    (tmp_path / EVENTS.name).write_bytes(bytes(9) + b'{"at": "2026-01-31T12:00:00+00:00", "action": "one"}\n' + rest)
    event_log.append(tmp_path, event("two"))
    assert [each["action"] for each in event_log.oldest_first(tmp_path)] == ["one", "two"]
    assert [each["action"] for each in event_log.newest_first(tmp_path)] == ["two", "one"]


@pytest.mark.parametrize("zeros", [1, 300, 3 * 2**20])
def test_a_local_log_goes_on_after_nul_bytes(folder, zeros):
    owner = support.make_project(folder / "shop").runtime.run_as
    line = b"2026-01-31 12:00:00.000 UTC [7] LOG:  "
    (folder / "db1").mkdir()
    (folder / "db1/log").write_bytes(line + b"cut sh" + bytes(zeros) + line + b"after\n" + bytes(zeros))
    assert [e.message for e in logs.merged(folder, ["db1"], owner, follow=False, since=None)] == ["cut sh", "after"]
    assert [each.message for each in logs.newest_first(folder, "db1", owner)] == ["after", "cut sh"]


@pytest.mark.parametrize("left", [b"", bytes(300)], ids=len)
def test_a_rendered_file_that_a_cut_has_emptied_is_written_again(folder, left):
    cluster = support.make_project(folder / "shop")
    (path := cluster.project.stack / "node.sh").write_bytes(left)
    render.refresh(cluster)
    assert path.read_text() == cluster.stack()["node.sh"]


def test_a_file_that_one_rendering_leaves_out_does_not_count_as_edited(folder):
    """As the guard's build files, while its image cannot be built after an update of haop."""
    project = support.make_project(folder / "shop").project
    render.write(project, {"guard/requirements.txt": "apprise==1\n"})
    render.write(project, {"compose.txt": "without the guard\n"})

    render.write(project, {"guard/requirements.txt": "apprise==2\n"})

    assert (project.stack / "guard/requirements.txt").read_text() == "apprise==2\n"
