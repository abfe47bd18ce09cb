"""The current problems of a guard, and threads that restart after an error."""

import logging
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass

from haop.errors import HaopError

_LOG = logging.getLogger(__name__)
_LOG_INTERVAL_SECONDS = 300.0
# A problem that persists is reported again within this time.
_TTL_SECONDS = 15.0
_MAX_ENTRIES = 256
_MIN_BACKOFF_SECONDS, _MAX_BACKOFF_SECONDS, _HEALTHY_SECONDS = 0.1, 30.0, 60.0


@dataclass(frozen=True, slots=True)
class _Problem:
    why: str
    until: float  # it is forgotten then, unless it is reported again


class Problems:
    """Current problems by subject. Each is logged at intervals, and shown for as long as it lasts."""

    def __init__(self) -> None:
        self._current: dict[str, _Problem] = {}
        self._logged: dict[str, float] = {}
        self._lock = threading.Lock()

    def report(self, subject: str, why: str, *, ttl: float = _TTL_SECONDS) -> bool:
        """Remember a problem. Returns whether to log it: it is new, or was logged long ago."""
        now, key = time.monotonic(), f"{subject}: {why}"
        with self._lock:
            self._current[subject] = _Problem(why, now + ttl)
            if now - self._logged.get(key, -_LOG_INTERVAL_SECONDS) < _LOG_INTERVAL_SECONDS:
                return False
            if len(self._logged) >= _MAX_ENTRIES:
                self._logged.clear()
            self._logged[key] = now
        return True

    def clear(self, subject: str) -> None:
        with self._lock:
            self._current.pop(subject, None)

    def current(self) -> list[str]:
        """Return the current problems, one line each."""
        now = time.monotonic()
        with self._lock:
            self._current = {subject: problem for subject, problem in self._current.items() if problem.until > now}
            return [f"{subject}: {problem.why}" for subject, problem in sorted(self._current.items())]


def describe_error(error: Exception) -> str:
    """Return the error in one line."""
    if isinstance(error, HaopError):
        return error.message
    if isinstance(error, OSError) and error.strerror:
        return f"{error.strerror}{f' ({error.filename})' if error.filename else ''}"
    return f"{type(error).__name__}: {' / '.join(map(str.strip, str(error).splitlines()))[:300]}"


def is_expected(error: Exception) -> bool:
    """Return whether one log line is enough for this error; otherwise the traceback is logged too."""
    return isinstance(error, HaopError | OSError)


def run_supervised(name: str, work: Callable[[], None], until: threading.Event, problems: Problems) -> threading.Thread:
    """Run `work` in a thread until the event is set. After an error, restart it with exponential backoff."""

    def run() -> None:
        failures = 0
        while not until.is_set():
            started_at, pause = time.monotonic(), _MIN_BACKOFF_SECONDS
            try:
                work()
            except Exception as error:  # noqa: BLE001 - the guard must survive any error
                if time.monotonic() - started_at > _HEALTHY_SECONDS:
                    failures = 0
                failures += 1
                pause = min(_MIN_BACKOFF_SECONDS * 2**failures, _MAX_BACKOFF_SECONDS)
                if problems.report(name, describe_error(error), ttl=pause + _TTL_SECONDS):
                    _LOG.warning("%s: %s", name, describe_error(error), exc_info=None if is_expected(error) else error)
            until.wait(pause)

    thread = threading.Thread(target=run, name=name, daemon=True)
    thread.start()
    return thread
