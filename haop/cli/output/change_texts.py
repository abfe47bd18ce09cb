"""The words for changes in the column What of `haop backup changes`. Pure."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from functools import lru_cache

from haop.backup.changes.bursts import Routine
from haop.backup.changes.model import LARGE_OBJECTS, PART_KINDS, Change, Columns, Kind
from haop.backup.identifiers import format_table_name, quoted
from haop.model.text import counted, one_line, plural

_SEPARATE_LINES = 3  # more changes of one sort share a line
_VERBS = {
    Kind.DROPPED: "dropped",
    Kind.DROPPED_CHUNKS: "dropped chunks of",
    Kind.DROPPED_VIEW: "dropped the view",
    Kind.TRUNCATED: "truncated",
    Kind.COLUMNS_CHANGED: "changed the columns of",
    Kind.DELETED: "deleted",
    Kind.UPDATED: "updated",
    Kind.INSERTED: "inserted",
}
_PARTS = {  # without a name, with one, and several
    Kind.DROPPED_CONSTRAINT: ("a constraint", "the constraint", "constraints"),
    Kind.DROPPED_INDEX: ("an index", "the index", "indexes"),
    Kind.DROPPED_TRIGGER: ("a trigger", "the trigger", "triggers"),
}
_table_name = lru_cache(maxsize=4096)(format_table_name)


def describe(changes: Sequence[Change]) -> Iterator[str]:
    """Yield the lines for the changes of one entry, which name each table.

    The drop of a table stands for the earlier changes of its definition.
    """
    dropped = {each.oid for each in changes if each.kind is Kind.DROPPED and each.oid}
    by_sort: dict[tuple[Kind, str], list[Change]] = defaultdict(list)
    for change in sorted(changes, key=lambda each: each.kind is not Kind.DROPPED):
        if not (change.oid in dropped and (change.kind in PART_KINDS or change.kind is Kind.COLUMNS_CHANGED)):
            by_sort[change.kind, _verb(change, is_shared=True)].append(change)
    label = " (haop's own undo or move back)" if changes[0].is_repair else ""
    label += " (undone by a restore)" if changes[0].undone else ""
    for (_, verb), similar in by_sort.items():
        if len(similar) > _SEPARATE_LINES and similar[0].rows is None:
            yield f"{verb} {', '.join(dict.fromkeys(map(_subject, similar)))}{label}"
        else:
            yield from (f"{_verb(each, is_shared=False)} {_subject(each)}{label}" for each in similar)


def describe_routine(routine: Routine) -> str:
    """Return what the commits of a routine did."""
    last = routine.last
    if last.table == LARGE_OBJECTS:
        return f"{routine.commits:,} commits that unlinked up to {routine.most_rows} large objects"
    return f"{routine.commits:,} commits that {_VERBS[last.kind]} up to {routine.most_rows} rows of {_subject(last)}"


def database_name(name: str | None, oid: int) -> str:
    return one_line(name) if name else f"OID {oid}"


def _verb(change: Change, *, is_shared: bool) -> str:
    """Return the words before a change's table; if `is_shared`, those that also fit similar changes."""
    if change.kind is Kind.DROPPED_DATABASE:
        return "dropped database"
    if change.table == LARGE_OBJECTS:
        return f"unlinked {change.rows:,}"
    if change.kind in _PARTS:
        unnamed, named, several = _PARTS[change.kind]
        return f"dropped {several if is_shared else f'{named} {quoted(change.part)}' if change.part else unnamed} of"
    if change.columns:
        return _column_verb(change.columns, is_shared=is_shared)
    if change.rows is None or is_shared:
        return _VERBS[change.kind]
    rows = counted(change.rows, "row")
    return f"{_VERBS[change.kind]} {rows} {'into' if change.kind is Kind.INSERTED else 'of'}"


def _column_verb(columns: Columns, *, is_shared: bool) -> str:
    """Return the words for changed columns.

    >>> _column_verb(Columns(added=True, dropped=("price", "tax")), is_shared=False)
    'dropped the columns price, tax and added columns to'
    """
    verbs = []
    if columns.dropped and (is_shared or None in columns.dropped):
        verbs.append("dropped a column" if len(columns.dropped) == 1 and not is_shared else "dropped columns")
    elif names := [quoted(name) for name in columns.dropped if name]:
        verbs.append(f"dropped the {plural(len(names), 'column')} {', '.join(names)}")
    if columns.altered:
        verbs.append("changed other columns" if verbs else "changed the columns")
    if columns.added:
        verbs.append("added columns")
    return f"{' and '.join(verbs)} {'to' if columns.added else 'of'}"


def _subject(change: Change) -> str:
    if change.kind is Kind.DROPPED_DATABASE:
        return database_name(change.database, change.database_oid)
    if change.table == LARGE_OBJECTS:
        return plural(change.rows or 0, "large object")
    if change.table:
        return _table_name(change.table)
    text = "a table"
    if change.oid:
        text = f"table OID {change.oid}"
    elif change.filenode:
        text = f"table in file {change.filenode}"
    return f"{text} (earlier {_table_name(change.earlier_name)})" if change.earlier_name else text
