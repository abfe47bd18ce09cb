"""What a server has in this machine's kernel: a cgroup with all its processes, and the loop devices of its disks."""

import fcntl
import os
import struct
from pathlib import Path

import psutil

from haop.system.files import open_folder, read_kernel_file
from haop.system.waiting import wait_until

_EXT4_IOC_SHUTDOWN, _WITHOUT_FLUSH = 0x8004587D, 2


class ForeignDisk(Exception):
    """A file system is not the server's."""


def cgroup_of(folder: Path) -> Path | None:
    """The cgroup of the server in this folder; None on a machine without cgroup v2."""
    mounts = (each.mountpoint for each in psutil.disk_partitions(all=True) if each.fstype == "cgroup2")
    return next((Path(mount, folder.name) for mount in mounts), None)


def freeze(cgroup: Path) -> None:
    (cgroup / "cgroup.freeze").write_text("1")
    _await_event(cgroup, "frozen 1")


def discard_unflushed(mount: Path, disk: Path) -> None:
    """Shut a file system down, so that nothing more of the page cache reaches its disk.

    Raises:
        ForeignDisk: it is not on a loop device of the file `disk`, and was left alone.
    """
    with open_folder(mount) as descriptor:
        device = os.fstat(descriptor).st_dev
        if _backing_file(Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}")) != disk:
            raise ForeignDisk(f"{mount} is not on {disk}")
        fcntl.ioctl(descriptor, _EXT4_IOC_SHUTDOWN, struct.pack("I", _WITHOUT_FLUSH))


def remove(folder: Path) -> None:
    """Kill the server in this folder, if there is one, and wait until its disks can be mounted again."""
    if (cgroup := cgroup_of(folder)) and cgroup.exists():
        (cgroup / "cgroup.kill").write_text("1")
        _await_event(cgroup, "populated 0")
        for each, _, _ in os.walk(cgroup, topdown=False):
            Path(each).rmdir()
        wait_until(lambda: not loop_devices(folder), deadline=120, waiting_for="the server's disks to be released")


def loop_devices(folder: Path) -> list[Path]:
    return [device for device in Path("/sys/block").glob("loop*") if _backing_file(device).parent == folder]


def _backing_file(device: Path) -> Path:
    return Path(read_kernel_file(f"{device}/loop/backing_file").decode().strip())


def _await_event(cgroup: Path, event: str) -> None:
    wait_until(lambda: event in (cgroup / "cgroup.events").read_text(), deadline=120, waiting_for=f"{cgroup}: {event}")
