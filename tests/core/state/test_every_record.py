"""Takes every declared record through two writers, damage, a full disk, the mirror and the deletion of its cluster."""

import ast
import errno
import os
import re
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import fields, is_dataclass
from enum import Enum
from pathlib import Path
from types import NoneType, SimpleNamespace, UnionType
from typing import Any, get_args, get_origin, get_type_hints

import pytest

import haop
from haop.core.state import declarations, directory, mirror
from haop.core.state.record import Damaged, Deleted, Location, Record
from haop.core.state.records.passwords import HELD_PASSWORDS
from tests.core.state import undeclared

pytestmark = pytest.mark.quick
RECORDS = [each.named("db1") for each in declarations.entries() if isinstance(each, Record)]
SOURCES = {path: path.read_text() for path in Path(haop.__file__).parent.rglob("*.py")}


def for_records(chosen=lambda _: True):
    return pytest.mark.parametrize("record", [*filter(chosen, RECORDS)], ids=lambda record: record.name)


def example(kind, number):
    """A value of a type, with all optional parts. Another number gives another value, of another length."""
    origin, parts = get_origin(kind), get_args(kind)
    if is_dataclass(kind):
        return kind(**{each.name: example(get_type_hints(kind)[each.name], number) for each in fields(kind)})
    if origin is UnionType:
        return example(next(each for each in parts if each is not NoneType), number)
    if origin in {dict, Mapping}:
        return {example(parts[0], number): example(parts[1], number)}
    if origin:
        return (tuple if origin is tuple else list)(example(each, number) for each in parts if each is not ...)
    if issubclass(kind, Enum):
        return [*kind][-1]
    return {str: "ñ" * number, Any: number, bytes: b"\xff" * number, int: number, float: number / 2, bool: True}[kind]


@pytest.fixture
def project(tmp_path, monkeypatch):
    """The folders of a Compose cluster whose state directory has a mirror."""
    monkeypatch.setattr(directory, "ROOT", tmp_path / "clusters")
    monkeypatch.setattr(os, "fsync", lambda _: None)
    found = SimpleNamespace(
        dot_haop=tmp_path / ".haop", records=directory.for_cluster("0123"), mirror=tmp_path / "volume"
    )
    for folder in (found.records, found.mirror):
        (folder / "applied").mkdir(parents=True)
    directory.attach_mirror(found.records, lambda: found.mirror)
    directory.gather(found.dot_haop, found.records)
    return found


@for_records()
def test_two_writers_leave_a_whole_record_that_only_the_right_users_can_read(project, record, caplog):
    values = [example(record.content, number) for number in (1, 900)]

    def write_and_read(value):
        for _ in range(15):
            record.write(project, value)
            assert record.read(project) in values

    with ThreadPoolExecutor() as pool:
        list(pool.map(write_and_read, values))
    assert bool(record.path(project).stat().st_mode & 0o077) is not record.secret
    is_mirrored_at_once = record.durable and record.location is not Location.PROJECT
    assert record.read(project.mirror) == (record.read(project) if is_mirrored_at_once else None)
    assert (undeclared.in_project(project.dot_haop.parent), caplog.messages) == ([], [])


@for_records()
def test_damaged_record_is_refused_with_a_hint_or_counts_as_missing_as_declared(project, record):
    record.write(project, value := example(record.content, 3))
    path = record.path(project)
    of_json = [b"", bytes(4096), b"\xff", b"null", b'"text"', b"[" * 5000, b"[" + path.read_bytes()[:-1]]

    def assert_damaged():
        assert record.read_if_intact(project) is None
        if record.repair:
            with pytest.raises(Damaged, match=re.escape(str(path))) as raised:
                record.read(project)
            assert raised.value.hint == record.repair
        else:
            assert record.read(project) is None

    for damage in {bytes: [], str: [b"\xff"]}.get(record.content, of_json):
        path.write_bytes(damage)
        assert_damaged()
        record.write(project, value)
        assert record.read(project) == value
    path.unlink()
    path.mkdir()
    assert_damaged()


@for_records()
def test_disk_without_room_for_a_new_file_takes_a_reserved_record_and_keeps_any_other(project, record, monkeypatch):
    def open_existing(path, flags, *mode, original=os.open):
        if flags & os.O_CREAT and not os.path.lexists(path):
            raise OSError(errno.ENOSPC, "full")
        return original(path, flags, *mode)

    old, new = (example(record.content, number) for number in (1, 2))
    record.write(project, old)
    with monkeypatch.context() as patched:
        patched.setattr(os, "open", open_existing)
        if record.reserved:
            record.write(project, new)
        else:
            with pytest.raises(OSError, match="full"):
                record.write(project, new)
    assert record.read(project) == (new if record.reserved else old)


@for_records(lambda record: record.location is not Location.PROJECT)
def test_mirror_gets_a_record_and_its_removal(project, record):
    record.write(project, value := example(record.content, 1))
    mirror.for_path(project.records).catch_up()
    assert record.read(project.mirror) == value
    record.remove(project)
    assert [each for each in (project.records, project.dot_haop, project.mirror) if record.exists(each)] == []


@for_records(lambda record: record.deleted is not Deleted.WITH_CONFIGURATION)
def test_record_outlasts_its_state_directory_and_returns_into_the_next_one(project, record):
    record.write(project, value := example(record.content, 1))
    directory.delete(project.records, project.dot_haop)
    assert (record.read(project.dot_haop), project.records.exists()) == (value, False)

    (project.records / "applied").mkdir(parents=True)
    directory.gather(project.dot_haop, project.records)
    assert record.read(project) == value


def test_concurrent_updates_lose_no_change(project):
    def add(role):
        HELD_PASSWORDS.update(project, lambda known: {**(known or {}), role: "password"})

    roles = [f"role{number}" for number in range(60)]
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(add, roles))
    assert HELD_PASSWORDS.read(project).keys() == {*roles}


def test_deletion_of_the_data_removes_what_the_next_cluster_would_take_for_its_own(project):
    for record in RECORDS:
        record.write(project, example(record.content, 1))

    def deleted(occasion):
        before = [record for record in RECORDS if record.exists(project)]
        declarations.delete(project, occasion)
        return {record.name for record in before if not record.exists(project)}

    assert deleted(Deleted.WITH_DATA) == {
        "application-to-start.json", "arriving.json", "guard/kept-pause.json", "losses/ids.json", "losses/open.json",
        "moved.json", "restore-begun.json", "restore-passwords.json",
        "open.json", "replaced.json", "served.json", "service.json", "trends.json", "upgrade-minor.json",
        "upgrade.json", "container.json", "file-backup.json", "file-backup-status.json", "offsite-drill.json",
        "losses/discarded.json", "offsite-drill-downloads.json",
        "container-starts.json", "deployment-begun.json", "deployment-returns.json",
    }  # fmt: skip
    assert deleted(Deleted.WITH_ALL_DATA) == {
        "guard/behind.json", "guard/last", "guard/state.json", "guard/timeline", "restoring",
    }  # fmt: skip


def test_locks_logs_and_spare_files_are_not_mirrored(project):
    for name in ("lock", "guard/acting", "guard/claims/db1", "guard/log", "guard/last.new", "guard/last"):
        (project.records / name).parent.mkdir(exist_ok=True)
        (project.records / name).write_text("db1")
    mirror.for_path(project.records).catch_up()
    assert {path.name for path in project.mirror.rglob("*") if path.is_file()} == {"gathered", "last"}


def test_undeclared_files_are_found(project):
    planted = [project.dot_haop / "notes.new", project.dot_haop / "secrets/token", project.records / "guard/other.json"]
    planted.append(project.records / "hosts.json")  # it is declared for `.haop`
    for path in planted:
        path.parent.mkdir(exist_ok=True)
        path.touch()
    assert undeclared.in_project(project.dot_haop.parent) == planted


def test_each_declaration_in_the_source_is_found_and_has_a_path_of_its_own():
    of_projects = (text for path, text in SOURCES.items() if path.parent != Path(haop.__file__).with_name("machine"))
    trees = (ast.parse(text) for text in of_projects if "about=" in text and "haop.core.state.record" in text)
    calls = (node for tree in trees for node in ast.walk(tree) if isinstance(node, ast.Call))
    names = [call.args[0].value for call in calls if ast.unparse(call.func) in {"Entry", "Record"}]
    assert sorted(names) == sorted({entry.name for entry in declarations.entries()})


def test_only_the_package_state_builds_paths_of_stored_state():
    builds = re.compile(r"\b(records|dot_haop|state_directory|DOT_HAOP) / |\{DOT_HAOP\}/\w")
    outside = {
        path: text for path, text in SOURCES.items() if not re.search("/haop/(core/state|migration)/", str(path))
    }
    assert [(path.name, line) for path in outside for line in outside[path].splitlines() if builds.search(line)] == []
