"""Finds, freezes and kills the processes of nodes on this machine."""

import json
import logging
import socket
import time
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

import psutil

from haop.errors import HaopError
from haop.runtimes import private_files
from haop.runtimes.working_directory import works_in
from haop.system.pids import HAS_PROC, alive, identity, paused
from haop.system.privileges import RunAs
from haop.system.waiting import wait_until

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


def all_paused(process: psutil.Process) -> bool:
    """Whether a signal has stopped the process and all its children, as far as a signal can.

    One that has ended stays a zombie, and one that waits for a disk stops afterwards.
    """
    still = {psutil.STATUS_STOPPED, psutil.STATUS_ZOMBIE, psutil.STATUS_DISK_SLEEP}
    with suppress(psutil.NoSuchProcess):
        return paused(process) and all(child.status() in still for child in process.children())
    return False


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
