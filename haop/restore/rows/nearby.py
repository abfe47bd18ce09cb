"""Finds the deletes that run up to a mistake, or on from it. One click in an application is often several commits.

Without foreign keys, only time tells that they belong together. So they are named and offered, never undone unasked.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import NamedTuple

from haop.backup.changes import listing
from haop.backup.changes.model import LARGE_OBJECTS, Change, Kind, Query, by_commit
from haop.backup.commit import Commit, CommitRange
from haop.core.cluster import Cluster
from haop.restore.outcome import Remark, Verdict
from haop.restore.rows.work import Work, name_of, named
from haop.system.progress import Progress

_PAUSE = timedelta(seconds=5)  # between two commits of one run of deletes
_WINDOW = timedelta(minutes=1)  # on each side; the undo of a longer run names its rest


@dataclass(frozen=True, slots=True, kw_only=True)
class Nearby:
    """The other commits of the run of deletes that a mistake is part of."""

    commits: CommitRange | None  # the whole run, with the mistake; None: its WAL cannot be read
    count: int = 0
    rows: Mapping[str, int]  # that they have deleted, by table
    tables: Sequence[str] = ()  # of the whole run, if routine deletes in other tables are within its range

    def remark(self, work: Work) -> Remark:
        """Return the sentence that names these deletes, with the command that takes them back."""
        if not self.commits:
            message = "haop cannot tell whether other commits deleted rows in the same seconds: it lacks their WAL"
            return Remark(Verdict.UNKNOWN, message, "check the stored WAL: haop backup verify")
        rows = ", ".join(f"{count:,} row{'s' * (count > 1)} of {name}" for name, count in sorted(self.rows.items()))
        message = (
            f"in the same seconds, {self.count:,} other commit{'s' * (self.count > 1)} deleted {rows}; "
            "those rows may belong to the mistake, and do not return"
        )
        tables = (word for name in self.tables for word in ("--table", name))
        command = work.command("undo", str(self.commits), "--only-deletes", *tables)
        return Remark(Verdict.UNKNOWN, message, "to bring back the rows of all these deletes: " + command)


class _Delete(NamedTuple):
    commit: Commit
    time: datetime
    rows: Mapping[str, int]  # by table
    written: Collection[str]  # all of its tables: a delete may set references to null
    is_own: bool


def find(
    cluster: Cluster, database: str, first: datetime, last: datetime, tables: Collection[int], *, progress: Progress
) -> Nearby | None:
    """Return the deletes beside those of a mistake, whose commits from `first` to `last` deleted in these tables."""
    query = Query(since=first - _WINDOW, until=last + _WINDOW, database=database, has_all_writes=True)
    with listing.find(cluster, query, progress) as found:
        unread = (each for each in found.unread if not each.is_before_archive)
        has_gap = any(each.since < last + _PAUSE and each.until > first - _PAUSE for each in unread)
        return choose(found.changes, first, last, tables) or (Nearby(commits=None, rows={}) if has_gap else None)


def choose(changes: Iterator[Change], first: datetime, last: datetime, tables: Collection[int]) -> Nearby | None:
    """Return the run of deletes around a mistake; None if the mistake is all of it. Pure.

    Deletes in another table that go on both before and after the run's first seconds are routine, as those of a queue.
    """
    deletes = [*_deletes(changes, first, last, tables)]
    if not (own := [each for each in deletes if each.is_own]):
        return None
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
    if not (others := [each for each in run if not each.is_own]):
        return None
    rows = Counter[str]()
    for each in others:
        rows.update(each.rows)
    commits, names = CommitRange(run[0].commit, run[-1].commit), sorted({name for each in run for name in each.written})
    spans_routine = sum(commits.first.lsn <= each.commit.lsn <= commits.last.lsn for each in deletes) > len(run)
    return Nearby(
        commits=commits, count=len(others), rows=rows, tables=names if spans_routine and named(names) == names else ()
    )


def _deletes(changes: Iterator[Change], first: datetime, last: datetime, tables: Collection[int]) -> Iterator[_Delete]:
    written = (each for each in changes if each.kind.is_of_rows and each.table != LARGE_OBJECTS)
    for each in by_commit(change for change in written if not (change.undone or change.is_repair)):
        rows = {name_of(change): change.rows or 0 for change in each.changes if change.kind is Kind.DELETED}
        losing = (change.oid for change in each.changes if change.kind in {Kind.DELETED, Kind.TRUNCATED})
        is_own = first <= each.time <= last and any(oid in tables for oid in losing)
        if rows or is_own:
            yield _Delete(each.commit, each.time, rows, {*map(name_of, each.changes)}, is_own)


def _tables(deletes: Iterable[_Delete]) -> set[str]:
    return {name for each in deletes for name in each.rows}
