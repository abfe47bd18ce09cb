"""Threads that repeat connection attempts in the background."""

import logging
import threading
import time
from collections.abc import Callable

_LOG = logging.getLogger("haop.django")
# Most failovers take a few seconds at most; after that, attempts are less frequent.
_PAUSE_SECONDS, _LATER_PAUSE_SECONDS, _LATER_SECONDS = 0.05, 0.25, 5.0


class Background:
    """A thread that repeats connection attempts, and exits when none is left.

    Args:
        name: of the thread.
        attempts: returns the attempts that are still needed.
    """

    def __init__(self, name: str, attempts: Callable[[], list[Callable[[], None]]]) -> None:
        self._name = name
        self._attempts = attempts
        self.reset()

    def reset(self) -> None:
        """Reset the state after a fork: the child process does not inherit the thread."""
        self._lock, self._running = threading.Lock(), False

    def start(self) -> None:
        """Start the thread, unless it is running."""
        with self._lock:
            if not self._running:
                self._running = True
                threading.Thread(target=self._run, name=self._name, daemon=True).start()

    def _run(self) -> None:
        started = time.monotonic()
        while True:
            time.sleep(_PAUSE_SECONDS if time.monotonic() - started < _LATER_SECONDS else _LATER_PAUSE_SECONDS)
            for attempt in self._attempts():
                try:
                    attempt()
                except Exception:  # noqa: BLE001 - the next attempt may succeed
                    _LOG.exception("unexpected error while reconnecting to the database")
            with self._lock:
                if not self._attempts():
                    self._running = False
                    return
