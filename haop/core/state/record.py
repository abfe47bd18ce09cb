"""Declares a stored file once; the declaration finds, reads and writes the file.

    HELD_PASSWORDS = Record("secrets/held_passwords.json", dict[str, str], about="...", secret=True)

    HELD_PASSWORDS.write(project, {"shop": "..."})
    HELD_PASSWORDS.read(project)

Paths and contents are stored formats. A field that an earlier release did not write needs a default; any other
change needs a conversion in `haop.migration`.
"""

import fcntl
import json
import os
import shutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import KW_ONLY, asdict, dataclass, replace
from enum import Enum, auto
from pathlib import Path
from typing import Any, Protocol, Self, TypeVar, cast

import msgspec

from haop.core.state import mirror
from haop.errors import Refused
from haop.migration.readers import documents, layouts
from haop.system import state_file
from haop.system.files import file_type, sync_folder

DOT_HAOP = ".haop"  # in the project folder

U = TypeVar("U")


class Folders(Protocol):
    """The two folders with a cluster's state. A `Project` has both."""

    @property
    def dot_haop(self) -> Path:
        """The folder `.haop` of the project."""

    @property
    def records(self) -> Path:
        """The folder that commands share with the guard: the state directory, or without one `.haop`."""


type Where = Folders | Path  # a container has no project, and names the one folder that it mounts


class Location(Enum):
    """The folder that has an entry."""

    RECORDS = auto()  # see `Folders.records`
    PROJECT = auto()  # always `.haop`
    BOTH = auto()  # as RECORDS, with a copy in `.haop` for the loss of the state directory


class Kind(Enum):
    FILE = auto()
    LOCK = auto()  # never moved or mirrored: the kernel's lock belongs to the original file
    SOCKET = auto()
    FOLDER = auto()  # each entry in it is declared
    TREE = auto()  # a folder with any content


class Deleted(Enum):
    """When an entry is deleted at the latest."""

    BY_USER = auto()
    BY_ITS_WRITER = auto()  # once it is no longer true; it outlasts the cluster's data
    WITH_DATA = auto()  # the next cluster in this folder would take it for its own
    WITH_ALL_DATA = auto()  # as WITH_DATA, but it stays for an adopted volume, which is never deleted
    WITH_CONFIGURATION = auto()  # with the applied configuration and the state directory
    WITH_PAIRING = auto()


class Damaged(Refused):
    """A record does not have the content that haop has written, and haop cannot do without the record."""


@dataclass(frozen=True)
class Entry:
    """A file, folder, lock or socket of the stored state. The code that uses the entry writes it."""

    name: str  # the path below its folder; `*` stands for the name of a service, a drill or the like
    _: KW_ONLY
    about: str  # a sentence for the manual
    kind: Kind = Kind.FILE
    location: Location = Location.RECORDS
    deleted: Deleted = Deleted.BY_ITS_WRITER
    secret: bool = False  # only its owner may read it
    durable: bool = True  # it is flushed to the disk, and to the mirror, before its writer goes on
    mirrored: bool = True
    moved: bool = True  # from `.haop` into a new state directory, and back when that is deleted
    linked: bool = False  # `.haop` has a symbolic link to it, because people look for it there

    @property
    def is_mirrored(self) -> bool:
        """Whether the entry belongs in the mirror, the copy from which a lost state directory is restored."""
        return self.mirrored and self._is_shared_content

    @property
    def is_moved(self) -> bool:
        """Whether haop moves the entry from `.haop` into a new state directory, and back when that is deleted."""
        return self.moved and self._is_shared_content

    @property
    def in_project(self) -> str:
        """The path relative to the project folder."""
        return f"{DOT_HAOP}/{self.name}"

    def named(self, name: str) -> Self:
        """Return the entry that has `name` in place of the `*` in its path."""
        return replace(self, name=self.name.replace("*", name, 1))

    def path(self, where: Where) -> Path:
        """Return the entry's path for a project, or below a folder."""
        if isinstance(where, Path):
            return where / self.name
        if self.location is Location.BOTH:
            return layouts.folder_with(self.name, where.dot_haop, where.records) / self.name
        return (where.dot_haop if self.location is Location.PROJECT else where.records) / self.name

    def exists(self, where: Where) -> bool:
        """Return whether the declared file or folder is on disk, for a project or below a folder; it is not read."""
        return bool(file_type(self.path(where)))

    def remove(self, where: Where) -> None:
        """Delete the entry durably, also from the mirror. Does nothing if the entry is missing."""
        for path in self._paths(where):
            if path.is_dir() and not path.is_symlink():
                shutil.rmtree(path)
                sync_folder(path.parent)
            else:
                state_file.remove(path)
            if self.is_mirrored:
                mirror.copy_or_warn(path)

    @property
    def _is_shared_content(self) -> bool:
        return self.location is not Location.PROJECT and self.kind not in {Kind.LOCK, Kind.SOCKET}

    def _paths(self, where: Where) -> list[Path]:
        """Return the entry's path, and the path of its copy in `.haop` if it has one."""
        paths = [self.path(where)]
        if self.location is Location.BOTH and not isinstance(where, Path):
            paths.append(self.path(where.dot_haop))
        return [*dict.fromkeys(paths)]


@dataclass(frozen=True)
class Record[T](Entry):
    """A file with one typed value, which is replaced atomically. Values other than `str` and `bytes` are JSON."""

    content: type[T]
    _: KW_ONLY
    repair: str | None = None  # the hint for a damaged file; without a hint, a damaged file counts as missing
    reserved: bool = False  # it can be written on a full disk: see `state_file.write`
    indented: bool = False

    def read(self, where: Where) -> T | None:
        """Return the stored value, or None if there is none.

        Raises:
            Damaged: the file is damaged, and the declaration says how to repair it.
            OSError: the file exists, but cannot be read.
        """
        path = self.path(where)
        try:
            return self.decode(path.read_bytes())
        except FileNotFoundError, NotADirectoryError:
            return None
        except (IsADirectoryError, RecursionError, ValueError) as error:
            if self.repair is None:
                return None
            raise Damaged(f"the record {path} is damaged", hint=self.repair) from error

    def read_if_intact(self, where: Where) -> T | None:
        """Return the stored value, or None if the file is missing, damaged or unreadable."""
        try:
            return self.read(where)
        except Damaged, OSError:
            return None

    def write(self, where: Where, value: T | None) -> None:
        """Replace the stored value atomically; None removes the file. Of two writers at once, the later one wins."""
        if value is None:
            self.remove(where)
            return
        write = state_file.write if self.reserved else state_file.replace
        for path in self._paths(where):
            self._make_folder(path)
            write(path, self.encode(value), mode=self._mode, durable=self.durable)
            if self.durable and self.is_mirrored:
                mirror.copy_or_warn(path)

    def update(self, where: Where, change: Callable[[T | None], T | None]) -> None:
        """Replace the stored value by `change(value)`, without losing a concurrent update. Must not be nested."""
        self._make_folder(self.path(where))
        with self.locked(where):
            before = self.read(where)
            if (after := change(before)) != before:
                self.write(where, after)

    def reserve(self, where: Where) -> None:
        """Reserve disk space for the first write. Raises `OSError` if the disk is full already."""
        state_file.reserve(self.path(where), mode=self._mode)

    @contextmanager
    def locked(self, where: Where) -> Iterator[None]:
        """Exclude other callers of this method, for a write that depends on the stored value.

        The lock is on the record's folder, so it needs no disk space, and covers the other records of that folder.

        Raises:
            FileNotFoundError: the folder does not exist.
        """
        with locked_folder(self.path(where).parent):
            yield

    def typed(self, content: type[U]) -> Record[U]:
        """Return this record with a narrower type, which the declaring module cannot import."""
        return replace(cast("Record[U]", self), content=content)

    def encode(self, value: T) -> bytes:
        """Return the file's content for a value."""
        if isinstance(value, bytes):
            return value
        if isinstance(value, str):
            return value.encode()
        return json.dumps(value, default=asdict, indent=2 if self.indented else None).encode()

    def decode(self, content: bytes) -> T:
        """Return the value in a file's content. Raises `ValueError` if the content does not fit the record's type."""
        document: Any = content
        if self.content is str:
            document = content.decode()
        elif self.content is not bytes:
            document = documents.converted(self.name, json.loads(content))
        return converted(document, self.content)

    @property
    def _mode(self) -> int:
        return 0o600 if self.secret else 0o644

    def _make_folder(self, path: Path) -> None:
        state_file.make_folder(path.parent, mode=0o700 if self.secret and "/" in self.name else 0o755)


def converted[T](document: object, kind: type[T]) -> T:
    """Convert a parsed JSON document to a type such as a dataclass. Raises `ValueError` if it has another shape."""
    return msgspec.convert(document, kind)


@contextmanager
def locked_folder(folder: Path) -> Iterator[None]:
    """Wait for an exclusive lock on a folder, and hold the lock while the context is open."""
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield
    finally:
        os.close(descriptor)
