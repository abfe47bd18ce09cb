"""A signal ends the guard, whatever its main thread is doing."""

import signal
import subprocess
import sys

import pytest

from haop.cli import guard_watch
from haop.guard import process
from haop.system import pids

# Ends at one of the signals, and prints whether a SIGTERM has followed at once.
GUARD = """
import signal, time
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGINT, signal.SIGTERM])
print(flush=True)
signal.sigwait([signal.{}])
time.sleep(0.2)
print(signal.SIGTERM in signal.sigpending())
"""


@pytest.mark.timeout(10, method="thread")
def test_signal_that_arrives_while_the_event_is_locked_still_sets_it():
    with guard_watch._until_signal() as (stop, received):
        with stop._cond:  # as within `Event.set` for an earlier signal
            signal.raise_signal(signal.SIGTERM)
        assert (stop.wait(5), received) == (True, {signal.SIGTERM})


@pytest.mark.parametrize("handled", ["SIGINT", "SIGTERM"], ids=["running", "starting"])
def test_stop_sends_no_two_signals_together(handled, tmp_path):
    """They can deadlock the guards up to 0.5.0."""
    with subprocess.Popen((sys.executable, "-c", GUARD.format(handled)), stdout=subprocess.PIPE) as guard:
        try:
            guard.stdout.readline()
            process._end_process(guard.pid, pids.identity(guard.pid), tmp_path / "log")
            assert guard.stdout.read() == b"False\n"
        finally:
            guard.kill()
