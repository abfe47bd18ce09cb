"""haop's own small files, written atomically and durably.

haop must be able to record which nodes may be promoted even when the disk is full. So each file has a spare,
`NAME.new`, with disk blocks already allocated: the next content is written there, then that file is renamed.
A durable change also reaches the `mirror` of its folder.
"""

import os
from contextlib import suppress
from pathlib import Path

from haop.system import mirror
from haop.system.files import sync_folder

_RESERVED_BYTES = 4096  # one block of most file systems; a longer text needs free space


def replace(path: Path, content: str | bytes, *, mode: int = 0o644, durable: bool = True) -> None:
    """Replace a file atomically, without reserving disk space for the next time; `durable` as in `write`.

    Raises:
        OSError: the file still has its old content, unless only the flush of its folder has failed.
    """
    make_folder(path.parent)
    temporary = path.with_name(f".{path.name}.new")
    temporary.unlink(missing_ok=True)
    try:
        with os.fdopen(os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode), "wb") as file:
            os.fchmod(file.fileno(), mode)  # the umask has no effect
            file.write(content.encode() if isinstance(content, str) else content)
            file.flush()
            if durable:
                os.fsync(file.fileno())
        temporary.replace(path)
    finally:
        temporary.unlink(missing_ok=True)
    if durable:
        sync_folder(path.parent)
        mirror.follow(path)


def write(path: Path, text: str, *, mode: int = 0o644, durable: bool = True) -> None:
    """Replace a file atomically, also on a full disk; `durable` flushes the file and its folder to disk.

    Raises:
        OSError: the file still has its old content, unless only the flush of its folder has failed.
    """
    make_folder(path.parent)
    temporary = _reserved_path(path)
    with os.fdopen(_opened(temporary, mode), "w", encoding="utf-8") as file:
        file.write(text)
        file.truncate()
        file.flush()
        if durable:
            os.fsync(file.fileno())
    temporary.replace(path)
    if durable:
        sync_folder(path.parent)
        mirror.follow(path)
    with suppress(OSError):  # this content is written; only the next one may not fit
        reserve(path, mode=mode)


def reserve(path: Path, *, mode: int = 0o644) -> None:
    """Reserve disk space for the next content of a file.

    Raises:
        OSError: the disk is full, or the folder cannot be written to.
    """
    make_folder(path.parent)
    temporary = _reserved_path(path)
    if temporary.exists() and temporary.stat().st_size >= _RESERVED_BYTES:
        return
    with os.fdopen(_opened(temporary, mode), "wb") as file:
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
    mirror.follow(path)


def is_blank(path: Path) -> bool:
    """Whether a file is empty or has only NUL bytes, as a power cut leaves one that was not flushed."""
    return path.is_file() and not path.read_bytes().strip(b"\0")


def make_folder(folder: Path, *, mode: int = 0o755) -> None:
    """Create a folder and its parents durably, if they are missing; `mode` is only that of the folder itself."""
    if not folder.is_dir():
        if not folder.parent.exists():
            make_folder(folder.parent)
        folder.mkdir(mode=mode, exist_ok=True)
        sync_folder(folder.parent)


def _reserved_path(path: Path) -> Path:
    return path.with_suffix(".new")


def _opened(temporary: Path, mode: int) -> int:
    flags = os.O_WRONLY | os.O_CREAT | os.O_NOFOLLOW
    try:
        return os.open(temporary, flags, mode)
    except PermissionError:  # a haop of another user created it
        temporary.unlink()
        return os.open(temporary, flags, mode)
