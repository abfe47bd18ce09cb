"""Lists the changes of the matching rows with their values, so that the operator can name the mistake.

The WAL has no values, so each listed change costs a recovery.
"""

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from itertools import groupby, takewhile
from typing import NamedTuple

from haop.restore.rows.chosen import runs
from haop.restore.rows.chosen.journal import END, Kind, Version, Write
from haop.restore.rows.chosen.search import Search
from haop.restore.rows.chosen.state import MOST_FURTHER_ROWS, State

MOST_CHANGES = 10


class Edit(NamedTuple):
    """What one commit has done to one row."""

    lsn: int
    time: datetime
    row: object  # its identity
    old: Version
    new: Version | None  # None: the commit has deleted it, or moved it to another partition
    start: int  # the commit, or for a delete the first one of its run


class Values(NamedTuple):
    """The values of an edited row, by the numbers of its columns."""

    edit: Edit
    before: Mapping[int, bytes]
    after: Mapping[int, bytes] | None  # None: it was deleted

    @property
    def changed(self) -> list[int]:
        """The columns that an update has given other values."""
        after = self.after or {}
        return [number for number, value in self.before.items() if after.get(number, value) != value]


@dataclass(frozen=True, slots=True)
class Change:
    """A commit, or a run of commits that has written each matching row at most once."""

    edits: Sequence[Edit]
    state: State  # before it
    values: Sequence[Values]  # of the edits, as far as haop has seen them

    @property
    def is_known(self) -> bool:
        return len(self.values) == len(self.edits)

    @property
    def has_deletes(self) -> bool:
        return any(not edit.new for edit in self.edits)


@dataclass(frozen=True, slots=True)
class Changes:
    """The changes that have given the asked columns other values, the first one first."""

    listed: Sequence[Change]
    unlisted: int  # earlier ones, whose values haop has not looked at
    since: datetime


def find(search: Search) -> Changes | None:
    """Return the changes of the searched period; None if there is only the last one."""
    since, position = search.read_period()
    repairs = search.repairs()
    edits = sorted(_edits(search, position), key=lambda edit: edit.lsn)
    groups = [*_groups([edit for edit in edits if edit.lsn not in repairs])]
    if len(groups) < 2:
        return None
    unlisted, groups = max(len(groups) - MOST_CHANGES, 0), groups[-MOST_CHANGES:]
    ends = [_end(group, edits) for group in groups]
    wanted = defaultdict[int, set[Version]](set)
    for group, end in zip(groups, ends, strict=True):
        sample = group[: MOST_FURTHER_ROWS // 2]
        wanted[group[0].lsn] |= {edit.old for edit in sample}
        if written := {edit.new for edit in sample if edit.new}:
            wanted[end] |= written
    states = {lsn: _state_with(search, lsn, versions) for lsn, versions in sorted(wanted.items())}
    changes = (
        Change(group, states[group[0].lsn], [*_values(group, states[group[0].lsn], states.get(end))])
        for group, end in zip(groups, ends, strict=True)
    )
    listed = [*filter(None, map(_without_idle_edits, changes))]
    if not unlisted and all(change.edits[0] in groups[-1] for change in listed):
        return None
    return Changes(listed, unlisted, since)


def _edits(search: Search, position: int) -> Iterator[Edit]:
    """Yield the updates of the matching rows that live, and the last delete of each matching row."""
    living, deleted = dict[Version, object](), dict[object, Edit]()
    for state, row in search.sightings():
        fate, identity = state.fate(row), state.identity(row)
        if fate.has_moved:
            move = fate.writes[-1]
            living[move.old] = identity
            deleted[identity] = Edit(move.lsn, move.time, identity, move.old, None, move.lsn)
        elif not (end := fate.deletion):  # a rewrite of the table gives a row two last versions
            living[fate.writes[-1].new if fate.writes else row] = identity
        elif not state.question.columns:
            edit = Edit(end.lsn, end.time, identity, end.old, None, min(runs.family(state, row, ()).run).lsn)
            deleted[identity] = min(edit, deleted.get(identity, edit), key=lambda each: (-each.lsn, each.start))
    yield from deleted.values()
    for version, identity in living.items():
        updates = takewhile(lambda write: _is_update(write, position), search.journal.past(version, END))
        for lsn, commit in groupby(updates, key=lambda write: write.lsn):
            writes = [*commit]
            # A row that a commit has inserted and then updated has no earlier values.
            if search.journal.origin(writes[-1], lsn - 1):
                yield Edit(lsn, writes[0].time, identity, writes[-1].old, writes[0].new, lsn)


def _is_update(write: Write, position: int) -> bool:
    return write.kind is Kind.UPDATED and write.lsn > position


def _groups(edits: Sequence[Edit]) -> Iterator[list[Edit]]:
    group, rows = list[Edit](), set[object]()
    for _, same in groupby(edits, key=lambda edit: edit.lsn):
        commit = [*same]
        if group and (commit[0].time - group[-1].time > runs.PAUSE or any(edit.row in rows for edit in commit)):
            yield group
            group, rows = [], set()
        group += commit
        rows |= {edit.row for edit in commit}
    if group:
        yield group


def _end(group: Sequence[Edit], edits: Sequence[Edit]) -> int:
    """Return a position before which the rows are as a change has left them; if possible that of the next change."""
    following = next((edit for edit in edits if edit.lsn > group[-1].lsn), None)
    is_same_file = following and all(edit.old.file == following.old.file for edit in group)  # else it may be rewritten
    return following.lsn if following and is_same_file else group[-1].lsn + 1


def _state_with(search: Search, lsn: int, versions: Collection[Version]) -> State:
    """Return the state before a position, with the values of these versions."""
    if (known := search.states.get(lsn)) and all(version in known.rows for version in versions):
        return known
    states = {file: state for state in search.states.values() for file in state.tables}
    return search.before(lsn, [states[version.file].address(version) for version in versions])


def _values(edits: Sequence[Edit], before: State, after: State | None) -> Iterator[Values]:
    writable = before.question.writable()
    for edit in edits:
        if not (old := _by_number(before, edit.old)):
            continue
        if not edit.new:
            yield Values(edit, old, None)
        elif after and (new := _by_number(after, edit.new)):
            asked = writable.get(before.tables[edit.old.file].oid, {})
            yield Values(edit, old, {number: value for number, value in new.items() if number in asked})


def _by_number(state: State, version: Version) -> dict[int, bytes]:
    if version not in state.rows:
        return {}
    numbers = (column.number for column in state.tables[version.file].columns)
    return dict(zip(numbers, state.rows[version].split(b"\t"), strict=True))


def _without_idle_edits(change: Change) -> Change | None:
    """Leave out the updates that have kept the asked columns as they were."""
    idle = {values.edit for values in change.values if values.edit.new and not values.changed}
    edits = [edit for edit in change.edits if edit not in idle]
    return (
        replace(change, edits=edits, values=[each for each in change.values if each.edit not in idle])
        if edits
        else None
    )
