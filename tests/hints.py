"""An operator without a terminal, who only does what haop's hints say."""

import json
import re
import shlex
import subprocess
import sys

from haop.system.waiting import wait_until

_MOST = 3
_COMMAND = re.compile(r"\bhaop ([^;(]+)")
_OF_THE_MACHINE = {"backup-disk", "disk-filling"}


def follow_hints(folder):
    """Follow the first hint until the cluster is healthy; returns the commands, at most three."""
    commands, where = [], ()
    while hint := _hint(_haop(folder, *where, "status", "--json")):
        words = _command(hint)
        if "status" in words:  # the cluster has moved
            where = words[:2]
            continue
        while True:
            commands.append(shlex.join(words))
            assert len(commands) <= _MOST, f"the hints lead in a circle: {commands}"
            done = _haop(folder, *(() if words[0] == "-C" else where), *words)
            if done.returncode != 2:
                break
            # A refusal may ask for a confirmation, or name a better command.
            better = done.stderr.rpartition("hint:")[2]
            words = (
                (*words, "--yes") if "--yes" in better and "--yes" not in words else _command(" ".join(better.split()))
            )
    return commands


def _hint(done):
    document = json.loads(done.stdout)
    if "findings" not in document:
        return document["hint"]
    problems = [each for each in document["findings"] if each["severity"] != "info"]
    hints = [each["hint"] or "" for each in problems if each["code"] not in _OF_THE_MACHINE]
    assert all(hints[:1]), problems
    return hints[0] if hints else None


def _command(hint):
    found = _COMMAND.search(hint)
    assert found, f"the hint names no command: {hint}"
    return tuple(shlex.split(found[1].partition(", then")[0]))


def _haop(folder, *arguments):
    """Waits for the lock of a killed command, which expires in etcd."""

    def attempt():
        argv = (sys.executable, "-m", "haop", *arguments)
        done = subprocess.run(argv, cwd=folder, capture_output=True, text=True, stdin=subprocess.DEVNULL, check=False)
        print(f"$ haop {shlex.join(arguments)}: {done.returncode}\n{done.stdout[-3000:]}{done.stderr}")
        assert "Traceback" not in done.stderr
        return None if done.returncode == 2 and "has been running on this cluster" in done.stderr else done

    return wait_until(attempt, deadline=60, pause=1, waiting_for="the lock of the killed command to end")
