"""Copies a SQLite database consistently while the application writes, with SQLite's own backup.

The mount is read-only, which is enough for SQLite's shared locks.
"""

import multiprocessing
import os
import signal
import sqlite3
import stat
from contextlib import closing
from multiprocessing.connection import Connection
from pathlib import Path

from haop.application import disk_space
from haop.system.clock import scaled

_LIMIT_SECONDS, _BUSY_SECONDS = 120.0, 60.0
_PAGES_FOR_A_LOCK = 16384  # without WAL, writers wait during each step; a write between two steps restarts the copy


def copy(database: Path, target: Path) -> str | None:
    """Write a consistent copy with the database's owner and mode. Return the reason if that has failed."""
    status = database.lstat()
    target.parent.mkdir(parents=True, exist_ok=True)
    if disk_space.available(target.parent)[0] < status.st_size:
        return "Docker's disk has no room for it"
    reader, writer = multiprocessing.Pipe(duplex=False)
    child = multiprocessing.get_context("fork").Process(target=_copy_as_owner, args=(database, status, target, writer))
    with reader, writer:
        child.start()
        child.join()
        problem: str | None = reader.recv() if reader.poll() else "it was locked or kept changing for too long"
    if problem:
        target.unlink(missing_ok=True)
        return problem
    os.chown(target, status.st_uid, status.st_gid)
    target.chmod(stat.S_IMODE(status.st_mode))
    return None


def uses_wal(database: Path) -> bool:
    """Return whether a database, or its copy, has `journal_mode = WAL`. Then no writer waits for a copy."""
    with database.open("rb") as file:
        return file.read(20)[18:] == b"\2\2"


def _copy_as_owner(database: Path, status: os.stat_result, target: Path, result: Connection) -> None:
    """Run the backup as the file's owner, who sees only the file's folder: the folders above it may be closed."""
    signal.setitimer(signal.ITIMER_REAL, max(scaled(_LIMIT_SECONDS), 10))
    path = Path("/", database.name)
    uri = path.as_uri()
    try:
        with closing(sqlite3.connect(target)) as copied:
            copied.executescript("PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF")
            os.chroot(database.parent)
            os.chdir("/")
            os.setgroups([Path("/").stat().st_gid])
            os.setgid(status.st_gid)
            os.setuid(status.st_uid)
            while not _attempt(path, uri, copied):
                pass
    except (sqlite3.Error, OSError) as error:
        result.send(str(error))
    else:
        result.send(None)


def _attempt(path: Path, uri: str, copied: sqlite3.Connection) -> bool:
    """Copy the database; return False if the application has opened or closed it meanwhile."""
    has_wal, before = uses_wal(path), _state(path)
    # Nobody has such a database open, and a reader would have to create the WAL.
    is_closed = has_wal and not Path(f"{path}-wal").exists()
    try:
        with closing(
            sqlite3.connect(f"{uri}?mode=ro&immutable={int(is_closed)}", timeout=_BUSY_SECONDS, uri=True)
        ) as source:
            source.backup(copied, pages=-1 if has_wal else _PAGES_FOR_A_LOCK, sleep=0.05)
    except sqlite3.Error:
        if _state(path) == before:
            raise
        return False
    return not is_closed or _state(path)[0] == before[0]


def _state(path: Path) -> tuple[int, int]:
    return path.stat().st_ctime_ns, path.parent.stat().st_ctime_ns
