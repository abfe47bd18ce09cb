"""The segment that is being received. The journal gets it in pieces, each with the bytes that are new."""

import gzip
import io
import os
import shutil
import struct
from collections.abc import Iterable
from pathlib import Path
from typing import BinaryIO

from haop.backup.store.worker.folder import open_regular

_PAGE = 8192
_ZEROS = bytes(_PAGE)
_SIZE_OFFSET = 32  # of xlp_seg_size in a segment's first page
_READS = 3


def copy_used_pages(segment: Path, target: Path) -> None:
    """Copy the WAL of a partial segment. A page that is read while it is written may have a hole, so it is compared."""
    with open_regular(segment) as source, target.open("w+b") as copy:
        pages = range(_used_pages(source))
        for _ in range(_READS):
            copy.seek(0)
            copy.truncate()
            for page in pages:
                copy.write(_read_page(source, page))
            copy.flush()
            if all(_read_page(source, page) == _read_page(copy, page) for page in pages):
                return


def first_new_byte(copy: Path, sent: Path | None) -> int | None:
    """Return the offset from which the journal needs a copy; None if it has all. `sent` is what the journal has.

    A receiver that starts again writes the same bytes again. But after a crash the primary may send other WAL for the
    same position.
    """
    with copy.open("rb") as new, sent.open("rb") if sent else io.BytesIO() as old:
        offset = 0
        while (page := new.read(_PAGE)) == (before := old.read(_PAGE)) and page:
            offset += len(page)
        pairs = enumerate(zip(page, before, strict=False))
        offset += next((at for at, (ours, theirs) in pairs if ours != theirs), min(len(page), len(before)))
        new.seek(offset)
        while rest := new.read(_PAGE):
            if rest != _ZEROS[: len(rest)]:
                return offset
    return None


def compress(source: BinaryIO, target: Path) -> None:
    """Write the rest of a file with gzip."""
    with target.open("wb") as file, gzip.GzipFile("", "wb", compresslevel=1, fileobj=file, mtime=0) as packed:
        shutil.copyfileobj(source, packed)


def join(pieces: Iterable[tuple[int, Path]], joined: Path, target: Path) -> None:
    """Make a compressed segment of pieces and their offsets, through the file `joined`. It gets the last one's time.

    A missing piece leaves zeros before further WAL, which a restore reports as damage.
    """
    written_at = 0.0
    with joined.open("w+b") as file:
        for offset, piece in pieces:
            file.truncate(offset)
            file.seek(offset)
            with gzip.open(piece) as content:
                shutil.copyfileobj(content, file)
            written_at = piece.stat().st_mtime
        file.seek(_SIZE_OFFSET)
        (size,) = struct.unpack("=I", file.read(4).ljust(4, b"\0"))
        file.truncate(size or 2**24)
        file.seek(0)
        compress(file, target)
    os.utime(target, (written_at, written_at))


def used_length(piece: bytes) -> int:
    """Return the length of a piece without the zeros in its last page."""
    return max(len(piece) - _PAGE, 0) + len(piece[-_PAGE:].rstrip(b"\0"))


def _used_pages(segment: BinaryIO) -> int:
    """pg_receivewal fills a file with zeros before it writes WAL to it, and no page of WAL begins with zeros."""
    low, high = 0, os.fstat(segment.fileno()).st_size // _PAGE
    while low < high:
        middle = (low + high) // 2
        if any(os.pread(segment.fileno(), 2, middle * _PAGE)):
            low = middle + 1
        else:
            high = middle
    return low


def _read_page(file: BinaryIO, page: int) -> bytes:
    return os.pread(file.fileno(), _PAGE, page * _PAGE)
