"""Reads from the kernel which folder a running container has mounted. Docker knows only the path that it was given."""

import os
import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path, PurePosixPath


def folders_of(pid: int, target: str) -> list[str]:
    """Return this machine's paths of the folder that a process has mounted at `target`; none if that is unknown."""
    return [*filter(os.path.isdir, paths_of(pid, target))]


def paths_of(pid: int, target: str) -> list[str]:
    """Return the paths that the folder or file which a process has mounted at `target` has in this one's mounts."""
    found = []
    for device, folder, _ in [each for each in _mounts(str(pid)) if each[2] == target][-1:]:
        for other_device, root, point in _mounts("self"):
            if other_device == device and PurePosixPath(folder).is_relative_to(root):
                found.append(str(point / PurePosixPath(folder).relative_to(root)))
    return found


def mount_points() -> set[Path]:
    """Return the mount points of this process."""
    return {Path(point) for _, _, point in _mounts("self")}


def _mounts(process: str) -> Iterator[tuple[str, str, str]]:
    """Yield each mount's device, its folder on that device, and its mount point; see proc_pid_mountinfo(5)."""
    with suppress(OSError):
        for line in os.fsdecode(Path("/proc", process, "mountinfo").read_bytes()).splitlines():
            device, root, point = (
                re.sub(r"\\([0-7]{3})", lambda m: chr(int(m[1], 8)), e) for e in line.split(" ")[2:5]
            )
            yield device, root, point
