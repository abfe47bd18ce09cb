"""A signal ends the guard, whatever its main thread is doing."""

import signal

import pytest

from haop.cli import guard_process


@pytest.mark.timeout(10, method="thread")
def test_signal_that_arrives_while_the_event_is_locked_still_sets_it():
    with guard_process._until_signal() as (stop, received):
        with stop._cond:  # as within `Event.set` for an earlier signal
            signal.raise_signal(signal.SIGTERM)
        assert (stop.wait(5), received) == (True, {signal.SIGTERM})
