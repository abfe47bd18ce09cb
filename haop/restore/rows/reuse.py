"""Finds the tables in which a key may mean another row today than it did at the time of the commits.

That needs the loss of a row, which the WAL shows. The key has probably been reused if a sequence was also set back.
Otherwise nothing tells a new row with an old key from an edited row.
"""

import json
from collections.abc import Collection, Mapping, Sequence
from concurrent.futures import Future
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import NamedTuple

from haop.backup.changes import listing
from haop.backup.changes.model import Kind, Query, TableName
from haop.clients.postgres.connection import BoundedConnection, query
from haop.core.cluster import Cluster
from haop.model.lsn import Lsn
from haop.restore.rows.scope import Scope
from haop.restore.rows.tables import members, oid_list
from haop.system.progress import Progress

_LOGGED_AHEAD = 32  # a recovered sequence is up to so many steps ahead; SEQ_LOG_VALS in PostgreSQL's sequence.c
_TABLES_AT_ONCE = 200
_MARGIN = timedelta(seconds=5)  # the times of commits are not strictly in the order of the WAL
_LOSSES = {Kind.DELETED, Kind.TRUNCATED, Kind.DROPPED, Kind.DROPPED_CHUNKS}
_NAMES = """
    SELECT c.oid::bigint, nspname::text, relname::text FROM pg_class AS c JOIN pg_namespace AS n ON n.oid = relnamespace
    WHERE c.oid = ANY (%s::oid[])"""


class Marks(NamedTuple):
    """The state of a table that shows a later truncation, or a restart of its sequences."""

    files: Sequence[int]
    sequence_files: Sequence[int]
    steps: Mapping[str, int | None]  # by sequence

    def is_restarted_in(self, later: Marks) -> bool:
        """Return whether a sequence has got a new file, as by RESTART, or was set back."""
        pairs = ((then, later.steps.get(sequence)) for sequence, then in self.steps.items())
        is_behind = any(now < then - _LOGGED_AHEAD for then, now in pairs if then is not None and now is not None)
        before, after = {*self.sequence_files}, {*later.sequence_files}
        return is_behind or bool(before - after and after - before)  # a dropped partition only takes a file away

    def is_rewritten_in(self, later: Marks) -> bool:
        """Return whether the table, or one of its partitions, has got a new file."""
        return bool({*self.files} - {*later.files})


class Then(NamedTuple):
    """The state before the commits."""

    marks: Mapping[int, Marks]
    restored: Collection[int]  # the tables that haop has brought back since; their new files and sequences show nothing
    stop: Lsn  # its last record of WAL


class Losses(NamedTuple):
    """The tables that may have lost rows which the undo does not bring back, each with whether it lost all."""

    tables: set[tuple[int, bool]]
    until: datetime  # by the server's clock; later commits are not examined


class Position(NamedTuple):
    """Where a live sequence stands. Unlike a recovered position, it is exact."""

    sequence: int
    increment: int
    last: int  # the number before its next one
    is_called: bool  # it has issued a number since it was set


@dataclass(frozen=True, slots=True)
class Reuse:
    """The tables whose keys may mean other rows."""

    restarted: Collection[int]  # they lost rows, and were truncated or have issued their ids again
    created: Collection[int]  # they are younger than the first commit
    doubtful: Sequence[TableName]  # the other tables that lost rows, and whose live rows the undo relies on


def files_query(tables: Collection[int]) -> str:
    """Return the query for the files of these tables and of their sequences."""
    fields = {"partitions": _partitions_query("pg_class.oid"), "sequences": _sequences_query()}
    return query("restore/rows/files").format(tables=oid_list(tables), **fields)


def steps_query(tables: Collection[int]) -> str:
    """Return the query for the positions of these tables' sequences."""
    return query("restore/rows/sequences").format(tables=oid_list(tables), sequences=_sequences_query())


def live_marks(link: BoundedConnection, tables: Collection[int]) -> dict[int, Marks]:
    """Return the marks of live tables. Reading a sequence locks it, so each statement reads only some."""
    ((files,),) = link.execute(files_query(tables).encode())
    oids, steps = [*tables], dict[str, object]()
    for first in range(0, len(oids), _TABLES_AT_ONCE):
        ((text,),) = link.execute(steps_query(oids[first : first + _TABLES_AT_ONCE]).encode())
        steps |= json.loads(text)
    return parse_marks(files, json.dumps(steps))


def positions(link: BoundedConnection, tables: Collection[int], role: str) -> list[Position]:
    """Return where the sequences of these tables stand, without those that the role may not read."""
    statement, found = query("restore/rows/readable_sequences").format(sequences=_sequences_query()), []
    for oid, name, increment in link.execute(statement.encode(), [[*tables], role]).fetchall():
        ((value, is_called),) = link.execute(f"SELECT last_value, is_called FROM {name}".encode())
        found.append(Position(oid, increment, value if is_called else value - increment, is_called))
    return found


def deletes_query(oid: str) -> str:
    """Return the query for a text that changes when a table or one of its partitions loses a row; NULL if unknown.

    A session reports its counts within ten seconds. A reset or a restart, and so a failover, changes the text too.
    """
    return (
        "SELECT concat_ws(' ', sum(pg_stat_get_tuples_deleted(relid)), extract(epoch FROM pg_postmaster_start_time()),"
        " extract(epoch FROM pg_stat_get_db_stat_reset_time("
        "(SELECT oid FROM pg_database WHERE datname = current_database()))))"
        f" FROM (\n{_partitions_query(oid)}) AS tree"
        " HAVING current_setting('track_counts')::boolean"
    )


def deletes(link: BoundedConnection, tables: Collection[int]) -> dict[int, str]:
    """Return the results of `deletes_query` by table."""
    statement = f"SELECT whole::bigint, ({deletes_query('whole')}) FROM unnest(%s::oid[]) AS whole"
    return dict(link.execute(statement.encode(), [[*tables]]).fetchall())


def _partitions_query(oid: str) -> str:
    return query("restore/rows/partitions").format(table=oid)


def _sequences_query() -> str:
    """Return the query for each table's sequences. A partition's own sequence also counts for the whole table."""
    sequences = query("restore/rows/table_sequences")
    return f"""SELECT DISTINCT whole AS relation, sequence FROM (\n{sequences}) AS by_column,
        unnest(ARRAY[relation, pg_partition_root(relation)::oid]) AS whole"""


def parse_marks(files: str | bytes, steps: str | bytes) -> dict[int, Marks]:
    """Return the marks by table, from the results of `files_query` and `steps_query`."""
    by_table = json.loads(steps)
    return {int(oid): Marks(own, others, by_table.get(oid, {})) for oid, (own, others) in json.loads(files).items()}


def find(
    cluster: Cluster,
    link: BoundedConnection,
    scope: Scope,
    *,
    then: Then,
    now: Mapping[int, Marks],
    matched: Collection[int],
    so_far: Future[Losses],
    progress: Progress,
) -> Reuse:
    """Examine the tables of an undo, and their parents. In the `matched` tables it knows live rows by key alone."""
    restored = now.keys() & then.restored
    existing = (then.marks.keys() & now.keys()) - restored
    reset = {oid for oid in existing if then.marks[oid].is_restarted_in(now[oid])}
    rewritten = {oid for oid in existing if then.marks[oid].is_rewritten_in(now[oid])}
    restarted = reset & rewritten
    unsure = (reset | rewritten | (existing | restored).intersection(matched)) - restarted
    created = now.keys() - then.marks.keys()
    if not (names := _names(link, unsure)):
        return Reuse(restarted, created, ())
    known = so_far.result()
    later = find_losses(cluster, link, scope, unsure, since=known.until, before=then.stop, progress=progress)
    losses = [(oid, is_emptied) for oid, is_emptied in known.tables | later.tables if oid in names]
    lost = {oid for oid, _ in losses}
    restarted |= {oid for oid, is_emptied in losses if is_emptied or oid in reset}
    return Reuse(restarted, created, sorted(names[oid] for oid in lost - restarted))


def _names(link: BoundedConnection, tables: Collection[int]) -> dict[int, TableName]:
    return {oid: (schema, name) for oid, schema, name in link.execute(_NAMES, [[*tables]])}


def find_losses(
    cluster: Cluster,
    link: BoundedConnection,
    scope: Scope,
    tables: Collection[int],
    *,
    since: datetime,
    before: Lsn,
    progress: Progress,
) -> Losses:
    """Read the WAL from a time on for the losses of these tables. `before` is the last record of the earlier state."""
    names = _names(link, tables)
    ((until,),) = link.execute("SELECT clock_timestamp()")
    roots = members(link, names) | {oid: oid for oid in names}
    roots |= {oid: scope.live_oid(oid) for oid in scope.with_earlier_oids(names)}
    intact = {oid for oid, each in scope.successors.items() if each.stop >= before}  # with all rows of that state
    wanted = Query(since=since - _MARGIN, database=scope.database, tables=[*names.values()])
    losses = set[tuple[int, bool]]()
    with listing.find(cluster, wanted, progress) as found:
        if not all(each.is_before_archive for each in found.unread):
            losses |= {(oid, False) for oid in names}
        for change in found.changes:
            if change.kind not in _LOSSES or change.undone or change.commit.lsn < scope.commits.first.lsn:
                continue
            if change.kind is Kind.DROPPED and change.oid in intact:
                continue
            if change.oid not in roots:
                if change.table:  # a partition that is gone
                    losses |= {(oid, False) for oid in names}
            elif (root := roots[change.oid]) not in scope.tables or change.commit.lsn > scope.commits.last.lsn:
                losses.add((root, change.kind is Kind.TRUNCATED and scope.live_oid(change.oid or 0) == root))
    return Losses(losses, until)
