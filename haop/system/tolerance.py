"""Failures that must not end the work, and that the operator must still learn of.

They are warnings of the log: a command prints them to standard error, and the guard and the services log them.
"""

import logging
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager

from haop.errors import HaopError

_LOG = logging.getLogger(__name__)
_REPEAT_SECONDS = 300.0
_REPORTED_AT: dict[str, float] = {}  # by consequence, because a reason may have a new ID or time at each attempt
_LOCK = threading.Lock()


@contextmanager
def tolerated(consequence: str, *kinds: type[Exception]) -> Iterator[None]:
    """Like `suppress`, but warns "CONSEQUENCE: REASON". In a loop it repeats that only every five minutes.

    Args:
        consequence: what the failure means for the operator.
        kinds: the errors to tolerate; by default `HaopError`.
    """
    kinds = kinds or (HaopError,)
    try:
        yield
    except kinds as error:
        if _is_due(consequence):
            _LOG.warning("%s: %s", consequence, error)


def _is_due(consequence: str) -> bool:
    now = time.monotonic()
    with _LOCK:
        if consequence in _REPORTED_AT and now - _REPORTED_AT[consequence] < _REPEAT_SECONDS:
            return False
        _REPORTED_AT[consequence] = now
    return True
