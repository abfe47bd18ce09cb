"""The copies of haop from which guards run: when one is made, used again and removed."""

import logging
import os
import shutil
import subprocess
from importlib import metadata
from pathlib import Path
from types import SimpleNamespace

import pytest

from haop.errors import HaopError
from haop.guard import own_copy, process
from haop.system import package
from haop.system.waiting import wait_until
from tests import support

_WHERE = "import haop, psycopg, apprise; print(haop.__file__, psycopg.__file__, apprise.__file__, flush=True); input()"


@pytest.fixture
def copies(tmp_path):
    return tmp_path / "copies"


def obtained(copies):
    """Return a copy that nobody holds."""
    copy, lock = own_copy.obtain(copies)
    os.close(lock)
    return copy


def test_copy_is_used_again_and_stays_as_long_as_a_process_runs_from_it(copies, monkeypatch):
    first = obtained(copies)
    assert obtained(copies) == first
    assert first.parent.stat().st_mode & 0o777 == 0o700
    argv = (first / "bin/python", "-P", "-c", _WHERE)
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env={}) as child:
        assert [Path(file).is_relative_to(first) for file in child.stdout.readline().split()] == [True] * 3
        monkeypatch.setattr(package, "digest", lambda: "of the next release")
        second = obtained(copies)
        assert (second != first, own_copy.is_up_to_date(first)) == (True, True)
        child.communicate("\n")
    (copies / "left-by-a-kill").mkdir()
    assert obtained(copies) == second
    assert [path for path in copies.iterdir() if path.is_dir()] == [second]


def test_copy_is_outdated_once_a_library_has_another_version(copies, tmp_path, monkeypatch):
    (about := tmp_path / "site" / "extra-1.0.dist-info").mkdir(parents=True)
    (about / "METADATA").write_text("Name: extra\nVersion: 1.0\n")
    (about / "RECORD").write_text("extra.py,,\nextra-1.0.dist-info/METADATA,,\n")
    about.with_name("extra.py").write_text("VERSION = 1\n")
    monkeypatch.syspath_prepend(about.parent)
    monkeypatch.setattr(own_copy, "_EXTRAS", ("psycopg-binary", "extra", "not-installed"))
    assert metadata.version("extra") == "1.0"
    copy = obtained(copies)
    assert own_copy.is_up_to_date(copy)

    about.rename(about.with_name("extra-2.0.dist-info"))
    about.with_name("extra.py").write_text("VERSION = 2\n")

    assert not own_copy.is_up_to_date(copy)
    assert subprocess.check_output((copy / "bin/python", "-P", "-c", "import extra; print(extra.VERSION)")) == b"1\n"


@pytest.mark.quick
def test_copy_is_never_run_from_a_folder_that_others_can_change(copies):
    copies.mkdir()
    copies.chmod(0o1777)
    with pytest.raises(HaopError, match=f"other users can change {copies}"):
        own_copy.obtain(copies)


@pytest.mark.quick
def test_guard_goes_on_without_a_copy_on_a_nearly_full_disk(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(own_copy.pwd, "getpwuid", lambda _: SimpleNamespace(pw_dir=tmp_path))
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=2**20))
    monkeypatch.setattr(os, "execve", lambda *_: pytest.fail("it has found a copy"))
    with caplog.at_level(logging.WARNING):
        own_copy.restart_in_copy(())
    assert "without its own copy of haop: [Errno 28] No space left on device" in caplog.text
    assert [path.name for path in (tmp_path / ".local/state/haop/guard").iterdir()] == ["lock"]


def test_guard_in_the_foreground_runs_from_a_copy_and_status_reports_one_without(folder, haop):
    with support.running(support.make_project(folder / "shop", runtime="local", guard=True)) as cluster:
        project = cluster.project
        process.stop(project)
        argv = (process.argv(project)[0], "-m", "haop", "guard", "run")
        with subprocess.Popen(argv, cwd=project.root) as child:
            try:
                guard = wait_until(lambda: process.running_guard(project), deadline=60, waiting_for="the guard")
                assert guard.pid == child.pid
                assert Path(f"/proc/{guard.pid}/cmdline").read_text().startswith(f"{guard.copy}/bin/python")
                assert "no copy of haop" not in haop("-C", str(project.root), "status").out
            finally:
                child.terminate()
        assert child.returncode == 0

        with process.hold_lock(project):  # This process runs from the installation.
            assert "the guard has no copy of haop" in haop("-C", str(project.root), "status").out
