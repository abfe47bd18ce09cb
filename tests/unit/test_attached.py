"""A program that runs beside a command, and never after it."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import psutil
import pytest

from haop.errors import CommandFailed
from haop.system.programs import attached
from haop.system.waiting import wait_until

PROGRAM = "echo $$ > {0}/pid; echo ready; exec sleep 1000"


def ends(folder: Path) -> bool:
    return not psutil.pid_exists(int((folder / "pid").read_text()))


def test_it_runs_while_the_context_is_open(tmp_path: Path) -> None:
    with attached(("sh", "-c", PROGRAM.format(tmp_path)), environment={}, ready="ready"):
        assert not ends(tmp_path)
    wait_until(lambda: ends(tmp_path), deadline=10, waiting_for="its end")


def test_it_ends_with_who_started_it_also_if_that_is_killed(tmp_path: Path) -> None:
    code = (
        "import sys, time; from haop.system.programs import attached\n"
        "with attached(('sh', '-c', sys.argv[1]), environment={}, ready='ready'): print(flush=True); time.sleep(1000)"
    )
    argv = (sys.executable, "-c", code, PROGRAM.format(tmp_path))
    with subprocess.Popen(argv, stdout=subprocess.PIPE) as starter:
        assert starter.stdout
        starter.stdout.readline()
        assert not ends(tmp_path)
        os.kill(starter.pid, signal.SIGKILL)
    wait_until(lambda: ends(tmp_path), deadline=10, waiting_for="its end")


def test_its_message_is_told_if_it_ends_before_it_is_ready() -> None:
    with pytest.raises(CommandFailed, match="sh failed: port taken"):
        attached(("sh", "-c", "echo port taken >&2"), environment={}, ready="ready").__enter__()
