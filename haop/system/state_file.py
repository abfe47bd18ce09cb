"""Writes small files atomically and durably, also with several writers.

Each writer locks a temporary file of its own, and the last rename wins. No writer waits for another one, because a
suspended command must not delay a failover.

haop must be able to record which nodes may be promoted even when the disk is full. So `write` keeps a spare
file, `NAME.new`, with disk blocks already allocated: the next content is written there, then the spare is renamed.
"""

import fcntl
import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from itertools import count
from pathlib import Path
from typing import BinaryIO

from haop.system.files import sync_folder

_RESERVED_BYTES = 4096  # one block of most file systems; a longer text needs free space


def replace(path: Path, content: str | bytes, *, mode: int = 0o644, durable: bool = True) -> None:
    """Replace a file atomically, without reserving disk space for the next time; `durable` as in `write`.

    Raises:
        OSError: the file still has its old content, unless only the flush of its folder has failed.
    """
    make_folder(path.parent)
    with _temporary_file(path, mode) as (temporary, file):
        try:
            os.fchmod(file.fileno(), mode)  # the umask has no effect
            _fill(file, content, durable=durable)
            temporary.replace(path)
        finally:
            if _is_at(file, temporary):
                temporary.unlink()
    if durable:
        sync_folder(path.parent)


def write(path: Path, content: str | bytes, *, mode: int = 0o644, durable: bool = True) -> None:
    """Replace a file atomically, also on a full disk; `durable` flushes the file and its folder to disk.

    Raises:
        OSError: the file still has its old content, unless only the flush of its folder has failed.
    """
    make_folder(path.parent)
    spare = _spare_path(path)
    with _locked(_open_spare(spare, mode), spare) as file:
        if file is None:  # another writer is using the spare
            replace(path, content, mode=mode, durable=durable)
            return
        _fill(file, content, durable=durable)
        spare.replace(path)
    if durable:
        sync_folder(path.parent)
    with suppress(OSError):  # this content is written; only the next one may not fit
        reserve(path, mode=mode)


def reserve(path: Path, *, mode: int = 0o644) -> None:
    """Reserve disk space for the next content of a file.

    Raises:
        OSError: the disk is full, or the folder cannot be written to.
    """
    make_folder(path.parent)
    spare = _spare_path(path)
    with suppress(FileNotFoundError):
        if spare.stat().st_size >= _RESERVED_BYTES:
            return
    with _locked(_open_spare(spare, mode), spare) as file:
        if file is None:  # the writer that is using the spare reserves the next one
            return
        with suppress(AttributeError, OSError):  # not on macOS, and not on every file system
            os.posix_fallocate(file.fileno(), 0, _RESERVED_BYTES)  # does not wait for the disk
            return
        file.write(bytes(_RESERVED_BYTES))
        file.flush()
        os.fsync(file.fileno())  # some file systems allocate blocks only now


def remove(path: Path) -> None:
    """Remove a file durably, if it exists."""
    with suppress(FileNotFoundError):
        path.unlink()
        sync_folder(path.parent)


def is_blank(path: Path) -> bool:
    """Return whether a file is empty or has only NUL bytes, as a power cut leaves one that was not flushed."""
    return path.is_file() and not path.read_bytes().strip(b"\0")


def make_folder(folder: Path, *, mode: int = 0o755) -> None:
    """Create a folder and its parents durably, if they are missing; `mode` is only that of the folder itself."""
    if not folder.is_dir():
        if not folder.parent.exists():
            make_folder(folder.parent)
        folder.mkdir(mode=mode, exist_ok=True)
        sync_folder(folder.parent)


def _fill(file: BinaryIO, content: str | bytes, *, durable: bool) -> None:
    file.write(content.encode() if isinstance(content, str) else content)
    file.truncate()
    file.flush()
    if durable:
        os.fsync(file.fileno())


@contextmanager
def _temporary_file(path: Path, mode: int) -> Iterator[tuple[Path, BinaryIO]]:
    """Create and lock a new file beside `path`.

    The names are numbered and not random, so that the next writer finds and removes what a killed writer has left.
    """
    for number in count():
        temporary = path.with_name(f".{path.name}.{number}.new")
        _remove_if_abandoned(temporary)
        try:
            descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode)
        except FileExistsError:
            continue
        with _locked(descriptor, temporary) as file:
            if file:
                yield temporary, file
                return


def _remove_if_abandoned(temporary: Path) -> None:
    with (
        suppress(OSError),  # there is no such file, or it belongs to another user
        _locked(os.open(temporary, os.O_WRONLY | os.O_NOFOLLOW | os.O_NONBLOCK), temporary) as file,
    ):
        if file:
            temporary.unlink()


@contextmanager
def _locked(descriptor: int, path: Path) -> Iterator[BinaryIO | None]:
    """Lock an opened file, and close it afterwards. Yields None if another writer has locked, renamed or removed it."""
    with os.fdopen(descriptor, "wb") as file:
        is_taken = False
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError as error:  # a file system without locks still takes one writer
            is_taken = isinstance(error, BlockingIOError)
        try:
            yield file if not is_taken and _is_at(file, path) else None
        finally:
            with suppress(OSError):  # a program that is being started shares the descriptor for a moment
                fcntl.flock(file, fcntl.LOCK_UN)


def _is_at(file: BinaryIO, path: Path) -> bool:
    try:
        return os.path.samestat(os.fstat(file.fileno()), path.lstat())
    except FileNotFoundError:
        return False


def _spare_path(path: Path) -> Path:
    return path.with_suffix(".new")


def _open_spare(spare: Path, mode: int) -> int:
    flags = os.O_WRONLY | os.O_CREAT | os.O_NOFOLLOW
    try:
        return os.open(spare, flags, mode)
    except PermissionError:  # a haop of another user created it
        spare.unlink()
        return os.open(spare, flags, mode)
