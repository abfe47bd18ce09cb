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
        busy = _busy(each for each in losses if each.time > last + runs.PAUSE)
        loose = [each for each in unrelated if not (has_keys and tables[each.file].has_parents)]
        deleting = {each.lsn for each in deletes}
        anchors = {each for each in losses if each.lsn in deleting}
        commits |= {
            each.lsn for each in runs.chained((each for each in loose if each.file not in busy), anchors)
        } - lsns
        near = (each for each in loose if first - runs.PAUSE <= each.time <= last + runs.PAUSE)
        routine = {each.file for each in near if each.lsn not in commits}
    updates = [*_other_updates(state, {each.lsn for each in deletes})]
    updates += _neighbouring_updates(state, own, totals)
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
    """Return the first update by these commits of each row that neither matches nor is in a dependent table.

    If the rows' own table is a dependent one, its rows count unless they refer to a row that is gone.
    """
    files = state.files(lambda table: not table.is_dependent or (table.is_chosen and _may_count(table)))
    matches = {*state.matches}
    found: dict[Version, Write] = {}
    for write in state.journal.writes([Kind.UPDATED], files, min(commits, default=END), max(commits, default=0)):
        if write.lsn not in commits or not (row := state.journal.origin(write, state.position)) or row in matches:
            continue
        if not (state.tables[row.file].is_dependent and any(state.rows.references_from(row))):
            found[row] = write
    return found.values()


def _neighbouring_updates(state: State, own: Collection[Write], totals: Collection[Total]) -> list[Write]:
    """Return the updates that may have lowered a counter of the deleted rows in a commit of its own.

    A counter is in a parent of those rows. In a table that is not busy, it may be in any row that remains: in the rows'
    own table, as in a tree of paths, and without foreign keys in every other one.
    """
    if not (deletes := [write for write in own if write.kind is Kind.DELETED]):
        return []
    journal, commits = state.journal, {write.lsn for write in deletes}
    first, last = min(deletes).time - runs.PAUSE, max(deletes).time + runs.PAUSE
    counting = state.files(_may_count)
    parents = {
        parent
        for row, parent in state.rows.living_parents()
        if parent.file in counting and (end := state.fate(row).deletion) and end.lsn in commits
    }
    repairs = journal.repairs(state.schemas_file, counting)
    found = list[Write]()
    for parent in parents - {*state.matches}:
        past = takewhile(lambda write: write.kind is Kind.UPDATED, journal.past(parent, state.position))
        writes = [*takewhile(lambda write: write.time >= first, past), *state.fate(parent).writes]
        if commits.isdisjoint(write.lsn for write in writes):  # else the deletes have counted by themselves
            found += (write for write in writes if first <= write.time <= last and write.lsn not in repairs)
    chosen = state.files(lambda table: table.is_chosen)
    has_keys = state.files(lambda table: table.is_related) - chosen
    inserting = {total.lsn for total in totals if total.kind is Kind.INSERTED}
    # A tree raises its counters with each insert, so such commits do not make the rows' own table busy.
    around = (
        total
        for total in totals
        if not first <= total.time <= last and not (total.file in chosen and total.lsn in inserting)
    )
    files = (counting & chosen if has_keys else counting) - _busy_with_updates([*around], chosen)
    near = {total.lsn for total in totals if first <= total.time <= last} - commits - repairs - inserting
    own_commits = {write.lsn for write in own}
    for write in journal.writes([Kind.UPDATED], files, min(near, default=END), max(near, default=0)):
        if write.lsn not in near:
            continue
        end = journal.fate(write.old, write.lsn - 1).deletion
        if write.old.file not in chosen or not (write.lsn in own_commits or (end and end.time <= last)):
            found.append(write)
    return [*dict.fromkeys(found)]


def _busy_with_updates(totals: Collection[Total], chosen: Collection[int]) -> set[int]:
    """Return the files that are updated anyway.

    An update beside another delete in the `chosen` files may be a counter, too, unless such deletes never pause.
    """
    deletes = {_second(total) for total in totals if total.kind is Kind.DELETED and total.file in chosen}
    is_queue = any(deletes.issuperset(range(second, second + _ROUTINE_SECONDS)) for second in deletes)
    beside = set() if is_queue else {second + step for second in deletes for step in (-1, 0, 1)}
    return _busy(total for total in totals if total.kind is Kind.UPDATED and _second(total) not in beside)


def _busy(totals: Iterable[Total]) -> set[int]:
    seconds = {(total.file, _second(total)) for total in totals}
    return {file for file, count in Counter(file for file, _ in seconds).items() if count >= _ROUTINE_SECONDS}


def _second(total: Total) -> int:
    return int(total.time.timestamp())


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
