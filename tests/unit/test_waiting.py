"""The polling interval of `wait_until`."""

import pytest

from haop.system.waiting import wait_until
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
