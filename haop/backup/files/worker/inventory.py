"""Counts the files, and finds those that need more than a plain copy: those of databases, and devices."""

import os
import re
import stat
from collections import Counter
from collections.abc import Collection, Iterable
from contextlib import suppress
from dataclasses import dataclass, field

from haop.application import database_files
from haop.backup.files.emptied import MANY_FILES

SQLITE_JOURNALS = ("-journal", "-wal", "-shm")
_SQLITE_HEADER, _LEAST_PAGE = b"SQLite format 3\0", 512
_OF_DATABASE = re.compile(database_files.MARKERS)


@dataclass(slots=True)
class Inventory:
    sqlite_files: list[str] = field(default_factory=list)
    database_folders: set[str] = field(default_factory=set)
    devices: list[str] = field(default_factory=list)
    files: Counter[str] = field(default_factory=Counter)  # by the folder that has them
    unchanged: set[str] = field(default_factory=set)  # the folders with a file from before `since`
    first_files: list[str] = field(default_factory=list)  # all of them, unless they are many

    def count(self, path: str) -> int:
        """Return the number of files and links below a folder."""
        return sum(number for folder, number in self.files.items() if f"{folder}/".startswith(f"{path}/"))

    def has_only_new_files(self, path: str) -> bool:
        """Return whether every file below a folder was written since the time that `examine` was given."""
        return not any(f"{folder}/".startswith(f"{path}/") for folder in self.unchanged)


def examine(tops: Iterable[str], skipped: Collection[str], known: Collection[str], since: float) -> Inventory:
    """Walk these paths without following links. It opens only the `known` SQLite files, and files changed `since`."""
    found, pending = Inventory(), [*tops]
    while pending:
        path = pending.pop()
        with suppress(OSError):  # the file is gone; restic reports one that cannot be read
            status = os.lstat(path)
            if stat.S_ISDIR(status.st_mode):
                names = [name for name in os.listdir(path) if f"{path}/{name}" not in skipped]  # noqa: PTH208 - pathlib takes five times as long
                pending += [f"{path}/{name}" for name in names]
                if any(map(_OF_DATABASE.fullmatch, names)):
                    found.database_folders.add(path)
            elif stat.S_ISCHR(status.st_mode) or stat.S_ISBLK(status.st_mode):
                found.devices.append(path)
            elif stat.S_ISREG(status.st_mode) or stat.S_ISLNK(status.st_mode):
                found.files[folder := path.rpartition("/")[0]] += 1
                if status.st_ctime < since:
                    found.unchanged.add(folder)
                if len(found.first_files) < MANY_FILES:
                    found.first_files.append(path)
                if (status.st_ctime >= since or path in known) and _is_sqlite(path, status):
                    found.sqlite_files.append(path)
    return found


def _is_sqlite(path: str, status: os.stat_result) -> bool:
    if not stat.S_ISREG(status.st_mode) or not status.st_size or status.st_size % _LEAST_PAGE:
        return False
    descriptor = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
    try:
        return os.read(descriptor, len(_SQLITE_HEADER)) == _SQLITE_HEADER
    finally:
        os.close(descriptor)
