"""A clock for tests: time advances only when the code sleeps."""

from datetime import UTC, datetime, timedelta


class FakeClock:
    """Sleeping takes no time, and is counted."""

    def __init__(self) -> None:
        self.time = 0.0  # a test may also advance it, to simulate slow work
        self.pauses: list[float] = []

    def monotonic(self) -> float:
        return self.time

    def now(self) -> datetime:
        return datetime(2026, 1, 1, tzinfo=UTC) + timedelta(seconds=self.time)

    def sleep(self, seconds: float) -> None:
        self.pauses.append(seconds)
        self.time += seconds
