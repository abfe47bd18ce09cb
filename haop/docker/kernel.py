"""What this machine's kernel knows of containers: a millisecond after a process has ended, also while Docker is busy.

Docker answers questions about a container that has ended only when it has taken down its network: after 0.2 s and more.
The kernel shows no processes of a virtual machine (Docker Desktop), and none to a program in a container. So before its
word counts, it has to have shown a process of a container that runs.
"""

import os
import signal
from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import lru_cache
from io import FileIO
from pathlib import Path
from typing import Any

from haop.system import files

_GROUPS = "/sys/fs/cgroup"


def first_process(container: Mapping[str, Any]) -> int | None:
    """A pidfd of the container's first process; None if it has none, or this kernel does not show it.

    When it ends, the kernel has ended every other process of the container.

    Args:
        container: Docker's details.
    """
    if not hasattr(os, "pidfd_open"):
        return None
    process = int(container["State"]["Pid"])
    try:
        descriptor = os.pidfd_open(process)
    except OSError:  # it does not run, or not here
        return None
    if is_of(process, str(container["Id"])):  # from now on another process with this ID would not matter
        return descriptor
    os.close(descriptor)
    return None


def shows(container: Mapping[str, Any]) -> bool:
    """Whether this kernel shows the processes of a container."""
    if (descriptor := first_process(container)) is None:
        return False
    os.close(descriptor)
    return True


def has_common_share(container: Mapping[str, Any]) -> bool:
    """Whether a container is in the control group `/docker`, where all together count as one program for the CPU.

    That is the default of Docker's driver `cgroupfs` (dockerd's manual, "Default cgroup parent"). False if this kernel
    does not show the container.
    """
    try:
        return f"/docker/{container['Id']}" in _paths(int(container["State"]["Pid"])).values()
    except OSError:
        return False


def runs(container: str) -> bool:
    """Whether the container with this ID may have a process. Only where this kernel shows such processes."""
    try:
        return any(_processes(container))
    except OSError:  # no memory, no file descriptor: that proves no end
        return True


def kill(container: str) -> None:
    """Send SIGKILL to each process of the container with this ID, if this user may. It proves nothing: see `runs`.

    Docker kills only the first process. It thaws a paused container to let that one end, and the others go on for a
    moment: they acknowledge commits.
    """
    with suppress(OSError):  # Docker does it then
        found = [*_processes(container)] if hasattr(os, "pidfd_open") else []
        freezer = _freezer(found[0]) if found and is_frozen(found[0], container) else None
        for process in found:
            with suppress(ProcessLookupError), FileIO(os.pidfd_open(process)) as handle:
                if is_of(process, container):  # another process may have had this ID since
                    signal.pidfd_send_signal(handle.fileno(), signal.SIGKILL)
        if freezer and freezer.name == "freezer.state" and container in freezer.parent.name:
            freezer.write_text("THAWED")  # in cgroup v1 a frozen process does not end


def is_frozen(process: int, container: str) -> bool:
    """Whether a process is of that container, and its control group is frozen, as `docker pause` does it."""
    try:
        said = files.of_kernel(_known_freezer(process, container))
    except OSError:  # no memory, no file descriptor: that is not remembered
        return False
    return (b"FROZEN" in said or b"frozen 1" in said) and is_of(process, container)


@lru_cache(maxsize=16)  # a guard asks ten times a second
def _known_freezer(process: int, container: str) -> str:
    return str(_freezer(process) or "") if container.encode() in _groups(process) else ""


def _freezer(process: int) -> Path | None:
    """The file that says whether the control group of a process is frozen: of cgroup v1, else of v2."""
    paths = _paths(process)
    if "freezer" in paths:
        return Path(f"{_GROUPS}/freezer{paths['freezer']}/freezer.state")
    return Path(f"{_GROUPS}{paths['']}/cgroup.events") if "" in paths else None


def _paths(process: int) -> dict[str, str]:
    """The control groups of a process, by their controllers; that of cgroup v2 names none."""
    return dict(line.split(":", 2)[1:] for line in os.fsdecode(_groups(process)).split("\n") if line)


def _processes(container: str) -> Iterator[int]:
    entries = os.listdir("/proc")  # noqa: PTH208 - twice as fast
    return (int(entry) for entry in entries if entry.isdigit() and container.encode() in _groups(entry))


def is_of(process: int, container: str) -> bool:
    """Whether a process is one of that container: the name of its control group has the ID, whatever the driver."""
    try:
        return container.encode() in _groups(process)
    except OSError:
        return False


def _groups(process: int | str) -> bytes:
    try:
        with open(f"/proc/{process}/cgroup", "rb", buffering=0) as groups:  # noqa: PTH123 - see above
            return groups.read()
    except (FileNotFoundError, ProcessLookupError):  # it has ended
        return b""
