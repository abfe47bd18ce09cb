"""Reads the commits around a deployment from the archived WAL, and counts those that a return discards."""

import heapq
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime
from operator import attrgetter

from haop.backup.changes import frameworks, listing
from haop.backup.changes.model import MANY_ROWS, Addition, Change, Kind, Query, by_commit
from haop.backup.commit import Commit
from haop.backup.identifiers import format_table_name
from haop.core.cluster import Cluster
from haop.model.lsn import Lsn
from haop.system.progress import Progress

MIGRATION_SECONDS = 3600  # A change of the schema so near to a deployment may be its migration.
PAUSE_SECONDS = 15  # between the commits of one migration
_ALL = (Commit(Lsn(0)), Commit(Lsn(2**64 - 1)))


@dataclass(frozen=True, slots=True, kw_only=True)
class Work:
    """A commit of the application."""

    at: float
    changes: Sequence[Change] = ()
    addition: Addition | None = None
    is_undone: bool = False  # by a restore

    @property
    def alters(self) -> bool:
        """Whether it has changed, renamed or dropped a table that existed, or a part of one."""
        return bool(self.addition and self.addition.renames) or not all(
            change.kind.is_of_rows for change in self.changes
        )

    @property
    def is_migration(self) -> bool:
        """Whether it has changed the schema, or a framework's list of migrations."""
        tables = (change.table[1] for change in self.changes if change.table)
        return bool(self.addition) or self.alters or any(map(frameworks.has_migrations, tables))

    @property
    def writes(self) -> set[tuple[object, ...]]:
        """What it has done to which table, and whether to many rows."""
        return {
            (change.database_oid, change.oid, change.kind, (change.rows or 0) >= MANY_ROWS) for change in self.changes
        }


@dataclass(frozen=True, slots=True, kw_only=True)
class Loss:
    """The commits since a moment."""

    commits: int = 0  # without those of the migration
    tables: Mapping[str, Mapping[Kind, int]] = field(default_factory=dict)  # their rows, or the number of other changes
    migration_commits: int = 0
    has_altered: bool = False  # see `Work`
    has_migrated: bool = False
    unread: Sequence[str] = ()  # why further commits may be unknown

    @property
    def is_none(self) -> bool:
        """Whether haop has seen that nothing but the migration was committed."""
        return not (self.commits or self.unread)


@contextmanager
def read(
    cluster: Cluster, since: float, until: float | None, progress: Progress
) -> Iterator[tuple[Iterator[Work], list[str]]]:
    """Yield the commits of a period in their order, and why any may be missing."""
    end = datetime.fromtimestamp(until, UTC) if until else None
    query = Query(since=datetime.fromtimestamp(since, UTC), until=end, commits=_ALL)
    with listing.find(cluster, query, progress) as listed:
        additions = {addition.commit: addition for addition in listed.additions}
        changed = (
            Work(
                at=commit.time.timestamp(),
                changes=commit.changes,
                addition=additions.get(commit.commit),
                is_undone=commit.changes[0].undone,
            )
            for commit in by_commit(listed.changes)
        )
        added = sorted(additions.values(), key=attrgetter("time"))
        only_added = (
            Work(at=addition.time.timestamp(), addition=addition, is_undone=addition.undone) for addition in added
        )
        merged = _without_repetitions(heapq.merge(changed, only_added, key=attrgetter("at")))
        unread = [period.reason for period in listed.unread if not period.is_before_archive]
        yield (work for work in merged if since <= work.at <= (until or work.at)), unread


def loss_since(cluster: Cluster, moment: float, progress: Progress, *, has_migration: bool) -> Loss:
    """Count the commits since a moment. With `has_migration`, the first changes of the schema are a deployment's."""
    with read(cluster, moment, None, progress) as (commits, unread):
        return counted(commits, unread, migration_until=moment + MIGRATION_SECONDS if has_migration else 0)


def counted(commits: Iterable[Work], unread: Sequence[str], *, migration_until: float) -> Loss:
    """Count commits by table. The migration begins before `migration_until`, and ends with its first pause. Pure."""
    tables = defaultdict[str, Counter[Kind]](Counter)
    lost = migrated = 0
    has_altered = has_migrated = False
    for work in (work for work in commits if not work.is_undone):
        has_altered, has_migrated = has_altered or work.alters, has_migrated or work.is_migration
        is_bookkeeping = all(change.table and frameworks.is_bookkeeping(change.table[1]) for change in work.changes)
        if work.at <= migration_until and (work.is_migration or (migrated and is_bookkeeping)):
            migrated, migration_until = migrated + 1, work.at + PAUSE_SECONDS
            continue
        lost += 1
        for change in work.changes:
            tables[_name(change)][change.kind] += change.rows or 1
    return Loss(
        commits=lost,
        tables=tables,
        migration_commits=migrated,
        has_altered=has_altered,
        has_migrated=has_migrated,
        unread=unread,
    )


def _without_repetitions(commits: Iterable[Work]) -> Iterator[Work]:
    """A commit that has both created a table and written rows comes from both sources."""
    previous = None
    for work in commits:
        if work.changes or not (previous and previous.addition == work.addition):
            yield work
        previous = work


def _name(change: Change) -> str:
    name = change.table or change.earlier_name
    table = format_table_name(name) if name else "a table whose name was not recorded"
    return f"{table} in {change.database}" if change.database else table
