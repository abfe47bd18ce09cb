"""Adds up the rows of each commit by table, and decides which commits may have been mistakes.

A commit is listed if it deletes or updates many rows of a table, changes a definition, or is a framework's
bookkeeping. It then appears with all its tables, because a foreign key may have cascaded from a few rows. A query
for some tables gets the others in `Change.beside`.
"""

import math
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from itertools import chain

from haop.backup.changes import frameworks, timescale
from haop.backup.changes.model import FEW_ROWS, LARGE_OBJECTS, LARGE_OBJECTS_OID, MANY_ROWS, Change, Kind
from haop.backup.changes.names import SHARED, SystemCatalog
from haop.backup.changes.row_counts import CountedCommit, FileAction, RowAction
from haop.backup.changes.subjects import Locate, Subject, Subjects
from haop.backup.changes.tables import UNKNOWN, ChangedTables

_KINDS = {
    RowAction.DELETED: Kind.DELETED,
    RowAction.UPDATED: Kind.UPDATED,
    RowAction.MOVED: Kind.UPDATED,
    RowAction.INSERTED: Kind.INSERTED,
}
_REFILL = timedelta(minutes=1)  # after a TRUNCATE


@dataclass(frozen=True, slots=True, kw_only=True)
class _Rule:
    """How the rows of one action in one file are counted."""

    subject: Subject  # the file's table, or the topmost above it
    kind: Kind
    is_move: bool
    is_asked: bool
    # From so many rows on, in this file or in all files of the subject, the commit is listed.
    many_in_file: float
    many_in_subject: float
    tables: ChangedTables
    oid: int  # of the file's own table
    copied_at: int | None  # the position of a commit whose inserts are only the rewrite of that table

    def applies_at(self, position: int) -> bool:
        """Return whether a commit's rows count: it has neither created, dropped nor rewritten their table."""
        return position != self.copied_at and self.tables.outlives(self.oid, position)


@dataclass(slots=True)
class _Total:
    """The rows of one table that a commit has deleted, or updated, or inserted."""

    subject: Subject
    kind: Kind
    is_asked: bool
    rows: int = 0
    are_many: bool = False


class RowChanges:
    """Turns row counts into the changes that a query asks for."""

    def __init__(self, subjects: Subjects, locate: Locate, definitions: Mapping[int, Sequence[Change]]) -> None:
        """`definitions` has the listed changes of definitions, by the position of their commit."""
        self._subjects, self._query, self._locate, self._definitions = subjects, subjects.query, locate, definitions
        self._rules = _Rules(subjects)
        self._truncations: dict[tuple[int, int | None], list[datetime]] = defaultdict(list)  # by database and table
        for change in chain.from_iterable(definitions.values()):
            if change.kind is Kind.TRUNCATED:
                self._truncations[change.database_oid, change.oid].append(change.time)

    def of(self, commits: Iterable[CountedCommit]) -> Iterator[Change]:
        """Yield the changes of these commits, which must be in WAL order."""
        for commit in commits:
            if (totals := self._totals(commit)) and (location := self._locate(commit.lsn, commit.time)):
                is_listed = self._is_listed(commit, totals)
                shown, beside = list[Change](), list[Change]()
                for total in (each for each in totals if each.rows > 0):  # not those that moved between partitions
                    if (is_shown := self._is_shown(total, is_listed=is_listed)) or (is_listed and _is_plain(total)):
                        (shown if is_shown else beside).append(
                            total.subject.change(
                                total.kind, location, commit.time, rows=total.rows, is_minor=not is_listed
                            )
                        )
                if shown and self._query.commits:
                    written = self._written(commit)
                    shown = [replace(each, written=written) for each in shown]
                yield from (replace(each, beside=beside) for each in shown) if beside else shown

    def _totals(self, commit: CountedCommit) -> Collection[_Total]:
        """Return a commit's rows by table and kind."""
        position = commit.lsn.position
        totals: dict[tuple[Subject, Kind], _Total] = {}
        for written, rows in commit.rows.items():
            if (rule := self._rules.of(written, position)) and rule.applies_at(position):
                total = _add(totals, rule, rule.kind, rows)
                if rows >= rule.many_in_file or total.rows >= rule.many_in_subject:
                    total.are_many = True
                if rule.is_move:
                    _add(totals, rule, Kind.INSERTED, -rows)
        return totals.values()

    def _written(self, commit: CountedCommit) -> frozenset[int]:
        """Return the tables whose files a commit has written, also the new ones and those that rows have moved to."""
        rules = (self._rules.of(written, commit.lsn.position) for written in commit.rows)
        return frozenset(rule.oid for rule in rules if rule)

    def _is_listed(self, commit: CountedCommit, totals: Collection[_Total]) -> bool:
        for total in totals:
            if total.are_many or (total.is_asked and self._is_bookkeeping(total, commit.time)):
                return True
        return commit.lsn.position in self._definitions

    def _is_bookkeeping(self, total: _Total, time: datetime) -> bool:
        """Return whether a framework has recorded the reversal of a migration, or has refilled a truncated table."""
        subject = total.subject
        _, name = subject.table or ("", "")
        if total.kind is Kind.DELETED:
            return frameworks.has_migrations(name)
        if total.kind is Kind.UPDATED:
            return name == frameworks.CONTENT_TYPES
        truncations = self._truncations.get((subject.database_oid, subject.oid), ())
        return frameworks.is_refilled(name) and any(each <= time <= each + _REFILL for each in truncations)

    def _is_shown(self, total: _Total, *, is_listed: bool) -> bool:
        if total.are_many or self._query.commits:
            return True
        return (is_listed or self._query.has_all_writes) and not self._query.tables and _is_plain(total)


class _Rules:
    """Finds the rules at positions that only grow. A rule holds until a name or a parent may change."""

    def __init__(self, subjects: Subjects) -> None:
        self._subjects = subjects
        self._known: dict[FileAction, _Rule | None] = {}
        self._valid_before = 0.0

    def of(self, written: FileAction, position: int) -> _Rule | None:
        """Return the rule for rows; None if their file is not that of a table of the query's database."""
        if position >= self._valid_before:
            self._known.clear()
            positions = self._subjects.name_changes
            at = bisect_right(positions, position)
            self._valid_before = positions[at] if at < len(positions) else math.inf
        if written not in self._known:
            self._known[written] = self._find(written, position)
        return self._known[written]

    def _find(self, written: FileAction, position: int) -> _Rule | None:
        subjects, database = self._subjects, written.database
        tables = subjects.changed_tables(database)  # first, because its drops identify tables
        if written.filenode == LARGE_OBJECTS_OID:
            return self._of_large_objects(written, position)
        catalog = subjects.catalogs[database]
        relation = catalog.relation_of(written.filenode)
        oid = relation.oid or UNKNOWN
        is_table = catalog.is_table(oid) if oid else relation.is_table
        if database == SHARED or is_table is False:
            return None
        asked = subjects.asked_ancestry(database, oid, position)
        topmost = (asked or catalog.ancestry(oid, position) or [UNKNOWN])[-1]
        if not (subject := subjects.subject(database, topmost, position, written.filenode)):
            return None
        is_insert = written.action is RowAction.INSERTED
        can_list = asked and not is_insert
        # The size of a parent or a hypertable says nothing about its children, so half of one child counts as many.
        many_in_file = MANY_ROWS if catalog.is_partitioned(topmost) else self._many_rows(database, oid, position)
        return _Rule(
            subject=subject,
            kind=_KINDS[written.action],
            is_move=written.action is RowAction.MOVED,
            is_asked=bool(asked),
            many_in_file=many_in_file if can_list else math.inf,
            many_in_subject=self._many_rows(database, topmost, position) if can_list else math.inf,
            tables=tables,
            oid=oid,
            copied_at=catalog.rewritten_at.get(written.filenode) if is_insert else None,
        )

    def _of_large_objects(self, written: FileAction, position: int) -> _Rule | None:
        """Return the rule for unlinked large objects. One is enough to list a commit: no table shows the loss."""
        subjects, database = self._subjects, written.database
        if written.action is not RowAction.DELETED or not (subject := subjects.subject(database, UNKNOWN, position)):
            return None
        many = math.inf if subjects.query.tables else 1
        return _Rule(
            subject=subject._replace(oid=LARGE_OBJECTS_OID, table=LARGE_OBJECTS),
            kind=Kind.DELETED,
            is_move=False,
            is_asked=not subjects.query.tables,
            many_in_file=many,
            many_in_subject=many,
            tables=subjects.changed_tables(database),
            oid=LARGE_OBJECTS_OID,
            copied_at=None,
        )

    def _many_rows(self, database: int, oid: int, position: int) -> int:
        """Return how many rows of a table count as many: one if the query names it, else half of its recorded size."""
        if self._subjects.query.tables and self._subjects.is_asked(database, oid):
            return 1
        listed = self._subjects.catalogs[database].last_listed(SystemCatalog.CLASS, oid, position)
        return max(FEW_ROWS, listed.size // 2) if listed and listed.size else MANY_ROWS


def _is_plain(total: _Total) -> bool:
    """Return whether rows are those of a known table that is not TimescaleDB's compressed copy of another."""
    subject = total.subject
    return bool(subject.oid) and not (subject.table and timescale.is_compressed(subject.table))


def _add(totals: dict[tuple[Subject, Kind], _Total], rule: _Rule, kind: Kind, rows: int) -> _Total:
    total = totals.setdefault((rule.subject, kind), _Total(rule.subject, kind, rule.is_asked))
    total.rows += rows
    return total
