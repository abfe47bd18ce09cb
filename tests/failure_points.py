"""Failure injection: runs a haop command that signals itself or fails at a named point, and asserts that it got there.

A point is "before NAME" or "after NAME". NAME is the dotted path of a function of haop, or a regular expression for
the beginning of a step's title. "during FUNCTION" is the moment at which that function reports progress to the callback
that it was given. The first time that the command gets to a point counts.
"""

import json
import os
import pkgutil
import re
import signal
import subprocess
import sys
import tempfile
import threading
from contextlib import contextmanager
from pathlib import Path
from unittest.mock import patch

from haop.errors import HaopError
from haop.system.waiting import wait_until

INJECTED = "an injected error"
_ERROR, _LASTING_ERROR = "error", "lasting error"  # in place of a signal
_STEP = "haop.cli.output.console.Steps.step"
_SECONDS = 240


def interrupt(arguments, at, *, number=signal.SIGKILL):
    """Run haop until the signal has terminated it at that point; returns its output."""
    with _started(arguments, at, number) as (process, reached):
        output, _ = process.communicate(timeout=_SECONDS)
        assert reached(), f"haop ended with {process.returncode} and never got to '{at}':\n{output}"
        assert process.returncode == (-number if number is signal.SIGKILL else 130), output
        print(f"{number.name} {reached()}; its output:\n{output}")
        return output


def fail(arguments, at, *, lasting=False):
    """Run haop, which gets an error at that point; with `lasting`, whenever it is there. Returns its last line."""
    with _started(arguments, at, _LASTING_ERROR if lasting else _ERROR) as (process, reached):
        output, _ = process.communicate(timeout=_SECONDS)
        print(f"error {at}; its output:\n{output}")
        assert (reached(), process.returncode, INJECTED in output, "Traceback" in output) == (at, 1, True, False)
        return output.splitlines()[-1].removeprefix("hint:").strip()


@contextmanager
def suspended(arguments, at):
    """The process of a command that has stopped at that point. SIGCONT resumes it."""
    with _started(arguments, at, signal.SIGSTOP) as (process, reached):
        stopped = os.waitid(os.P_PID, process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT).si_code == os.CLD_STOPPED
        assert stopped, f"haop never got to '{at}':\n{process.communicate()[0]}"
        print(f"suspended {reached()}")
        yield process


def when_unlocked(haop, *arguments):
    """Run the command, retrying until the lock of a killed command has expired in etcd."""

    def attempt():
        done = haop(*arguments)
        return None if done.code == 2 and "has been running on this cluster" in done.err else done

    return wait_until(attempt, deadline=60, pause=1, waiting_for="the lock of the killed command to end")


@contextmanager
def _started(arguments, at, number):
    with tempfile.NamedTemporaryFile("r") as record:
        argv = (sys.executable, "-P", __file__, json.dumps([record.name, at, number]), *map(str, arguments))
        with subprocess.Popen(argv, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
            try:
                yield process, Path(record.name).read_text
            finally:
                process.kill()


def _hook(point, act):
    """Call `act` whenever the command gets to that point."""
    when, name = point.split(" ", 1)
    assert when in {"before", "during", "after"}, point
    is_function = name.startswith("haop.")
    original = pkgutil.resolve_name(name if is_function else _STEP)

    def reach(side, title=None):
        if side == when and (is_function or re.match(name, title)):
            act()

    def function(*arguments, **options):
        reach("before")
        if when == "during":
            arguments = [(lambda *_: act()) if callable(each) else each for each in arguments]
        result = original(*arguments, **options)
        reach("after")
        return result

    @contextmanager
    def step(steps, title):
        reach("before", title)
        with original(steps, title) as say:
            yield say
        reach("after", title)

    (patch(name, function) if is_function else patch(_STEP, step)).start()


def _main():
    from haop.cli.app import main

    record, at, number = json.loads(sys.argv.pop(1))
    once = threading.Lock()

    def inject():
        if once.acquire(blocking=False) or number == _LASTING_ERROR:
            Path(record).write_text(at)
            if number in {_ERROR, _LASTING_ERROR}:
                raise HaopError(INJECTED)
            os.kill(os.getpid(), number)

    _hook(at, inject)
    main()


if __name__ == "__main__":
    _main()
