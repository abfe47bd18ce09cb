"""File locks that are released when their process exits, and the project's lock: one command at a time.

The locks are the kernel's (`flock`), so the file of a killed process locks nothing. The file has a record of its
holder. `flock` cannot be queried, so on Linux the holder also takes an open file description lock (fcntl(2)), which
can: a process ID would mean nothing to a guard in a container. Elsewhere, and for earlier releases, the ID counts.
"""

import errno
import fcntl
import json
import os
import struct
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext, suppress
from dataclasses import dataclass, field, fields
from datetime import datetime
from pathlib import Path
from typing import Any, Self

from haop.core.project import Project, actor, private_folder
from haop.core.state import mirror
from haop.core.state.record import Entry
from haop.core.state.records.operations import COMMAND_LOCK
from haop.errors import Refused
from haop.model.hint import Hint
from haop.model.text import elapsed
from haop.system import pids
from haop.system.clock import SYSTEM_CLOCK
from haop.system.files import sync_folder

_FLOCK = struct.Struct("hhqqi4x")  # struct flock of Linux: type, whence, start, length, process


@dataclass(slots=True)
class _Acquisition:
    command: str
    contexts: int = 0
    paths: set[Path] = field(default_factory=set)
    locks: ExitStack = field(default_factory=ExitStack)


class ReentrantLock:
    """A lock among the records that a process may take again: a demo runs commands, a drill uses parts of `up`."""

    def __init__(self, lock: Entry, acquire: Callable[[Project, Path, str], AbstractContextManager[object]]) -> None:
        """Define the lock; `acquire` takes it, given the project, the lock's file and the command's name."""
        self._lock = lock
        self._acquire = acquire
        self._held: dict[Path, _Acquisition] = {}  # by project

    def path(self, project: Project) -> Path:
        return self._lock.path(project)

    def command(self, project: Project) -> str | None:
        """Return the command for which this process holds the lock; None if it does not."""
        return acquisition.command if (acquisition := self._held.get(project.root)) else None

    @contextmanager
    def held(self, project: Project, command: str) -> Iterator[None]:
        """Hold the lock for a command until the last open context is closed, in whichever order."""
        acquisition = self._held.setdefault(project.root, _Acquisition(command))
        acquisition.contexts += 1
        try:
            if acquisition.contexts == 1:
                self.acquire_after_move(project)
            yield
        finally:
            acquisition.contexts -= 1
            if not acquisition.contexts:
                self._held.pop(project.root).locks.close()

    def acquire_after_move(self, project: Project) -> None:
        """If this process holds the lock, take it also in the folder to which the records have moved."""
        if (acquisition := self._held.get(project.root)) and (path := self.path(project)) not in acquisition.paths:
            acquisition.locks.enter_context(self._acquire(project, path, acquisition.command))
            acquisition.paths.add(path)


@dataclass(frozen=True, slots=True, kw_only=True)
class Holder:
    """The command that holds the lock."""

    pid: int
    command: str
    actor: str
    since: str  # ISO 8601, UTC

    @property
    def way_out(self) -> str:
        """The hint on how to resume or kill the lock's holder, for a command that is suspended, as by Ctrl-Z."""
        return Hint(
            f"`haop {self.command}` is suspended; in its terminal: fg; or end it: kill -9 {self.pid}, then: haop up",
            "up",
        )

    @classmethod
    def of(cls, record: Mapping[str, Any] | None) -> Self | None:
        """Build the holder from a lock record; None unless a command has written the record."""
        try:
            return cls(**{each.name: record[each.name] for each in fields(cls)}) if record else None
        except KeyError:
            return None


def hold_project(project: Project, command: str) -> AbstractContextManager[None]:
    """Return a context that holds the project's lock, so that no other process changes the cluster.

    This process may open the context again.

    Programs started meanwhile do not inherit the lock.

    Raises:
        Refused: another haop command is running on the cluster, or the project's folder is not writable.
    """
    private_folder.settle(project.root)  # a copied folder must not write into its original's `.haop`
    return COMMAND.held(project, command)


@contextmanager
def _acquire_or_refuse(project: Project, path: Path, command: str) -> Iterator[None]:
    record = {"command": command, "actor": actor(), "since": SYSTEM_CLOCK.now().isoformat()}
    with locked(project.records.parent, path, record) as acquired:
        if not acquired:
            raise _already_running_error(_read_holder(path), SYSTEM_CLOCK.now())
        state_mirror = mirror.for_path(path)
        with state_mirror.in_use() if state_mirror else nullcontext():
            yield


COMMAND = ReentrantLock(COMMAND_LOCK, _acquire_or_refuse)


class HeldLock:
    """A lock that this process holds."""

    def __init__(self, descriptor: int, path: Path) -> None:
        self._descriptor = descriptor
        self._path = path

    def is_current(self) -> bool:
        """Return whether the locked file is still at its path, so that other processes compete for the same lock."""
        return _is_same_file(self._descriptor, self._path)


@contextmanager
def locked(root: Path, path: Path, record: Mapping[str, Any], *, keep_file: bool = False) -> Iterator[HeldLock | None]:
    """Hold the file lock at `path` while the context is open; yield None at once if another process holds it.

    Programs started meanwhile do not inherit the lock.

    Args:
        root: an existing folder; missing folders between it and the file are created, and removed again if empty.
        path: the file.
        record: what others can read about the holder, besides its `pid` and `process`.
        keep_file: leave the file if its folder existed before, so that a full disk cannot prevent the next lock.

    Raises:
        Refused: the folder is not writable.
    """
    folders = [path.parents[depth] for depth in range(len(path.relative_to(root).parents) - 1)]
    created = [folder for folder in folders if not folder.exists()]
    descriptor = _acquire(path, root, folders)
    if descriptor is None:
        yield None
        return
    try:
        with suppress(OSError):  # a full disk: the lock itself needs no space
            own = {
                "pid": os.getpid(),
                "process": pids.identity(os.getpid()),
                "queryable": _set_queryable_lock(descriptor),
            }
            _write_record(descriptor, {**own, **record})
        yield HeldLock(descriptor, path)
    finally:
        with suppress(OSError):
            if keep_file and not created:
                os.ftruncate(descriptor, 0)
            elif _is_same_file(descriptor, path):
                path.unlink()
            for folder in created:
                _remove_or_flush(folder)
        with suppress(OSError):  # a program that is being started shares the descriptor for a moment
            _set_queryable_lock(descriptor, fcntl.F_UNLCK)
            fcntl.flock(descriptor, fcntl.LOCK_UN)
        os.close(descriptor)


def _remove_or_flush(folder: Path) -> None:
    """Remove a folder that was created for a lock if it is empty, and otherwise make it durable.

    A refused command leaves nothing. A folder that has got records stays, also over a power cut.
    """
    try:
        folder.rmdir()
    except OSError:
        sync_folder(folder.parent)


def read_record(path: Path) -> Mapping[str, Any] | None:
    """Return the holder's record in a lock file, even if that process has exited; None if the file has no record."""
    try:
        if not path.stat().st_size:  # no holder; the guard polls twice a second, and stat is faster
            return None
        record = json.loads(path.read_text(encoding="utf-8"))
    except OSError, ValueError:
        return None
    return record if isinstance(record, dict) else None


def holder(path: Path) -> Mapping[str, Any] | None:
    """Return the record of the running process that holds the lock; None without a holder, or before its record."""
    record = read_record(path)
    if not record or not isinstance(record.get("pid"), int):
        return None
    is_running = (
        _has_queryable_lock(path) if record.get("queryable") else pids.is_running(record["pid"], record.get("process"))
    )
    return record if is_running else None


def _set_queryable_lock(descriptor: int, kind: int = fcntl.F_WRLCK) -> bool:
    """Take or release the lock that others can query. False if the system has none, or takes `flock` for one (NFS)."""
    if sys.platform == "linux":
        with suppress(OSError):
            return bool(fcntl.fcntl(descriptor, fcntl.F_OFD_SETLK, _FLOCK.pack(kind, os.SEEK_SET, 0, 0, 0)))
    return False


def _has_queryable_lock(path: Path) -> bool:
    if sys.platform == "linux":
        with suppress(FileNotFoundError), path.open("rb", buffering=0) as file:
            answer = fcntl.fcntl(file, fcntl.F_OFD_GETLK, _FLOCK.pack(fcntl.F_WRLCK, os.SEEK_SET, 0, 0, 0))
            return bool(_FLOCK.unpack(answer)[0] != fcntl.F_UNLCK)
    return False


def command_record(project: Project) -> Mapping[str, Any] | None:
    """Return the record of the running command that holds the project's lock, or None."""
    return holder(COMMAND.path(project))


def require_not_running(project: Project, *commands: str) -> None:
    """Refuse while another process runs one of these commands: its unfinished work is not that of an interruption.

    Raises:
        Refused: names the command.
    """
    if (record := command_record(project)) and record.get("command") in commands and record["pid"] != os.getpid():
        raise _already_running_error(_read_holder(COMMAND.path(project)), SYSTEM_CLOCK.now())


def _read_holder(path: Path) -> Holder | None:
    return Holder.of(read_record(path))


def _already_running_error(holder: Holder | None, now: datetime) -> Refused:
    if holder is None:
        return Refused(
            "another command is already running on this cluster", hint="wait until it ends; haop status works meanwhile"
        )
    since = datetime.fromisoformat(holder.since)
    hint = f"wait until it ends, or inspect it: ps -fp {holder.pid}; haop status and haop logs work meanwhile"
    return Refused(
        f"`haop {holder.command}` (process {holder.pid}, started by {holder.actor}) has been running on this cluster "
        f"since {since.astimezone():%H:%M:%S} ({elapsed(since, now)})",
        hint=holder.way_out if pids.is_stopped(holder.pid) else hint,
    )


def _write_record(descriptor: int, record: Mapping[str, Any]) -> None:
    os.ftruncate(descriptor, 0)
    os.pwrite(descriptor, json.dumps(record).encode() + b"\n", 0)


def _acquire(path: Path, root: Path, folders: list[Path]) -> int | None:
    """Lock the file and return its descriptor; None if another process holds the lock.

    Python closes the descriptor in programs that it starts.
    """
    while True:
        try:
            for folder in reversed(folders):
                folder.mkdir(mode=0o755, exist_ok=True)
            descriptor = _open(path)
        except FileNotFoundError:
            if not root.exists():
                raise
            continue  # the last holder has just removed the file, and perhaps the folder that it had created
        except OSError as error:
            if error.errno in {errno.EACCES, errno.EPERM, errno.EROFS}:
                hint = "check its owner, and whether it is mounted read-only"
                raise Refused(f"cannot write to {path.parent}: {error.strerror}", hint=hint) from error
            raise
        with ExitStack() as opened:
            opened.callback(os.close, descriptor)
            if not _try_lock(descriptor):
                return None
            if _is_same_file(descriptor, path):  # else the last holder has just removed it
                opened.pop_all()
                return descriptor


def _open(path: Path) -> int:
    """Open the file for writing. Another user's file is opened read-only if it is locked, and replaced if not."""
    try:
        return os.open(path, os.O_RDWR | os.O_CREAT, 0o644)
    except PermissionError:
        if not path.exists() and not os.access(path.parent, os.W_OK):
            raise
        descriptor = os.open(path, os.O_RDONLY)
    try:
        if not _try_lock(descriptor):
            return descriptor
        if _is_same_file(descriptor, path):
            path.unlink()
    except BaseException:
        os.close(descriptor)
        raise
    os.close(descriptor)
    return _open(path)


def _try_lock(descriptor: int) -> bool:
    from filelock import lock_descriptor  # noqa: PLC0415 - `haop status` only asks for the holder

    return lock_descriptor(descriptor, blocking=False)


def _is_same_file(descriptor: int, path: Path) -> bool:
    """Return whether the path still names the opened file."""
    try:
        return os.path.samestat(os.fstat(descriptor), path.stat())
    except FileNotFoundError:
        return False
