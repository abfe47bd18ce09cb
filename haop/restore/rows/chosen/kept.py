"""Keeps the rows of a recovered state, and their references, in a temporary SQLite database.

One delete can have a million dependents, and a search recovers several states.
"""

import sqlite3
import weakref
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from typing import Any, NamedTuple

from haop.restore.rows.chosen.journal import Version, version_at

_SCHEMA = """
    PRAGMA journal_mode = off;
    CREATE TABLE lines (file integer, place integer, line blob, UNIQUE (file, place));
    CREATE TABLE links (key integer, child_file integer, child integer, parent_file integer, parent integer);
    CREATE INDEX by_child ON links (child_file, child);
    CREATE INDEX by_parent ON links (parent_file, parent);
    CREATE TABLE living_parents (child_file integer, child integer, parent_file integer, parent integer);"""
_ADD_LINE = """
    INSERT OR REPLACE INTO lines SELECT ?1, ?2, ?3 WHERE ?4
        OR EXISTS (SELECT 1 FROM links WHERE child_file = ?1 AND child = ?2)
        OR EXISTS (SELECT 1 FROM links WHERE parent_file = ?1 AND parent = ?2)"""


class Reference(NamedTuple):
    """A foreign key of one row."""

    child: Version
    parent: Version
    columns: tuple[str, ...]  # of the child
    sets_default: bool  # ON DELETE


class KeptRows(Mapping[Version, bytes]):
    """The values of rows as COPY prints them, and the references to rows that may be gone."""

    def __init__(self) -> None:
        self._tables = sqlite3.connect("", check_same_thread=False)
        weakref.finalize(self, self._tables.close)  # A plan reads its rows after the search has ended.
        self._tables.executescript(_SCHEMA)
        self.foreign_keys: dict[int, tuple[tuple[str, ...], bool]] = {}  # the last two fields of a `Reference`
        self.split = lru_cache(maxsize=2)(lambda row: self[row].split(b"\t"))

    def add_reference(self, key: int, child: Version, parent: Version) -> None:
        self._tables.execute("INSERT INTO links VALUES (?, ?, ?, ?, ?)", (key, *child, *parent))

    def add_living_parent(self, child: Version, parent: Version) -> None:
        self._tables.execute("INSERT INTO living_parents VALUES (?, ?, ?, ?)", (*child, *parent))

    def add(self, row: Version, line: bytes, *, is_asked_for: bool) -> None:
        """Keep a row that was asked for, or that has a part in a reference."""
        self._tables.execute(_ADD_LINE, (*row, line, is_asked_for))

    def references_to(self, parent: Version) -> Iterator[Reference]:
        return self._references("parent_file = ? AND parent = ?", parent)

    def references_from(self, child: Version) -> Iterator[Reference]:
        return self._references("child_file = ? AND child = ?", child)

    def living_parents(self) -> Iterator[tuple[Version, Version]]:
        """Yield each deleted row with each of its parents that lives."""
        for child_file, child, parent_file, parent in self._tables.execute("SELECT * FROM living_parents"):
            yield version_at(child_file, child), version_at(parent_file, parent)

    def __getitem__(self, row: Version) -> bytes:
        for (line,) in self._tables.execute("SELECT line FROM lines WHERE file = ? AND place = ?", row):
            return bytes(line)
        raise KeyError(row)

    def __iter__(self) -> Iterator[Version]:
        return (version_at(*row) for row in self._tables.execute("SELECT file, place FROM lines ORDER BY rowid"))

    def __len__(self) -> int:
        return int(self._tables.execute("SELECT count(*) FROM lines").fetchone()[0])

    def _references(self, condition: str, row: Version) -> Iterator[Reference]:
        links = self._tables.execute(f"SELECT * FROM links WHERE {condition} ORDER BY rowid", row)
        for key, child_file, child, parent_file, parent in links:
            yield Reference(version_at(child_file, child), version_at(parent_file, parent), *self.foreign_keys[key])


@dataclass(frozen=True, slots=True, eq=False)
class StoredValues(Sequence[bytes]):
    """The values of one kept row, which are read when they are used."""

    rows: KeptRows
    row: Version

    def __getitem__(self, place: Any) -> Any:
        return self.rows.split(self.row)[place]

    def __iter__(self) -> Iterator[bytes]:
        return iter(self.rows.split(self.row))

    def __len__(self) -> int:
        return len(self.rows.split(self.row))
