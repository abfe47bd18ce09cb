"""Finds, checks and signals the processes of nodes on this machine. Only this package imports psutil.

A process is identified by its ID *and* its start time, so that no signal reaches another process that has got the same
ID later: psutil checks that before every signal.
"""

import json
import logging
import os
import socket
import time
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path

import psutil

from haop import files
from haop.clock import boot_id
from haop.errors import HaopError
from haop.process import reap
from haop.rights import RunAs
from haop.runtimes import private_files
from haop.runtimes.working_directory import HAS_PROC, works_in
from haop.waiting import wait_until

_LOG = logging.getLogger(__name__)


def remember(record: Path, pid: int) -> None:
    """Record the process of a node."""
    if (known := identity(pid)) is None:
        record.unlink(missing_ok=True)
        return
    record.parent.mkdir(exist_ok=True)
    making = record.with_suffix(".new")  # a guard reads it at any moment
    making.write_text(json.dumps({"pid": pid, "identity": known}), encoding="utf-8")
    making.replace(record)


def identity(pid: int) -> str | None:
    """A unique identity of a process, also after a change of the clock; None if it does not exist."""
    try:
        if HAS_PROC:  # psutil's start time depends on the wall clock
            ticks = (
                Path(f"/proc/{pid}/stat").read_text(encoding="utf-8", errors="replace").rpartition(")")[2].split()[19]
            )
            return f"{boot_id()}:{ticks}"
        return str(psutil.Process(pid).create_time())
    except (OSError, IndexError, psutil.Error):
        return None


def lives(pid: int, known: str | None) -> bool:
    """Whether exactly this process is still running."""
    try:
        return known is not None and alive(psutil.Process(pid)) and identity(pid) == known
    except psutil.NoSuchProcess:
        return False


def is_over(pid: int, known: str | None) -> bool:
    """Whether exactly this process has exited."""
    return not lives(pid, known)


def signal_to(pid: int, known: str | None, number: int) -> None:
    """Send a signal to exactly this process, if it is running."""
    with suppress(psutil.NoSuchProcess):
        process = psutil.Process(pid)
        if identity(pid) == known:
            try:
                process.send_signal(number)
            except psutil.AccessDenied as error:
                hint = f"stop it as root: sudo kill {pid}"
                raise HaopError(f"process {pid} belongs to {process.username()}", hint=hint) from error


def recorded(record: Path, owner: RunAs) -> psutil.Process | None:
    """The recorded process of a node, if it is running and belongs to that user."""
    with suppress(OSError, ValueError, KeyError, psutil.Error):
        noted = json.loads(record.read_text(encoding="utf-8"))
        process = psutil.Process(noted["pid"])
        if identity(noted["pid"]) == noted["identity"] and process.uids().real == owner.uid and alive(process):
            return process
    return None


def find(record: Path, data: Path, owner: RunAs) -> psutil.Process | None:
    """The running process of a node: the recorded one, else that user's postmaster in the data directory."""
    if process := recorded(record, owner):
        return process
    with suppress(OSError, ValueError, psutil.Error):
        process = psutil.Process(holder(data, owner))
        with owner.files():
            works = works_in(process.pid, data)
        if works and process.uids().real == owner.uid and alive(process):
            return process
    return None


def holder(data: Path, owner: RunAs) -> int:
    """The process ID in a data directory's lock file; negative for a single-user server, as in a rewind.

    Raises:
        OSError, ValueError: there is no lock file, or it cannot be read.
    """
    with owner.files():
        return int(private_files.first_line(data / "postmaster.pid"))


def started_with(process: psutil.Process, data: Path) -> Path:
    """The path of the data directory when the server started; it differs if a folder was moved since."""
    with suppress(psutil.Error):
        end = "/".join(("", *data.parts[-4:]))  # .haop/local/NODE/data
        return next((Path(word) for word in process.cmdline() if word.endswith(end)), data)
    return data


def named(record: Path, data: Path, owner: RunAs) -> frozenset[int]:
    """The recorded process IDs of a node, running or not."""
    found = set()
    with suppress(OSError, ValueError, KeyError):
        found.add(int(json.loads(record.read_text(encoding="utf-8"))["pid"]))
    with suppress(OSError, ValueError):
        found.add(holder(data, owner))
    return frozenset(pid for pid in found if pid > 0)


def alive(process: psutil.Process) -> bool:
    """Whether a process is running. A zombie responds to signal 0, but is not."""
    try:
        if process.status() != psutil.STATUS_ZOMBIE:
            return process.is_running()
    except psutil.NoSuchProcess:
        return False
    reap(process.pid)
    return False


def paused(process: psutil.Process) -> bool:
    """Whether a signal has stopped the process."""
    with suppress(psutil.NoSuchProcess):
        return bool(process.status() == psutil.STATUS_STOPPED)
    return False


def all_paused(process: psutil.Process) -> bool:
    """Whether a signal has stopped the process and all its children, as far as a signal can.

    One that has ended stays a zombie, and one that waits for a disk stops afterwards.
    """
    still = {psutil.STATUS_STOPPED, psutil.STATUS_ZOMBIE, psutil.STATUS_DISK_SLEEP}
    with suppress(psutil.NoSuchProcess):
        return paused(process) and all(child.status() in still for child in process.children())
    return False


def is_awake(pid: int, known: str | None) -> bool:
    """Whether exactly this process is neither stopped nor ended, from one short read; False: ask psutil."""
    fields = files.of_kernel(f"/proc/{pid}/stat").rpartition(b")")[2].decode().split()
    return bool(fields and known and fields[0] in "RSD" and known.endswith(f":{fields[19]}"))


def is_stopped(pid: int) -> bool:
    """Whether a signal has stopped the process with this ID; False if it does not exist."""
    try:
        return paused(psutil.Process(pid))
    except psutil.NoSuchProcess:
        return False


def running(arguments: Sequence[str], folder: Path) -> list[int]:
    """The other processes of this user or the folder's owner that have these arguments and see the same folder.

    Processes in containers have other files, so the same arguments there may mean another project.
    """
    own, found = folder.stat(), []
    for process in psutil.process_iter():
        with suppress(psutil.Error, OSError):
            if process.pid == os.getpid() or process.cmdline()[1:] != [*arguments]:
                continue
            seen = Path(f"/proc/{process.pid}/root/{folder}").stat() if HAS_PROC else own
            if process.uids().effective in {os.geteuid(), own.st_uid} and os.path.samestat(seen, own):
                found.append(process.pid)
    return found


def freeze(process: psutil.Process, name: str) -> None:
    """Stop a process and all its children with SIGSTOP; `name` is what it is called in an error.

    Raises:
        DeadlineExceeded: it is not stopped.
    """
    process.suspend()
    for child in process.children(recursive=True):
        with suppress(psutil.NoSuchProcess):
            child.suspend()
    wait_until(
        lambda: paused(process) or not alive(process),
        deadline=10,
        pause=0.001,
        waiting_for=f"{name} to pause",
        hint="a disk or network file system may hang",
    )


def unfreeze(process: psutil.Process) -> None:
    """Continue them with SIGCONT."""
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
        await_end(family)


def await_end(processes: Iterable[psutil.Process], seconds: float = 10.0) -> None:
    """Wait until all processes have exited.

    Raises:
        HaopError: one of them is still running: SIGKILL has no effect on a process that waits for a disk.
    """
    end = time.monotonic() + seconds
    waiting = list(processes)
    while waiting := [process for process in waiting if alive(process)]:
        if time.monotonic() > end:
            hint = "check the disks: a disk or network file system may hang"
            raise HaopError(f"process {waiting[0].pid} does not exit", hint=hint)
        time.sleep(0.001)


def port_holder(port: int) -> str | None:
    """What uses a TCP port of this machine; None if the port is free."""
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
    """A remark on a server whose data directory was deleted: only this process still has the data."""
    with suppress(psutil.Error, OSError):
        link = str(Path(f"/proc/{process.pid}/cwd").readlink()) if HAS_PROC else ""
        if link.endswith(" (deleted)"):
            return ", whose data directory was deleted: save its data with pg_dump before you stop it"
    return ""
