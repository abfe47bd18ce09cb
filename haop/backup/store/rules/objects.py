"""The objects of a lineage's folder.

A file that has changed is stored as a revision, `NAME~000001`, and the highest one counts. An empty revision withdraws
a WAL file, or a file of a backup.
"""

import re
from collections.abc import Mapping
from functools import cached_property
from typing import NamedTuple, Self

TOP, WAL, BACKUPS, CONFIGURATION = FOLDERS = ("", "wal", "backups", "configuration")
WRITER = "writer"
# The small files at the top of the repository that each lineage gets.
METADATA = (
    *("README.txt", "segment_size", "points", "undone", "drilled", "tried", "unsound", "suspect", "periodic"),
    *("gaps", "version", "ended"),
)
# SFTP uploads go to NAME.part. Without --inplace, rclone since 1.63 appends .HASH.partial; SEGMENT.partial is WAL.
_UNFINISHED = re.compile(r"\.(part|[0-9a-z]+\.partial)$")
_ID_LENGTH = len("20260131T120000Z")


class Listed(NamedTuple):
    """An object as rclone lists it."""

    path: str
    size: int
    stored_at: str  # UTC, as 2026-01-31T12:00:00


class Listing:
    """The sizes of the objects in one of `FOLDERS`, by their names. It never changes."""

    def __init__(self, folder: str, sizes: Mapping[str, int]) -> None:
        self.folder, self.sizes = folder, sizes

    def with_object(self, name: str, size: int) -> Self:
        return type(self)(self.folder, {**self.sizes, name: size})

    @cached_property
    def newest(self) -> dict[str, str]:
        """The highest revision of each file, also of a withdrawn one."""
        return {file_of(name): name for name in sorted(self.sizes)}

    @cached_property
    def files(self) -> frozenset[str]:
        """The files that are not withdrawn. Only the top of a lineage has files that may be empty."""
        return frozenset(
            file for file, name in self.newest.items() if self.sizes[name] > 0 or (file == name and self.folder == TOP)
        )

    def unused_name(self, file: str) -> str:
        """Return the name under which a file is uploaded next.

        >>> [Listing(TOP, sizes).unused_name("tried") for sizes in ({}, {"tried": 1}, {"tried~000010": 1})]
        ['tried', 'tried~000001', 'tried~000011']
        """
        if file not in self.newest:
            return file
        revision = self.newest[file].partition("~")[2]
        return f"{file}~{int(revision) + 1 if revision.isdecimal() else 1:06d}"

    def outdated(self) -> list[str]:
        """Return the paths of the objects that a higher revision has replaced."""
        return [path_in(self.folder, name) for name in self.sizes if name != self.newest[file_of(name)]]


def file_of(name: str) -> str:
    """Return an object's name or path without its revision."""
    return name.partition("~")[0]


def path_in(folder: str, name: str) -> str:
    return f"{folder}/{name}" if folder else name


def is_unfinished(name: str) -> bool:
    """Return whether an object is what an interrupted upload by SFTP has left."""
    return bool(_UNFINISHED.search(name))


def uncompressed(name: str) -> str:
    return name.removesuffix(".zst").removesuffix(".gz")


def backup_of(name: str) -> str:
    """Return the ID of the backup to which a name in `backups/` belongs."""
    return name[:_ID_LENGTH]


def backups_with_data(backups: Listing) -> set[str]:
    """Return the IDs of the backups of which the store has all files beside the .info."""
    archives = {backup_of(file) for file in backups.files if file[_ID_LENGTH:].startswith("/base.tar")}
    whole = {name for name in archives if {f"{name}/backup_manifest", f"{name}/checksums"} <= backups.files}
    return whole | {backup_of(file) for file in backups.files if file[_ID_LENGTH:] == ".tar.gz"}


def newest_backup(backups: Listing) -> str:
    """Return the ID of the newest backup whose .info is stored; "" if there is none."""
    return max((file.removesuffix(".info") for file in backups.files if file.endswith(".info")), default="")
