"""Finds the columns that some commits have changed in rows which other commits have written, too.

The WAL has no values, so each such commit costs a recovery to just after it, and maybe one to just before it.
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from typing import NamedTuple

from haop.restore.rows.chosen.journal import Version
from haop.restore.rows.chosen.state import MOST_FURTHER_ROWS, State

_MOST_RECOVERIES = 6


class Step(NamedTuple):
    """The values of a row before and after one commit."""

    before: Sequence[bytes]
    after: Sequence[bytes]


class _Sighting(NamedTuple):
    lsn: int  # the state before this position has the version
    version: Version


def find(
    state: State, commits: Collection[int], recover: Callable[[int, Sequence[str]], State]
) -> Mapping[Version, Sequence[Step]]:
    """Return the steps of these commits in each such row; a row whose steps are unknown is left out.

    With --column, return the step of the first commit in the matching rows, which tells the mistake from later work.
    """
    candidates = state.further
    if state.question.columns:
        candidates, commits = state.matches[:MOST_FURTHER_ROWS], sorted(commits)[:1]
    sightings = ((row, [*_sightings(state, row, commits)]) for row in candidates if is_shared(state, row, commits))
    rows = {row: pairs for row, pairs in sightings if pairs or not state.question.columns}
    wanted = defaultdict[int, set[Version]](set)
    for lsn, version in (each for pairs in rows.values() for pair in pairs for each in pair):
        wanted[lsn].add(version)
    values = {0: state.rows}
    for lsn in sorted(wanted.keys() - {0})[:_MOST_RECOVERIES]:
        values[lsn] = recover(lsn, [*map(state.address, wanted[lsn])]).rows
    found = {}
    for row, pairs in rows.items():
        width = len(state.tables[row.file].columns)
        if all(version in values.get(lsn, ()) for pair in pairs for lsn, version in pair):
            steps = [Step(*(values[lsn][version].split(b"\t") for lsn, version in pair)) for pair in pairs]
            if all(len(each) == width for step in steps for each in step):  # else a migration lies in between
                found[row] = steps
    return found


def is_shared(state: State, row: Version, commits: Collection[int]) -> bool:
    """Return whether a row lives, and other commits than these have written it."""
    fate = state.fate(row)
    return not fate.may_be_gone and any(each.lsn not in commits for each in fate.writes)


def _sightings(state: State, row: Version, commits: Collection[int]) -> Iterator[tuple[_Sighting, _Sighting]]:
    """Yield where a row is seen before and after each of its writes by these commits. Position 0 is that state."""
    version, known = row, _Sighting(0, row)
    for write in state.fate(row).writes:
        if write.lsn in commits:
            before, known = (
                known if known.version == version else _Sighting(write.lsn, version),
                _Sighting(write.lsn + 1, write.new),
            )
            yield before, known
        version = write.new
