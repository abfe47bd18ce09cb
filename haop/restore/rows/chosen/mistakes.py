"""Tells the last change of the matching rows from the states that were recovered so far."""

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field
from datetime import timedelta
from itertools import chain, takewhile
from typing import NamedTuple

from haop.restore.rows.chosen import runs
from haop.restore.rows.chosen.journal import Kind, Version, Write
from haop.restore.rows.chosen.state import State

LOOK_BACK = timedelta(minutes=10)  # somebody who deletes by hand pauses for longer than a program


@dataclass(slots=True)
class Mistake:
    """A change of matching rows, with the deletes that ran up to it."""

    last: Write
    run: set[Write]
    rows: set[object]  # the identities of the matching rows that the run has written
    # Before that run, each with its table: the recent deletes of its dependents, and those that are not recent.
    deleted: dict[Write, str] = field(default_factory=dict)
    older: dict[Write, str] = field(default_factory=dict)
    # Also before it, of other matching rows: the runs that have deleted them, and the last updates of those that live.
    earlier: set[Write] = field(default_factory=set)
    changed: set[Write] = field(default_factory=set)


class _LastWrite(NamedTuple):
    write: Write
    state: State
    row: Version

    @property
    def identity(self) -> object:
        return self.state.identity(self.row)


def find(states: Collection[State], repairs: Collection[int], known: Sequence[Mistake]) -> Mistake | None:
    """Return the last change, haop's `repairs` aside; after `known` mistakes, the last delete that they have left."""
    changes = [*_last_writes(states, repairs)]
    if known:
        changes = _other_deletes(changes, states, known)
    if not changes:
        return None
    last = max(change.write for change in changes)
    # After a repair, the same rows can have been deleted twice within a pause.
    repaired = max((lsn for lsn in repairs if lsn < last.lsn), default=0)
    own = {*runs.chained((change.write for change in changes if change.write.lsn > repaired), {last})}
    mistake = Mistake(last, {*own}, {change.identity for change in changes if change.write in own})
    families: list[tuple[State, runs.Family]] = []
    for write, state, row in changes:
        if write in own and write.kind is Kind.DELETED:
            families.append((state, family := runs.family_of_match(state, row)))
            mistake.run |= family.run
        elif write not in own and state.identity(row) not in mistake.rows:
            if write.kind is Kind.DELETED:
                mistake.earlier |= runs.family_of_match(state, row).run
            else:
                mistake.changed.add(write)
    since = min(mistake.run).time - LOOK_BACK
    for write, table in _deletes_outside(mistake, families):
        (mistake.deleted if write.time > since else mistake.older)[write] = table
    return mistake


def _deletes_outside(mistake: Mistake, families: Sequence[tuple[State, runs.Family]]) -> Iterator[tuple[Write, str]]:
    """Yield the deletes of dependents that are in no run of the mistake, each with its table.

    Only the last delete of a row counts: it has come back after the others.
    """

    def deletes() -> Iterator[_LastWrite]:
        for state, family in families:
            yield from (_LastWrite(end, state, child) for child, end in family.deleted.items() if end)

    outside = (
        delete for delete in deletes() if delete.write not in mistake.run and delete.write not in mistake.earlier
    )
    last = {delete.identity: delete for delete in sorted(outside, key=lambda delete: delete.write)}
    for delete in deletes() if last else ():
        if (earlier := last.get(delete.identity)) and earlier.write < delete.write:
            del last[delete.identity]
    return ((write, state.tables[row.file].root_name) for write, state, row in last.values())


def _last_writes(states: Collection[State], repairs: Collection[int]) -> Iterator[_LastWrite]:
    for state in states:
        for row in state.matches:
            if not (fate := state.fate(row)).is_lost:
                past = takewhile(lambda write: write.kind is Kind.UPDATED, state.journal.past(row, state.position))
                if last := next((write for write in chain(fate.writes[::-1], past) if write.lsn not in repairs), None):
                    yield _LastWrite(last, state, row)


def _other_deletes(
    changes: Sequence[_LastWrite], states: Collection[State], known: Sequence[Mistake]
) -> list[_LastWrite]:
    """Return the deletes of further rows. A row that was there again before the last mistake is no part of it."""
    done = set[object]().union(*(mistake.rows for mistake in known))
    before = sorted((state for state in states if state.position < known[0].last.lsn), key=lambda state: state.position)
    last_seen = {state.identity(row): state.position for state in before for row in state.matches}
    deletes = (change for change in changes if change.write.kind is Kind.DELETED and change.identity not in done)
    return [change for change in deletes if last_seen.get(change.identity, 0) < change.write.lsn]
