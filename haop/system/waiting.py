"""Polling with a deadline, and background threads that run while a context is open."""

import logging
import threading
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from typing import TypeVar

from haop.errors import DeadlineExceeded
from haop.system.clock import SYSTEM_CLOCK, Clock

T = TypeVar("T")
# A pause is as long as the last probe took, or this fraction of the wait so far, up to a limit: waiting uses at most
# half a core, and little while a server needs it to start.
_PART, _LONGEST_PAUSE = 1 / 40, 0.25
_LOG = logging.getLogger(__name__)


def wait_until(
    probe: Callable[[], T | None],
    *,
    deadline: float,
    waiting_for: str,
    pause: float = 0.02,
    hint: str | None = None,
    clock: Clock = SYSTEM_CLOCK,
) -> T:
    """Call `probe` until it returns a true value, and return that value.

    Args:
        probe: returns a true value when the wait is over.
        deadline: seconds until the timeout; the probe is always called at least once.
        waiting_for: completes the message "gave up waiting for ...".
        pause: seconds between two calls; longer after a slow call and in a long wait, so that probing
            does not slow down the server.
        hint: what the operator can do after the timeout.
        clock: the source of time.

    Raises:
        DeadlineExceeded: the deadline passed.

    >>> answers = iter([None, False, 42])
    >>> wait_until(lambda: next(answers), deadline=5, waiting_for="an answer", pause=0)
    42
    """
    started = asked = clock.monotonic()
    while not (answer := probe()):
        answered = clock.monotonic()
        if answered >= started + deadline:
            raise DeadlineExceeded(f"gave up after {deadline:g} s waiting for {waiting_for}", hint=hint)
        longer = min(max(answered - asked, (answered - started) * _PART), _LONGEST_PAUSE)
        clock.sleep(min(max(pause, longer), started + deadline - answered))  # the last probe is at the deadline
        asked = clock.monotonic()
    _LOG.debug("waited for %s  %.3f s", waiting_for, clock.monotonic() - started)
    return answer


@contextmanager
def meanwhile(act: Callable[[], object], pauses: Iterable[float], *, name: str) -> Iterator[None]:
    """Call `act` after each of these pauses, in seconds, in a separate thread, until this block ends.

    >>> acts = []
    >>> with meanwhile(lambda: acts.append(1), [0.0, 3600.0], name="an example"):
    ...     wait_until(lambda: acts, deadline=5, waiting_for="the first")
    [1]
    """
    over = threading.Event()

    def work() -> None:
        for pause in pauses:
            if over.wait(pause):
                return
            act()

    thread = threading.Thread(target=work, name=name, daemon=True)
    thread.start()
    try:
        yield
    finally:
        over.set()
        thread.join()


@contextmanager
def running(targets: Sequence[Callable[[], None]], stop: threading.Event) -> Iterator[None]:
    """Run each target in its own thread; at the end set `stop`, and join all threads."""
    threads = [threading.Thread(target=target, daemon=True) for target in targets]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        stop.set()
        for thread in threads:
            thread.join()
