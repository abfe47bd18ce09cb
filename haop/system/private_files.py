"""Files in folders of the servers' user. Only regular files are read and written, and nothing blocks.

If haop runs as root, call these functions with that user's rights (`RunAs.files`).
"""

import errno
import os
import stat
import threading
from pathlib import Path

from haop.errors import HaopError
from haop.system.files import sync_folder
from haop.system.state_file import make_folder

_NO_LINK = "haop does not follow links in this folder: the servers' user can change them; move the target here"


def write(path: Path, text: str, spare_file: Path | None = None) -> None:
    """Replace a file atomically and flush it, but not its folder; may use the disk blocks of the file `spare_file`."""
    # The guard's monitoring writes a service's files, too, and takes no lock.
    temporary = path.with_name(f"{path.name}.new-{threading.get_native_id()}")
    temporary.unlink(missing_ok=True)
    if spare_file and _is_file(spare_file):
        descriptor, temporary = os.open(spare_file, os.O_WRONLY | os.O_NOFOLLOW | os.O_NONBLOCK), spare_file
    else:
        descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    with os.fdopen(descriptor, "w", encoding="utf-8", errors="surrogateescape") as file:
        file.write(text)
        file.truncate()
        file.flush()
        os.fsync(file.fileno())
    temporary.replace(path)


def _is_file(path: Path) -> bool:
    try:
        return stat.S_ISREG(path.lstat().st_mode)
    except FileNotFoundError:
        return False


def open_regular(path: Path) -> int:
    """Open a regular file for reading, and return its descriptor. Links are followed, for example to another disk.

    Raises:
        OSError: the file does not exist, or is not a regular file.
    """
    descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
    if stat.S_ISREG(os.fstat(descriptor).st_mode):
        return descriptor
    os.close(descriptor)
    raise OSError(errno.EINVAL, "not a regular file", str(path))


def first_line(path: Path, most: int = 1024) -> str:
    """Return the first line of a file.

    Raises:
        OSError: the file does not exist, or is not a regular file.
    """
    with os.fdopen(open_regular(path), "rb") as file:
        return file.readline(most).decode(errors="replace").strip()


def open_nofollow(parent: Path, folder: str, name: str, flags: int = os.O_RDONLY) -> int:
    """Open a regular file in a folder without following links, and return its descriptor.

    Raises:
        FileNotFoundError: the file does not exist.
        HaopError: it is a link, or not a regular file.
    """
    path = parent / folder / name
    try:
        within = os.open(path.parent, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
        try:
            descriptor = os.open(name, flags | os.O_NOFOLLOW | os.O_NONBLOCK, 0o600, dir_fd=within)
        finally:
            os.close(within)
    except OSError as error:
        if error.errno not in {errno.ELOOP, errno.ENOTDIR, errno.ENXIO}:
            raise
    else:
        if stat.S_ISREG(os.fstat(descriptor).st_mode):
            return descriptor
        os.close(descriptor)
    raise HaopError(f"{path} is a symbolic link or not a regular file", hint=_NO_LINK)


def ensure_folder(path: Path) -> None:
    """Create a folder if it is missing.

    Raises:
        HaopError: the path is a symbolic link.
    """
    make_folder(path, mode=0o700)
    if path.is_symlink():
        raise HaopError(f"{path} is a symbolic link", hint=_NO_LINK)


def remove(path: Path) -> None:
    """Remove a file, and flush its folder."""
    path.unlink(missing_ok=True)
    sync_folder(path.parent)
