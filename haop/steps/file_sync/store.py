"""The follower's volume: the files that a sync has replaced or deleted, and a manifest of the synced files."""

import hashlib
import os
import shutil
import sqlite3
import time
from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager
from enum import StrEnum, auto
from pathlib import Path

from haop.steps.file_sync.synced_mounts import KEPT_DAYS

KEPT, SET_ASIDE = "kept", "set-aside"  # only the first expires
ARRIVING = "arriving"  # in place of a version, while rsync may replace the file
DAY_SECONDS = 86400
# A log changes in each sync, and all its versions would fill the disk.
_VERSIONS_A_DAY, _BYTES_A_DAY = 10, 10 * 2**20
_SCHEMA = """
CREATE TABLE IF NOT EXISTS files (path BLOB PRIMARY KEY, version TEXT) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS replaced (path BLOB, day INTEGER, bytes INTEGER);
CREATE INDEX IF NOT EXISTS replaced_path ON replaced (path);
CREATE TABLE IF NOT EXISTS held (path BLOB PRIMARY KEY) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS facts (name TEXT PRIMARY KEY, value REAL) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS tried (path BLOB PRIMARY KEY, day INTEGER) WITHOUT ROWID;
"""
_PUT = """
INSERT INTO files VALUES (?, ?)
ON CONFLICT (path) DO UPDATE SET version = excluded.version WHERE version <> excluded.version
"""


class Fact(StrEnum):
    """A number that is stored for each mount. Times are seconds since 1970."""

    PEAK_FILES = auto()
    PEAK_AT = auto()
    FILTERS = auto()  # a checksum of the exclusions with which the peak was counted
    HELD_AT = auto()  # when the present hold began; an acknowledgement names this time
    CLEARED_AT = auto()  # the last mass deletion that was carried out
    CACHE_SINCE = auto()  # the time of the newest file whose deletion was acknowledged; 0: the mount is no cache
    COMPARED_UNTIL = auto()  # older files need no checksum


class Manifest:
    """The version of each file of a mount as the source had it. Any other version was made on this machine."""

    def __init__(self, database: sqlite3.Connection) -> None:
        self._database = database

    @property
    def is_complete(self) -> bool:
        """Whether the first sync of the mount has ended."""
        return bool(self._database.execute("PRAGMA user_version").fetchone()[0])

    def complete(self) -> None:
        """Record that the first sync has ended."""
        if not self.is_complete:
            self._database.execute("PRAGMA user_version = 1")

    def version(self, path: str) -> str | None:
        """Return the version recorded for a synced file, such as its size and time; None if the file is unknown."""
        row = self._database.execute("SELECT version FROM files WHERE path = ?", [os.fsencode(path)]).fetchone()
        return row[0] if row else None

    def put(self, path: str, version: str | None) -> None:
        """Record the version of a file; None forgets the file."""
        if version:
            self._database.execute(_PUT, (os.fsencode(path), version))
        else:
            self._database.execute("DELETE FROM files WHERE path = ?", [os.fsencode(path)])

    def expect(self, paths: Iterable[str]) -> None:
        """Record durably that the source's versions are about to replace these files."""
        for path in paths:
            self.put(path, ARRIVING)
        self.commit()

    def arriving(self) -> list[str]:
        """Return the files that `expect` has marked, and whose new version is not recorded yet."""
        rows = self._database.execute("SELECT path FROM files WHERE version = ?", [ARRIVING])
        return [os.fsdecode(path) for (path,) in rows]

    def has_enough_versions(self, path: str) -> bool:
        """Return whether the old versions of a file saved today (UTC) have reached the limit in number or in bytes."""
        query = "SELECT count(*), total(bytes) FROM replaced WHERE path = ? AND day = ?"
        count, size = self._database.execute(query, (os.fsencode(path), _today())).fetchone()
        return bool(count >= _VERSIONS_A_DAY or size >= _BYTES_A_DAY)

    def count_versions(self, sizes: Iterable[tuple[str, int]]) -> None:
        """Add saved old versions, each a path and a size, to today's totals, and forget the totals of other days."""
        self._database.execute("DELETE FROM replaced WHERE day <> ?", [_today()])
        rows = ((os.fsencode(path), _today(), size) for path, size in sizes)
        self._database.executemany("INSERT INTO replaced VALUES (?, ?, ?)", rows)

    def fact(self, name: Fact) -> float:
        """Return the time or count stored for this mount under the name; 0 if there is none."""
        row = self._database.execute("SELECT value FROM facts WHERE name = ?", [name]).fetchone()
        return row[0] if row else 0

    def set_fact(self, name: Fact, value: float) -> None:
        """Store a time or count for this mount under the name, without committing."""
        if value != self.fact(name):
            self._database.execute("REPLACE INTO facts VALUES (?, ?)", (name, value))

    def held(self) -> set[str]:
        """Return the files of a mass deletion on the source that the follower has held back for `haop acknowledge`."""
        return {os.fsdecode(path) for (path,) in self._database.execute("SELECT path FROM held")}

    def hold(self, paths: set[str]) -> None:
        """Replace the set of files whose deletion is held back."""
        if paths != self.held():
            self._database.execute("DELETE FROM held")
            self._database.executemany("INSERT INTO held VALUES (?)", ([os.fsencode(path)] for path in paths))

    def begin_daily_attempt(self, path: str) -> bool:
        """Record an attempt to fetch a file that seems too large; False if there was one today."""
        self._database.execute("DELETE FROM tried WHERE day <> ?", [_today()])
        added = self._database.execute("INSERT OR IGNORE INTO tried VALUES (?, ?)", (os.fsencode(path), _today()))
        self.commit()
        return bool(added.rowcount)

    def commit(self) -> None:
        self._database.commit()


class Store:
    def __init__(self, folder: Path) -> None:
        self.folder = folder

    @contextmanager
    def manifest(self, location: str, served_since: float) -> Iterator[Manifest]:
        """Open the SQLite database that lists a mount's synced files, and commit it after the block.

        The manifest begins anew after each time as the source, in which the application has changed the files.
        """
        name = hashlib.sha256(os.fsencode(location)).hexdigest()[:16]
        path = self.folder / f"{name}-{served_since:f}.sqlite"
        for earlier in set(self.folder.glob(f"{name}-*.sqlite")) - {path}:
            earlier.unlink()
        try:
            with closing(sqlite3.connect(path)) as database:
                database.executescript(_SCHEMA)
                yield Manifest(database)
                database.commit()
        except sqlite3.DatabaseError as error:
            if error.sqlite_errorcode in {sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB}:
                path.unlink()  # a first sync loses nothing
            raise OSError(f"the list of copied files: {error}") from error

    def new_folder(self, kind: str, location: str) -> Path:
        """Return an unused path for the files that a sync removes from a mount; the folder is not created."""
        at = time.time()
        while (self.folder / kind / _folder_name(at)).exists():
            at += 1
        return self.folder / kind / _folder_name(at) / location.lstrip("/")

    def expire(self, now: float) -> None:
        """Delete the saved copies of replaced and deleted files after `KEPT_DAYS`; the folder `set-aside` stays."""
        for folder in self.folder.glob(f"{KEPT}/*"):
            if folder.name < _folder_name(now - KEPT_DAYS * DAY_SECONDS):
                shutil.rmtree(folder)

    def set_aside(self) -> tuple[str, ...]:
        """Return the folders in which syncs have saved files that the source may never have had, the oldest first."""
        return tuple(sorted(map(str, self.folder.glob(f"{SET_ASIDE}/*"))))


def _folder_name(at: float) -> str:
    return time.strftime("%Y-%m-%dT%H%M%SZ", time.gmtime(at))


def _today() -> int:
    return int(time.time() // DAY_SECONDS)
