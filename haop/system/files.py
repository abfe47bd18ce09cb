"""File access: kernel files, other users' folders, logs read from their end, the folders shipped with haop."""

import errno
import hashlib
import os
import re
import stat
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import IO

from haop.errors import HaopError

PACKAGE = Path(__file__).parents[1]  # the folder of haop's code

_APPEND_FLAGS = os.O_RDWR | os.O_APPEND | os.O_CREAT | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC
_CHUNK = 2**17
_MAX_BYTES = 2**24

_NULS = re.compile(b"\0+")
_BLOCK = 2**18
LONGEST = 2**20  # bytes read of one line; a program may write a line of a gigabyte


def file_type(path: Path) -> int:
    """Return the type of the file that a path leads to, such as `stat.S_IFDIR`; 0 if there is none.

    `Path.exists` and its like take a path that cannot be examined for a missing one. This raises `OSError` instead.
    """
    try:
        return stat.S_IFMT(path.stat().st_mode)
    except OSError as error:
        if error.errno in {errno.ENOENT, errno.ENOTDIR, errno.ELOOP}:
            return 0
        raise


@contextmanager
def open_folder(folder: Path) -> Iterator[int]:
    """Open a folder, following links, and yield its descriptor. Later changes to the path have no effect on it."""
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def read_kernel_file(path: str) -> bytes:
    """Read a short file of /proc or /sys with only three system calls; empty if it cannot be read."""
    try:
        descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        try:
            return os.read(descriptor, 4096)
        finally:
            os.close(descriptor)
    except OSError:
        return b""


def join_limited(chunks: Iterable[bytes], name: object) -> bytes:
    """Join the chunks of a server's file that is always small.

    Raises:
        HaopError: the file is too large to be PostgreSQL's own.
    """
    content = bytearray()
    for chunk in chunks:
        content += chunk
        if len(content) > _MAX_BYTES:
            raise HaopError(
                f"{name} is larger than {_MAX_BYTES >> 20} MB",
                hint="PostgreSQL's own file is always smaller; check who replaced it",
            )
    return bytes(content)


def append_if_missing(folder: int, name: str, text: str) -> None:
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
        content = join_limited(iter(lambda: os.read(file, _CHUNK), b""), name)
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


def newest_first(file: IO[bytes]) -> Iterator[bytes]:
    r"""Yield the lines of a file without their line breaks, the last first; empty lines are skipped.

    NUL bytes, which a power cut leaves, end a line.

    >>> import io
    >>> list(newest_first(io.BytesIO(b"one\n\ntwo\nthree")))
    [b'three', b'two', b'one']
    """
    position, rest = file.seek(0, os.SEEK_END), b""
    while position:
        count = min(_BLOCK, position)
        position -= count
        file.seek(position)
        rest, *lines = (file.read(count).replace(b"\0", b"\n") + rest[:LONGEST]).split(b"\n")
        yield from filter(None, reversed(lines))
    if rest:
        yield rest


def oldest_first(file: IO[bytes]) -> Iterator[bytes]:
    r"""Yield the lines from the current position, with their line breaks; a line that is too long is truncated.

    NUL bytes end a line, as in `newest_first`.

    >>> import io
    >>> [len(line) for line in oldest_first(io.BytesIO(b"x" * 2**21 + b"\none\ntwo"))]
    [1048577, 4, 3]
    """
    while line := _read_line(file):
        more = line
        while more and not more.endswith(b"\n"):
            more = _read_line(file)
        yield line if line.endswith(b"\n") or not more else line + b"\n"


def _read_line(file: IO[bytes]) -> bytes:
    line = file.readline(LONGEST)
    if b"\0" in line and (nuls := _NULS.search(line)):
        file.seek(nuls.end() - len(line), os.SEEK_CUR)
        return line[: nuls.start()] + b"\n"
    return line


def offset_after_older(file: IO[bytes], is_older: Callable[[bytes], bool | None]) -> int | None:
    r"""Return the offset in a log before which all lines satisfy `is_older`; None if no line is older.

    Args:
        file: its lines are ordered by time, except a few neighbours.
        is_older: whether a line is older; None if the line has no time.

    >>> import io
    >>> offset_after_older(io.BytesIO(b"1\n2\n3\n"), lambda line: line < b"3" if line else None)
    0
    """
    position = file.seek(0, os.SEEK_END)
    while position:
        count = min(_BLOCK, position)
        position -= count
        file.seek(position)
        block = file.read(count)
        at = 0 if position == 0 else block.find(b"\n") + 1  # skip what may be the end of a line
        while 0 <= at < count and (older := is_older(block[at : _end(block, at)])) is None:
            at = _end(block, at) + 1
        if at < count and older:
            return position + at
    return None


def _end(block: bytes, at: int) -> int:
    found = block.find(b"\n", at)
    return len(block) if found < 0 else found


def shipped(folder: str) -> Path:
    """Return the path of a data folder of the installed package, or of the checkout of an editable installation."""
    inside = PACKAGE / folder
    return inside if inside.is_dir() else PACKAGE.parent / folder


def template_sources(*templates: str) -> list[Path]:
    """Return the files of these templates, and the scripts that they include."""
    folder = shipped("templates")
    texts = "".join((folder / name).read_text(encoding="utf-8") for name in templates)
    return [folder / name for name in (*templates, *re.findall(r"'([\w/]+\.(?:sh|sh\.j2|lua))'", texts))]


def built_image_tag(name: str, *files: Path, base: str = "") -> str:
    """Return the tag of an image that haop builds.

    The tag has a hash of the image's files and base image, so that a change causes a rebuild.
    """
    text = "".join(file.read_text(encoding="utf-8") for file in files) + base
    return f"{name}:{hashlib.sha256(text.encode()).hexdigest()[:12]}"


def sync_folder(folder: Path) -> None:
    """Flush a folder's entries to disk. Like PostgreSQL, skip a folder that cannot be read or has no such operation."""
    try:
        descriptor = os.open(folder, os.O_RDONLY)
    except PermissionError:
        return
    try:
        os.fsync(descriptor)
    except OSError as error:
        if error.errno != errno.EINVAL:
            raise
    finally:
        os.close(descriptor)
