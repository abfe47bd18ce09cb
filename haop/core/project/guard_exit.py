"""The last planned exit of the guard's container. Docker counts it as a restart, like a crash, and keeps no exit code.

The guard exits when another configuration is applied, so that Docker starts it with that one.
"""

import time
from contextlib import suppress
from datetime import datetime

from haop.core.project import Project
from haop.core.state.records.runtimes import PLANNED_GUARD_EXIT

_EXIT_SECONDS = 30.0  # from the guard's last step to the end of its container
_ROUNDING_SECONDS = 0.001  # of Docker's times


def announce(project: Project) -> None:
    """Record that the guard is about to exit on purpose."""
    now = time.time()
    _write_exit_period(project, now - _ROUNDING_SECONDS, now + _EXIT_SECONDS)


def record_start(project: Project) -> None:
    """Record that the next guard has started, so that no later exit counts as the announced exit."""
    if (period := _read_exit_period(project)) and (now := time.time()) < period[1]:
        _write_exit_period(project, period[0], now)


def was_planned(project: Project, at: datetime) -> bool:
    """Return whether the guard had announced its container's exit at the time `at`."""
    period = _read_exit_period(project)
    return period is not None and period[0] <= at.timestamp() <= period[1]


def _read_exit_period(project: Project) -> tuple[float, float] | None:
    with suppress(ValueError):
        begin, end = map(float, (PLANNED_GUARD_EXIT.read_if_intact(project) or "").split())
        return begin, end
    return None


def _write_exit_period(project: Project, begin: float, end: float) -> None:
    with suppress(OSError):  # a full disk must not stop the guard
        PLANNED_GUARD_EXIT.write(project, f"{begin} {end}\n")
