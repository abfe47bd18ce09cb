"""Failures that must not end the work, and that the operator must still learn of.

They are warnings of the log: a command prints them to standard error, and the guard and the services log them.
"""

import logging
import threading
import time

from haop.errors import HaopError

_LOG = logging.getLogger(__name__)
_REPEAT_SECONDS = 300.0
_REPORTED_AT: dict[str, float] = {}  # by consequence, because a reason may have a new ID or time at each attempt
_LOCK = threading.Lock()


class tolerated:  # noqa: N801 - like `suppress`; only from a class can mypy tell that the code after the block may run
    """A context that suppresses the given errors, and warns "CONSEQUENCE: REASON".

    In a loop it repeats that only every five minutes.

    Args:
        consequence: what the failure means for the operator.
        kinds: the errors to tolerate; by default `HaopError`.
    """

    def __init__(self, consequence: str, *kinds: type[Exception]) -> None:
        self._consequence = consequence
        self._kinds = kinds or (HaopError,)

    def __enter__(self) -> None:
        pass

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> bool:
        if not isinstance(error, self._kinds):
            return False
        if _is_due(self._consequence):
            _LOG.warning("%s: %s", self._consequence, error)
        return True


def _is_due(consequence: str) -> bool:
    now = time.monotonic()
    with _LOCK:
        if consequence in _REPORTED_AT and now - _REPORTED_AT[consequence] < _REPEAT_SECONDS:
            return False
        _REPORTED_AT[consequence] = now
    return True
