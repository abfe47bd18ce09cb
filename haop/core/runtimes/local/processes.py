"""The processes of nodes on this machine: finds, freezes and kills them, and reports their exits.

The children of a postmaster may survive it and continue to write. So a server's processes are found by their working
directory, which is the data directory.
"""

import json
import logging
import os
import select
import socket
import threading
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from itertools import dropwhile
from pathlib import Path
from typing import Protocol

import psutil

from haop.core.runtimes import work
from haop.core.state.records.runtimes import NODE_FOLDERS
from haop.errors import HaopError
from haop.model.service import ENDED, Exit
from haop.system import pidfd, pids, private_files, state_file
from haop.system.clock import SYSTEM_CLOCK, Clock
from haop.system.pids import HAS_PROC, identity, is_alive, is_paused
from haop.system.privileges import RunAs
from haop.system.waiting import wait_until

_LOG = logging.getLogger(__name__)

SERVER = "postgres"  # the kernel's name of each server process, whatever its title

_CHECK_SECONDS = 0.5
_POLL_SECONDS = 0.05


def remember(record: Path, pid: int) -> None:
    """Record the process of a node."""
    if (known := identity(pid)) is None:
        record.unlink(missing_ok=True)
        return
    state_file.replace(record, json.dumps({"pid": pid, "identity": known}), durable=False)


def recorded(record: Path, owner: RunAs) -> psutil.Process | None:
    """Return the recorded process of a node, if it is running and belongs to that user."""
    with suppress(OSError, ValueError, KeyError, psutil.Error):
        noted = json.loads(record.read_text(encoding="utf-8"))
        process = psutil.Process(noted["pid"])
        if identity(noted["pid"]) == noted["identity"] and process.uids().real == owner.uid and is_alive(process):
            return process
    return None


def find(record: Path, data: Path, owner: RunAs) -> psutil.Process | None:
    """Return the running process of a node: the recorded one, else that user's postmaster in the data directory."""
    if process := recorded(record, owner):
        return process
    with suppress(OSError, ValueError, psutil.Error):
        process = psutil.Process(_lock_file_pid(data, owner))
        with owner.files():
            works = works_in(process.pid, data)
        if works and process.uids().real == owner.uid and is_alive(process):
            return process
    return None


def project_folders() -> list[Path]:
    """Return the project folders in which this user's servers run; for root, those of all users."""
    found = set()
    for process in psutil.process_iter(["name"]):
        with suppress(psutil.Error):
            if process.info["name"] == SERVER:
                root, separator, _ = process.cwd().partition(f"/{NODE_FOLDERS.in_project}/")
                found |= {Path(root)} if separator else set()
    return sorted(found)


def _lock_file_pid(data: Path, owner: RunAs) -> int:
    """Return the process ID in a data directory's lock file; negative for a single-user server, as in a rewind.

    Raises:
        OSError, ValueError: there is no lock file, or it cannot be read.
    """
    with owner.files():
        return int(private_files.first_line(data / "postmaster.pid"))


def started_with(process: psutil.Process, data: Path) -> Path:
    """Return the path of the data directory when the server started; it differs if a folder was moved since."""
    with suppress(psutil.Error):
        end = "/".join(("", *data.parts[-4:]))  # .haop/local/NODE/data
        return next((Path(word) for word in process.cmdline() if word.endswith(end)), data)
    return data


def recorded_pids(record: Path, data: Path, owner: RunAs) -> frozenset[int]:
    """Return the recorded process IDs of a node, running or not."""
    found = set()
    with suppress(OSError, ValueError, KeyError):
        found.add(int(json.loads(record.read_text(encoding="utf-8"))["pid"]))
    with suppress(OSError, ValueError):
        found.add(_lock_file_pid(data, owner))
    return frozenset(pid for pid in found if pid > 0)


def all_paused(process: psutil.Process) -> bool:
    """Return whether a signal has stopped the process and all its children, as far as a signal can.

    A child that has exited stays a zombie, and one in disk sleep stops when it wakes up.
    """
    still = {psutil.STATUS_STOPPED, psutil.STATUS_ZOMBIE, psutil.STATUS_DISK_SLEEP}
    with suppress(psutil.NoSuchProcess):
        return is_paused(process) and all(child.status() in still for child in process.children())
    return False


def family(process: psutil.Process) -> Iterator[work.Process]:
    """Yield a process and all its children. Only Linux counts the bytes of each."""
    with suppress(psutil.NoSuchProcess):
        for member in (process, *process.children(recursive=True)):
            with suppress(psutil.Error):
                counters = member.io_counters() if hasattr(member, "io_counters") else None
                yield work.Process(
                    title=" ".join(member.cmdline()),
                    read=getattr(counters, "read_chars", 0),
                    written=getattr(counters, "write_chars", 0),
                    waits_for_disk=member.status() == psutil.STATUS_DISK_SLEEP,
                )


def freeze(process: psutil.Process, name: str) -> None:
    """Stop a process and all its children with SIGSTOP; `name` is used in the error message.

    Raises:
        DeadlineExceeded: the process does not stop.
    """
    process.suspend()
    for child in process.children(recursive=True):
        with suppress(psutil.NoSuchProcess):
            child.suspend()
    wait_until(
        lambda: is_paused(process) or not is_alive(process),
        deadline=10,
        pause=0.001,
        waiting_for=f"{name} to pause",
        hint="a disk or network file system may hang",
    )


def unfreeze(process: psutil.Process) -> None:
    """Resume a process and all its children with SIGCONT."""
    with suppress(psutil.NoSuchProcess):
        for member in (*process.children(recursive=True), process):
            with suppress(psutil.NoSuchProcess):
                member.resume()


def kill(process: psutil.Process) -> None:
    """Kill a process and all its children with SIGKILL. It is stopped first, so that it cannot fork meanwhile."""
    _LOG.debug("kill process %d and its children", process.pid)
    with suppress(psutil.NoSuchProcess):
        process.suspend()
        family = [process, *process.children(recursive=True)]
        for member in family:
            with suppress(psutil.NoSuchProcess):
                member.kill()
        await_exit(family)


def await_exit(processes: Iterable[psutil.Process], seconds: float = 10.0) -> None:
    """Wait until all processes have exited.

    Raises:
        HaopError: one of them is still running: SIGKILL has no effect on a process that waits for a disk.
    """
    end = time.monotonic() + seconds
    waiting = list(processes)
    while waiting := [process for process in waiting if is_alive(process)]:
        if time.monotonic() > end:
            hint = "check the disks: a disk or network file system may hang"
            raise HaopError(f"process {waiting[0].pid} does not exit", hint=hint)
        time.sleep(0.001)


def port_holder(port: int) -> str | None:
    """Return what uses a TCP port of this machine; None if the port is free."""
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
        except PermissionError:
            return "the system (ports below 1024 need root)"
        except OSError:
            return _listener(port)
    return None


def _listener(port: int) -> str:
    with suppress(psutil.Error):
        for held in psutil.net_connections("tcp"):
            if held.status == psutil.CONN_LISTEN and held.laddr and held.laddr.port == port and held.pid:
                process = psutil.Process(held.pid)
                return f"process {held.pid} ({' '.join(process.cmdline()[:3]) or process.name()}){_deleted(process)}"
    return "another user's process"


def _deleted(process: psutil.Process) -> str:
    """Return a remark on a server whose data directory was deleted: only this process still has the data."""
    with suppress(psutil.Error, OSError):
        link = str(Path(f"/proc/{process.pid}/cwd").readlink()) if HAS_PROC else ""
        if link.endswith(" (deleted)"):
            return ", whose data directory was deleted: save its data with pg_dump before you stop it"
    return ""


def kill_servers(data: Path, user: int, seconds: float = 10.0, clock: Clock = SYSTEM_CLOCK) -> None:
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
        while left := list(dropwhile(lambda pid: not _works_in(pid, folder), left)) or _signal_servers(folder, user):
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


def _signal_servers(folder: tuple[int, int] | None, user: int) -> list[int]:
    """Send SIGKILL to the servers in a folder; returns their process IDs. Other programs, like a shell, are spared."""
    return [pid for pid in _pids() if _works_in(pid, folder) and _kill_server(pid, folder, user)]


def server_in(data: Path) -> int | None:
    """Return the ID of a PostgreSQL process that works in a data directory; None if there is none."""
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
        handle = pidfd.open_process(pid) if pidfd.AVAILABLE else None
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
            pidfd.kill(handle)
    except ProcessLookupError, FileNotFoundError, psutil.NoSuchProcess:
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
    """Return the real user ID of a process.

    The owner of its /proc folder does not work: it is root while a process exits.
    """
    if not HAS_PROC:
        return psutil.Process(pid).uids().real
    with open(f"/proc/{pid}/status", "rb", buffering=0) as file:  # noqa: PTH123 - as _identity
        return int(file.read().partition(b"\nUid:")[2].split()[0])


def works_in(pid: int, data: Path) -> bool:
    """Return whether a process has this working directory; for PostgreSQL's processes that is the data directory.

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


def exits(nodes: Mapping[str, tuple[Path, Path]], owner: RunAs, until: threading.Event) -> Iterator[Exit]:
    """Yield each exit of the nodes' servers until the event is set.

    `nodes` maps each name to its process record and its data directory.

    The kernel watches known processes. New ones are looked up twice a second, in two small files that every start
    changes; so a process that started and exited between two checks is noticed, too.
    """
    watcher = _KernelWatcher() if pidfd.AVAILABLE else _PollingWatcher()
    watched = [_Node(name, record, data, owner, watcher) for name, (record, data) in nodes.items()]
    try:
        while not until.is_set():
            for node in watched:
                if node.poll():
                    yield Exit(node.name, time.monotonic(), ENDED)
            for name in watcher.wait(_CHECK_SECONDS):
                yield Exit(name, time.monotonic(), ENDED)
    finally:
        watcher.close()


class _Watcher(Protocol):
    def add(self, name: str, process: psutil.Process) -> bool:
        """Watch another process; False if it has already exited."""

    def wait(self, seconds: float) -> Sequence[str]:
        """Return the nodes whose processes have exited, as soon as one has; nothing after the timeout."""

    def close(self) -> None:
        """Stop watching."""


class _Node:
    """The known processes of one node."""

    def __init__(self, name: str, record: Path, data: Path, owner: RunAs, watcher: _Watcher) -> None:
        self.name = name
        self._owner = owner
        self._record = record
        self._data = data
        self._watcher = watcher
        self._files: Sequence[object] | None = None  # their identities at the last check
        self._known: frozenset[int] = frozenset()  # processes that need no further check

    def poll(self) -> bool:
        """Watch the node's process if it is new; True if a new one has already exited since the last check."""
        own = _watched_identity(str(self._record))
        with self._owner.files():
            files = [own, _watched_identity(str(self._data / "postmaster.pid"))]
        if files == self._files:
            return False
        first, self._files = self._files is None, files
        process = find(self._record, self._data, self._owner)
        named = recorded_pids(self._record, self._data, self._owner)
        fresh, self._known = named - self._known, named
        if process and process.pid in fresh:
            return not self._watcher.add(self.name, process)
        return bool(fresh) and not process and not first


def _watched_identity(path: str) -> object:
    try:
        found = os.stat(path)  # noqa: PTH116 - cheaper than a Path's, and this is done eight times a second
    except OSError:
        return None
    return found.st_ino, found.st_size, found.st_mtime_ns


class _KernelWatcher:
    """Watches processes through pidfds, which costs nothing while none exits."""

    def __init__(self) -> None:
        self._names: dict[int, str] = {}
        self._poll = select.poll()

    def add(self, name: str, process: psutil.Process) -> bool:
        try:
            descriptor = pidfd.open_process(process.pid)
        except ProcessLookupError:
            return False
        if not process.is_running():  # another process has its ID now
            os.close(descriptor)
            return False
        self._names[descriptor] = name
        self._poll.register(descriptor, select.POLLIN)
        return True

    def wait(self, seconds: float) -> Sequence[str]:
        exited = [descriptor for descriptor, _ in self._poll.poll(seconds * 1000)]
        for descriptor in exited:
            self._poll.unregister(descriptor)
            os.close(descriptor)
        return [self._names.pop(descriptor) for descriptor in exited]

    def close(self) -> None:
        for descriptor in self._names:
            os.close(descriptor)


class _PollingWatcher:
    """Polls the processes, where the kernel has no pidfds (macOS)."""

    def __init__(self) -> None:
        self._processes: list[tuple[str, psutil.Process]] = []

    def add(self, name: str, process: psutil.Process) -> bool:
        self._processes.append((name, process))
        return True

    def wait(self, seconds: float) -> Sequence[str]:
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            if exited := [each for each in self._processes if not pids.is_alive(each[1])]:
                self._processes = [each for each in self._processes if each not in exited]
                return [name for name, _ in exited]
            time.sleep(_POLL_SECONDS)
        return ()

    def close(self) -> None:
        """Do nothing: polling holds no resources."""
