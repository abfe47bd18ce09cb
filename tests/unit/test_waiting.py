"""How often a wait asks."""

import pytest

from haop.system.waiting import wait_until
from tests.clock import FakeClock


@pytest.mark.parametrize(
    ("look_seconds", "pause", "slept"),
    [(0.001, 0.02, 0.02), (0.1, 0.02, 0.1), (5.0, 0.02, 0.25), (5.0, 1.0, 1.0)],
)
def test_who_waits_takes_no_more_than_half_of_a_core(look_seconds: float, pause: float, slept: float) -> None:
    clock, looks = FakeClock(), iter([False, False, True])

    def look() -> bool:
        clock.time += look_seconds
        return next(looks)

    wait_until(look, deadline=60, waiting_for="it", pause=pause, clock=clock)
    assert clock.pauses == pytest.approx([slept, slept])


def test_who_waits_for_long_asks_less_often() -> None:
    clock = FakeClock()
    wait_until(lambda: clock.time > 30, deadline=60, waiting_for="it", clock=clock)
    assert clock.pauses[:40] == [0.02] * 40
    assert clock.pauses[-1] == 0.25
    assert len(clock.pauses) < 250
