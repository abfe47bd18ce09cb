"""Groups commits into the entries of the screen, in little memory. Pure.

One command, such as a migration or `pg_restore --clean`, makes many commits. WAL does not say which session made a
commit, so a burst is known only by its database and its short pauses.
"""

from collections import Counter, deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager
from dataclasses import dataclass, replace
from datetime import timedelta
from functools import cached_property
from itertools import islice

from haop.backup.changes import frameworks
from haop.backup.changes.model import (
    MANY_ROWS,
    Change,
    Columns,
    Kind,
    Listing,
    Query,
    TableName,
    Transaction,
    by_commit,
)
from haop.backup.commit import Commit

DEFINITION_PAUSE = timedelta(seconds=5)
_ROW_PAUSE = timedelta(seconds=2)
_FRAMEWORK_PAUSE = timedelta(seconds=15)  # a framework computes its models between two commits
_JOB = timedelta(minutes=1)  # a burst that repeats itself for longer must not take in the mistakes of that time
_ROUTINE_COMMITS = 8
_LOOKAHEAD = 1000  # commits
_WRITES = frozenset({Kind.DELETED, Kind.UPDATED, Kind.INSERTED})

_Work = tuple[int, Kind, int | None, int | None]  # the database, and the kind and table of a commit's largest change


class Burst:
    """One commit, or several that belong together, with their changes summed by table and kind."""

    def __init__(self, first: Transaction) -> None:
        self.first = self.last = first
        self.commits = 0
        self.structural_commits: list[Commit] = []
        self.has_bookkeeping = False
        self.spans_routine = False  # a commit that the screen leaves out is between its commits
        self._changes: dict[object, Change] = {}
        self._names: dict[int | None, TableName | None] = {}
        self._works: set[_Work] = set()
        self._last_new_work = first.time
        self.add(first)

    @property
    def is_structural(self) -> bool:
        return bool(self.structural_commits)

    @property
    def changes(self) -> list[Change]:
        return [*self._changes.values()]

    def name_before(self, change: Change) -> TableName | None:
        """Return the name that a changed table had before the first commit; None if that was not recorded."""
        return self._names.get(change.oid, change.table) if change.oid else change.table

    def existed_before(self, change: Change) -> bool:
        return change.created < self.first.commit.lsn.position

    def as_change(self) -> Change:
        """Return the drop, or else the first change, as if the first commit had made it."""
        if not self.is_structural:
            return self.changes[0]
        change = next((each for each in self.changes if each.kind is Kind.DROPPED), self.first.changes[0])
        return self.backdated(change if self.existed_before(change) else self.first.changes[0])

    def backdated(self, change: Change) -> Change:
        """Return one of the changes as if the first commit had made it."""
        return replace(change, commit=self.first.commit, time=self.first.time, table=self.name_before(change))

    def add(self, transaction: Transaction) -> None:
        self.last = transaction
        self.commits += 1
        if _is_structural(transaction):
            self.structural_commits.append(transaction.commit)
        self.has_bookkeeping |= _is_bookkeeping(transaction)
        if (work := _work(transaction)) not in self._works and self.existed_before(_largest(transaction)):
            self._works.add(work)
            self._last_new_work = transaction.time
        for change in transaction.changes:
            # A table without a name was renamed since the last list of names, most likely by an earlier commit.
            self._names.setdefault(change.oid, change.table or (change.earlier_name if self.commits > 1 else None))
            key = change.kind, change.oid, change.filenode, change.table if change.oid is None else None, change.part
            self._changes[key] = _sum(self._changes[key], change) if key in self._changes else change

    def is_continued_by(self, transaction: Transaction) -> bool:
        """Return whether a later commit belongs to this burst."""
        own, other = self.first.changes[0], transaction.changes[0]
        if (own.database_oid, own.undone) != (other.database_oid, other.undone):
            return False
        if Kind.DROPPED_DATABASE in {own.kind, other.kind} or own.is_repair or other.is_repair:
            return False
        is_known = _work(transaction) in self._works or not self.existed_before(_largest(transaction))
        if transaction.time - self._last_new_work > _JOB and not is_known:
            return False
        pause = transaction.time - self.last.time
        if self.is_structural and _is_structural(transaction):
            is_framework = self.has_bookkeeping or _is_bookkeeping(transaction)
            return pause <= (_FRAMEWORK_PAUSE if is_framework else DEFINITION_PAUSE)
        return pause <= _ROW_PAUSE


@dataclass(slots=True)
class Routine:
    """Many commits that each changed fewer than `MANY_ROWS` rows of one small table, as a queue's do."""

    last: Change
    commits: int = 0
    most_rows: int = 0


class WholeBursts:
    """The bursts of all tables, for a query of some: a command may have begun or ended in another table.

    The WAL is read again, but only if a commit did more than write rows.
    """

    def __init__(self, find: Callable[[Query], AbstractContextManager[Listing]], query: Query) -> None:
        self._find, self._query = find, replace(query, tables=())

    def containing(self, transaction: Transaction) -> Burst | None:
        """Return the burst of a commit that did more than write rows, if the list of all tables has that commit."""
        return self._by_commit.get(transaction.commit) if _is_structural(transaction) else None

    @cached_property
    def _by_commit(self) -> dict[Commit, Burst]:
        with self._find(self._query) as listing:
            bursts = Entries(listing.changes, each_write=False)
            return {commit: burst for burst in bursts for commit in burst.structural_commits}


class Entries:
    """The bursts among some changes, the oldest first. After the iteration, `routines` has the commits left out.

    With `each_write`, a commit that only wrote rows is an entry of its own. A commit that is part of one of the `whole`
    bursts stands for that burst. No entry includes or spans a repair by haop.
    """

    def __init__(self, changes: Iterable[Change], *, each_write: bool, whole: WholeBursts | None = None) -> None:
        self._transactions, self._each_write, self._whole = by_commit(iter(changes)), each_write, whole
        self.routines: dict[_Work, Routine] = {}

    def __iter__(self) -> Iterator[Burst]:
        waiting: deque[Burst] = deque()
        growing: list[Burst] = []
        shown: set[Burst] = set()
        for transaction in self._transactions if self._each_write else self._without_routines():
            growing = [each for each in growing if transaction.time - each.last.time <= _FRAMEWORK_PAUSE]
            if transaction.is_repair:
                growing = [each for each in growing if each.first.database != transaction.database]
            while waiting and waiting[0] not in growing:
                yield waiting.popleft()
            if whole := self._whole and self._whole.containing(transaction):
                if whole not in shown:
                    shown.add(whole)
                    waiting.append(whole)
            elif self._each_write and not _is_structural(transaction):
                waiting.append(Burst(_with_other_tables(transaction)))
            elif burst := next((each for each in growing if each.is_continued_by(transaction)), None):
                burst.spans_routine |= self._has_routine_after(burst.last)
                burst.add(transaction)
            else:
                growing.append(Burst(transaction))
                waiting.append(growing[-1])
        yield from waiting

    def _has_routine_after(self, transaction: Transaction) -> bool:
        database, lsn = transaction.changes[0].database_oid, transaction.commit.lsn
        return any(each.last.database_oid == database and each.last.commit.lsn > lsn for each in self.routines.values())

    def _without_routines(self) -> Iterator[Transaction]:
        counts = Counter[_Work]()
        while batch := [*islice(self._transactions, _LOOKAHEAD)]:
            counts.update(_work(each) for each in batch if is_modest(each))
            for each in batch:
                if not (is_modest(each) and counts[_work(each)] >= _ROUTINE_COMMITS):
                    yield each
                    continue
                change = _largest(each)
                routine = self.routines.setdefault(_work(each), Routine(change))
                routine.last, routine.most_rows = change, max(routine.most_rows, change.rows or 0)
                routine.commits += 1


def is_modest(transaction: Transaction) -> bool:
    """Return whether a commit could be one of a routine."""
    return not (_is_structural(transaction) or transaction.is_repair) and (_largest(transaction).rows or 0) < MANY_ROWS


def main_write(transaction: Transaction) -> Kind | None:
    """Return the kind of a commit's largest change; None if the commit did more than write rows."""
    return None if _is_structural(transaction) else _largest(transaction).kind


def _with_other_tables(transaction: Transaction) -> Transaction:
    beside = transaction.changes[0].beside
    return replace(transaction, changes=[*transaction.changes, *beside]) if beside else transaction


def _is_bookkeeping(transaction: Transaction) -> bool:
    return any(each.table and frameworks.is_bookkeeping(each.table[1]) for each in transaction.changes)


def _is_structural(transaction: Transaction) -> bool:
    """Return whether a commit did more than an application's ordinary writes do."""
    return any(each.kind not in _WRITES for each in transaction.changes) or _is_bookkeeping(transaction)


def _largest(transaction: Transaction) -> Change:
    return max(transaction.changes, key=lambda each: (each.kind is not Kind.INSERTED, each.rows or 0))


def _work(transaction: Transaction) -> _Work:
    change = _largest(transaction)
    return change.database_oid, change.kind, change.oid, change.filenode


def _sum(earlier: Change, later: Change) -> Change:
    if earlier.columns and later.columns:
        one, other = earlier.columns, later.columns
        columns = Columns(one.added or other.added, one.dropped + other.dropped, one.altered or other.altered)
        return replace(earlier, columns=columns)
    return replace(earlier, rows=earlier.rows + later.rows) if earlier.rows and later.rows else earlier
