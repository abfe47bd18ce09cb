"""Raises the CPU, I/O and memory priority of this process, as far as its user is permitted; grants no privileges."""

import ctypes
import os
import resource
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from itertools import repeat
from time import monotonic

import psutil

from haop.system import programs
from haop.system.waiting import repeat_in_background

_NORMAL, _REAL_TIME = "normal", "real-time"
_TARGET_NICE = -10
_PACE_SECONDS = 0.5
# MCL_CURRENT, MCL_FUTURE and MCL_ONFAULT of mlockall(2). Without the last each thread would take 8 MB for its stack.
_MLOCKALL_FLAGS = 1 | 2 | 4


@dataclass(frozen=True, slots=True)
class Priority:
    """The priority that a process has obtained."""

    cpu: str = _NORMAL  # "real-time", "nice -10"
    io: str = _NORMAL  # "real-time", "best-effort 0"
    memory_locked: bool = False

    @classmethod
    def parse(cls, document: object) -> Priority:
        """Parse JSON that another version of haop may have written.

        >>> Priority.parse(None) == Priority.parse({"new": 1}) == Priority()
        True
        """
        known = document if isinstance(document, dict) else {}
        return cls(str(known.get("cpu", _NORMAL)), str(known.get("io", _NORMAL)), bool(known.get("memory_locked")))

    def __str__(self) -> str:
        return f"CPU {self.cpu}, I/O {self.io}, memory {'locked' if self.memory_locked else 'not locked'}"


class SchedulingDelay:
    """The scheduling delay of a thread with normal priority, which also applies to the servers."""

    def __init__(self) -> None:
        self._due = monotonic() + _PACE_SECONDS
        self._last = 0.0

    def wake(self) -> None:
        """Record how late the measuring thread has woken from its sleep."""
        now = monotonic()
        self._last, self._due = now - self._due, now + _PACE_SECONDS

    def seconds(self) -> float:
        """Return the delay of the last wake-up, or of the overdue one if that is longer."""
        return max(self._last, monotonic() - self._due)


@contextmanager
def raise_priority() -> Iterator[tuple[Priority, SchedulingDelay]]:
    """Permanently raise the priority of the main thread and of the threads that it starts. Only on Linux.

    Threads that only do housekeeping get it too. Python's global interpreter lock has no priority inheritance: on a
    busy machine a thread with normal priority would wait for the CPU while it holds that lock, and so delay a failover.
    Heavy work therefore belongs in another process.

    Programs that `haop.system.programs` starts keep the former priority. The delay is measured within this block.
    """
    delay = SchedulingDelay()
    programs.keep_priority()
    with repeat_in_background(delay.wake, repeat(_PACE_SECONDS), name="lateness"):
        yield (Priority(_raise_cpu(), _raise_io(), _lock_memory()) if sys.platform == "linux" else Priority()), delay


def _raise_cpu() -> str:
    with suppress(OSError):  # fails also for root, in a cgroup without a real-time budget
        os.sched_setscheduler(0, os.SCHED_RR, os.sched_param(1))
        return _REAL_TIME
    for value in range(_TARGET_NICE, os.nice(0)):  # RLIMIT_NICE may allow only a smaller increase
        with suppress(OSError):
            os.setpriority(os.PRIO_PROCESS, 0, value)
            break
    return f"nice {os.nice(0)}" if os.nice(0) else _NORMAL


def _raise_io() -> str:
    for kind, level, name in ((psutil.IOPRIO_CLASS_RT, 7, _REAL_TIME), (psutil.IOPRIO_CLASS_BE, 0, "best-effort 0")):
        with suppress(OSError, psutil.Error):
            psutil.Process().ionice(kind, level)
            return name
    return _NORMAL


def _lock_memory() -> bool:
    """Lock memory only if no limit applies: at the limit, allocations and new threads would fail."""
    soft, hard = resource.getrlimit(resource.RLIMIT_MEMLOCK)
    if soft != resource.RLIM_INFINITY:  # with a limit of 0, locking succeeds only with CAP_IPC_LOCK
        resource.setrlimit(resource.RLIMIT_MEMLOCK, (0, hard))
    try:
        return not ctypes.CDLL(None).mlockall(_MLOCKALL_FLAGS)
    finally:
        resource.setrlimit(resource.RLIMIT_MEMLOCK, (soft, hard))
