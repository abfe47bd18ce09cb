"""How much the copy may write: the follower's node needs the rest of the disk."""

import os
from pathlib import Path

from haop.errors import HaopError

_LEAST_BYTES, _MOST_BYTES = 2**30, 10 * 2**30
_MOST_INODES = 100_000
_BLOCK = 4096


class NoRoom(HaopError):
    """More files would take the reserve."""


def reserve(disk_bytes: int) -> int:
    """A tenth of the disk, from 1 to 10 GB; but only a quarter of a very small one.

    >>> [reserve(gigabytes * 2**30) / 2**30 for gigabytes in (1, 8, 40, 500)]
    [0.25, 1.0, 4.0, 10.0]
    """
    return min(max(disk_bytes // 10, _LEAST_BYTES), _MOST_BYTES, disk_bytes // 4)


def left(folder: Path) -> tuple[int, int]:
    """The bytes and the inodes beyond the reserve."""
    disk = os.statvfs(folder)
    free = disk.f_bavail * disk.f_frsize - reserve(disk.f_blocks * disk.f_frsize)
    if not disk.f_files:  # it has no fixed number of them
        return free, free // _BLOCK
    return free, disk.f_favail - min(disk.f_files // 10, _MOST_INODES)


def require(folder: Path) -> None:
    """Raises `NoRoom`: a file may have grown since it was listed, and the node writes, too."""
    if min(left(folder)) < 0:
        raise NoRoom("the disk has no more than its reserve for the database")


class Budget:
    """Of a place and of the store, which may be on one disk."""

    def __init__(self, place: Path, store: Path) -> None:
        self._place, self._store = place.stat().st_dev, store.stat().st_dev
        self._left = {self._place: left(place), self._store: left(store)}

    def take(self, *, arriving: int | None, kept: int | None) -> bool:
        """Whether there is room for a new file and a kept one of these sizes."""
        after = dict(self._left)
        for disk, length in ((self._place, arriving), (self._store, kept)):
            if length is not None:
                after[disk] = (after[disk][0] - length - _BLOCK, after[disk][1] - 1)
                if min(after[disk]) < 0:
                    return False
        self._left = after
        return True
