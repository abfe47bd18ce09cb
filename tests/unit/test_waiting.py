"""The polling interval of `wait_until`, and deadlines that progress extends."""

import threading
from collections.abc import Callable
from itertools import count

import pytest

from haop.errors import DeadlineExceeded, HaopError
from haop.system.progress import Work, showing_waits
from haop.system.waiting import wait_for_call, wait_until
from tests.clock import FakeClock


@pytest.mark.parametrize(
    ("probe_seconds", "pause", "slept"),
    [(0.001, 0.02, 0.02), (0.1, 0.02, 0.1), (5.0, 0.02, 0.25), (5.0, 1.0, 1.0)],
)
def test_polling_uses_at_most_half_a_core(probe_seconds: float, pause: float, slept: float) -> None:
    clock, results = FakeClock(), iter([False, False, True])

    def probe() -> bool:
        clock.time += probe_seconds
        return next(results)

    wait_until(probe, deadline=60, waiting_for="it", pause=pause, clock=clock)
    assert clock.pauses == pytest.approx([slept, slept])


def test_polling_backs_off_during_a_long_wait() -> None:
    clock = FakeClock()
    wait_until(lambda: clock.time > 30, deadline=60, waiting_for="it", clock=clock)
    assert clock.pauses[:40] == [0.02] * 40
    assert clock.pauses[-1] == 0.25
    assert len(clock.pauses) < 250


def clone(done: int) -> list[Work]:
    return [Work("clone of db2", done, f"{done} MB")]


def test_progress_extends_the_deadline_and_is_shown() -> None:
    clock, shown = FakeClock(), list[str]()
    with showing_waits(shown.append):
        wait_until(
            lambda: clock.time > 900,
            deadline=60,
            waiting_for="it",
            progress=lambda: clone(int(clock.time)),
            clock=clock,
        )
    assert shown[0] == "clone of db2: 4 MB"
    assert 400 < len(shown) <= 450


def test_uncertain_progress_extends_the_deadline_by_ten_minutes() -> None:
    """The machine keeps writing to other disks while the node's disk hangs."""
    clock = FakeClock()

    def flush() -> list[Work]:
        return [Work("flush of db1", int(clock.time), "1 GB to write", uncertain=True)]

    with pytest.raises(DeadlineExceeded):
        wait_until(lambda: clock.time > 900, deadline=30, waiting_for="it", progress=flush, clock=clock)
    assert clock.time == pytest.approx(630, abs=1)


def no_answer(_now: int) -> list[Work]:
    raise HaopError("no answer")


@pytest.mark.parametrize(
    ("work", "ends_at", "message"),
    [
        (lambda now: clone(min(now, 100)), 160, r"60 s without progress \(clone of db2: 100 MB\), waiting for it"),
        (lambda now: clone(now if now < 100 else now % 50), 160, "without progress"),  # it begins again and again
        (lambda _now: clone(7), 60, "60 s waiting for it"),
        (no_answer, 60, "60 s waiting for it"),
    ],
)
def test_deadline_counts_from_the_last_progress(work: Callable[[int], list[Work]], ends_at: int, message: str) -> None:
    clock = FakeClock()
    with pytest.raises(DeadlineExceeded, match=message):
        wait_until(lambda: False, deadline=60, waiting_for="it", progress=lambda: work(int(clock.time)), clock=clock)
    assert clock.time == pytest.approx(ends_at, abs=3)


def test_short_wait_does_not_probe_progress() -> None:
    clock = FakeClock()
    wait_until(lambda: clock.time > 1.9, deadline=60, waiting_for="it", progress=pytest.fail, clock=clock)


def test_blocking_call_may_last_as_long_as_it_advances() -> None:
    probes, done = count(), threading.Event()

    def progress() -> list[Work]:
        if (number := next(probes)) == 9:  # three probes fit into a deadline
            done.set()
        return clone(number)

    assert wait_for_call(done.wait, deadline=0.9, waiting_for="it", progress=progress) is True


def test_blocking_call_without_progress_is_given_up() -> None:
    done = threading.Event()
    with pytest.raises(DeadlineExceeded):
        wait_for_call(done.wait, deadline=0.05, waiting_for="it", progress=lambda: clone(1))
    done.set()


def test_error_of_blocking_call_is_raised() -> None:
    with pytest.raises(HaopError, match="no answer"):
        wait_for_call(lambda: no_answer(0), deadline=60, waiting_for="it", progress=list)
