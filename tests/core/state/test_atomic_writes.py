"""Atomic writes with several writers, a suspended writer, and a killed one."""

import os
from concurrent.futures import ThreadPoolExecutor

import pytest

from haop.system import state_file

pytestmark = [pytest.mark.quick, pytest.mark.parametrize("write", [state_file.replace, state_file.write])]


def test_concurrent_writers_all_succeed_and_readers_see_whole_contents(tmp_path, write):
    path, contents = tmp_path / "record.json", ["a" * 10, "b" * 3000, "c" * 20_000]

    def loop(content):
        for _ in range(300):
            write(path, content, durable=False)
            assert path.read_text() in contents

    with ThreadPoolExecutor() as pool:
        list(pool.map(loop, contents))
    assert {each.name for each in tmp_path.iterdir()} - {"record.new"} == {"record.json"}


def test_suspended_writer_neither_blocks_another_nor_loses_its_own_content(tmp_path, write, monkeypatch):
    path, seen = tmp_path / "record.json", []

    def overtake(_descriptor):
        monkeypatch.undo()
        write(path, "second")
        state_file.reserve(path)
        seen.append(path.read_text())

    monkeypatch.setattr(os, "fsync", overtake)
    write(path, "first")
    assert (seen, path.read_text()) == (["second"], "first")


def test_next_write_removes_the_temporary_file_of_a_killed_writer(tmp_path, write, monkeypatch):
    path, left = tmp_path / "record.json", []
    monkeypatch.setattr(os, "fsync", lambda _: left.extend(tmp_path.iterdir()))
    write(path, "old")
    left[0].write_text("half of a password")
    write(path, "new")
    assert [each.read_bytes() for each in tmp_path.iterdir() if not state_file.is_blank(each)] == [b"new"]
