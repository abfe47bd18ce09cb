"""The live tables of an undo, as `sql/tables.sql` describes them."""

import hashlib
import json
from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace
from typing import Any, NamedTuple

from haop.backup.identifiers import format_table_name
from haop.clients.postgres.connection import BoundedConnection, query


@dataclass(frozen=True, slots=True, kw_only=True)
class Column:
    """A column. Names, types and expressions are SQL."""

    name: str
    number: int
    type: str
    stored_as: str | None  # the type without its domains; None: text, because reading the type may run a user's code
    collation: str | None
    is_required: bool  # NOT NULL
    is_fixed: bool  # GENERATED ALWAYS AS IDENTITY, which UPDATE cannot set
    generated: str | None
    is_virtual: bool
    # For a row that is older than the column. It is the value that ADD COLUMN gave the other rows, if PostgreSQL still
    # knows that: Django drops the default right afterwards.
    default: str | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Term:
    """How a key compares one of its parts. In a foreign key, `left` is the parent's column."""

    left: str
    right: str
    operator: str
    left_type: str | None  # None: polymorphic
    right_type: str | None
    collation: str | None

    def test(self, left: str, right: str) -> str:
        """Return the comparison of two values. The casts keep another operator of that name from being chosen."""
        left, right = (
            f"({value})::{kind}" if kind else f"({value})"
            for value, kind in ((left, self.left_type), (right, self.right_type))
        )
        return f"{left} {self.operator} {right}" + (f" COLLATE {self.collation}" if self.collation else "")


@dataclass(frozen=True, slots=True, kw_only=True)
class Index:
    """A unique index, or that of an exclusion constraint."""

    name: str
    is_key: bool  # the primary key, or the index that serves as one
    is_exclusion: bool
    is_immediate: bool  # checked for each row, not at the end of the statement
    are_nulls_equal: bool
    predicate: str | None
    columns: Sequence[str]  # all that the terms and the predicate use
    terms: Sequence[Term]


@dataclass(frozen=True, slots=True, kw_only=True)
class ForeignKey:
    """A foreign key of a table that has rows; a partitioned table has one for each partition."""

    name: str
    child: str
    child_oid: int
    parent: str
    parent_oid: int
    parent_root: int
    is_partitioned: bool  # the parent
    members: Sequence[int]  # the tables of the undo that have rows of the parent
    has_action: bool  # anything but NO ACTION
    terms: Sequence[Term]


class Counter(NamedTuple):
    """A sequence that fills a column."""

    column: str
    sequence: str
    ascends: bool
    least: int
    most: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Table:
    """A table that has rows: a plain one, a partition, or an inheritance parent or child."""

    oid: int
    root: int  # the table for which its changes are listed
    schema: str
    name: str
    sql_name: str
    owner: str
    columns: Sequence[Column]
    indexes: Sequence[Index]
    checks: Sequence[tuple[str, str, Sequence[str]]]  # name, expression and columns
    parents: Sequence[ForeignKey]
    children: Sequence[ForeignKey]
    sequences: Sequence[Counter]

    def __str__(self) -> str:
        return format_table_name((self.schema, self.name))

    @property
    def key(self) -> Sequence[Term]:
        """The parts of the primary key, or else of a unique index on NOT NULL columns; none if it has neither."""
        for index in self.indexes:
            if index.is_key and index.is_exclusion:  # WITHOUT OVERLAPS
                return [replace(term, operator="=") for term in index.terms]
            if index.is_key:
                return index.terms
        return ()

    @property
    def stored(self) -> list[Column]:
        """The columns that COPY prints."""
        return [each for each in self.columns if not each.is_virtual]

    @property
    def writable(self) -> list[Column]:
        """The columns that are not generated."""
        return [each for each in self.columns if not each.generated]

    def column(self, name: str) -> Column:
        """Return the column with that quoted name."""
        return next(each for each in self.columns if each.name == name)

    def free_name(self, name: str) -> str:
        """Return the name, with underscores appended until no column has it."""
        while any(each.name == name for each in self.columns):
            name += "_"
        return name


@dataclass(frozen=True, slots=True)
class Description:
    """The tables, and how the file of the undo finds out that they have not changed."""

    tables: Sequence[Table]
    checksum: str
    checksum_query: str


def members_query(roots: Collection[int]) -> str:
    """Return the query for the tables that have the rows of these tables."""
    return query("restore/rows/members").format(roots=", ".join(map(str, sorted(roots))))


def describe(link: BoundedConnection, roots: Collection[int]) -> Description:
    """Describe the tables that have the rows of these tables; a table that was dropped has none."""
    sequences = query("restore/rows/table_sequences")
    statement = query("restore/rows/tables").format(members=members_query(roots), sequences=sequences)
    link.execute("SET jit = off")
    ((text,),) = link.execute(statement.encode())
    return Description(
        [*map(_table, json.loads(text))],
        hashlib.sha256(text.encode()).hexdigest(),
        f"SELECT encode(sha256(convert_to(description, 'UTF8')), 'hex') FROM (\n{statement}) AS described",
    )


def _table(found: dict[str, Any]) -> Table:
    for each in (*found["indexes"], *found["parents"], *found["children"]):
        each["terms"] = [Term(**term) for term in each["terms"]]
    for name, kind in (("columns", Column), ("indexes", Index), ("parents", ForeignKey), ("children", ForeignKey)):
        found[name] = [kind(**each) for each in found[name]]
    return Table(**{**found, "sequences": [*map(Counter._make, found["sequences"])]})
