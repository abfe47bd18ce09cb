"""Time as an argument (`monotonic()`, `now()`, `sleep()`), and the factor by which tests shorten waits."""

import os
import time
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import cache
from pathlib import Path
from typing import Protocol

TIME_SCALE = "HAOP_TIME_SCALE"


class Clock(Protocol):
    """A source of time."""

    def monotonic(self) -> float:
        """Return monotonic seconds; only differences are meaningful."""

    def now(self) -> datetime:
        """Return the wall clock, in UTC."""

    def sleep(self, seconds: float) -> None: ...


class SystemClock:
    def monotonic(self) -> float:
        return time.monotonic()

    def now(self) -> datetime:
        return datetime.now(UTC)

    def sleep(self, seconds: float) -> None:
        time.sleep(seconds)


SYSTEM_CLOCK = SystemClock()


@dataclass(frozen=True, slots=True)
class Moment:
    """A timestamp from two clocks: the wall clock, which can be changed, and the seconds since the last boot."""

    wall: datetime
    boot: str  # the boot that the seconds are counted from; empty if unknown
    seconds: float


def current_moment() -> Moment:
    """Return the current timestamp. Its seconds also count while the machine is suspended."""
    seconds = time.clock_gettime(time.CLOCK_BOOTTIME) if hasattr(time, "CLOCK_BOOTTIME") else time.monotonic()
    return Moment(SYSTEM_CLOCK.now(), boot_id(), seconds)


@cache
def boot_id() -> str:
    """Return the unique ID of the machine's current boot; empty if unknown."""
    try:
        return Path("/proc/sys/kernel/random/boot_id").read_text(encoding="ascii").strip()
    except OSError:
        return ""


def scaled(seconds: float) -> float:
    """Return `seconds`, multiplied by `HAOP_TIME_SCALE` if that is a number above 0 and below 1.

    Use it for waits that are policy: back-off, settling, warm-up, monitoring. Never use it for timeouts or failure
    detection: shortened, they would make a busy machine fail over. The factor exists for tests, and is an environment
    variable so that the guard's process inherits it.
    """
    try:
        factor = float(os.environ.get(TIME_SCALE, "1"))
    except ValueError:
        return seconds
    return seconds * factor if 0 < factor < 1 else seconds
