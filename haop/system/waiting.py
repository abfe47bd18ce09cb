"""Waits with a deadline, which progress extends; and background threads that run while a context is open."""

import logging
import threading
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import Future, wait
from contextlib import contextmanager, suppress

from haop.errors import DeadlineExceeded, HaopError
from haop.system.clock import SYSTEM_CLOCK, Clock
from haop.system.progress import Work, show

type WorkProbe = Callable[[], Iterable[Work]]
NO_LIMIT_SECONDS = 7 * 24 * 3600  # the own timeout of a call that `wait_for_call` watches
_PROGRESS_SECONDS = 2.0  # between two probes of progress; a shorter wait has none
_UNCERTAIN_SECONDS = 600.0  # for how long uncertain progress alone extends a deadline
# A pause is as long as the last probe took, or this fraction of the wait so far, up to a limit: waiting uses at most
# half a core, and little while a server needs it to start.
_PART, _LONGEST_PAUSE = 1 / 40, 0.25
_LOG = logging.getLogger(__name__)


def wait_until[T](
    probe: Callable[[], T | None],
    *,
    deadline: float,
    waiting_for: str,
    pause: float = 0.02,
    hint: str | None = None,
    progress: WorkProbe | None = None,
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
        progress: returns the work that is awaited, every few seconds. Progress is shown, and starts the deadline
            again. Its errors count as no progress.
        clock: the source of time.

    Raises:
        DeadlineExceeded: the deadline passed.

    >>> answers = iter([None, False, 42])
    >>> wait_until(lambda: next(answers), deadline=5, waiting_for="an answer", pause=0)
    42
    """
    started = asked = clock.monotonic()
    limit = _Deadline(deadline, waiting_for, hint, progress, clock)
    while not (answer := probe()):
        answered = clock.monotonic()
        left = limit.check()
        longer = min(max(answered - asked, (answered - started) * _PART), _LONGEST_PAUSE)
        clock.sleep(min(max(pause, longer), left))  # the last probe is at the deadline
        asked = clock.monotonic()
    _LOG.debug("waited for %s  %.3f s", waiting_for, clock.monotonic() - started)
    return answer


def in_background[T](call: Callable[[], T], *, name: str) -> Future[T]:
    """Start a call in a thread of its own. Unlike that of a pool, it does not delay the exit after Ctrl-C."""
    result: Future[T] = Future()

    def work() -> None:
        try:
            result.set_result(call())
        except BaseException as error:  # noqa: BLE001 - raised again in the caller's thread
            result.set_exception(error)

    threading.Thread(target=work, name=name, daemon=True).start()
    return result


def wait_for_call[T](call: Callable[[], T], *, deadline: float, waiting_for: str, progress: WorkProbe) -> T:
    """Return the result of a blocking call, which has a thread of its own; the arguments are those of `wait_until`.

    Raises:
        DeadlineExceeded: the deadline passed. The call goes on, until it ends or haop exits.
    """
    limit = _Deadline(deadline, waiting_for, None, progress, SYSTEM_CLOCK)
    result = in_background(call, name=waiting_for)
    while not result.done():
        wait([result], timeout=min(limit.check(), _LONGEST_PAUSE))
    return result.result()


@contextmanager
def repeat_in_background(act: Callable[[], object], pauses: Iterable[float], *, name: str) -> Iterator[None]:
    """Call `act` after each of these pauses, in seconds, in a separate thread, until this block ends.

    >>> acts = []
    >>> with repeat_in_background(lambda: acts.append(1), [0.0, 3600.0], name="an example"):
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
def running_threads(targets: Sequence[Callable[[], None]], stop: threading.Event) -> Iterator[None]:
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


class _Deadline:
    def __init__(
        self, seconds: float, waiting_for: str, hint: str | None, progress: WorkProbe | None, clock: Clock
    ) -> None:
        self._seconds, self._waiting_for, self._hint = seconds, waiting_for, hint
        self._progress, self._clock = progress, clock
        self._interval = min(_PROGRESS_SECONDS, seconds / 3)  # it takes two probes to see progress
        now = clock.monotonic()
        self._end, self._next_probe = now + seconds, now + self._interval
        self._certain_at = now
        self._best: dict[tuple[str, str], int] = {}
        self._last = ""

    def check(self) -> float:
        """Return the seconds until the deadline, which progress extends; raise `DeadlineExceeded` if none are left."""
        now = self._clock.monotonic()
        if self._progress and now >= min(self._next_probe, self._end):
            if advanced := self._advanced(self._progress):
                self._last, seen_at = "; ".join(map(str, advanced)), self._clock.monotonic()
                if not all(work.uncertain for work in advanced):
                    self._certain_at = seen_at
                self._end = min(seen_at, self._certain_at + _UNCERTAIN_SECONDS) + self._seconds
                show(self._last)
            self._next_probe = self._clock.monotonic() + self._interval
        if now < self._end:
            return self._end - now
        how = f"without progress ({self._last}), " if self._last else ""
        raise DeadlineExceeded(
            f"gave up after {self._seconds:g} s {how}waiting for {self._waiting_for}", hint=self._hint
        )

    def _advanced(self, progress: WorkProbe) -> list[Work]:
        """Return the work that has come further than ever: a task that fails and begins again makes no progress."""
        advanced = []
        with suppress(HaopError, OSError):  # it counts as no progress, so the wait reports its timeout
            for work in progress():
                if work.done > self._best.setdefault((work.task, work.part), work.done):
                    self._best[work.task, work.part] = work.done
                    advanced.append(work)
        return advanced
