"""Names the changes of WAL that was read, and selects those of a query."""

import heapq
import math
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from datetime import datetime
from functools import cache
from typing import NamedTuple

from haop.backup.changes import timescale
from haop.backup.changes.model import FEW_ROWS, MANY_ROWS, Change, Kind, Query, TableName
from haop.backup.changes.names import SHARED, Entry, SystemCatalog
from haop.backup.changes.own import is_own
from haop.backup.changes.reading import Reading
from haop.backup.changes.tables import UNKNOWN, ChangedTables
from haop.backup.commit import Commit
from haop.model.lsn import Lsn

# For a commit of the period: its spelling, its timeline, and whether it was undone. For any other None.
Locate = Callable[[Lsn, datetime], tuple[Commit, int, bool] | None]
_KINDS = {b"d": Kind.DELETED, b"u": Kind.UPDATED}


class _Subject(NamedTuple):
    database_oid: int
    database: str | None
    oid: int | None = None
    filenode: int | None = None
    table: TableName | None = None
    earlier_name: TableName | None = None
    least_rows: int = MANY_ROWS


class Classifier:
    """Turns the transactions that were read from the WAL into named changes."""

    def __init__(self, reading: Reading, query: Query, locate: Locate) -> None:
        self._reading, self._query, self._locate = reading, query, locate
        self._catalogs = reading.catalogs
        self._turns = sorted({position for each in self._catalogs.values() for position in each.finish()})
        self._tables = cache(self._find_tables)
        self._is_asked = cache(self._has_asked_name)

    def changes(self) -> Iterator[Change]:
        """Yield the changes of definitions and rows that the query asks for, in commit order."""
        return heapq.merge(self._definitions(), self._rows(), key=lambda change: change.commit.lsn.position)

    def _find_tables(self, database: int) -> ChangedTables:
        own = (each for each in self._reading.transactions if each.database == database)
        return ChangedTables(self._catalogs[database], own)

    def _definitions(self) -> Iterator[Change]:
        for effects in self._reading.transactions:
            database, position = effects.database, effects.position
            if not (location := self._locate(Lsn(position), effects.time)):
                continue
            if (dropped := effects.dropped_database) and (subject := self._dropped_database(dropped, position)):
                yield _change(location, effects.time, Kind.DROPPED_DATABASE, subject)
            changed = dict(self._tables(database).by_kind(effects))
            for kind, oid in dict.fromkeys(self._topmost(database, changed, position)):
                if subject := self._subject(database, oid, position):
                    yield _change(location, effects.time, kind, subject)

    def _topmost(
        self, database: int, changed: Mapping[Kind, Collection[int]], position: int
    ) -> Iterator[tuple[Kind, int]]:
        """Yield the changes of one commit that no change of a parent table explains."""
        for kind, oids in changed.items():
            for oid in sorted(oids):
                selected = self._selected_ancestry(database, oid, position)
                name, above = _table_name(self._catalogs[database].named, oid, position), selected[1:]
                if not selected or any(each in oids for each in above) or (name and timescale.is_compressed(name)):
                    continue
                if not (kind is Kind.DROPPED and above and name and timescale.is_chunk(name)):
                    yield kind, oid
                elif above[0] not in changed[Kind.TRUNCATED]:
                    yield Kind.DROPPED_CHUNKS, above[0]

    def _dropped_database(self, database: int, position: int) -> _Subject | None:
        """Return a dropped database as the subject of a change; None if the query excludes it.

        A query for a table also gets the drop of its database.
        """
        entries = self._catalogs[database].entries
        if self._query.tables and entries and not any(self._is_asked(database, oid) for _, oid in entries):
            return None
        return self._subject(database, UNKNOWN, position)

    def _rows(self) -> Iterator[Change]:
        owners: dict[bytes, tuple[int, _Subject | None, int]] = {}  # by file, until the next turn
        next_turn = 0.0
        self._reading.rows.seek(0)
        for line in self._reading.rows:
            _, text, time, *counts = line.split()
            lsn = Lsn.parse(text.decode())
            if lsn.position >= next_turn:
                owners.clear()
                at = bisect_right(self._turns, lsn.position)
                next_turn = self._turns[at] if at < len(self._turns) else math.inf
            sums: dict[tuple[_Subject, bytes], int] = defaultdict(int)
            large: set[tuple[_Subject, bytes]] = set()
            for each in sorted(counts):
                file, kind, rows = each.rsplit(b"/", 2)
                if file not in owners:
                    database, number = map(int, file.split(b"/"))
                    owners[file] = self._owner(database, number, lsn.position)
                oid, subject, least = owners[file]
                if subject and self._tables(subject.database_oid).outlives(oid, lsn.position):
                    sums[subject, kind] += int(rows)
                    if int(rows) >= least or sums[subject, kind] >= subject.least_rows:
                        large.add((subject, kind))
            # A key may have cascaded from a few rows, without which the many cannot be put back.
            is_whole = not self._query.tables and bool(large)
            for (subject, kind), total in sums.items():
                may_cascade = subject.oid and not (subject.table and timescale.is_compressed(subject.table))
                if (subject, kind) in large or (is_whole and may_cascade):
                    moment = datetime.fromisoformat(time.decode())
                    if location := self._locate(lsn, moment):
                        yield _change(location, moment, _KINDS[kind], subject, total)

    def _owner(self, database: int, file: int, position: int) -> tuple[int, _Subject | None, int]:
        """Return the table of a file, the table that its rows are counted for, and how many are many for that file."""
        self._tables(database)  # its drops identify tables
        catalog = self._catalogs[database]
        row = catalog.relation_of(file)
        oid = row.oid or UNKNOWN
        is_table = catalog.is_table(oid) if oid else row.is_table
        if (
            database == SHARED
            or is_table is False
            or not (selected := self._selected_ancestry(database, oid, position))
        ):
            return oid, None, MANY_ROWS
        # The size of a parent or a hypertable says nothing about its children, so half of one child counts as many.
        least = MANY_ROWS if catalog.is_partitioned(selected[-1]) else self._least_rows(database, oid, position)
        return oid, self._subject(database, selected[-1], position, file), least

    def _selected_ancestry(self, database: int, oid: int, position: int) -> Sequence[int]:
        """Return a table and the tables above it, up to the topmost that the query asks for."""
        catalog = self._catalogs[database]
        ancestry = catalog.ancestry(oid, position) or [UNKNOWN]
        if self._query.tables and (SystemCatalog.CLASS, oid) in catalog.entries:
            while ancestry and not self._is_asked(database, ancestry[-1]):
                ancestry.pop()
        return ancestry

    def _has_asked_name(self, database: int, oid: int) -> bool:
        """Return whether a table had a name that the query asks for, in a list or when it was last locked."""
        catalog = self._catalogs[database]
        listed = catalog.entries.get((SystemCatalog.CLASS, oid), ())
        positions = {catalog.last_use.get(oid, 0), *(position for position, _ in listed)}
        for schema in {entry.schema for _, entry in listed}:
            renames = (position for position, _ in catalog.entries.get((SystemCatalog.NAMESPACE, schema), ()))
            positions |= {position for position in renames if self._tables(database).outlives(oid, position)}
        return any(_table_name(catalog.named, oid, position) in self._query.tables for position in positions)

    def _subject(self, database: int, oid: int, position: int, file: int | None = None) -> _Subject | None:
        """Return the names and OIDs of a changed table or database at a position.

        Returns None for haop's own work, for TimescaleDB's catalog, and for another database than that of the query.
        """
        catalog, shared = self._catalogs[database], self._catalogs[SHARED]
        names = {entry.name for _, entry in shared.entries.get((SystemCatalog.DATABASE, database), ())}
        if self._query.database and names and self._query.database not in names:
            return None
        database_entry = shared.named(SystemCatalog.DATABASE, database, position)
        database_name = database_entry.name if database_entry else None
        table = _table_name(catalog.named, oid, position)
        earlier = None if table else _table_name(catalog.last_listed, oid, position)
        if is_own(database_name, table[0] if table else None) or (table and timescale.is_catalog(table)):
            return None
        least = self._least_rows(database, oid, position)
        return _Subject(database, database_name, oid or None, None if oid else file, table, earlier, least)

    def _least_rows(self, database: int, oid: int, position: int) -> int:
        if self._query.tables and self._is_asked(database, oid):
            return 1
        listed = self._catalogs[database].last_listed(SystemCatalog.CLASS, oid, position)
        return max(FEW_ROWS, listed.size // 2) if listed and listed.size else MANY_ROWS


def _table_name(look_up: Callable[[int, int, int], Entry | None], oid: int, position: int) -> TableName | None:
    table = look_up(SystemCatalog.CLASS, oid, position)
    schema = table and look_up(SystemCatalog.NAMESPACE, table.schema, position)
    return (schema.name, table.name) if table and schema else None


def _change(
    location: tuple[Commit, int, bool], time: datetime, kind: Kind, subject: _Subject, rows: int | None = None
) -> Change:
    return Change(
        commit=location[0],
        timeline=location[1],
        undone=location[2],
        time=time,
        kind=kind,
        database=subject.database,
        database_oid=subject.database_oid,
        table=subject.table,
        earlier_name=subject.earlier_name,
        oid=subject.oid,
        filenode=subject.filenode,
        rows=rows,
    )
