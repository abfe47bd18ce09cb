"""Finds the deletes around a mistake, and the updates within it, that no foreign key connects with its rows."""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass
from datetime import timedelta
from itertools import takewhile

from haop.restore.rows.chosen import runs
from haop.restore.rows.chosen.journal import END, Kind, Total, Version, Write
from haop.restore.rows.chosen.state import EarlierTable, State
from haop.restore.rows.migration import without_modifier

_COUNTERS = {"smallint", "integer", "bigint", "numeric"}
_REACH = timedelta(minutes=1)
_ROUTINE_SECONDS = 3  # with deletes in so many different seconds afterwards, a table is a queue or a cache


@dataclass(frozen=True, slots=True)
class Nearby:
    """Commits that may be a part of the mistake."""

    commits: Collection[int]
    first: int  # of those, or of the changes of the matching rows that run up to them
    deleted: Counter[str]  # their rows by table, without those of the mistake itself
    updated: Counter[str]  # by the commits that have deleted the rows, as a trigger does with a counter
    inserted: Counter[str]
    routine: Collection[str]  # the tables that are left out, because their deletes go on


def find(state: State, own: Collection[Write]) -> Nearby:
    """Return the commits of the mistake, and those that run up to it or on from it, that delete in unrelated tables.

    Where foreign keys lead to the table, another commit counts only for tables that have none.
    """
    deletes = [each for each in own if each.kind is Kind.DELETED]
    if not own:
        return Nearby((), END, Counter(), Counter(), Counter(), ())
    tables, lsns = state.tables, {each.lsn for each in own}
    first, last = min(own).time, max(own).time
    totals = [each for each in state.journal.totals(first - _REACH, last + _REACH) if each.file in tables]
    has_keys = bool(state.files(lambda table: table.is_dependent))
    losses = [each for each in totals if each.kind is Kind.DELETED]
    # Nobody has looked at the dependents of a row that was only changed.
    unrelated = [
        each for each in losses if not tables[each.file].is_related or (tables[each.file].is_dependent and not deletes)
    ]
    commits, routine = {each.lsn for each in unrelated if each.lsn in lsns}, set[int]()
    if deletes:
        seconds = {(each.file, int(each.time.timestamp())) for each in losses if each.time > last + runs.PAUSE}
        busy = {file for file, count in Counter(file for file, _ in seconds).items() if count >= _ROUTINE_SECONDS}
        loose = [each for each in unrelated if not (has_keys and tables[each.file].has_parents)]
        deleting = {each.lsn for each in deletes}
        anchors = {each for each in losses if each.lsn in deleting}
        commits |= {
            each.lsn for each in runs.chained((each for each in loose if each.file not in busy), anchors)
        } - lsns
        near = (each for each in loose if first - runs.PAUSE <= each.time <= last + runs.PAUSE)
        routine = {each.file for each in near if each.lsn not in commits}
    updates = [*_other_updates(state, {each.lsn for each in deletes})]
    updates += _neighbouring_updates(state, deletes, totals)
    commits |= {each.lsn for each in updates}
    counts = {kind: Counter[str]() for kind in Kind}
    for each in (each for each in totals if each.lsn in commits):
        counts[each.kind][tables[each.file].root_name] += each.rows
    known = Counter(tables[each.old.file].root_name for each in deletes if each.lsn in commits)
    start = _first_commit(state, deletes or own, commits) if commits else END
    names = {tables[each].root_name for each in routine}
    updated = Counter(tables[each.old.file].root_name for each in updates)
    return Nearby(commits, start, counts[Kind.DELETED] - known, updated, counts[Kind.INSERTED], names)


def _other_updates(state: State, commits: Collection[int]) -> Iterable[Write]:
    """Return the first update by these commits of each row that neither matches nor is in a dependent table."""
    files, matches = state.files(lambda table: not table.is_dependent), {*state.matches}
    found: dict[Version, Write] = {}
    for write in state.journal.writes([Kind.UPDATED], files, min(commits, default=END), max(commits, default=0)):
        if write.lsn in commits and (row := state.journal.origin(write, state.position)) and row not in matches:
            found[row] = write
    return found.values()


def _neighbouring_updates(state: State, deletes: Collection[Write], totals: Collection[Total]) -> list[Write]:
    """Return the updates that may have lowered a counter of the deleted rows in a commit of its own.

    A counter is in a parent of those rows. Without foreign keys, it may be in any other table that is not busy.
    """
    if not deletes:
        return []
    journal, commits = state.journal, {write.lsn for write in deletes}
    first, last = min(deletes).time - runs.PAUSE, max(deletes).time + runs.PAUSE
    counting = state.files(_may_count)
    parents = {
        parent
        for row, referred in state.referred.items()
        for parent in referred
        if parent.file in counting and (end := state.fate(row).deletion) and end.lsn in commits
    }
    repairs = journal.repairs(state.schemas_file, counting)
    found = list[Write]()
    for parent in parents - {*state.matches}:
        past = takewhile(lambda write: write.kind is Kind.UPDATED, journal.past(parent, state.position))
        writes = [*takewhile(lambda write: write.time >= first, past), *state.fate(parent).writes]
        if commits.isdisjoint(write.lsn for write in writes):  # else the deletes have counted by themselves
            found += (write for write in writes if first <= write.time <= last and write.lsn not in repairs)
    if state.files(lambda table: table.is_related and not table.is_chosen):
        return found
    seconds = {
        (total.file, int(total.time.timestamp()))
        for total in totals
        if total.kind is Kind.UPDATED and not first <= total.time <= last
    }
    busy = {file for file, count in Counter(file for file, _ in seconds).items() if count >= _ROUTINE_SECONDS}
    files = counting - busy - state.files(lambda table: table.is_chosen)
    near = {total.lsn for total in totals if first <= total.time <= last} - commits - repairs
    near -= {total.lsn for total in totals if total.kind is Kind.INSERTED}
    writes_near = journal.writes([Kind.UPDATED], files, min(near, default=END), max(near, default=0))
    return [*found, *(write for write in writes_near if write.lsn in near)]


def _may_count(table: EarlierTable) -> bool:
    numbers = (column for column in table.columns if without_modifier(column.type) in _COUNTERS)
    return any(column.number not in table.key for column in numbers)


def _first_commit(state: State, own: Collection[Write], commits: Collection[int]) -> int:
    """Return where the mistake begins with these commits. An application may lock an account before it purges it."""
    journal, time = state.journal, min(own).time
    totals = {each for each in journal.totals(time - _REACH, time) if each.lsn in commits}
    events: list[Write | Total] = [
        write
        for row in state.matches
        for write in takewhile(
            lambda each: each.kind is Kind.UPDATED and each.time > time - _REACH, journal.past(row, state.position)
        )
    ]
    anchors: set[Write | Total] = {*totals, *own}
    run: Iterator[Write | Total] = runs.chained(events, anchors)
    return min(each.lsn for each in run)


def addresses(state: State, nearby: Nearby, position: int) -> Iterator[str]:
    """Yield the rows that those commits have deleted or changed, as they were stored at a position before them."""
    journal, commits = state.journal, nearby.commits
    for write in journal.writes(
        [Kind.DELETED, Kind.UPDATED], state.tables, max(min(commits), position + 1), max(commits)
    ):
        if write.lsn in commits and (row := journal.origin(write, position)):
            yield state.address(row)
