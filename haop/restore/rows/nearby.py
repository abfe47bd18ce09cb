"""Finds the deletes that run up to a mistake, or on from it. One click in an application is often several commits.

Without foreign keys, only time tells that they belong together. So they are named and offered, never undone unasked.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from typing import NamedTuple

from haop.backup.changes import listing
from haop.backup.changes.model import LARGE_OBJECTS, Change, Kind, Query, by_commit
from haop.backup.commit import Commit, CommitRange
from haop.core.cluster import Cluster
from haop.model.text import counted
from haop.restore.outcome import Remark, Verdict
from haop.restore.rows.work import Work, name_of, named
from haop.system.progress import Progress

_PAUSE = timedelta(seconds=5)  # between two commits of one run of deletes
_CLICK = timedelta(seconds=1)  # between an update and the deletes that it prepares
_WINDOW = timedelta(minutes=1)  # on each side; the undo of a longer run names its rest


@dataclass(frozen=True, slots=True, kw_only=True)
class Nearby:
    """The other commits of the run of deletes that a mistake is part of."""

    commits: CommitRange | None = None  # the whole run, with the mistake; None: the mistake is all of it
    count: int = 0
    rows: Mapping[str, int] = field(default_factory=dict)  # that they have deleted, by table
    tables: Sequence[str] = ()  # of the whole run, if routine deletes in other tables are within its range
    updates: Mapping[Commit, str] = field(default_factory=dict)  # the commits that lead up to the run, with their table
    has_gap: bool = False  # some WAL of those seconds cannot be read

    def remarks(self, work: Work) -> Iterator[Remark]:
        """Yield the sentences that name these commits, with the commands that take them back."""
        if self.commits:
            rows = ", ".join(f"{counted(n, 'row')} of {name}" for name, n in sorted(self.rows.items()))
            message = (
                f"in the same seconds, {counted(self.count, 'other commit')} deleted {rows}; "
                "those rows may belong to the mistake, and do not return"
            )
            tables = (word for name in self.tables for word in ("--table", name))
            command = work.command("undo", str(self.commits), "--only-deletes", *tables)
            yield Remark(Verdict.UNKNOWN, message, "to bring back the rows of all these deletes: " + command)
        for commit, name in self.updates.items():
            message = f"just before the deletes, {commit} updated {name}; rows return with the values of that update"
            hint = "if it belongs to the mistake, as a lock of an account does, then: "
            yield Remark(Verdict.UNKNOWN, message, hint + work.command("undo", str(commit)))
        if self.has_gap:
            message = "haop cannot tell whether other commits deleted rows in the same seconds: it lacks their WAL"
            yield Remark(Verdict.UNKNOWN, message, "check the stored WAL: haop backup verify")


class _Delete(NamedTuple):
    commit: Commit
    time: datetime
    rows: Mapping[str, int]  # by table
    written: Collection[str]  # all of its tables: a delete may set references to null
    is_own: bool


def find(
    cluster: Cluster, database: str, first: datetime, last: datetime, tables: Collection[int], *, progress: Progress
) -> Nearby:
    """Return the commits beside those of a mistake, whose commits from `first` to `last` deleted in these tables."""
    query = Query(since=first - _WINDOW, until=last + _WINDOW, database=database, has_all_writes=True)
    with listing.find(cluster, query, progress) as found:
        unread = (each for each in found.unread if not each.is_before_archive)
        has_gap = any(each.since < last + _PAUSE and each.until > first - _PAUSE for each in unread)
        return replace(choose(found.changes, first, last, tables), has_gap=has_gap)


def choose(changes: Iterator[Change], first: datetime, last: datetime, tables: Collection[int]) -> Nearby:
    """Return the run of deletes around a mistake. Pure.

    Deletes in another table that go on both before and after the mistake's seconds are routine, as those of a queue.
    """
    deletes, updates = _read(changes, first, last, tables)
    if not (own := [each for each in deletes if each.is_own]):
        return Nearby()
    routine = _tables(each for each in deletes if each.time < first - _PAUSE)
    routine &= _tables(each for each in deletes if each.time > last + _PAUSE)
    routine -= _tables(own)
    rest = [each for each in deletes if each.is_own or each.rows.keys() - routine]
    start, end = rest.index(own[0]), rest.index(own[-1])
    while start and rest[start].time - rest[start - 1].time <= _PAUSE:
        start -= 1
    while end + 1 < len(rest) and rest[end + 1].time - rest[end].time <= _PAUSE:
        end += 1
    run = rest[start : end + 1]
    leading = dict(_leading(updates, run))
    if not (others := [each for each in run if not each.is_own]):
        return Nearby(updates=leading)
    rows = Counter[str]()
    for each in others:
        rows.update(each.rows)
    commits = CommitRange(run[0].commit, run[-1].commit)
    names = sorted({name for each in run for name in each.written})
    spans_routine = sum(commits.first.lsn <= each.commit.lsn <= commits.last.lsn for each in deletes) > len(run)
    limit = names if spans_routine and named(names) == names else ()
    return Nearby(commits=commits, count=len(others), rows=rows, tables=limit, updates=leading)


def _read(
    changes: Iterator[Change], first: datetime, last: datetime, tables: Collection[int]
) -> tuple[list[_Delete], dict[str, list[Change]]]:
    """Return the commits that deleted rows; and for each of the tables, the first and last update by other commits."""
    deletes, updates = list[_Delete](), dict[str, list[Change]]()
    written = (each for each in changes if each.kind.is_of_rows and each.table != LARGE_OBJECTS)
    for each in by_commit(change for change in written if not (change.undone or change.is_repair)):
        rows = {name_of(change): change.rows or 0 for change in each.changes if change.kind is Kind.DELETED}
        losing = (change.oid for change in each.changes if change.kind in {Kind.DELETED, Kind.TRUNCATED})
        is_own = first <= each.time <= last and any(oid in tables for oid in losing)
        if rows or is_own:
            deletes.append(_Delete(each.commit, each.time, rows, {*map(name_of, each.changes)}, is_own))
            continue
        for change in each.changes:
            if change.kind is Kind.UPDATED and change.oid in tables:
                updates.setdefault(name_of(change), [change, change])[-1] = change
    return deletes, updates


def _leading(updates: Mapping[str, Sequence[Change]], run: Sequence[_Delete]) -> Iterator[tuple[Commit, str]]:
    """Yield the first update of each table that loses rows, if that table was updated only just before the run."""
    start, losing = run[0], _tables(run)
    for name, (first, last) in updates.items():
        is_just_before = first.commit.lsn < start.commit.lsn and start.time - first.time <= _CLICK
        if name in losing and is_just_before and last.time <= run[-1].time:
            yield first.commit, name


def _tables(deletes: Iterable[_Delete]) -> set[str]:
    return {name for each in deletes for name in each.rows}
