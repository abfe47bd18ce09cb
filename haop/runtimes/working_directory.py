"""Finds and kills all PostgreSQL processes by their working directory, the data directory.

The children of a postmaster may survive it and continue to write.
"""

import os
import signal
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from itertools import dropwhile
from pathlib import Path

import psutil

from haop.errors import HaopError
from haop.system.clock import SYSTEM_CLOCK, Clock
from haop.system.pids import HAS_PROC

SERVER = "postgres"  # the kernel's name of each server process, whatever its title


def end_all(data: Path, user: int, seconds: float = 10.0, clock: Clock = SYSTEM_CLOCK) -> None:
    """Kill every PostgreSQL process that works in a data directory with SIGKILL, and verify that none is left.

    Only processes of `user`: the path could be a link to another user's data.

    All processes get the signal in one pass. If a postmaster has died and its sessions have not, there may be hundreds
    of busy ones. Processes that they have forked meanwhile are in the next pass.

    Raises:
        HaopError: a process is still running, or belongs to another user.
    """
    deadline, folder = clock.monotonic() + seconds, _identity(data)
    left: list[int] = []
    with _realtime_priority():
        while left := list(dropwhile(lambda pid: not _works_in(pid, folder), left)) or _kill_servers(folder, user):
            if clock.monotonic() > deadline:
                hint = "check the disks: a disk or network file system may hang"
                raise HaopError(f"process {left[0]} does not exit", hint=hint)
            clock.sleep(0.001)


@contextmanager
def _realtime_priority() -> Iterator[None]:
    """Give this thread real-time priority, if the system allows it (root; CAP_SYS_NICE).

    Hundreds of busy sessions would delay it, and a nice value does not help: Linux first distributes CPU time among
    terminal sessions (sched(7), autogroup), and each PostgreSQL process has its own.
    """
    with ExitStack() as afterwards:
        with suppress(AttributeError, OSError):  # not available on macOS and musl
            before = os.sched_getscheduler(0), os.sched_getparam(0)
            os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(1))
            afterwards.callback(os.sched_setscheduler, 0, *before)
        yield


def _kill_servers(folder: tuple[int, int] | None, user: int) -> list[int]:
    """Send SIGKILL to the servers in a folder; returns their process IDs. Other programs, like a shell, are spared."""
    return [pid for pid in _pids() if _works_in(pid, folder) and _kill_server(pid, folder, user)]


def server_in(data: Path) -> int | None:
    """The ID of a PostgreSQL process that works in a data directory; None if there is none."""
    folder = _identity(data)
    for pid in _pids():
        with suppress(OSError, psutil.Error):
            if _works_in(pid, folder) and _name(pid) == SERVER:
                return pid
    return None


def _kill_server(pid: int, folder: tuple[int, int] | None, user: int) -> bool:
    """Kill a process if it is a server; returns whether it was. Avoids psutil, which takes 3 ms per process."""
    handle = None
    try:
        handle = os.pidfd_open(pid) if hasattr(os, "pidfd_open") else None
        if _name(pid) != SERVER or not _works_in(pid, folder):  # checked again: another process may have this ID now
            return False
        if (owner := _user(pid)) != user:
            raise HaopError(
                f"process {pid} is a PostgreSQL server of user {owner} in the data directory of user {user}",
                hint="haop did not start it; check who did",
            )
        if handle is None:
            psutil.Process(pid).kill()
        else:
            signal.pidfd_send_signal(handle, signal.SIGKILL)
    except (ProcessLookupError, FileNotFoundError, psutil.NoSuchProcess):
        return False
    finally:
        if handle is not None:
            os.close(handle)
    return True


def _name(pid: int) -> str:
    if not HAS_PROC:
        return psutil.Process(pid).name()
    with open(f"/proc/{pid}/comm", "rb", buffering=0) as file:  # noqa: PTH123 - as _identity
        return file.read().decode(errors="replace").strip()


def _user(pid: int) -> int:
    """The real user ID of a process. The owner of its /proc folder does not work: it is root while a process exits."""
    if not HAS_PROC:
        return psutil.Process(pid).uids().real
    with open(f"/proc/{pid}/status", "rb", buffering=0) as file:  # noqa: PTH123 - as _identity
        return int(file.read().partition(b"\nUid:")[2].split()[0])


def works_in(pid: int, data: Path) -> bool:
    """Whether a process has this working directory; for PostgreSQL's processes that is the data directory.

    The path does not matter: a link, a bind mount or a container's path also match.
    """
    return _works_in(pid, _identity(data))


def _works_in(pid: int, folder: tuple[int, int] | None) -> bool:
    with suppress(psutil.Error):
        return folder is not None and folder == _identity(f"/proc/{pid}/cwd" if HAS_PROC else psutil.Process(pid).cwd())
    return False


def _identity(path: str | Path) -> tuple[int, int] | None:
    try:
        folder = os.stat(path)  # noqa: PTH116 - twice as fast, and every failover needs this
    except OSError:
        return None
    return folder.st_dev, folder.st_ino


def _pids() -> list[int]:
    return [int(name) for name in os.listdir("/proc") if name.isdigit()] if HAS_PROC else psutil.pids()  # noqa: PTH208
