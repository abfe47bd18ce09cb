"""The live tables of an undo, as `sql/tables.sql` describes them."""

import hashlib
import json
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import chain
from typing import Any, NamedTuple

from haop.backup.identifiers import format_table_name
from haop.clients.postgres.connection import BoundedConnection, query

_OIDS_PER_LINE = 1000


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
    has_money: bool = False  # at any depth of its type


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
    has_many_partitions: bool  # the parent; a join with it would lock them all
    has_action: bool  # anything but NO ACTION
    terms: Sequence[Term]
    digest: str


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
    referred_as: Sequence[int]  # in foreign keys: its own OID, and those of the partitioned tables above it
    digest: str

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

    def root_name(self, earlier_names: Mapping[int, str]) -> str:
        """Return the name of its root: the live one if it is its own root, which may have been renamed."""
        return str(self) if self.oid == self.root else earlier_names[self.root]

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
    """The tables that have the rows of some tables."""

    tables: Sequence[Table]


def oid_list(oids: Iterable[int]) -> str:
    """Return OIDs for an SQL array, in lines that are short enough to be arguments of a program."""
    words = [*map(str, sorted({*oids}))]
    return ",\n".join(", ".join(words[at : at + _OIDS_PER_LINE]) for at in range(0, len(words), _OIDS_PER_LINE))


def members_query(roots: Collection[int], only: Collection[int] | None = None) -> str:
    """Return the query for the tables that have the rows of these tables, or for `only` some of them."""
    is_wanted = "true" if only is None else f"oid = ANY (ARRAY[{oid_list(only)}]::oid[])"
    return query("restore/rows/members").format(roots=oid_list(roots), is_wanted=is_wanted)


def members(link: BoundedConnection, roots: Collection[int]) -> dict[int, int]:
    """Return the OIDs of the tables that have the rows of these tables, each with that of its root."""
    return dict(link.execute(f"SELECT oid::bigint, root::bigint FROM (\n{members_query(roots)}) AS found".encode()))


def describe(link: BoundedConnection, roots: Collection[int], only: Collection[int] | None = None) -> Description:
    """Describe the tables that have the rows of these tables, or `only` some; a table that was dropped has none."""
    link.execute("SET jit = off")
    tables, by_child, by_parent = [], defaultdict[int, list[ForeignKey]](list), defaultdict[int, list[ForeignKey]](list)
    for is_key, text, digest in link.execute(_description_query(roots, only).encode()):
        fields = {**json.loads(text.decode(errors="surrogateescape")), "digest": digest}
        if is_key:
            key = ForeignKey(**_with_terms(fields))
            by_child[key.child_oid].append(key)
            by_parent[key.parent_oid].append(key)
        else:
            tables.append(fields)
    for fields in tables:
        fields["columns"] = [Column(**column) for column in fields["columns"]]
        fields["indexes"] = [Index(**_with_terms(index)) for index in fields["indexes"]]
        fields["sequences"] = [*map(Counter._make, fields["sequences"])]
        fields["parents"] = by_child[fields["oid"]]
        fields["children"] = [*chain.from_iterable(by_parent[oid] for oid in fields["referred_as"])]
    return Description([Table(**fields) for fields in tables])


def checksum(tables: Iterable[Table]) -> str:
    """Return the result that `checksum_query` has as long as the definitions of these tables stay the same."""
    digests = set[str]()
    for table in tables:
        digests |= {table.digest, *(key.digest for key in (*table.parents, *table.children))}
    return hashlib.sha256("".join(sorted(digests)).encode()).hexdigest()


def checksum_query(tables: Sequence[Table]) -> str:
    """Return the query for a checksum of the live definitions of these tables."""
    described = _description_query({table.root for table in tables}, {table.oid for table in tables})
    digests = """coalesce(string_agg(digest, '' ORDER BY digest COLLATE "C"), '')"""
    return f"SELECT encode(sha256(convert_to({digests}, 'UTF8')), 'hex') FROM (\n{described}) AS described"


def _description_query(roots: Collection[int], only: Collection[int] | None) -> str:
    sequences = query("restore/rows/table_sequences")
    return query("restore/rows/tables").format(members=members_query(roots, only), sequences=sequences)


def _with_terms(fields: dict[str, Any]) -> dict[str, Any]:
    return {**fields, "terms": [Term(**term) for term in fields["terms"]]}
