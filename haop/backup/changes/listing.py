"""Chooses the WAL of a period, along the cluster's history and those that restores have abandoned."""

import heapq
import math
import tempfile
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from datetime import UTC, datetime, timedelta
from functools import partial

from haop.backup import choice, clock_steps, commands
from haop.backup.changes import names, start
from haop.backup.changes.classify import Classifier
from haop.backup.changes.model import Addition, Change, Listing, Query, TableName, Transaction, Unread, by_commit
from haop.backup.changes.names import FIRST_USER_OID, NameList, SystemCatalog
from haop.backup.changes.own import is_own
from haop.backup.changes.reading import Reading
from haop.backup.changes.subjects import Location
from haop.backup.choice import WalRun
from haop.backup.commit import Commit, Histories
from haop.backup.identifiers import format_table_name
from haop.backup.repository import History, Repository
from haop.backup.service import BackupService, started
from haop.core.cluster import Cluster
from haop.errors import DeadlineExceeded, Refused
from haop.model.lsn import Lsn
from haop.model.text import size
from haop.system.clock import SYSTEM_CLOCK
from haop.system.progress import Progress
from haop.system.waiting import wait_until

_ARCHIVE_SECONDS = 15.0  # for the archive to follow a new primary
_CLOCK_MARGIN = timedelta(seconds=5)  # a segment's time is that of the archive's machine, to the second
_LIST_HINT = "list the commits: haop backup changes"


@contextmanager
def find(cluster: Cluster, query: Query, progress: Progress) -> Iterator[Listing]:
    """Read the archived WAL, and yield the listing of the changes that a query asks for.

    Works also while the cluster is down.

    Raises:
        HaopError: backups are not configured, or their service fails.
    """
    service = commands.fullest_service(cluster)
    with ExitStack() as files:
        with progress.step("read the WAL") as say, started(cluster, service.name):
            lists, found = _names_and_contents(service, query.since)
            search = _Search(service, found, lists, query, files)
            search.run(say)
            is_complete = all(period.is_before_archive for period in search.unread)
            if not is_complete and _is_pruned(found, again := service.read()):  # as at the end of the first backup
                search = _Search(service, again, lists, query, files)
                search.run(say)
        yield Listing(
            changes=heapq.merge(*search.changes, key=lambda change: change.time),
            unread=sorted(search.unread, key=lambda period: period.since),
            unknown_names=_unknown_names(query, lists),
            additions=search.additions,
            closed_databases=[
                each.name
                for each in names.merged(lists)
                if each.kind == "closed" and query.database in {None, each.name}
            ],
            present_tables=_present_tables(lists),
        )


@contextmanager
def between(cluster: Cluster, first: Commit, last: Commit, progress: Progress) -> Iterator[Iterator[Transaction]]:
    """Yield all commits from `first` to `last` that changed a table, each with all of its changes, however small.

    Rows of partitions and children count for their topmost parent.

    Raises:
        Refused: `first` or `last` is no such commit of the current history, or the WAL between them cannot be read.
        HaopError: backups are not configured, or their service fails.
    """
    if last.lsn < first.lsn:
        raise Refused(f"{last} is earlier than {first}", hint=f"give the earlier commit first: {last}..{first}")
    service = commands.fullest_service(cluster)
    with ExitStack() as files:
        with progress.step("read the WAL") as say, started(cluster, service.name):
            query = Query(since=_time_before(service.read(), first), commits=(first, last))
            lists, found = _names_and_contents(service, query.since)
            read = _Search(service, found, lists, query, files).read_range(first, last, say)
            missing = {first.lsn, last.lsn}
            for change in read():
                missing.discard(change.commit.lsn)
        if missing:
            raise Refused(f"no commit at {min(missing)} has changed a table", hint=_LIST_HINT)
        yield by_commit(read())


def _is_pruned(earlier: Repository, later: Repository) -> bool:
    """Return whether the oldest WAL segment was removed between two readings of the repository."""
    return bool(earlier.segments) and min(earlier.segments) not in later.segments


def _time_before(found: Repository, commit: Commit) -> datetime:
    """Return a time that is before a commit, with a margin: the time of a segment is that of its file."""
    number = found.number(commit.lsn) - 1
    segment = found.segments.get((found.history.timeline_of(max(number, 0), found.segment_bytes), number))
    return segment.written - timedelta(days=1) if segment else datetime.fromtimestamp(0, UTC)


def _names_and_contents(service: BackupService, since: datetime) -> tuple[list[NameList], Repository]:
    # The names come first: a list is of use only if the WAL up to it is archived.
    printed = service.run("names", "print", f"{since.astimezone(UTC):%Y%m%dT%H%M%SZ}").splitlines()
    return names.parse(printed), contents(service, has_primary="recorded" in printed[:1])


def _present_tables(lists: Sequence[NameList]) -> Mapping[int, Mapping[TableName, int]]:
    entries = [entry for each in lists for entry in each.entries]
    schemas = {(each.database, each.oid): each.name for each in entries if each.catalog is SystemCatalog.NAMESPACE}
    restored = {each[:3] for each in entries if is_own(None, schemas.get((each.database, each.schema)))}
    tables: dict[int, dict[TableName, int]] = defaultdict(dict)
    for each in names.merged(lists):
        if each.kind in {"r", "p"} and each.oid >= FIRST_USER_OID and not each.parent and each[:3] not in restored:
            tables[each.database][schemas.get((each.database, each.schema), ""), each.name] = each.oid
    return tables


def contents(service: BackupService, *, has_primary: bool) -> Repository:
    """Return the repository's contents; with a primary, after a short wait for its last commit."""
    found = service.read()
    if has_primary and not found.health.complete:
        with suppress(DeadlineExceeded):  # the listing names the missing period
            return wait_until(
                lambda: again if (again := service.read()).health.complete else None,
                deadline=_ARCHIVE_SECONDS,
                waiting_for="the archive",
            )
    return found


def _unknown_names(query: Query, lists: Sequence[NameList]) -> Sequence[str]:
    entries = [entry for each in lists for entry in each.entries]
    databases = {
        each.oid for each in entries if each.catalog is SystemCatalog.DATABASE and query.database in {None, each.name}
    }
    if query.database and not databases:
        return [query.database]
    entries = [each for each in entries if each.database in databases]
    schemas = {(each.database, each.oid, each.name) for each in entries if each.catalog is SystemCatalog.NAMESPACE}
    tables = [each for each in entries if each.kind in {"r", "p"}]
    return [
        format_table_name((schema, name))
        for schema, name in query.tables
        if not any(each.name == name and (each.database, each.schema, schema) in schemas for each in tables)
    ]


class _Search:
    def __init__(
        self, service: BackupService, found: Repository, lists: Sequence[NameList], query: Query, files: ExitStack
    ) -> None:
        self._service, self._found, self._lists, self._query, self._files = service, found, lists, query, files
        self._histories = Histories(found)
        self._until = min(filter(None, (query.until, SYSTEM_CLOCK.now())))
        self.changes: list[Iterator[Change]] = []
        self.additions: list[Addition] = []
        self.unread: list[Unread] = []

    def run(self, say: Callable[[str], None]) -> None:
        found = self._found
        read = [found.history]
        last_commit, _ = self._read_history(found.history, 0, say)
        if not found.health.complete:
            since = max(filter(None, (found.health.current, last_commit, self._query.since)))
            self._add_unread(since, None, "the archive has not received WAL from a primary")
        for restore in reversed(found.restores):
            history = found.history_of(restore.left)
            if restore.at > self._query.since and history not in read:
                last_commit, end = self._read_history(history, max(_fork_position(history, each) for each in read), say)
                if end and restore.end and end < restore.end:
                    self._add_unread(last_commit, restore.at, f"the WAL that a restore has undone ends at {end}")
                read.append(history)

    def read_range(self, first: Commit, last: Commit, say: Callable[[str], None]) -> Callable[[], Iterator[Change]]:
        """Read the WAL from one commit to another, and return a function that iterates over its changes."""
        found, history = self._found, self._found.history
        for commit in first, last:
            if not (containing := self._histories.containing(commit)):
                raise Refused(f"the archive has no WAL at {commit}", hint=_LIST_HINT)
            if containing.timeline_at(commit.lsn) != history.timeline_at(commit.lsn):
                raise Refused(f"a restore of the whole cluster has already undone {commit}", hint=_LIST_HINT)
        for wal in choice.wal_runs(found, history):
            if wal.segments and wal.start <= first.lsn and found.number(first.lsn) <= wal.segments[-1][1]:
                reading = self._reading(history, wal, first.lsn.position, last.lsn, say)
                if reading.end <= last.lsn and not self._has_all_commits(history, reading):
                    break
                if any(
                    each.is_unexplained and first.lsn <= Lsn(each.position) <= last.lsn for each in reading.transactions
                ):
                    break
                return Classifier(reading, self._query, partial(self._locate, history, 0, wal.limit)).changes
        raise Refused(f"not all WAL from {first} to {last} can be read", hint="check it: haop backup verify")

    def _read_history(
        self, history: History, fork: int, say: Callable[[str], None]
    ) -> tuple[datetime | None, Lsn | None]:
        """Read the period's commits from `fork` on. Returns the last commit and the end of the WAL, if it was read."""
        found, query = self._found, self._query
        runs = [each for each in choice.wal_runs(found, history) if each.segments]
        last_commit, end = None, None
        missing: str | None = None  # the reason for the period since the last commit
        is_first = not fork  # the WAL before the next run has been pruned, or was never archived
        while runs:
            wal = runs.pop(0)
            recent = (key for key in wal.segments if found.segments[key].written >= query.since - _CLOCK_MARGIN)
            first = max(next(recent, (0, wal.segments[-1][1] + 1))[1] * found.segment_bytes, fork)
            damaged = None
            if first // found.segment_bytes <= wal.segments[-1][1]:
                reading = self._read(history, wal, first, fork, say)
                damaged = self._damage(history, reading)
                if first == wal.start.position:
                    begin = reading.first_commit or found.segments[damaged or wal.segments[-1]].written
                    if is_first:  # an idle cluster's first commit may come long after its first backup
                        begin = min([begin, *(each.at for each in found.backups if each.start >= wal.start)])
                    self._add_unread_before_run(last_commit, begin, missing, is_first=is_first)
                last_commit, end = reading.last_commit or last_commit, reading.end
                if query.until and last_commit and last_commit > query.until:
                    return last_commit, None
            is_first = self._is_kept_backup(wal)
            missing = f"WAL segment {wal.gap} is missing" if wal.gap else None
            if damaged:
                missing = f"WAL segment {found.name(*damaged)} is {reading.fault}"
                rest = start.starting_at(wal, Lsn((damaged[1] + 1) * found.segment_bytes), found.segment_bytes)
                runs = [rest, *runs] if rest.segments else runs
            elif end and not runs and history == found.history:
                missing = choice.lost_tail_reason(found, wal, end)
        self._add_unread_before_run(last_commit, None, missing, is_first=is_first)
        return last_commit, end

    def _read(self, history: History, wal: WalRun, first: int, fork: int, say: Callable[[str], None]) -> Reading:
        until, rest = self._query.until, start.starting_at(wal, Lsn(first), self._found.segment_bytes)
        # After a clock was set back, later WAL has commits of the period again.
        if until and clock_steps.runs_backwards(self._service, rest, until):
            until = None
        reading = self._reading(history, wal, first, until, say)
        classifier = Classifier(reading, self._query, partial(self._locate, history, fork, wal.limit))
        self.changes.append(classifier.changes())
        self.additions += classifier.additions()
        if times := [each.time for each in reading.transactions if each.is_unexplained]:
            reason = "a database's catalogue was rewritten by VACUUM FULL before its names were recorded"
            self._add_unread(reading.first_commit, times[-1], reason)
        return reading

    def _reading(
        self, history: History, wal: WalRun, first: int, until: datetime | Lsn | None, say: Callable[[str], None]
    ) -> Reading:
        found = self._found
        unproven = start.unproven_relations(self._lists, history, wal.start.position)
        first, lists = start.lists_from(self._lists, history, wal.start.position, first)
        wal = start.with_open_transactions(self._service, wal, first, found.segment_bytes)
        total = size(len(wal.segments) * found.segment_bytes)
        rows = self._files.enter_context(tempfile.TemporaryFile())  # noqa: SIM115 - the stack closes it
        reading = Reading(wal, lists, rows, until)
        for entry in unproven:
            reading.catalogs[entry.database].suppose(entry)
        settings = [*start.awk_settings(self._query, lists)]
        reading.run(self._service, settings, lambda lsn: say(f"{size(lsn - wal.start)} of {total}"))
        if self._has_all_commits(history, reading):
            reading.learn_lists(math.inf)  # a list may be a little ahead of the flushed WAL
        return reading

    def _has_all_commits(self, history: History, reading: Reading) -> bool:
        health = self._found.health
        if history != self._found.history or not (health.complete and health.received):
            return False
        return reading.end >= health.received[1]

    def _damage(self, history: History, reading: Reading) -> tuple[int, int] | None:
        """Return the segment at which reading has ended too early.

        The last one may have been copied while it was written.
        """
        found, wal = self._found, reading.wal
        if (
            not reading.unreadable
            or (wal.limit and reading.end >= wal.limit)
            or self._has_all_commits(history, reading)
        ):
            return None
        return next((key for key in wal.segments if found.name(*key) == reading.unreadable), wal.segments[-1])

    def _is_kept_backup(self, wal: WalRun) -> bool:
        found = self._found
        ending = (each for each in found.backups if found.number(each.end) == wal.segments[-1][1])
        return any(map(found.is_standalone, ending))

    def _locate(self, history: History, fork: int, limit: Lsn | None, lsn: Lsn, time: datetime) -> Location | None:
        query = self._query
        if query.commits:
            if not query.commits[0].lsn <= lsn <= query.commits[1].lsn:
                return None
        elif time < query.since or (query.until and time > query.until):
            return None
        if lsn.position < fork or (limit and lsn >= limit):
            return None
        timeline = history.timeline_at(lsn)
        return Location(commit=self._histories.commit(lsn, timeline), timeline=timeline, undone=bool(fork))

    def _add_unread_before_run(
        self, since: datetime | None, until: datetime | None, missing: str | None, *, is_first: bool
    ) -> None:
        if is_first:
            reason = "that is before the archive begins"
            if self._found.former:
                reason += ", or its WAL was set aside, as by an upgrade"
            self._add_unread(since, until, reason, is_before_archive=True)
        elif missing:
            self._add_unread(since, until, missing)

    def _add_unread(
        self, since: datetime | None, until: datetime | None, reason: str, *, is_before_archive: bool = False
    ) -> None:
        since, until = max(since or self._query.since, self._query.since), min(until or self._until, self._until)
        if since < until:
            self.unread.append(Unread(since, until, reason, is_before_archive))


def _fork_position(history: History, other: History) -> int:
    """Return the position from which on two histories differ."""
    forks = sorted(fork.at for fork in (*history.forks, *other.forks))
    return next((at.position for at in forks if history.timeline_at(at) != other.timeline_at(at)), 1)
