"""The question of `haop backup changes`, and its answer."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from enum import StrEnum
from itertools import groupby
from typing import NamedTuple

from haop.backup.commit import Commit

MANY_ROWS = 1000  # of one table, in one transaction
# Fewer rows count as many if they are half of the table: a DELETE without WHERE also hits small tables.
FEW_ROWS = 10

TableName = tuple[str, str]  # schema and name
LARGE_OBJECTS = ("pg_catalog", "pg_largeobject_metadata")  # lo_unlink deletes one of its rows
LARGE_OBJECTS_OID = 2995


class Kind(StrEnum):
    DROPPED_DATABASE = "dropped-database"
    DROPPED = "dropped"
    DROPPED_CHUNKS = "dropped-chunks"  # of a hypertable
    TRUNCATED = "truncated"
    COLUMNS_CHANGED = "columns-changed"
    DELETED = "deleted"
    UPDATED = "updated"
    INSERTED = "inserted"  # by a commit that is listed for another reason
    DROPPED_CONSTRAINT = "dropped-constraint"
    DROPPED_INDEX = "dropped-index"
    DROPPED_TRIGGER = "dropped-trigger"
    DROPPED_VIEW = "dropped-view"  # also a materialized one

    @property
    def is_of_rows(self) -> bool:
        """Whether such a change leaves all definitions as they are."""
        return self in _OF_ROWS


PART_KINDS = frozenset({Kind.DROPPED_CONSTRAINT, Kind.DROPPED_INDEX, Kind.DROPPED_TRIGGER, Kind.DROPPED_VIEW})
_OF_ROWS = frozenset({Kind.TRUNCATED, Kind.DELETED, Kind.UPDATED, Kind.INSERTED})


class Columns(NamedTuple):
    """What a commit did to the columns of a table."""

    added: bool = False
    dropped: tuple[str | None, ...] = ()  # None: the name was not recorded
    altered: bool = False  # another type, name, default or NOT NULL; or a drop that no later list of names shows


@dataclass(frozen=True, slots=True, kw_only=True)
class Query:
    since: datetime
    until: datetime | None = None
    database: str | None = None  # None: all
    tables: Sequence[TableName] = ()  # only the tables that have or had these names, with every delete and update
    commits: tuple[Commit, Commit] | None = None  # the first and the last; with every change of every table
    has_all_writes: bool = False  # also the commits that deleted or updated only a few rows


@dataclass(frozen=True, slots=True, kw_only=True)
class Change:
    """One effect of a transaction. The names are those just before it, which a restore needs; None: not recorded."""

    commit: Commit
    timeline: int
    time: datetime
    kind: Kind
    database: str | None
    database_oid: int
    table: TableName | None = None
    earlier_name: TableName | None = None  # of a table without a name, which may have been renamed since
    oid: int | None = None
    filenode: int | None = None  # if not even the table's OID is known
    rows: int | None = None
    part: str | None = None  # the name of the table's dropped constraint, index or trigger
    columns: Columns | None = None
    created: int = 0  # the position of the commit that created the table; 0: before the WAL that was read
    is_minor: bool = False  # only a query for a range of commits finds it
    undone: bool = False  # by a restore of the whole cluster
    is_repair: bool = False  # made by haop's file of an undo or a move back
    is_with_schema: bool = False  # the commit has dropped the table's schema, too
    # In a query for a range of commits: the OIDs of the partitions and children that the commit may have written.
    written: Collection[int] = ()
    beside: Sequence[Change] = ()  # in a query for some tables: the other rows that the commit has written


@dataclass(frozen=True, slots=True)
class Transaction:
    """The changes of one commit."""

    commit: Commit
    time: datetime
    database: str | None
    changes: Sequence[Change]

    @property
    def is_listed(self) -> bool:
        """Whether `haop backup changes` shows this commit without --table."""
        return not all(each.is_minor for each in self.changes)

    @property
    def is_repair(self) -> bool:
        return self.changes[0].is_repair


def by_commit(changes: Iterator[Change]) -> Iterator[Transaction]:
    """Group the consecutive changes of each commit."""
    for (commit, time), group in groupby(changes, lambda change: (change.commit, change.time)):
        own = [*group]
        yield Transaction(commit, time, own[0].database, own)


class Addition(NamedTuple):
    """A commit that has created or renamed a table or an index. That destroys nothing, so it is no `Change`."""

    commit: Commit
    time: datetime
    undone: bool
    renames: bool


@dataclass(frozen=True, slots=True)
class Unread:
    """A period whose changes are unknown."""

    since: datetime
    until: datetime
    reason: str
    is_before_archive: bool = False  # nothing is wrong: the archive is younger than the period that was asked for


@dataclass(frozen=True, slots=True, kw_only=True)
class Listing:
    """The changes that a query has found, and the periods and names that remain unknown.

    A filter also lets those changes pass whose table or database has no recorded name at all.
    """

    changes: Iterator[Change]  # the oldest first; a busy table has millions, so they are not kept in memory
    unread: Sequence[Unread]
    unknown_names: Sequence[str]  # the tables and the database of the query that no list of names has
    additions: Sequence[Addition] = ()
    closed_databases: Sequence[str] = ()  # their tables have no names: the monitoring role may not connect
    # By the OID of each database: the OIDs of its present tables, without partitions and those that a restore made.
    present_tables: Mapping[int, Mapping[TableName, int]] = field(default_factory=dict)
