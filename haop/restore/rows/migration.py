"""Matches the columns that a table had at the time of a mistake with those that it has today. Pure."""

import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from haop.restore.outcome import Remark, Verdict
from haop.restore.rows.tables import Column, Table

# A migration from one of these types to another of the same set keeps the values.
_FAMILIES = ({"smallint", "integer", "bigint"}, {"text", "character varying"}, {"json", "jsonb"})


class EarlierColumn(NamedTuple):
    """A stored column of a recovered table, from `sql/members.sql`. Name and type are SQL."""

    number: int
    name: str
    type: str


@dataclass(frozen=True, slots=True)
class Migration:
    """How the live columns of a table differ from those of the recovered states."""

    added: Collection[str] = frozenset()
    dropped: Collection[str] = frozenset()
    retyped: Mapping[str, str] = field(default_factory=dict)  # the earlier type, by the live name

    def __or__(self, other: Migration) -> Migration:
        return Migration(
            {*self.added, *other.added}, {*self.dropped, *other.dropped}, {**self.retyped, **other.retyped}
        )


def match(table: Table, earlier: Sequence[EarlierColumn], *, is_same_table: bool = True) -> list[Column | None]:
    """Return the live column for each earlier one; None if it was dropped.

    A column that was never dropped keeps its number, also under a new name. The others are matched by name.
    """
    by_number = {each.number: each for each in table.stored if is_same_table}
    taken = {each.number for each in earlier} & by_number.keys()
    by_name = {each.name: each for each in table.stored if each.number not in taken}
    return [by_number.get(each.number) or by_name.get(each.name) for each in earlier]


def compare(table: Table, earlier: Sequence[EarlierColumn], matches: Sequence[Column | None]) -> Migration:
    """Return the differences between the earlier columns and their `matches`."""
    pairs = [*zip(earlier, matches, strict=True)]
    return Migration(
        added={each.name for each in table.stored if each not in matches},
        dropped={then.name for then, now in pairs if not now},
        retyped={now.name: then.type for then, now in pairs if now and now.type != then.type},
    )


def remarks(table: Table, migration: Migration, hint: str, *, has_returning_rows: bool) -> Iterator[Remark]:
    """Yield what a migration means for the rows that go back. `hint` leads to the rows as they were."""
    added = ", ".join(each.name for each in table.writable if each.name in migration.added)
    dropped = ", ".join(sorted(migration.dropped))
    if has_returning_rows and added and dropped:
        message = (
            f"{table} has lost the columns {dropped} since, and has got {added}, in which returning rows take the"
            " default; haop cannot tell whether the migration has moved values there"
        )
        yield Remark(Verdict.UNKNOWN, message, hint)
    elif has_returning_rows and added:
        yield Remark(Verdict.NOTE, f"{table} has got the columns {added} since; returning rows take their defaults")
    elif dropped:
        yield Remark(Verdict.NOTE, f"{table} has lost the columns {dropped} since, so their values stay away", hint)
    for name, then in sorted(migration.retyped.items()):
        now = table.column(name).type
        types = {without_modifier(then), without_modifier(now)}
        if len(types) > 1 and not any(types <= family for family in _FAMILIES):
            message = (
                f"the column {name} of {table} has changed from {then} to {now} since; earlier values return as they"
                " were written, and haop cannot tell whether the migration has converted them otherwise"
            )
            yield Remark(Verdict.UNKNOWN, message, hint)


def without_modifier(type_name: str) -> str:
    """Return the name of a type without its length or precision.

    >>> without_modifier("numeric(10,2)"), without_modifier("timestamp(3) with time zone")
    ('numeric', 'timestamp with time zone')
    """
    return re.sub(r"\([-\d,]+\)", "", type_name)
