"""Chooses the commands that take a burst of commits back. Pure."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from enum import Enum, auto
from typing import NamedTuple

from haop.backup.changes import frameworks
from haop.backup.changes.bursts import Burst
from haop.backup.changes.model import LARGE_OBJECTS, PART_KINDS, Change, Kind, TableName
from haop.backup.commit import Commit

# The move back of a dropped table creates the foreign keys and the views that referred to it.
_RETURN_WITH_A_TABLE = {Kind.DROPPED_CONSTRAINT, Kind.DROPPED_VIEW}


class Means(Enum):
    UNDO = auto()
    DROPPED_TABLES = auto()
    DROPPED_COLUMNS = auto()
    EARLIER_TABLES = auto()
    UNRECORDED_TABLES = auto()
    CLUSTER_FOR_RESET = auto()
    CLUSTER_FOR_MIGRATION = auto()
    CLUSTER_FOR_DATABASE = auto()
    COPY_FOR_DATABASE = auto()
    COPY_FOR_NAMES = auto()
    COPY_FOR_DEFINITIONS = auto()
    COPY_FOR_LARGE_OBJECTS = auto()


class Way(NamedTuple):
    means: Means
    tables: Sequence[TableName] = ()  # of an undo: none for all
    schemas: Sequence[str] = ()  # dropped ones, which return whole: with their functions, types and views
    columns: Sequence[str] = ()  # dropped ones of the one table


def ways_back(burst: Burst, present: Mapping[TableName, int], asked: Sequence[TableName]) -> Iterator[Way]:
    """Yield the ways to the state before a burst, in the order in which to run them.

    `present` has the OIDs of the tables that its database has today. `asked` are those names of --table that no
    recorded table has: only they may belong to a table without a name, and their restore replaces no table.
    """
    changes = [each for each in burst.changes if burst.existed_before(each)]
    if not changes or changes[0].undone or changes[0].is_repair:
        return
    if changes[0].kind is Kind.DROPPED_DATABASE:
        yield from (Way(Means.CLUSTER_FOR_DATABASE), Way(Means.COPY_FOR_DATABASE))
        return
    if all(each.table == LARGE_OBJECTS for each in changes):
        yield Way(Means.COPY_FOR_LARGE_OBJECTS)
        return
    damage = _Damage(burst, [each for each in changes if each.table != LARGE_OBJECTS], present)
    replaced = [each for each in damage.dropped if each.table and present.get(each.table, each.oid) != each.oid]
    if len(replaced) > 1 and 2 * len(replaced) >= len(present):
        yield Way(Means.CLUSTER_FOR_RESET)
    elif damage.dropped and damage.has_reversed_migration and (damage.altered or damage.lost_parts):
        yield Way(Means.CLUSTER_FOR_MIGRATION)
    else:
        yield from damage.restores(asked)
        yield from damage.columns
        # If the migration's tables or columns do not simply return, its record must not either.
        yield from damage.undo(with_migrations=not (replaced or damage.altered or damage.lost_parts))
        if damage.lost_parts:
            yield Way(Means.COPY_FOR_DEFINITIONS)


def copy_before(commit: Commit) -> str:
    """Return the arguments of the command that makes a copy of the cluster as it was before a commit."""
    return f"copy ../before-{commit.lsn.position:x} --before {commit}"


class _Damage:
    """Sorts the changes of a burst by what takes them back."""

    def __init__(self, burst: Burst, changes: Sequence[Change], present: Mapping[TableName, int]) -> None:
        self._burst = burst
        self.dropped = [each for each in changes if each.kind is Kind.DROPPED]
        gone = {each.oid for each in self.dropped if each.oid}
        rest = [each for each in changes if each.oid not in gone and each.kind is not Kind.DROPPED]
        self.altered = [each for each in rest if each.kind is Kind.COLUMNS_CHANGED]
        returning = _RETURN_WITH_A_TABLE if self.dropped else set()
        self.lost_parts = [each for each in rest if each.kind in PART_KINDS and each.kind not in returning]
        written = [each for each in rest if each.kind.is_of_rows and each.kind is not Kind.INSERTED]
        self.has_reversed_migration = any(map(_is_migration_record, written))
        reshaped = {each.oid for each in self.altered}
        self._undoable = [each for each in written if each.oid and each.oid not in reshaped]
        self.columns: list[Way] = []
        self._to_compare = [
            *(each for each in rest if each.kind is Kind.DROPPED_CHUNKS),
            *(each for each in written if each not in self._undoable),
        ]
        for each in self.altered:
            dropped = each.columns.dropped if each.columns else ()
            today = next((name for name, oid in present.items() if oid == each.oid), None)  # it may be renamed
            if dropped and all(dropped) and today:
                self.columns.append(Way(Means.DROPPED_COLUMNS, [today], columns=[*filter(None, dropped)]))
                dropped = ()
            if dropped or not each.columns or each.columns.altered:
                self._to_compare.append(each)

    def restores(self, asked: Sequence[TableName]) -> Iterator[Way]:
        """Yield the restore of the tables that an undo cannot mend, and a copy if one of them has no name."""
        needed = [*self.dropped, *self._to_compare]
        has_database = self._burst.first.database is not None
        if has_database and (names := self._names(needed)):
            schemas = {schema: None for schema, _ in self._names(each for each in needed if each.is_with_schema)}
            tables = [name for name in names if name[0] not in schemas]
            yield Way(Means.EARLIER_TABLES if self._to_compare else Means.DROPPED_TABLES, tables, [*schemas])
        elif has_database and needed and asked:
            yield Way(Means.UNRECORDED_TABLES, asked)
            return
        if needed and not (has_database and all(map(self._burst.name_before, needed))):
            yield Way(Means.COPY_FOR_NAMES)

    def undo(self, *, with_migrations: bool) -> Iterator[Way]:
        """Yield the undo of the whole burst if that only changed rows, else of the tables that kept their columns."""
        burst = self._burst
        if all(each.kind.is_of_rows and each.oid and burst.existed_before(each) for each in burst.changes):
            has_names = burst.first.database and all(map(burst.name_before, burst.changes))
            yield Way(Means.UNDO, self._names(burst.changes) if burst.spans_routine and has_names else ())
            return
        tables = self._names(each for each in self._undoable if with_migrations or not _is_migration_record(each))
        if tables and burst.first.database:
            yield Way(Means.UNDO, tables)

    def _names(self, changes: Iterable[Change]) -> list[TableName]:
        names = dict.fromkeys(filter(None, map(self._burst.name_before, changes)))
        return [each for each in names if each != LARGE_OBJECTS]


def _is_migration_record(change: Change) -> bool:
    return bool(change.table and frameworks.has_migrations(change.table[1]))
