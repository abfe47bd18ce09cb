"""The repository on this machine, as the program reads it, and the files `offsite.*` that it keeps there."""

import errno
import os
import re
import stat
import threading
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import BinaryIO

from haop.backup.layout import FETCHING, IDENTIFIER, OTHER_DATA, SWITCHING
from haop.backup.repository import Backup, parse_backup
from haop.backup.store.rules.objects import WRITER, uncompressed

_WAL = re.compile(r"([0-9A-F]{24}(?:\.partial)?|[0-9A-F]{8}\.history)(?:\.zst|\.gz)?")
_INFO = re.compile(r"\d{8}T\d{6}Z\.info")
_MOST_BYTES = 2**28
_WRITING = threading.Lock()  # Several threads use the same temporary names.


@dataclass(frozen=True, slots=True)
class Folder:
    """A repository, or the folder in it with the history before an upgrade. Names are relative to it."""

    path: Path

    def has(self, name: str) -> bool:
        return os.path.exists(self.path / name)  # noqa: PTH110 - pathlib raises if a folder cannot be entered

    def content(self, name: str) -> bytes | None:
        """Return a small file; None if there is no such regular file."""
        try:
            with open_regular(self.path / name) as file:
                return file.read(min(os.fstat(file.fileno()).st_size + 1, _MOST_BYTES))
        except FileNotFoundError, NotADirectoryError:
            return None

    def text(self, name: str) -> str:
        """Return a small file's text without the last line break; "" if there is no such file."""
        return (self.content(name) or b"").decode(errors="replace").rstrip("\n")

    def number(self, name: str) -> int | None:
        """Return the whole seconds or the size with which a file begins."""
        match = re.match(r"[0-9]{1,10}", self.text(name))
        return int(match[0]) if match else None

    def changed_at(self, name: str) -> float | None:
        try:
            return (self.path / name).stat().st_mtime
        except OSError:
            return None

    def names(self, folder: str) -> list[str]:
        try:
            return sorted(os.listdir(self.path / folder))  # noqa: PTH208 - five times as fast
        except FileNotFoundError, NotADirectoryError:
            return []

    def record(self, suffix: str, text: object, *, durable: bool = False) -> None:
        """Replace the file `offsite.SUFFIX` atomically. The backup service may read it."""
        new = self.path / f".offsite-{suffix}"
        with _WRITING:
            new.unlink(missing_ok=True)
            create_readable(new, f"{text}\n")
            new.replace(self.path / f"offsite.{suffix}")
        for path in (self.path / f"offsite.{suffix}", self.path) if durable else ():
            with suppress(OSError):  # Not every file system can do that.
                _sync(path)

    def note(self, suffix: str, text: object) -> None:
        """Like `record`, for a report that must not stop the uploads on a full disk."""
        with suppress(OSError):
            self.record(suffix, text)

    def remove(self, *suffixes: str) -> None:
        for suffix in suffixes:
            if os.path.lexists(path := self.path / f"offsite.{suffix}"):
                path.unlink(missing_ok=True)

    @property
    def is_ready(self) -> bool:
        """Whether a cluster uses the folder as its repository."""
        return self.has(IDENTIFIER) and not self.has(FETCHING) and not self.has(SWITCHING)

    def provisional(self) -> Folder | None:
        """Return the provisional history that is being written, if there is one."""
        top, name = self.path / "former", self.text(OTHER_DATA)
        if not re.fullmatch(r"[0-9]+-[0-9]+", name) or top.is_symlink() or (top / name).is_symlink():
            return None
        return Folder(top / name)

    @property
    def segment_bytes(self) -> int:
        size = self.number("segment_size") or 0
        return size if size >= 2**20 else 2**24

    def wal(self, *, with_empty: bool = False) -> list[str]:
        """Return the names of the WAL files without compression, the oldest first."""
        names = set()
        with suppress(FileNotFoundError), os.scandir(self.path / "wal") as entries:
            for entry in entries:
                with suppress(FileNotFoundError):  # The backup service has just compressed it.
                    match = _WAL.fullmatch(entry.name)
                    if match and entry.is_file(follow_symlinks=False) and (with_empty or entry.stat().st_size):
                        names.add(match[1])
        return sorted(names)

    def abandoned(self) -> list[str]:
        """Return the paths of the WAL files in `abandoned/`, without compression."""
        files = (Path(top, name) for top, _, names in os.walk(self.path / "abandoned") for name in names)
        return sorted({uncompressed(str(file)) for file in files if re.match("[0-9A-F]", file.name)})

    def backup_ids(self) -> list[str]:
        """Return the IDs of the backups that have an .info, the newest first."""
        return [name.removesuffix(".info") for name in reversed(self.names("backups")) if _INFO.fullmatch(name)]

    def backup(self, name: str) -> Backup | None:
        """Return a backup; None if its .info is missing or damaged."""
        try:
            backup = replace(parse_backup(self.text(f"backups/{name}.info")), id=name)
        except OSError, ValueError:  # A failing disk must not stop the uploads of the WAL.
            return None
        return backup if backup.parent is None or _INFO.fullmatch(f"{backup.parent}.info") else None

    def backups(self) -> dict[str, Backup]:
        return {backup.id: backup for backup in map(self.backup, self.backup_ids()) if backup}

    def is_marked(self, backup: str, *marks: str) -> bool:
        return any(self.has(f"backups/{backup}.{mark}") for mark in marks)

    def newest_usable_backup(self) -> str:
        return next((name for name in self.backup_ids() if not self.is_marked(name, "left", "unusable")), "")

    def has_copy_of(self, path: str) -> bool:
        """Return whether a file of the lineage, other than a configuration, can be uploaded again."""
        if path.startswith("wal/"):
            return self.has_in_any_form(path.rpartition(".")[0])
        if re.fullmatch(r"backups/\d{8}T\d{6}Z\.tar\.gz", path):
            return (self.path / path.removesuffix(".tar.gz")).is_dir()
        return path == WRITER or self.has(path)

    def has_in_any_form(self, name: str) -> bool:
        return any(self.has(f"{name}{form}") for form in ("", ".zst", ".gz"))

    def signature(self, *names: str) -> tuple[object, ...]:
        """Return a value that changes with these files and folders."""
        values: list[object] = []
        for name in names:
            with suppress(OSError):
                status = (self.path / name).stat()
                values += (name, status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns)
        return tuple(values)


def open_regular(path: Path) -> BinaryIO:
    """Open a file for reading. A link, a pipe or a device counts as missing."""
    try:
        descriptor = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
    except OSError as error:
        if error.errno != errno.ELOOP:
            raise
    else:
        if stat.S_ISREG(os.fstat(descriptor).st_mode):
            return os.fdopen(descriptor, "rb")
        os.close(descriptor)
    raise FileNotFoundError(errno.ENOENT, "no regular file", str(path))


def create_readable(path: Path, text: str) -> None:
    """Create a file that does not exist, not even as a link, and that everybody may read."""
    with path.open("x", encoding="utf-8", errors="replace") as file:
        os.fchmod(file.fileno(), 0o644)
        file.write(text)


def _sync(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
