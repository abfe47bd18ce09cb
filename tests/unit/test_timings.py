"""HAOP_TIME_SCALE, which shortens waits."""

import pytest

from haop.system.clock import TIME_SCALE, scaled
from haop.system.programs import run


@pytest.mark.parametrize(
    ("value", "seconds"), [("0.25", 2), ("1", 8), ("4", 8), ("0", 8), ("-1", 8), ("nan", 8), ("fast", 8), ("", 8)]
)
def test_only_a_factor_between_0_and_1_changes_a_wait(monkeypatch, value, seconds):
    monkeypatch.setenv(TIME_SCALE, value)
    assert scaled(8) == seconds


def test_a_child_process_has_the_same_factor(monkeypatch):
    monkeypatch.setenv(TIME_SCALE, "0.5")
    assert run(("printenv", TIME_SCALE)).stdout == "0.5\n"
