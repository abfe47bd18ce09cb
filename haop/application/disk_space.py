"""Limits how much a copy of the application's files may write: the database needs the rest of the disk."""

import os
from pathlib import Path

from haop.errors import HaopError

_LEAST_BYTES, _MOST_BYTES = 2**30, 10 * 2**30
_MOST_INODES = 100_000
_BLOCK = 4096


class NoRoom(HaopError):
    """More files would take the disk space that is reserved for the database."""


def reserved_bytes(disk_bytes: int) -> int:
    """Return the bytes to leave free: a tenth of the disk, from 1 to 10 GB, but at most a quarter of the disk.

    >>> [reserved_bytes(gigabytes * 2**30) / 2**30 for gigabytes in (1, 8, 40, 500)]
    [0.25, 1.0, 4.0, 10.0]
    """
    return min(max(disk_bytes // 10, _LEAST_BYTES), _MOST_BYTES, disk_bytes // 4)


def available(folder: Path) -> tuple[int, int]:
    """Return the free bytes and inodes of a folder's disk, less the reserve."""
    disk = os.statvfs(folder)
    free = disk.f_bavail * disk.f_frsize - reserved_bytes(disk.f_blocks * disk.f_frsize)
    if not disk.f_files:  # it has no fixed number of them
        return free, free // _BLOCK
    return free, disk.f_favail - min(disk.f_files // 10, _MOST_INODES)


def require_reserve(folder: Path) -> None:
    """Raise `NoRoom` if a folder's disk has less free space than the reserve.

    A file may have grown since it was listed, and the node writes, too.
    """
    if min(available(folder)) < 0:
        raise NoRoom("the disk has no more than its reserve for the database")


class Budget:
    """The disk space that one sync may still use in a mount and in the store, which may be on one disk."""

    def __init__(self, mount: Path, store: Path) -> None:
        self._mount_device, self._store_device = mount.stat().st_dev, store.stat().st_dev
        self._left = {self._mount_device: available(mount), self._store_device: available(store)}

    def take(self, *, arriving: int | None, kept: int | None) -> bool:
        """Deduct the bytes of an incoming file and of its saved old version from the free space, if both fit.

        Returns whether they fit, in bytes and inodes. A size of None means that there is no such file.
        """
        after = dict(self._left)
        for disk, length in ((self._mount_device, arriving), (self._store_device, kept)):
            if length is not None:
                after[disk] = (after[disk][0] - length - _BLOCK, after[disk][1] - 1)
                if min(after[disk]) < 0:
                    return False
        self._left = after
        return True
