"""The state mirror: a second copy of the state directory, from which that directory is refilled after its loss.

`Record.write` passes each durable change on before it returns, so a record is mirrored before its writer acts on it.
`catch_up` and `prune` follow all other changes. Writers take no lock: a suspended command must not delay a failover.
"""

import fcntl
import os
import shutil
import stat
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from errno import ENOSPC
from pathlib import Path

from haop.errors import HaopError
from haop.system.files import sync_folder
from haop.system.tolerance import tolerated

_LARGE_BYTES, _FREE_BYTES = 2**20, 2**26  # a large file must leave room for the servers on that disk
_CATCH_UP_FREE_BYTES = 2**30  # the same for `catch_up`, after which no node frees that space
_ATTEMPTS, _RETRY_SECONDS = 2, 300.0  # each search may start a container
_REMOVAL_SECONDS = 2.0  # within which `rm -r` of the whole folder reaches its marker
_OUTDATED = "the newest records would not survive the loss of the cluster's state directory"
_attached: dict[Path, Mirror] = {}


class Mirror:
    """The mirror of one folder of records.

    Args:
        folder: the original.
        find: returns the folder of the copy, or None; it may be slow.
        marker: a folder that each side has only while it is complete.
        is_ignored: whether a relative path is not copied.
        is_volatile: whether the copy of a relative path needs no flush.
    """

    def __init__(
        self,
        folder: Path,
        find: Callable[[], Path | None],
        *,
        marker: str,
        is_ignored: Callable[[str], bool],
        is_volatile: Callable[[str], bool],
    ) -> None:
        self.folder = folder
        self._find = find
        self._marker = marker
        self._is_ignored = is_ignored
        self._is_volatile = is_volatile
        self._found: Path | None = None
        self._has_searched = False
        self._failures, self._failed_at = 0, 0.0

    def copy(self, path: Path) -> None:
        """Copy a file or folder to the mirror, or remove it there if the original is gone. Raises `OSError`."""
        name = path.relative_to(self.folder)
        if self._is_ignored(str(name)) or not (target := self._mirror_folder()):
            return
        if not os.path.lexists(path):
            _cancel_other_writers(target / name)
            _remove(target / name)
        for each in filter(Path.is_file, self._entries(path)):
            copy = target / each.relative_to(self.folder)
            try:
                _copy_durably(each, copy)
            except OSError:
                _remove(copy)  # a missing record counts as the worst case, an old one as true; it also frees a block
                _copy_durably(each, copy)

    def catch_up(self) -> None:
        """Copy the files that have changed in another way than through `Record.write`."""
        if not (self._is_complete(self.folder) and (target := self._mirror_folder(again=True))):
            return
        copies = dict(self._scan(target))
        for name, entry in self._scan(self.folder):
            if name in copies and _is_up_to_date(entry, copies[name]):
                continue
            path, copy = self.folder / name, target / name
            with tolerated(_OUTDATED, OSError), suppress(FileNotFoundError):  # another writer has taken over
                if path.is_dir():  # links lead to the empty ones, too
                    _make_folder(path, copy)
                elif _size_and_mtime(path) != _size_and_mtime(copy) and self._is_complete(self.folder):
                    _copy_atomically(path, copy, flush=not self._is_volatile(name), min_free_bytes=_CATCH_UP_FREE_BYTES)

    def prune(self) -> None:
        """Remove from the mirror the files whose originals are gone, unless the whole folder is being removed."""
        if not (self._is_complete(self.folder) and (target := self._mirror_folder())):
            return
        gone = [name for name, _ in self._scan(target) if not os.path.lexists(f"{self.folder}/{name}")]
        if all((target / name).is_dir() for name in gone):
            return  # An empty folder, such as that of a command's locks, does no harm and is not worth the wait.
        time.sleep(_REMOVAL_SECONDS)
        for name in gone:
            if self._is_complete(self.folder):
                copy_or_warn(self.folder / name)

    @contextmanager
    def in_use(self) -> Iterator[None]:
        """Keep the state directory from being restored from its mirror during the context, in which a command runs.

        The mirror is updated before and after. The command's own locks are lost with the state directory, so the
        restore waits for this lock on the mirror.
        """
        self.catch_up()
        with ExitStack() as opened:
            opened.callback(self.prune)
            opened.callback(self.catch_up)
            if target := self._mirror_folder():
                with suppress(OSError):  # a refill is just ending
                    descriptor = os.open(target / self._marker, os.O_RDONLY)
                    opened.callback(os.close, descriptor)
                    fcntl.flock(descriptor, fcntl.LOCK_SH | fcntl.LOCK_NB)
            yield

    def _mirror_folder(self, *, again: bool = False) -> Path | None:
        if not self._is_complete(self._found) and (again or not self._has_searched):
            self._search()
            self._has_searched = True
        return self._found if self._is_complete(self._found) else None

    def _search(self) -> None:
        if self._failures >= _ATTEMPTS and time.monotonic() < self._failed_at + _RETRY_SECONDS:
            return
        with tolerated(_OUTDATED, HaopError, OSError):
            self._found = self._find()
            self._failures = 0
            return
        self._failures += 1
        self._failed_at = time.monotonic()

    def _is_complete(self, folder: Path | None) -> bool:
        return folder is not None and os.path.isdir(folder / self._marker)  # noqa: PTH112 - it never raises

    def _entries(self, path: Path) -> Iterator[Path]:
        """Yield `path` and everything below it, but only regular files and folders.

        A service that may write one folder must not reach others by a link.
        """
        with suppress(OSError):  # it was removed meanwhile
            mode = path.lstat().st_mode
            if stat.S_ISREG(mode) or stat.S_ISDIR(mode):
                yield path
            if stat.S_ISDIR(mode):
                yield from (self.folder / name for name, _ in self._scan(path, f"{path.relative_to(self.folder)}/"))

    def _scan(self, folder: Path | str, prefix: str = "") -> Iterator[tuple[str, os.DirEntry[str]]]:
        """Yield the regular files and folders below `folder` that are not ignored, with their relative names.

        The guard scans often, and a `Path` is slow to make.
        """
        with suppress(OSError):  # it was removed meanwhile
            for entry in list(os.scandir(folder)):
                if self._is_ignored(prefix + entry.name):
                    continue
                if entry.is_file(follow_symlinks=False):
                    yield prefix + entry.name, entry
                elif entry.is_dir(follow_symlinks=False):
                    yield prefix + entry.name, entry
                    yield from self._scan(entry.path, f"{prefix}{entry.name}/")


def attach(mirror: Mirror) -> None:
    """Register a mirror, so that this process copies its later changes of that folder to the mirror."""
    _attached.setdefault(mirror.folder, mirror)


def for_path(path: Path) -> Mirror | None:
    """Return the registered mirror whose original folder contains `path`, or None."""
    return next((_attached[each] for each in (path, *path.parents) if each in _attached), None)


def copy(path: Path) -> None:
    """Pass the change of a file or folder on to its mirror, if it has one. Raises `OSError`."""
    if mirror := for_path(path):
        mirror.copy(path)


def copy_or_warn(path: Path) -> None:
    """Pass the change of a file or folder on to its mirror, and only warn if that fails.

    A full disk then prevents nothing, and the mirror lacks the record.
    """
    with tolerated(_OUTDATED, OSError):
        copy(path)


def _is_up_to_date(original: os.DirEntry[str], copy: os.DirEntry[str]) -> bool:
    with suppress(OSError):  # the attempt to copy it reports that
        return copy.is_dir() if original.is_dir() else _size_and_mtime(original) == _size_and_mtime(copy)
    return False


def _size_and_mtime(path: Path | os.DirEntry[str]) -> tuple[int, int] | None:
    with suppress(FileNotFoundError):
        status = path.stat()
        return status.st_size, status.st_mtime_ns
    return None


def _copy_durably(source: Path, target: Path) -> None:
    while source.exists():
        _cancel_other_writers(target)
        try:
            _copy_atomically(source, target, flush=True, min_free_bytes=_FREE_BYTES)
        except FileNotFoundError:
            if not target.parent.is_dir():  # else another writer has cancelled this one
                raise
        else:
            return


def _cancel_other_writers(target: Path) -> None:
    """Delete the temporary files of concurrent writers, so that none renames stale content over the target."""
    for temporary in target.parent.glob(f".{target.name}.*"):
        temporary.unlink(missing_ok=True)


def _copy_atomically(source: Path, target: Path, *, flush: bool, min_free_bytes: int) -> None:
    _make_folder(source.parent, target.parent)
    temporary = target.with_name(f".{target.name}.{os.urandom(6).hex()}")
    try:
        # In this order, for `_cancel_other_writers`.
        with temporary.open("xb") as new, open(source, "rb", opener=_open_nofollow) as old:
            status = os.fstat(old.fileno())
            if (
                status.st_size > _LARGE_BYTES
                and shutil.disk_usage(target.parent).free < status.st_size + min_free_bytes
            ):
                raise OSError(ENOSPC, os.strerror(ENOSPC))
            os.fchmod(new.fileno(), status.st_mode & 0o777)
            shutil.copyfileobj(old, new)
            new.flush()
            os.utime(new.fileno(), ns=(status.st_atime_ns, status.st_mtime_ns))
            if flush:
                os.fsync(new.fileno())
        temporary.replace(target)
    finally:
        temporary.unlink(missing_ok=True)
    if flush:
        sync_folder(target.parent)


def _open_nofollow(path: str, flags: int) -> int:
    return os.open(path, flags | os.O_NOFOLLOW | os.O_NONBLOCK)


def _make_folder(source: Path, target: Path) -> None:
    if not target.is_dir():
        _make_folder(source.parent, target.parent)
        target.mkdir(exist_ok=True)
        shutil.copymode(source, target)
        sync_folder(target.parent)


def _remove(path: Path) -> None:
    with suppress(FileNotFoundError):
        if path.is_dir():
            shutil.rmtree(path)
        else:
            path.unlink()
        sync_folder(path.parent)
