"""Files of the kernel, and files in other users' folders: there no link is followed, and writes are flushed to disk."""

import errno
import os
import stat
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path

from haop.errors import HaopError

_APPEND_FLAGS = os.O_RDWR | os.O_APPEND | os.O_CREAT | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC
_CHUNK = 2**17
_MAX_BYTES = 2**24


@contextmanager
def opened(folder: Path) -> Iterator[int]:
    """A descriptor of a folder; links are followed. Later changes to the path have no effect on it."""
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def of_kernel(path: str) -> bytes:
    """A short file of /proc or /sys, with only three system calls; empty if it cannot be read."""
    try:
        descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        try:
            return os.read(descriptor, 4096)
        finally:
            os.close(descriptor)
    except OSError:
        return b""


def whole(pieces: Iterable[bytes], name: object) -> bytes:
    """Join the chunks of a server's file that is always small.

    Raises:
        HaopError: the file is too large to be PostgreSQL's own.
    """
    content = bytearray()
    for piece in pieces:
        content += piece
        if len(content) > _MAX_BYTES:
            raise HaopError(
                f"{name} is larger than {_MAX_BYTES >> 20} MB",
                hint="PostgreSQL's own file is always smaller; check who replaced it",
            )
    return bytes(content)


def ensure(folder: int, name: str, text: str) -> None:
    """Append a text to a file of an open folder, unless the file contains it. The folder's owner owns the file.

    Either all of the text is written or nothing. If it fits into the file's last block, it needs no free disk space.

    Raises:
        OSError: the disk is full, or the path is a symbolic link or not a regular file.
    """
    file = os.open(name, _APPEND_FLAGS, 0o600, dir_fd=folder)
    try:
        before, owner = os.fstat(file), os.fstat(folder)
        if not stat.S_ISREG(before.st_mode):
            raise OSError(errno.EINVAL, os.strerror(errno.EINVAL), name)
        content = whole(iter(lambda: os.read(file, _CHUNK), b""), name)
        if text.encode() in content:
            return
        addition = (b"\n" if content and not content.endswith(b"\n") else b"") + text.encode()
        if os.write(file, addition) < len(addition):
            os.truncate(file, before.st_size)
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), name)
        if os.geteuid() == 0 and before.st_uid == 0:
            os.fchown(file, owner.st_uid, owner.st_gid)
        os.fsync(file)
        os.fsync(folder)
    finally:
        os.close(file)
