"""Lets this process run when a busy machine runs little else, as far as its user may: nobody gains a right."""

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
from haop.system.waiting import meanwhile

_NORMAL, _REAL_TIME = "normal", "real-time"
_NICEST = -10
_PACE_SECONDS = 0.5
# MCL_CURRENT, MCL_FUTURE and MCL_ONFAULT of mlockall(2). Without the last each thread would take 8 MB for its stack.
_WHAT_IS_USED = 1 | 2 | 4


@dataclass(frozen=True, slots=True)
class Priority:
    """What a process has got."""

    cpu: str = _NORMAL  # "real-time", "nice -10"
    io: str = _NORMAL  # "real-time", "best-effort 0"
    memory_locked: bool = False

    @classmethod
    def parse(cls, document: object) -> "Priority":
        """From JSON, which another version of haop may have written.

        >>> Priority.parse(None) == Priority.parse({"new": 1}) == Priority()
        True
        """
        known = document if isinstance(document, dict) else {}
        return cls(str(known.get("cpu", _NORMAL)), str(known.get("io", _NORMAL)), bool(known.get("memory_locked")))

    def __str__(self) -> str:
        return f"CPU {self.cpu}, I/O {self.io}, memory {'locked' if self.memory_locked else 'not locked'}"


class Lateness:
    """How long the machine lets a thread of ordinary priority wait, and so a server, too."""

    def __init__(self) -> None:
        self._due = monotonic() + _PACE_SECONDS
        self._last = 0.0

    def wake(self) -> None:
        """For that thread, after each of its pauses."""
        now = monotonic()
        self._last, self._due = now - self._due, now + _PACE_SECONDS

    def seconds(self) -> float:
        """How late it was last time, or is by now."""
        return max(self._last, monotonic() - self._due)


@contextmanager
def raised() -> Iterator[tuple[Priority, Lateness]]:
    """Raise the priority of the main thread, and of those that it starts, for good. Only on Linux.

    Programs that `haop.system.programs` starts keep the former priority. The lateness is measured within this block.
    """
    lateness = Lateness()
    programs.keep_priority()
    with meanwhile(lateness.wake, repeat(_PACE_SECONDS), name="lateness"):
        yield (Priority(_raise_cpu(), _raise_io(), _lock_memory()) if sys.platform == "linux" else Priority()), lateness


def _raise_cpu() -> str:
    with suppress(OSError):  # root may not either, in a control group without real-time budget
        os.sched_setscheduler(0, os.SCHED_RR, os.sched_param(1))
        return _REAL_TIME
    for value in range(_NICEST, os.nice(0)):  # RLIMIT_NICE may allow a part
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
    """Only if there is no limit: at a limit the process would get no more memory, and no new thread."""
    soft, hard = resource.getrlimit(resource.RLIMIT_MEMLOCK)
    if soft != resource.RLIM_INFINITY:  # whoever may lock with a limit of 0 is exempt from it (CAP_IPC_LOCK)
        resource.setrlimit(resource.RLIMIT_MEMLOCK, (0, hard))
    try:
        return not ctypes.CDLL(None).mlockall(_WHAT_IS_USED)
    finally:
        resource.setrlimit(resource.RLIMIT_MEMLOCK, (soft, hard))
