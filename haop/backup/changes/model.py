"""The question of `haop backup changes`, and its answer."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime
from enum import StrEnum

from haop.backup.commit import Commit

MANY_ROWS = 1000  # of one table, in one transaction
# Fewer rows count as many if they are half of the table: a DELETE without WHERE also hits small tables.
FEW_ROWS = 10

TableName = tuple[str, str]  # schema and name


class Kind(StrEnum):
    DROPPED_DATABASE = "dropped-database"
    DROPPED = "dropped"
    DROPPED_CHUNKS = "dropped-chunks"  # of a hypertable
    TRUNCATED = "truncated"
    COLUMNS_CHANGED = "columns-changed"
    DELETED = "deleted"
    UPDATED = "updated"


@dataclass(frozen=True, slots=True, kw_only=True)
class Query:
    since: datetime
    until: datetime | None = None
    database: str | None = None  # None: all
    tables: Sequence[TableName] = ()  # only the tables that have or had these names, with every delete and update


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
    undone: bool = False  # by a restore of the whole cluster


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
    closed_databases: Sequence[str] = ()  # their tables have no names: the monitoring role may not connect
