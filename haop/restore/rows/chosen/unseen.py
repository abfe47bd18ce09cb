"""Finds the versions of rows that no recovered state has shown, and the state that would show the most of them."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from datetime import timedelta
from itertools import islice
from typing import NamedTuple

from haop.restore.rows.chosen.journal import Journal, Kind, Write
from haop.restore.rows.chosen.state import State

_MOST_WRITES = 100_000  # each costs a few queries of the journal


class Life(NamedTuple):
    """The two writes between which a version was visible."""

    birth: Write | None  # None: the journal begins later
    end: Write


def lives(journal: Journal, ends: Iterable[Write], states: Collection[State]) -> Iterator[Life]:
    """Yield the versions that these writes have ended, and that none of the states has."""
    for end in islice(ends, _MOST_WRITES):
        birth = next((past for past in journal.past_of(end) if past.lsn < end.lsn or past.kind is Kind.INSERTED), None)
        born = birth.lsn if birth else 0
        if born < end.lsn and not any(
            born <= state.position < end.lsn and end.old.file in state.tables and not state.error for state in states
        ):
            yield Life(birth, end)


def fullest(unseen: Iterable[Life]) -> int | None:
    """Return the commit before which the most of these versions were visible.

    A version counts by the length of its life, because an operator seldom asks for the passing rows of a queue.
    """
    gains, losses = defaultdict[int, timedelta](timedelta), defaultdict[int, timedelta](timedelta)
    for birth, end in unseen:
        if birth:
            length = abs(end.time - birth.time) + timedelta.resolution
            gains[birth.lsn] += length
            losses[end.lsn] += length
    visible, weights = timedelta(), {}
    for lsn in sorted({*gains, *losses}):
        if lsn in losses:
            weights[lsn] = visible
        visible += gains.get(lsn, timedelta()) - losses.get(lsn, timedelta())
    return max(weights, key=weights.__getitem__, default=None)
