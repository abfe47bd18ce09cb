"""Finds the run of deletes that has removed a row.

The WAL does not say which session made a commit, so a run is known only by its rows and its short pauses.
"""

from collections.abc import Callable, Collection, Iterable, Iterator
from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import cache, lru_cache, partial
from typing import Protocol

from haop.restore.rows.chosen.journal import Version, Write
from haop.restore.rows.chosen.kept import Reference
from haop.restore.rows.chosen.state import State

PAUSE = timedelta(seconds=2)  # the longest between two commits of a run


class _Timed(Protocol):
    @property
    def time(self) -> datetime: ...


def chained[Event: _Timed](events: Iterable[Event], anchors: Collection[Event]) -> Iterator[Event]:
    """Yield the anchors, and the events that only short pauses separate from one of them."""
    run, is_anchored = list[Event](), False
    for event in sorted({*events, *anchors}, key=lambda each: each.time):
        if run and event.time - run[-1].time > PAUSE:
            yield from run if is_anchored else ()
            run, is_anchored = [], False
        run.append(event)
        is_anchored |= event in anchors
    yield from run if is_anchored else ()


@dataclass(frozen=True, slots=True)
class Family:
    """What has happened to the dependents of a row that is gone. A write is None if the WAL does not show it."""

    deleted: dict[Version, Write | None]
    released: dict[Reference, Write | None]  # the references of rows that remain, to rows that are gone
    run: set[Write]  # those of the writes that belong to the row's delete, and that delete


def family(state: State, row: Version, others: Collection[Version]) -> Family:
    """Return the dependents of a row at any depth. The `others` have families of their own."""
    deleted, released, parents = dict[Version, Write | None](), dict[Reference, Write | None](), [row]
    last, survivors = state.fate(row).deletion, set[Version]()  # those had outlived the row, as by ON DELETE SET NULL
    while parents:
        end = deleted.get(parent := parents.pop(), last)
        for reference in state.rows.references_to(parent):
            child, fate = reference.child, state.fate(reference.child)
            if not fate.deletion:  # its foreign key has let the parent go, so it was changed by then
                released[reference] = max((each for each in fate.writes if end and each.lsn <= end.lsn), default=None)
            if fate.may_be_gone and child != row and child not in others and child not in deleted:
                deleted[child] = fate.deletion
                parents.append(child)
                is_later = last and fate.deletion and fate.deletion.lsn > last.lsn
                if is_later and (len(fate.writes) > 1 or parent in survivors):
                    survivors.add(child)
    writes = [write for child, write in deleted.items() if child not in survivors]
    writes += [write for reference, write in released.items() if reference.parent not in survivors]
    return Family(deleted, released, {*chained(filter(None, writes), {last})} if last else set())


def family_of_match(state: State, row: Version) -> Family:
    """Return the family of a matching row. A search asks for it a dozen times."""
    return _families(state, state.journal.since)(row)


@lru_cache(maxsize=64)
def _families(state: State, _journal_start: int) -> Callable[[Version], Family]:
    """A journal that begins earlier has numbered its writes anew."""
    return cache(partial(family, state, others={*state.matches}))


def writes_of(state: State) -> set[Write]:
    """Return the runs of the matching rows that were deleted, and all writes of the others."""
    found = set[Write]()
    for row in state.matches:
        fate = state.fate(row)
        found.update(family_of_match(state, row).run if fate.deletion else fate.writes)
    return found
