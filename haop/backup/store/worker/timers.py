"""When periodic work was last done."""

from haop.system.clock import Clock

_AHEAD_SECONDS = 600  # A file server's clock may be a little ahead.


class Timers:
    """Times by the name of the work, in whole seconds since 1970."""

    def __init__(self, clock: Clock) -> None:
        self.clock = clock
        self.times: dict[str, int] = {}

    def now(self) -> int:
        return int(self.clock.now().timestamp())

    def mark(self, name: str) -> None:
        self.times[name] = self.now()

    def forget(self, *names: str) -> None:
        for name in names:
            self.times.pop(name, None)

    def is_recent(self, name: str, *, minutes: int) -> bool:
        return self.is_within(self.times.get(name), minutes=minutes)

    def is_within(self, moment: float | None, *, minutes: int) -> bool:
        """A time in the future is not recent: after a wrong clock, periodic work would wait until then."""
        return moment is not None and -_AHEAD_SECONDS < self.now() - int(moment) < minutes * 60
