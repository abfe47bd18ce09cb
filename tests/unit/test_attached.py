"""An attached process runs during a command, and never outlives it."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import psutil
import pytest

from haop.errors import CommandFailed
from haop.system.programs import supervised
from haop.system.waiting import wait_until

PROGRAM = "echo $$ > {0}/pid; echo ready; exec sleep 1000"


def has_exited(folder: Path) -> bool:
    return not psutil.pid_exists(int((folder / "pid").read_text()))


def test_attached_process_runs_while_the_context_is_open(tmp_path: Path) -> None:
    with supervised(("sh", "-c", PROGRAM.format(tmp_path)), environment={}, ready="ready"):
        assert not has_exited(tmp_path)
    wait_until(lambda: has_exited(tmp_path), deadline=10, waiting_for="its end")


def test_attached_process_exits_when_its_parent_is_killed(tmp_path: Path) -> None:
    code = (
        "import sys, time; from haop.system.programs import supervised\n"
        "with supervised(('sh', '-c', sys.argv[1]), environment={}, ready='ready'): print(flush=True); time.sleep(1000)"
    )
    argv = (sys.executable, "-c", code, PROGRAM.format(tmp_path))
    with subprocess.Popen(argv, stdout=subprocess.PIPE) as starter:
        assert starter.stdout
        starter.stdout.readline()
        assert not has_exited(tmp_path)
        os.kill(starter.pid, signal.SIGKILL)
    wait_until(lambda: has_exited(tmp_path), deadline=10, waiting_for="its end")


def test_early_exit_of_an_attached_process_reports_its_stderr() -> None:
    with pytest.raises(CommandFailed, match="sh failed: port taken"):
        supervised(("sh", "-c", "echo port taken >&2"), environment={}, ready="ready").__enter__()
