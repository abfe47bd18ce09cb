"""Inspects containers through /proc and cgroups: current within a millisecond of an exit, also while Docker is busy.

Docker answers requests about an exited container only after it has torn down the network, which takes 0.2 s or more.
Container processes are not visible if Docker runs in a virtual machine (Docker Desktop), or haop in a container. So a
missing process proves an exit only after a process of a running container has been visible.
"""

import os
from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import lru_cache
from io import FileIO
from pathlib import Path, PurePosixPath
from typing import Any

from haop.system import files, pidfd

_GROUPS = "/sys/fs/cgroup"


def init_pidfd(container: Mapping[str, Any]) -> int | None:
    """Return a pidfd of the container's init process; None if it has none, or it is not visible.

    When the init process has exited, the kernel has killed every other process of the container.

    Args:
        container: the result of `docker inspect`.
    """
    if not pidfd.AVAILABLE:
        return None
    process = int(container["State"]["Pid"])
    try:
        descriptor = pidfd.open_process(process)
    except OSError:  # it is not running, or not on this kernel
        return None
    if belongs_to(process, str(container["Id"])):  # the pidfd is open, so later PID reuse is harmless
        return descriptor
    os.close(descriptor)
    return None


def is_visible(container: Mapping[str, Any]) -> bool:
    """Return whether a container's processes are visible to this kernel."""
    if (descriptor := init_pidfd(container)) is None:
        return False
    os.close(descriptor)
    return True


def in_shared_cgroup(container: Mapping[str, Any]) -> bool:
    """Return whether a container is in the cgroup `/docker`, where all together get the CPU share of one program.

    That is the default of Docker's driver `cgroupfs` (dockerd's manual, "Default cgroup parent"). False if the
    container is not visible.
    """
    try:
        return f"/docker/{container['Id']}" in _paths(int(container["State"]["Pid"])).values()
    except OSError:
        return False


def memory_left_above(container: str) -> Iterator[int]:
    """Yield the bytes that each cgroup above the container with this ID still allows, if it has a limit.

    The page cache counts as free. Yields nothing if the container is not visible.
    """
    with suppress(OSError, StopIteration, KeyError):
        paths = _paths(next(_processes(container)))
        is_v1 = "memory" in paths
        own = PurePosixPath(paths["memory" if is_v1 else ""].partition(container)[0] + container)
        limit, used = ("limit_in_bytes", ("total_rss", "total_shmem")) if is_v1 else ("max", ("anon", "shmem"))
        for group in (Path(f"{_GROUPS}{'/memory' * is_v1}{parent}") for parent in own.parents):
            with suppress(OSError, ValueError):  # no such file, or "max"
                counts = dict(map(str.split, (group / "memory.stat").read_text().splitlines()))
                yield max(0, int((group / f"memory.{limit}").read_text()) - sum(int(counts[key]) for key in used))


def has_processes(container: str) -> bool:
    """Return whether the container with this ID may have a process.

    Meaningful only if container processes are visible.
    """
    try:
        return any(_processes(container))
    except OSError:  # out of memory or file descriptors: that does not prove an exit
        return True


def kill(container: str) -> None:
    """Send SIGKILL to each process of the container with this ID, if permitted. Verify with `has_processes`.

    Docker kills only the init process. It thaws a paused container so that this process can exit, and the others run
    for a moment: long enough to acknowledge commits.
    """
    with suppress(OSError):  # Docker's own kill follows
        found = [*_processes(container)] if pidfd.AVAILABLE else []
        freezer = _freezer(found[0]) if found and is_frozen(found[0], container) else None
        for process in found:
            with suppress(ProcessLookupError), FileIO(pidfd.open_process(process)) as handle:
                if belongs_to(process, container):  # the PID may have been reused
                    pidfd.kill(handle.fileno())
        if freezer and freezer.name == "freezer.state" and container in freezer.parent.name:
            freezer.write_text("THAWED")  # in cgroup v1 a frozen process does not exit


def is_frozen(process: int, container: str) -> bool:
    """Return whether a process belongs to the container and its cgroup is frozen, as by `docker pause`."""
    try:
        state = files.read_kernel_file(_cached_freezer(process, container))
    except OSError:  # out of memory or file descriptors: the failure is not cached
        return False
    return (b"FROZEN" in state or b"frozen 1" in state) and belongs_to(process, container)


@lru_cache(maxsize=16)  # the guard calls this ten times a second
def _cached_freezer(process: int, container: str) -> str:
    return str(_freezer(process) or "") if container.encode() in _groups(process) else ""


def _freezer(process: int) -> Path | None:
    """Return the file with the freezer state of a process's cgroup: v1 if present, else v2."""
    paths = _paths(process)
    if "freezer" in paths:
        return Path(f"{_GROUPS}/freezer{paths['freezer']}/freezer.state")
    return Path(f"{_GROUPS}{paths['']}/cgroup.events") if "" in paths else None


def _paths(process: int) -> dict[str, str]:
    """Return the cgroup paths of a process, by controller; the key for cgroup v2 is empty."""
    return dict(line.split(":", 2)[1:] for line in os.fsdecode(_groups(process)).split("\n") if line)


def _processes(container: str) -> Iterator[int]:
    entries = os.listdir("/proc")  # noqa: PTH208 - twice as fast
    return (int(entry) for entry in entries if entry.isdigit() and container.encode() in _groups(entry))


def belongs_to(process: int, container: str) -> bool:
    """Return whether a process belongs to the container.

    With every driver, its cgroup path contains the container ID.
    """
    try:
        return container.encode() in _groups(process)
    except OSError:
        return False


def _groups(process: int | str) -> bytes:
    try:
        with open(f"/proc/{process}/cgroup", "rb", buffering=0) as groups:  # noqa: PTH123 - see above
            return groups.read()
    except FileNotFoundError, ProcessLookupError:  # the process has exited
        return b""
