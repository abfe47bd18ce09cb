"""Processes are watched and killed through pidfds, however Python was built."""

import os
import select
import signal
import subprocess
import sys
from io import FileIO

import pytest

from haop.clients.docker import kernel
from haop.system import pidfd

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux has pidfds")  # from 5.3 on


def test_container_is_killed_by_a_python_without_pidfd_functions(monkeypatch):
    monkeypatch.delattr(os, "pidfd_open", raising=False)
    monkeypatch.delattr(signal, "pidfd_send_signal", raising=False)
    assert pidfd._is_available()
    with subprocess.Popen(("sleep", "20")) as process:
        monkeypatch.setattr(kernel, "_groups", lambda pid: b"0::/docker/abc" if int(pid) == process.pid else b"")
        with FileIO(kernel.init_pidfd({"Id": "abc", "State": {"Pid": process.pid}})) as watched:
            assert select.select([watched], [], [], 0)[0] == []
            kernel.kill("abc")
            assert process.wait() == -signal.SIGKILL
            assert select.select([watched], [], [], 0)[0] == [watched]


def test_process_that_has_exited_is_not_found():
    with subprocess.Popen(("true",)) as process, FileIO(pidfd.open_process(process.pid)) as handle:
        process.wait()
        with pytest.raises(ProcessLookupError):
            pidfd.kill(handle.fileno())
        with pytest.raises(ProcessLookupError):
            pidfd.open_process(process.pid)
