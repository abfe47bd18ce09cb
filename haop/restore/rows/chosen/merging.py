"""Joins the rows of several runs of deletes, each from the state before its own run. Pure."""

from collections.abc import Iterable, Sequence
from dataclasses import replace

from haop.restore.rows.chosen import primary
from haop.restore.rows.chosen.selection import Doubt, Entry, Selection
from haop.restore.rows.chosen.state import State


def fits(selection: Selection, later: Iterable[Selection]) -> bool:
    """Return whether no migration has changed the columns of a table between this selection and the later ones."""
    columns = {
        entry.pair.shape.then.oid: entry.pair.shape.then.columns for each in later for entry in each.entries.values()
    }
    tables = (entry.pair.shape.then for entry in selection.entries.values())
    return all(columns.get(table.oid, table.columns) == table.columns for table in tables)


def merge(parts: Sequence[tuple[State, Selection]]) -> None:
    """Leave each row in only one of the selections, of which the last run comes first.

    A row that returns is as the later run has found it. A value that both runs have changed goes back to before both.
    """
    if len(parts) == 1:
        return
    holders = {}
    for state, selection in parts:
        further = {*state.further}
        for row, entry in [*selection.entries.items()]:
            if entry.pair.identity not in holders:
                holders[entry.pair.identity] = selection.entries, row
                continue
            entries, later = holders[entry.pair.identity]
            # A nearby commit of the earlier run has changed a row that the later one has deleted.
            returning = replace(entry.pair, live=entries[later].pair.old)
            if row in further and not entries[later].after and (places := returning.differences()):
                selection.doubts[Doubt.WRITTEN_SINCE].append(entry.pair)
                selection.staying |= {entry.pair.shape.then.columns[at].name for at in places}
            entries[later] = _before_both(selection.entries.pop(row), entries[later])
    for state, selection in parts:
        for group in selection.parents, selection.others:
            for row in [row for row, entry in group.items() if entry.pair.identity in holders]:
                pair = group.pop(row).pair
                entries, later = holders[pair.identity]
                # The earlier run may have cleared a reference of a row that the later one has deleted.
                names = [
                    name
                    for key in state.rows.references_from(row)
                    if key.parent in selection.entries
                    for name in key.columns
                ]
                entries[later] = _with_references(entries[later], Entry(pair), pair.shape.places(names))


def _before_both(earlier: Entry, later: Entry) -> Entry:
    if not (earlier.after and later.after):
        return later
    old, after = [*later.pair.old], [*later.after]
    for place, (was, now) in enumerate(zip(earlier.pair.old, earlier.after, strict=True)):
        if was != now:
            old[place], after[place] = was, now
    return Entry(replace(later.pair, old=old), after)


def _with_references(later: Entry, earlier: Entry, places: Sequence[int]) -> Entry:
    if later.after or later.pair.shape.then.columns != earlier.pair.shape.then.columns:
        return later
    values = enumerate(later.pair.old)
    old = [earlier.pair.old[at] if at in places and value == primary.NULL else value for at, value in values]
    return Entry(replace(later.pair, old=old))
