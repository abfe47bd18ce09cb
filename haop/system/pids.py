"""Identifies and signals processes of this machine.

A process is identified by its ID *and* its start time, so that no signal reaches another process that has got the same
ID later: psutil checks that before every signal.
"""

import os
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

import psutil

from haop.errors import HaopError
from haop.system import files
from haop.system.clock import boot_id
from haop.system.programs import reap

HAS_PROC = Path("/proc/self/cwd").exists()


def identity(pid: int) -> str | None:
    """Return a value that tells a process from others with the same ID; None if the process does not exist.

    A change of the clock does not affect the value.
    """
    try:
        if HAS_PROC:  # psutil's start time depends on the wall clock
            ticks = (
                Path(f"/proc/{pid}/stat").read_text(encoding="utf-8", errors="replace").rpartition(")")[2].split()[19]
            )
            return f"{boot_id()}:{ticks}"
        return str(psutil.Process(pid).create_time())
    except OSError, IndexError, psutil.Error:
        return None


def is_running(pid: int, expected: str | None) -> bool:
    """Return whether the process with this ID and the identity `expected` is still running."""
    try:
        return expected is not None and is_alive(psutil.Process(pid)) and identity(pid) == expected
    except psutil.NoSuchProcess:
        return False


def has_exited(pid: int, expected: str | None) -> bool:
    """Return whether the process with this ID and the identity `expected` has exited."""
    return not is_running(pid, expected)


def send_signal(pid: int, expected: str | None, number: int) -> None:
    """Send a signal to the process with this ID and the identity `expected`, if it is running."""
    with suppress(psutil.NoSuchProcess):
        process = psutil.Process(pid)
        if identity(pid) == expected:
            try:
                process.send_signal(number)
            except psutil.AccessDenied as error:
                hint = f"stop it as root: sudo kill {pid}"
                raise HaopError(f"process {pid} belongs to {process.username()}", hint=hint) from error


def is_alive(process: psutil.Process) -> bool:
    """Return whether a process is running. A zombie responds to signal 0, but is not."""
    try:
        if process.status() != psutil.STATUS_ZOMBIE:
            return process.is_running()
    except psutil.NoSuchProcess:
        return False
    reap(process.pid)
    return False


def is_paused(process: psutil.Process) -> bool:
    """Return whether a signal has stopped the process."""
    with suppress(psutil.NoSuchProcess):
        return bool(process.status() == psutil.STATUS_STOPPED)
    return False


def is_awake(pid: int, expected: str | None) -> bool:
    """Return whether exactly this process is neither stopped nor dead, from one short read.

    On False, check with psutil.
    """
    fields = files.read_kernel_file(f"/proc/{pid}/stat").rpartition(b")")[2].decode().split()
    return bool(fields and expected and fields[0] in "RSD" and expected.endswith(f":{fields[19]}"))


def is_stopped(pid: int) -> bool:
    """Return whether a signal has stopped the process with this ID; False if it does not exist."""
    try:
        return is_paused(psutil.Process(pid))
    except psutil.NoSuchProcess:
        return False


def find_by_arguments(arguments: Sequence[str], folder: Path) -> list[int]:
    """Return the IDs of the other processes that have these arguments and see the same folder.

    Only processes of this user or of the folder's owner count.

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


def any_named(*names: str) -> bool:
    """Return whether a process has one of these names."""
    return any(each.info["name"] in names for each in psutil.process_iter(["name"]))
