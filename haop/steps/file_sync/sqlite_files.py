"""Treats a SQLite file and its journals as one: SQLite applies any journal that it finds beside a database."""

import signal
import sqlite3
import stat
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import replace
from pathlib import Path

from haop.steps.file_sync.changes import Change, Fate
from haop.steps.file_sync.local_files import LocalFiles
from haop.steps.file_sync.rsync import Entry
from haop.steps.file_sync.store import Manifest

_ROLLBACK, _WAL, _INDEX = "-journal", "-wal", "-shm"
_JOURNALS = (_ROLLBACK, _WAL, _INDEX)
_HEADER = b"SQLite format 3\0"
_LEAST_PAGE = 512


def with_journals(database: str) -> list[str]:
    """Return the path of a database, and then the paths that its journals would have."""
    return [database, *(database + suffix for suffix in _JOURNALS)]


def group_with_journals(changes: Sequence[Change], local: LocalFiles, manifest: Manifest) -> list[Change]:
    """Return the changes, combined so that a sync treats each SQLite database and its journal files as one unit."""
    by_path = {each.entry.path: each for each in changes}
    journals: dict[str, list[Change]] = defaultdict(list)
    for change in changes:
        if database := _database_of(change.entry.path, by_path, local):
            journals[database].append(change)
        elif change.present_size and change.entry.is_file and _has_header(change.entry.path, local):
            journals.setdefault(change.entry.path, [])
    members = {*journals, *(each.entry.path for group in journals.values() for each in group)}
    result = [each for each in changes if each.entry.path not in members]
    for database, group in journals.items():
        database_change = by_path.get(database)
        # Even a SELECT on this machine moves the source's WAL into the file. That must not end the file sync.
        if (
            database_change
            and database_change.fate is Fate.STAYS
            and not database_change.entry.is_deleted
            and manifest.version(database + _WAL)
        ):
            database_change = replace(database_change, fate=Fate.SET_ASIDE)
        result += _combine_changes(database, database_change, group, local)
    return result


def new_databases(changes: Sequence[Change], local: LocalFiles) -> list[Change]:
    """Return a change for each SQLite database that has just arrived as a plain file.

    Only the content shows that a new file is a database.
    """
    new = (each for each in changes if not (each.present_size or each.is_database or each.entry.size % _LEAST_PAGE))
    found = (each.entry for each in new if _has_header(each.entry.path, local))
    return [Change(entry, Fate.DROPPED, local.version(entry.path), is_database=True) for entry in found]


def is_intact(database: Path) -> bool:
    """Return whether SQLite finds no damage in a database file without its journals."""
    uri = f"{database.as_uri()}?immutable=1"
    for check in ("integrity_check", "quick_check"):  # the first one needs the application's functions
        with suppress(sqlite3.Error, UnicodeError), closing(sqlite3.connect(uri, uri=True)) as connection:
            return bool(connection.execute(f"PRAGMA {check}(1)").fetchone() == ("ok",))
    return False


def install(database: str, staged: Mapping[str, Path], local: LocalFiles) -> None:
    """Replace a database and its journals with the staged files. No moment has a journal beside another database."""
    handler = signal.signal(signal.SIGTERM, signal.SIG_IGN)  # a promotion may stop this container
    try:
        for journal in with_journals(database)[1:]:
            if local.is_file(journal):
                (local.folder / journal).unlink()
        for path in with_journals(database):
            if path in staged:
                local.move_in(staged[path], path)
    finally:
        signal.signal(signal.SIGTERM, handler)


def _database_of(path: str, changes: Mapping[str, Change], local: LocalFiles) -> str | None:
    """Return the database whose journal this file is. An encrypted database has no header, so the names decide."""
    if not path.endswith(_JOURNALS):
        return None
    database = path.rpartition("-")[0]
    if not (_is_file(path, changes, local) and _is_file(database, changes, local)):
        return None
    is_other_file = path.endswith(_ROLLBACK) and local.is_file(database) and not _has_header(database, local)
    return None if is_other_file else database


def _is_file(path: str, changes: Mapping[str, Change], local: LocalFiles) -> bool:
    """Return whether the path is a regular file on one machine, and nothing else on the other."""
    present, change = local.status(path), changes.get(path)
    if change and not (change.entry.is_file or change.entry.is_deleted):
        return False
    return stat.S_ISREG(present.st_mode) if present else bool(change)


def _has_header(path: str, local: LocalFiles) -> bool:
    if not local.is_file(path):
        return False
    with (local.folder / path).open("rb") as file:
        return file.read(len(_HEADER)) == _HEADER


def _combine_changes(
    path: str, database: Change | None, journals: Sequence[Change], local: LocalFiles
) -> Iterator[Change]:
    """Yield one change for a database and its journals; one for each file if the database stays or is deleted."""
    members = [database, *journals] if database else journals
    # A reader leaves an index and an empty WAL, and neither has a commit.
    fates = {each.fate for each in members if each.present_size and not each.entry.path.endswith(_INDEX)}
    if database and database.fate is Fate.STAYS:
        fate = Fate.STAYS
    elif fates & {Fate.STAYS, Fate.SET_ASIDE}:
        fate = Fate.SET_ASIDE
    else:
        fate = Fate.KEPT if Fate.KEPT in fates else Fate.DROPPED
    if database and (fate is Fate.STAYS or database.entry.is_deleted):
        yield from (replace(each, fate=fate) for each in members)
        return
    flags = next((each.entry.change for each in members if each.entry.has_other_checksum), ">f.st......")
    entry = Entry(path, flags, sum(each.entry.size for each in members), "")
    present_size = sum(found.st_size for each in with_journals(path) if (found := local.status(each)))
    yield Change(
        entry,
        fate,
        local.version(path),
        present_size,
        is_database=True,
        has_shrunk=bool(database and database.has_shrunk),
    )
