"""The rows of a table that an undo takes back, and the SQL expressions on them. Pure.

They are in a table of the restore's schema, which the expressions call `x`; the live table is `l`.

    n           a number that is unique in the whole undo
    action      an `Action`
    changed     for each stored column, whether the undo sets it; all are true, except in an update
    k1, k2...   the key, by the number of the column
    b1, b2...   the row before the commits
    a1, a2...   the row after them; of an update, only the changed columns

While the file runs, `x` also has `kept`: the places in `changed` of the columns that keep their later values.
"""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from enum import StrEnum

from haop.restore.rows.migration import Migration
from haop.restore.rows.tables import Column, Table
from haop.restore.tables.move_back_file import identifier

ROWS_PER_TABLE = 2**40  # the numbers of a table's rows begin at a multiple

TIMES = {"timestamp with time zone", "timestamp without time zone"}
# Equal values of these types look the same. Other types have no equality, as json, or a coarser one, as interval.
_EXACT = {"smallint", "integer", "bigint", "boolean", "uuid", "date", "bytea"}
_EXACT |= TIMES
_TEXTS = {"text", "character varying"}


class Action(StrEnum):
    """What the undo does with a row."""

    RETURN = "return"
    UPDATE = "update"
    REMOVE = "remove"
    REPLACE = "replace"  # the row was deleted, and another one got its key


@dataclass(frozen=True, slots=True, kw_only=True)
class Changes:
    """The differences of one table between before and after the commits."""

    table: Table
    schema: str
    stem: str  # of the names of its tables in that schema
    number: int
    counts: Mapping[Action, int]
    updated: Collection[str]  # the columns in which a row differs that exists both before and after
    nulls: Collection[str]  # the columns in which a row was NULL before
    is_doubtful: bool  # a row to replace may merely have been updated
    migration: Migration = field(default_factory=Migration)

    def relation(self, suffix: str = "changes") -> str:
        """Return the SQL name of one of this table's tables in the restore's schema."""
        return f"{self.schema}.{identifier(f'{self.stem}_{suffix}')}"

    def create(self, suffix: str = "changes") -> str:
        """Return the beginning of the statement that creates one of those tables, for a later SET LOGGED.

        Rows that were written while it was unlogged reach no logical subscriber.
        """
        return f"CREATE UNLOGGED TABLE {self.relation(suffix)}"

    @property
    def rows(self) -> str:
        """The changes for a FROM list of the file, with their column `kept`."""
        if not self.has(Action.UPDATE):
            return self.relation()
        kept = f"LEFT JOIN {self.schema}.kept AS k USING (n)"
        return f"(SELECT c.*, coalesce(k.places, ARRAY[]::int[]) AS kept FROM {self.relation()} AS c {kept})"

    @property
    def compared(self) -> list[Column]:
        """The writable columns whose earlier values are known."""
        return [each for each in self.table.writable if each.name not in self.migration.added]

    def places(self, columns: Iterable[str]) -> list[int]:
        """Return the places of these columns in `changed`."""
        return [self.table.stored.index(self.table.column(name)) + 1 for name in columns]

    def has(self, *actions: Action) -> bool:
        """Return whether there is a row for one of these actions."""
        return any(map(self.counts.get, actions))

    def may_update(self, columns: Iterable[str]) -> bool:
        """Return whether an update or a replacement may change one of these columns."""
        return any(name in self.updated or (self.updated and self.table.column(name).generated) for name in columns)

    def may_set(self, columns: Iterable[str]) -> bool:
        """Return whether a row may get a value in one of these columns."""
        return self.has(Action.RETURN, Action.REPLACE) or self.may_update(columns)

    def may_take_away(self, columns: Iterable[str]) -> bool:
        """Return whether a live row may lose its value in one of these columns."""
        return self.has(Action.REMOVE) or self.may_update(columns)

    def sets(self, columns: Iterable[str], alias: str = "x") -> str:
        """Return the condition that the undo sets one of these columns, or removes the row."""
        test = "{0}.changed[{1}] AND {1} <> ALL ({0}.kept)" if self.has(Action.UPDATE) else "{0}.changed[{1}]"
        return any_of(test.format(alias, place) for place in self.places(columns))

    def active(self, alias: str = "x") -> str:
        """Return the condition that the row is not skipped."""
        return f"NOT EXISTS (SELECT FROM {self.schema}.skipped AS s WHERE s.n = {alias}.n)"

    @property
    def is_rewritten(self) -> str:
        """The condition that the row is deleted and inserted, because an UPDATE would fail."""
        return f"x.n IN (TABLE {self.schema}.rewritten)"

    def matches(self, live: str = "l", alias: str = "x") -> str:
        """Return the condition that a live row has the key of a change."""
        return all_of(
            term.test(f"{live}.{term.left}", value(self.table.column(term.left), "k", alias)) for term in self.table.key
        )

    def with_live(self, join: str = "JOIN") -> str:
        """Return the FROM list of the changes with their live rows."""
        return f"{self.rows} AS x {join} ONLY {self.table.sql_name} AS l ON {self.matches()}"

    @property
    def row(self) -> str:
        """The name of the column of `targets` that has the number of the change."""
        return self.table.free_name("haop_row")

    def targets(self, condition: str = "true") -> str:
        """Return the query for the rows as the undo leaves them, without those that it skips or removes."""
        columns = [f"x.n AS {self.row}"]
        for each in self.table.writable:
            restored = f"x.b{each.number}::{each.type}"
            if self.has(Action.UPDATE) or each.name in self.migration.added:
                restored = f"CASE WHEN {self.sets([each.name])} THEN {restored} ELSE l.{each.name} END"
            columns.append(f"{restored} AS {each.name}")
        generated = [f"({each.generated})::{each.type} AS {each.name}" for each in self.table.columns if each.generated]
        return (
            f"SELECT {', '.join(['*', *generated])} FROM (SELECT {', '.join(columns)}"
            f" FROM {self.with_live('LEFT JOIN')} WHERE x.action <> 'remove' AND {condition} AND {self.active()}) AS t"
        )

    def is_as(self, state: str, columns: Iterable[Column] | None = None) -> str:
        """Return the condition that the live row is as in the state `b` or `a`, by default in all known columns."""
        chosen = self.compared if columns is None else columns
        return all_of(same(each, f"l.{each.name}", value(each, state)) for each in chosen)


def value(column: Column, state: str, alias: str = "x") -> str:
    """Return a column of the changes in the state `k`, `b` or `a`, in a type that compares with the live column."""
    name = f"{alias}.{state}{column.number}"
    return name if column.stored_as else f"{name}::{column.type}"


def same(column: Column, left: str, right: str) -> str:
    """Return the condition that two values of a column are identical, or both NULL."""
    if column.stored_as in _EXACT:
        return f"{left} IS NOT DISTINCT FROM {right}"
    if column.stored_as in _TEXTS:
        return f'{left} IS NOT DISTINCT FROM {right} COLLATE "C"'
    if column.stored_as == "numeric":  # common, and much faster than as text
        return f"({left} IS NOT DISTINCT FROM {right} AND scale({left}) IS NOT DISTINCT FROM scale({right}))"
    return f"ROW({left})::text = ROW({right})::text"


def same_bytes(column: Column, left: str, right: str) -> str:
    """Return a condition like `same` that depends on no setting. It may be false for values that only look the same."""
    if column.stored_as in {*_EXACT, *_TEXTS, "numeric"}:
        return same(column, left, right)
    kind = column.stored_as or column.type
    return f"record_image_eq(ROW({left}::{kind}), ROW({right}::{kind}))"


def all_of(conditions: Iterable[str]) -> str:
    """Join conditions with AND."""
    return f"({' AND '.join(conditions) or 'true'})"


def any_of(conditions: Iterable[str]) -> str:
    """Join conditions with OR."""
    return f"({' OR '.join(conditions) or 'false'})"
