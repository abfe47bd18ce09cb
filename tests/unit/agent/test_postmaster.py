"""When the death of a postmaster wakes Patroni. Real processes stand in for the server."""

import shutil
import subprocess
import threading
from contextlib import ExitStack

import pytest

from haop.agent import postmaster
from haop.system import pidfd


@pytest.fixture
def start(tmp_path, monkeypatch):
    """Starts a process named postgres in the data directory."""
    monkeypatch.setattr("os.pidfd_open", pidfd.open_process, raising=False)  # Unlike Debian's, conda's Python lacks it.
    (program := tmp_path / "postgres").symlink_to(shutil.which("cat"))
    with ExitStack() as stack:
        yield lambda: stack.enter_context(subprocess.Popen([program], cwd=tmp_path, stdin=subprocess.PIPE))


def watching(data, server):
    (data / "postmaster.pid").write_text(f"{server.pid}\n{data}\n")
    woken = threading.Event()
    thread = threading.Thread(target=postmaster.watch, args=(data, woken.set), daemon=True)
    thread.start()
    assert not woken.wait(0.2)
    return thread, woken


def test_killed_postmaster_wakes_patroni_once_its_children_are_gone(tmp_path, start):
    server, session = start(), start()
    _, woken = watching(tmp_path, server)
    server.kill()
    server.wait()
    assert not woken.wait(0.2)
    session.kill()
    assert woken.wait(5)


def test_clean_shutdown_wakes_nothing(tmp_path, start):
    thread, woken = watching(tmp_path, server := start())
    (tmp_path / "postmaster.pid").unlink()
    server.kill()
    server.wait()
    thread.join(5)
    assert (thread.is_alive(), woken.is_set()) == (False, False)
