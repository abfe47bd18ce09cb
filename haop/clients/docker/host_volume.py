"""Reads and writes a container's files directly in the volume's folder on this machine, without Docker.

For each archive Docker starts a process inside the container's root: 60 to 110 ms, and a failover needs ten of them. A
volume of a local Docker is a folder, and root may enter it: a file then takes microseconds, and a write can be flushed.

The files belong to the servers, and haop may be root, so no symbolic link in a path is followed. After any problem, and
where the folder is not accessible, haop goes through Docker instead.
"""

import os
import stat
from collections.abc import Generator, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from datetime import datetime
from functools import cache
from pathlib import Path, PurePosixPath
from typing import Any

from haop.system import files

_READ = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC  # a pipe in a file's place must not block
_FOLDER = os.O_RDONLY | os.O_NOFOLLOW | os.O_DIRECTORY | os.O_CLOEXEC
_WRITE = os.O_WRONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC
_CHUNK = 2**17
_VOLUMES = "HAOP_VOLUMES"  # in the guard's container: the folder with the nodes' volumes, each under its name or path


def _bind_mounts(prefix: str) -> list[str]:
    """Return the kernel's lines on the mounts below a folder; each has the present path of its source."""
    lines = Path("/proc/self/mountinfo").read_text(encoding="utf-8", errors="replace").splitlines()
    return [line for line in lines if f" {prefix}/" in line]


_first_bind_mounts = cache(_bind_mounts)


def are_mounted() -> bool:
    """Return whether this process runs in the guard's container, which has the nodes' volumes."""
    return _VOLUMES in os.environ


class DirectAccessError(Exception):
    """The file cannot be used directly (a link, no permission, a disk error): go through Docker, or get its error."""


@dataclass(frozen=True, slots=True)
class HostVolume:
    """A volume's folder on this machine, and where it is mounted in the container."""

    source: str
    mount: PurePosixPath
    volume: str = ""  # its name; "" for a bind mount

    @classmethod
    def of(cls, container: Mapping[str, Any], path: PurePosixPath) -> HostVolume | None:
        """Return the volume of a container that has this path; None if its folder is not accessible."""
        inside = [found for found in container["Mounts"] if path.is_relative_to(found["Destination"])]
        mount = max(inside, key=lambda found: len(found["Destination"]), default=None)
        if not mount:
            return None
        source = mount.get("Source", "")
        if prefix := os.environ.get(_VOLUMES):
            source = f"{prefix}/{mount.get('Name') or source}"
            if not mount.get("Name") and _bind_mounts(prefix) != _first_bind_mounts(prefix):
                return (
                    None  # a folder was deleted or renamed: the guard still has it, but the node's next start has not
                )
        if not os.access(source, os.R_OK | os.W_OK | os.X_OK, effective_ids=True):
            return None
        return cls(source, PurePosixPath(mount["Destination"]), mount.get("Name", ""))

    def is_at(self, modified: str) -> bool:
        """Return whether the folder's mtime matches Docker's: another Docker may have a volume with the same name.

        Args:
            modified: the modification time of the mount, from Docker.
        """
        expected = datetime.fromisoformat(modified).timestamp()
        return abs(Path(self.source).stat().st_mtime - expected) < 1e-5

    def read(self, path: PurePosixPath) -> bytes | None:
        """Return the content of a file; None if it does not exist."""
        with _direct_access(), self._opened(path) as file:
            return None if file is None else files.join_limited(iter(lambda: os.read(file, _CHUNK), b""), path)

    def read_chunks(self, path: PurePosixPath, offset: int) -> Generator[bytes]:
        """Yield the chunks of a file from an offset on; nothing if it does not exist."""
        with _direct_access(), self._opened(path) as file:
            if file is not None:
                os.lseek(file, offset, os.SEEK_SET)
                yield from iter(lambda: os.read(file, _CHUNK), b"")

    def size(self, path: PurePosixPath) -> int | None:
        """Return the size of a file in bytes; any number for a folder; None if the path does not exist."""
        with _direct_access():
            try:
                with self._folder(path.parent) as folder:
                    found = os.stat(path.name, dir_fd=folder, follow_symlinks=False)
            except FileNotFoundError:
                return None
        _require(condition=not stat.S_ISLNK(found.st_mode))
        return found.st_size

    def folder_status(self, path: PurePosixPath) -> tuple[os.stat_result, os.statvfs_result]:
        """Return the status of a folder, and that of its file system."""
        with _direct_access(), self._folder(path) as folder:
            return os.fstat(folder), os.fstatvfs(folder)

    def write(self, path: PurePosixPath, text: str, spare_file: PurePosixPath) -> None:
        """Replace a file atomically and flush it, with the disk blocks of the file `spare_file` in the same folder."""
        with _direct_access(), self._folder(path.parent) as folder:
            try:
                file, temporary = os.open(spare_file.name, _WRITE, dir_fd=folder), spare_file.name
                _require(condition=stat.S_ISREG(os.fstat(file).st_mode))
            except FileNotFoundError:
                temporary = f"{path.name}.new"
                with suppress(FileNotFoundError):
                    os.unlink(temporary, dir_fd=folder)
                file = os.open(temporary, _WRITE | os.O_CREAT | os.O_EXCL, 0o644, dir_fd=folder)
            try:
                os.truncate(file, os.write(file, text.encode()))
                os.fchmod(file, 0o644)
                os.fsync(file)
            finally:
                os.close(file)
            os.rename(temporary, path.name, src_dir_fd=folder, dst_dir_fd=folder)
            os.fsync(folder)

    def ensure(self, path: PurePosixPath, text: str) -> None:
        """Append a text to a file, unless the file contains it."""
        with _direct_access(), self._folder(path.parent) as folder:
            files.append_if_missing(folder, path.name, text)

    def copy(self, path: PurePosixPath, to: HostVolume, folder: PurePosixPath) -> None:
        """Copy a file into a folder, which is created with the same owner; does nothing if the file does not exist."""
        with _direct_access(), self._opened(path) as file, to._folder(folder.parent) as parent:
            if file is None:
                return
            owner = os.fstat(file)
            with suppress(FileExistsError):
                os.mkdir(folder.name, 0o700, dir_fd=parent)
                os.chown(folder.name, owner.st_uid, owner.st_gid, dir_fd=parent, follow_symlinks=False)
            with to._folder(folder) as into:
                copied = os.open(path.name, _WRITE | os.O_CREAT | os.O_TRUNC, 0o600, dir_fd=into)
                try:
                    _require(condition=stat.S_ISREG(os.fstat(copied).st_mode))
                    os.fchown(copied, owner.st_uid, owner.st_gid)
                    while os.sendfile(copied, file, None, _CHUNK):
                        pass
                finally:
                    os.close(copied)

    @contextmanager
    def _opened(self, path: PurePosixPath) -> Iterator[int | None]:
        try:
            with self._folder(path.parent) as folder:
                file = os.open(path.name, _READ, dir_fd=folder)
        except FileNotFoundError:
            yield None
            return
        try:
            _require(condition=stat.S_ISREG(os.fstat(file).st_mode))
            yield file
        finally:
            os.close(file)

    @contextmanager
    def _folder(self, path: PurePosixPath) -> Iterator[int]:
        """Open a folder part by part, so that no symbolic link is followed."""
        current = os.open(self.source, _FOLDER)
        try:
            for part in path.relative_to(self.mount).parts:
                _require(condition=part != "..")
                below = os.open(part, _FOLDER, dir_fd=current)
                os.close(current)
                current = below
            yield current
        finally:
            os.close(current)


@contextmanager
def _direct_access() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise DirectAccessError from error


def _require(*, condition: bool) -> None:
    if not condition:
        raise DirectAccessError
