"""haop's whole package as a zip file: the way in which containers get its code.

The code is in no image: then `stack/`, which users commit, would need a copy, and each upgrade a new build.
"""

import hashlib
import io
import os
from collections.abc import Iterator
from contextlib import suppress
from functools import cache
from pathlib import Path

from haop.system.files import PACKAGE, shipped

ARCHIVE = "haop.zip"  # beside the secrets of each service that runs haop's code
_SEAL_BYTES = 64  # the zip file's comment, with which it ends


@cache
def archive(*, is_compressed: bool = True) -> bytes:
    """Return haop's package as a zip file. It has no times, so it changes only with the code."""
    import zipfile  # noqa: PLC0415 - `haop status` loads this module

    buffer = io.BytesIO()
    with zipfile.ZipFile(buffer, "w") as file:
        for name, content in _files():
            file.writestr(zipfile.ZipInfo(name), content, zipfile.ZIP_DEFLATED if is_compressed else None)
        file.comment = bytes(_SEAL_BYTES)
    body = buffer.getvalue()[:-_SEAL_BYTES]
    return body + _seal(body)


def archive_for(path: Path) -> bytes:
    """Return haop's package as a zip file, reusing the file at `path` if it is an intact archive of this code.

    That spares the compression.
    """
    with suppress(OSError):
        content = path.read_bytes()
        if content.endswith(_seal(content[:-_SEAL_BYTES])):
            return content
    return archive()


@cache
def digest() -> str:
    """Return a hash of the package's files. A hash of `archive()` would differ between operators whose zlib differs."""
    total, separator = hashlib.sha256(), b""
    for name, content in _files():  # one at a time: the guard's memory is locked, so it would keep the peak
        total.update(separator + name.encode() + content)
        separator = b"\0"
    return total.hexdigest()


def _seal(body: bytes) -> bytes:
    return hashlib.sha256(digest().encode() + body).hexdigest().encode()


def _files() -> Iterator[tuple[str, bytes]]:
    """Yield the files by their paths in a wheel; a checkout has two of its folders beside the package."""
    roots = [("haop", PACKAGE), *((f"haop/{name}", shipped(name)) for name in ("templates", "compose"))]
    paths = {name: path for top, root in roots for name, path in _below(str(root), top)}
    for name, path in sorted(paths.items()):
        with io.FileIO(path) as file:
            yield name, file.readall()


def _below(folder: str, prefix: str) -> Iterator[tuple[str, str]]:
    """Yield the name and path of each file below a folder, except hidden files and bytecode.

    It avoids pathlib, which takes five times as long.
    """
    for entry in list(os.scandir(folder)):
        if entry.name.startswith(".") or entry.name == "__pycache__":
            continue
        if entry.is_dir(follow_symlinks=False):
            yield from _below(entry.path, f"{prefix}/{entry.name}")
        elif entry.is_file():
            yield f"{prefix}/{entry.name}", entry.path
