"""The commits of a history, and the lines that `haop backup changes` must print for them. Pure."""

from collections import Counter
from dataclasses import dataclass
from datetime import datetime
from typing import NamedTuple

from haop.backup.changes.model import FEW_ROWS, MANY_ROWS
from haop.model.lsn import Lsn


def quoted(*names):
    return ".".join('"' + name.replace('"', '""') + '"' for name in names)


class Table(NamedTuple):
    oid: int
    schema: str | None
    name: str | None
    relkind: str
    is_logged: bool
    root: int  # the top partitioned table; otherwise its own OID
    schema_oid: int | None = None  # after a swap, another schema has the same name

    def __str__(self):
        return quoted(self.schema, self.name)


class Effect(NamedTuple):
    """Of one statement. Rows are counted in the partition that had them."""

    kind: str
    oid: int | None = None
    rows: int | None = None


class Line(NamedTuple):
    entry: int | str  # its number in the ledger; the LSN of a commit that the ledger lacks
    kind: str
    database: str | None
    schema: str | None = None
    table: str | None = None
    oid: int | None = None
    rows: int | None = None
    part: str | None = None


class Part(NamedTuple):
    """A constraint, index or trigger with its table, or a view."""

    kind: str  # of its drop
    schema: str
    table: str
    oid: int  # of the table or view
    name: str | None


class Moment(NamedTuple):
    lsn: Lsn
    time: datetime


@dataclass(frozen=True, kw_only=True)
class Entry:
    """A committed transaction."""

    number: int
    database: str
    database_oid: int
    tables: dict[int, Table]  # before it
    effects: list[Effect]
    parts: list[Part]  # dropped without their tables
    many: int | None  # the threshold of rows, if the table's recorded size is known
    timeline: int
    before: Moment  # the commit is between the two
    after: Moment
    earlier_state: frozenset[str]

    def lines(self, partitions=()):
        """With every change of rows. Rows count for the top table, except those of `partitions`."""
        dropped = {effect.oid for effect in self.effects if effect.kind == "dropped"}
        totals = Counter()
        for kind, oid, rows in self.effects:
            if kind == "dropped-database":
                return [Line(self.number, kind, self.database)]
            if oid not in self.tables:  # this transaction created it
                continue
            root = self.tables[oid].root
            if kind != "dropped" and dropped & {oid, root}:
                continue
            if rows and oid not in partitions:
                totals[kind, root] += rows
            else:
                totals[kind, oid] += rows or 0
        parts = [Line(self.number, each.kind, self.database, *each[1:4], part=each.name) for each in self.parts]
        return parts + [
            Line(self.number, kind, self.database, self.tables[oid].schema, self.tables[oid].name, oid, rows or None)
            for (kind, oid), rows in totals.items()
        ]

    def mistakes(self):
        lines = self.lines()
        is_listed = any(line.rows is None for line in lines)
        return lines if is_listed or any(line.kind != "inserted" and self._is_many(line.rows) for line in lines) else []

    def _is_many(self, rows):
        assert self.many or not FEW_ROWS <= rows < MANY_ROWS, "the line would depend on the timing of autovacuum"
        return rows >= (self.many or MANY_ROWS)
