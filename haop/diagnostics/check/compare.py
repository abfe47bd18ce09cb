"""Reads the tables of one database on all nodes at the same WAL position, to compare them.

Nodes cannot share a snapshot. So a SHARE lock on the primary blocks writers of the table until every standby has
replayed their last changes and every node has opened a snapshot. Then the lock is released, and the reading starts.
Small tables are locked and read in groups. If a group fails, it is split in halves.

The owner of a table could make its reader run the owner's functions. So the reader is not a superuser, and reads only
tables that it has checked under a lock; with COPY, if planning a query would call such functions.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import contextmanager, suppress
from datetime import timedelta
from hashlib import blake2b
from typing import Self

import psycopg
from psycopg import sql
from psycopg.pq import TransactionStatus
from psycopg.rows import class_row

from haop.clients.postgres import replication
from haop.clients.postgres.connection import (
    ANSWER_SECONDS,
    BoundedConnection,
    Login,
    error_summary,
    open_connection,
    query,
)
from haop.diagnostics.check.results import Answer, Contents, NotRead, Reading, TableName, Unreadable
from haop.errors import ConnectionFailed, DeadlineExceeded
from haop.model.lsn import Lsn
from haop.model.service import Endpoint
from haop.system.clock import SYSTEM_CLOCK, Clock
from haop.system.waiting import wait_until

# All sessions of a server share one lock table; and the more tables are locked together, the longer writers wait.
_MAX_GROUP = 100
_GROUP_BYTES = 64 * 2**20

# Enough for a table of hundreds of gigabytes; a server that stops responding also blocks the check this long.
READ_SECONDS = 3600.0
_LIST_SECONDS = 300.0  # the server looks at the files of each table
# Writers wait while the lock is requested (locking.sql) and held: together less than a second.
_REPLAY_SECONDS = 0.5
# A standby that is late for this many tables in a row is not waited for any more.
_MAX_LATE = 5
# Pauses before each pass over the tables that could not be read yet.
_PAUSES = (0.0, 0.1, 0.3, 0.6, 1.0)
# If another session waits longer than this for the table, the check stops reading it: migrations go first.
_MAX_BLOCKING_SECONDS = 1.0

_GONE = {"42P01", "3F000"}  # undefined_table, invalid_schema_name
_DAMAGED = {"XX001", "XX002", "58P01", "58030"}  # data_corrupted, index_corrupted, undefined_file, io_error
_INTERNAL_ERROR = "XX000"
_REASONS = {
    "55P03": "lock timeout: another session is using the table",
    "40001": "the query was cancelled because it blocked replay",
    "42704": "this minor version has CVE-2024-7348 (a view can replace the table that is read): update PostgreSQL",
    "57014": "the query was cancelled because another session was waiting for the table",
}


class _Changed(Exception):
    """The definition of a table has changed since it was listed."""


def list_tables(connection: BoundedConnection, only: Sequence[TableName] | None = None) -> tuple[TableName, ...]:
    """The tables that contain rows themselves; `only` limits the list. Raises the driver's errors."""
    named = None if only is None else [table.quoted for table in only]
    with connection.cursor(row_factory=class_row(TableName)) as cursor:
        return tuple(cursor.execute(query("diagnostics/check/tables"), {"only": named}))


def read(connection: BoundedConnection, group: Sequence[TableName], *, contents: bool) -> tuple[Contents, ...]:
    """The number of rows and a checksum, independent of their order, for each table. Raises the driver's errors."""
    if group[0].calls_user_functions:
        return (read_with_copy(connection, group[0], contents=contents),)
    return tuple(
        Contents(*row) for _, *row in sorted(connection.execute(checksum_sql(group, contents=contents)).fetchall())
    )


def checksum_sql(group: Sequence[TableName], *, contents: bool) -> sql.Composed:
    """The query for each table's index in the group, number of rows, checksum and number of TOAST chunks."""
    checksum = 'coalesce(sum(hashtextextended(ROW(t.*)::text COLLATE "C", 0)::numeric), 0)::text'
    return sql.SQL(" UNION ALL ").join(
        sql.SQL("SELECT {}, count(*), {}, {} FROM ONLY {} AS t").format(
            sql.Literal(number), sql.SQL(checksum if contents else "NULL"), _chunks_sql(table), _identifier(table)
        )
        for number, table in enumerate(group)
    )


class _ReplayLate(Exception):
    """A standby did not replay a position while the lock was held."""

    def __init__(self, node: str, lsn: Lsn) -> None:
        super().__init__(f"{node} did not replay {lsn} while the table was locked")
        self.node, self.lsn = node, lsn


class TableComparison:
    """Reads the tables of one database on all nodes, over one connection per node, and one more for locks.

    Args:
        endpoints: the nodes that answer, including the primary.
        primary: the name of the primary.
        reader: the role that reads, and the database.
        admin: the superuser that locks the tables.
        contents: whether to compute checksums of the contents; else only rows are counted.
        patience: seconds to wait, without a lock, for a standby that is behind and does not advance.
        clock: the source of time.
    """

    def __init__(
        self,
        endpoints: Mapping[str, Endpoint],
        primary: str,
        reader: Login,
        admin: Login,
        *,
        contents: bool,
        patience: float,
        clock: Clock = SYSTEM_CLOCK,
    ) -> None:
        self._endpoints, self._primary, self._reader, self._admin = endpoints, primary, reader, admin
        self._contents, self._patience, self._clock = contents, patience, clock
        self._links: dict[str, BoundedConnection] = {}
        self._locker: BoundedConnection | None = None
        self._lost: dict[str, str] = {}  # nodes that stopped answering or replaying, and why
        self.disconnected: set[str] = set()  # nodes that ended the connection while they read a table
        self._late = 0  # attempts in a row with a late standby
        self._pool = ThreadPoolExecutor(max_workers=len(endpoints), thread_name_prefix="compare")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: object, *_: object) -> None:
        links = [*self._links.values(), *filter(None, (self._locker,))]
        if kind:  # after an interrupt, do not wait for running queries
            for link in links:
                link.interrupt()
        self._pool.shutdown(cancel_futures=True)
        for link in links:
            link.close()

    def tables(self) -> tuple[TableName, ...]:
        """The tables of the primary.

        Raises:
            ConnectionFailed: the primary refuses the connection to this database.
        """
        try:
            link = self._link(self._primary)
            link.answer_seconds = _LIST_SECONDS
            tables = list_tables(link)
        except psycopg.Error as error:
            raise ConnectionFailed(_describe(error)) from error
        link.answer_seconds = ANSWER_SECONDS
        return tables

    def readings(self, wanted: Sequence[TableName], report: Callable[[str], None]) -> tuple[Reading, ...]:
        """The contents of each table on every node. Tables that could not be read are tried again after the others."""
        done = self._unread([table for table in wanted if table.unlogged], "unlogged")
        closed = [table for table in wanted if table.materialized and table.calls_user_functions]
        done |= self._unread(closed, "its index calls user-defined functions, which haop does not run")
        pending = [table for table in wanted if table not in done]
        for pause in _PAUSES:
            if not pending:
                break
            self._clock.sleep(pause)
            position = 0
            for group in _groups(pending):
                report(f"{position + 1} of {len(pending)}: {group[0].quoted}")
                position += len(group)
                for table in group:
                    done.pop(table, None)
                done |= self._read(group)
            pending = [table for table in pending if table in done and self._can_retry(done[table])]
        return tuple(done[table].settled() for table in wanted if table in done)

    def _can_retry(self, reading: Reading) -> bool:
        lacking = {node for node, answer in reading.answers.items() if isinstance(answer, NotRead)}
        return bool(lacking - self._lost.keys()) and self._primary not in self._lost

    def _read(self, group: Sequence[TableName]) -> dict[TableName, Reading]:
        """Try once to read a group; tables that have been dropped meanwhile are left out."""
        for node in self._endpoints.keys() - self._lost.keys():
            with suppress(psycopg.Error):  # the node is then in _lost; connect before anything is locked
                self._link(node)
                self._rollback(node)
        if self._primary in self._lost:
            return self._unread(group, self._lost[self._primary])
        try:
            with self._locked(group):
                lsn, answers = self._read_locked(group)
        except _ReplayLate as late:
            self._await_without_lock(late)
            return self._unread(group, str(late))
        except (psycopg.Error, _Changed) as error:
            return self._read_in_halves(group) if len(group) > 1 else self._refused(group, error)
        if len(group) > 1 and not all(isinstance(answer, Contents) for each in answers.values() for answer in each):
            return self._read_in_halves(group)
        return {
            table: self._reading(table, lsn, {node: each[index] for node, each in answers.items()})
            for index, table in enumerate(group)
        }

    def _refused(self, group: Sequence[TableName], error: psycopg.Error | _Changed) -> dict[TableName, Reading]:
        if isinstance(error, psycopg.Error):
            if error.sqlstate not in _GONE:
                return self._unread(group, classify(error, primary=True).reason)
            if not _exists(self._link(self._primary), group[0]):
                return {}
        return self._unread(group, "it was changed during the check")

    def _read_in_halves(self, group: Sequence[TableName]) -> dict[TableName, Reading]:
        half = len(group) // 2
        return self._read(group[:half]) | self._read(group[half:])

    def _reading(self, table: TableName, lsn: Lsn, answers: dict[str, Answer]) -> Reading:
        return Reading(database=self._reader.database, table=table, lsn=lsn, answers=self._lost_answers() | answers)

    @contextmanager
    def _locked(self, group: Sequence[TableName]) -> Iterator[None]:
        """Block writes and schema changes of these tables, and verify that their definitions are unchanged."""
        if self._locker is None or self._locker.closed:
            self._locker = self._connect(self._primary, self._admin, "diagnostics/check/locking")
        try:
            self._locker.execute(_schema_lock_sql(group))
            _require_unchanged(group, list_tables(self._locker, group))
            self._locker.execute(_write_lock_sql(group, has_standbys=bool(self._standbys())))
            yield
            self._locker.execute("ROLLBACK")
        except BaseException:
            with suppress(psycopg.Error):
                self._locker.execute("ROLLBACK")
            raise

    def _read_locked(self, group: Sequence[TableName]) -> tuple[Lsn, dict[str, tuple[Answer, ...]]]:
        """A WAL position, and each node's contents of the tables at that position or why they were not read.

        Writers continue as soon as every node has opened a snapshot.
        """
        assert self._locker
        lsn = replication.write_token(self._link(self._primary), "haop check")
        self._await_replay(lsn)
        self._late = 0
        openings = {node: self._pool.submit(self._open, node, group) for node in (self._primary, *self._standbys())}
        wait(openings.values())
        opened = {node: future.result() for node, future in openings.items()}
        # Fails if the server has already released the lock: the snapshots could then differ.
        self._locker.execute("ROLLBACK TO written; SET LOCAL idle_in_transaction_session_timeout = '60s'")
        answers: dict[str, tuple[Answer, ...]] = {
            node: (answer,) * len(group) for node, answer in opened.items() if answer is not None
        }
        readable = [node for node in opened if node not in answers]
        reads = {node: self._pool.submit(self._contents_of, node, group) for node in readable}
        while wait(reads.values(), timeout=_MAX_BLOCKING_SECONDS).not_done:
            if self._blocks_others():
                for node in readable:
                    self._links[node].interrupt()
        return lsn, answers | {node: future.result() for node, future in reads.items()}

    def _blocks_others(self) -> bool:
        """Whether another session waits for one of our locks on the primary; True if that is unknown."""
        assert self._locker
        own = [self._locker.info.backend_pid, self._links[self._primary].info.backend_pid]
        waiting = "SELECT FROM pg_locks WHERE clock_timestamp() - waitstart > %s AND pg_blocking_pids(pid) && %s::int[]"
        try:
            return self._locker.execute(waiting, [timedelta(seconds=_MAX_BLOCKING_SECONDS), own]).rowcount > 0
        except psycopg.Error:
            return True

    def _await_replay(self, lsn: Lsn) -> None:
        end = self._clock.monotonic() + _REPLAY_SECONDS
        for node in self._standbys():
            if (left := end - self._clock.monotonic()) < 0 or not self._replays(node, lsn, left, locked=True):
                raise _ReplayLate(node, lsn)

    def _await_without_lock(self, late: _ReplayLate) -> None:
        self._late += 1
        if late.node not in self._lost and not self._replays(late.node, late.lsn, self._patience, locked=False):
            self._lost[late.node] = f"it did not replay {late.lsn} within {self._patience:g} s"
        elif self._late >= _MAX_LATE:
            self._lost[late.node] = f"its replay stays more than {_REPLAY_SECONDS:g} s behind"
            self._late = 0

    def _replays(self, node: str, lsn: Lsn, seconds: float, *, locked: bool) -> bool:
        """Whether a standby replays a position in time; True also if the connection fails, which puts it in _lost."""
        try:
            link = self._link(node)
            wait_until(
                lambda: replication.has_replayed(link, lsn),
                deadline=seconds,
                pause=0.001,
                waiting_for=f"{node} to replay {lsn}",
                progress=None if locked else lambda: replication.replay_progress(link, node),  # writers wait for a lock
                clock=self._clock,
            )
        except DeadlineExceeded:
            return False
        except psycopg.Error as error:
            self._lost[node] = error_summary(error)
        return True

    def _open(self, node: str, group: Sequence[TableName]) -> Answer | None:
        """Open a snapshot, and lock the tables against TRUNCATE and rewrites until they are read."""
        try:
            self._link(node).execute(_snapshot_sql(group))
        except psycopg.Error as error:
            if error.sqlstate in _GONE and node == self._primary:
                raise
            return classify(error, primary=node == self._primary)
        return None

    def _contents_of(self, node: str, group: Sequence[TableName]) -> tuple[Answer, ...]:
        link = self._links[node]  # a new connection would have no snapshot
        link.answer_seconds = READ_SECONDS
        try:
            return read(link, group, contents=self._contents)
        except psycopg.Error as error:
            if link.closed:
                self.disconnected.add(node)
            return (classify(error, primary=node == self._primary),) * len(group)
        finally:
            link.answer_seconds = ANSWER_SECONDS
            self._rollback(node)

    def _rollback(self, node: str) -> None:
        """End the node's transaction, if one is open."""
        link = self._links[node]
        if not link.closed and link.info.transaction_status is not TransactionStatus.IDLE:
            with suppress(psycopg.Error):
                link.execute("ROLLBACK")

    def _link(self, node: str) -> BoundedConnection:
        """The node's connection; opened again if it was closed."""
        link = self._links.get(node)
        if link is None or link.closed:
            try:
                link = self._links[node] = self._connect(node, self._reader, "diagnostics/check/pinned")
            except psycopg.Error as error:
                self._lost[node] = f"{self._reader.user} cannot connect (haop up creates it): {_describe(error)}"
                raise
        return link

    def _connect(self, node: str, login: Login, settings: str) -> BoundedConnection:
        link = open_connection(self._endpoints[node], login, name="haop check")
        link.execute(query(settings))
        return link

    def _standbys(self) -> list[str]:
        return [node for node in self._endpoints if node != self._primary and node not in self._lost]

    def _lost_answers(self) -> dict[str, Answer]:
        return {node: NotRead(why) for node, why in self._lost.items()}

    def _unread(self, group: Sequence[TableName], why: str) -> dict[TableName, Reading]:
        answers = {**{node: NotRead(why) for node in self._endpoints}, **self._lost_answers()}
        return {table: Reading(database=self._reader.database, table=table, answers=answers) for table in group}


def classify(error: psycopg.Error, *, primary: bool) -> Unreadable | NotRead:
    """Classify an error. A table that is missing on a standby means damage; on the primary it was dropped."""
    if error.sqlstate in _DAMAGED or (error.sqlstate in _GONE and not primary):
        return Unreadable(_describe(error))
    return NotRead(_describe(error), is_internal_error=error.sqlstate == _INTERNAL_ERROR)


def _describe(error: psycopg.Error) -> str:
    """The reason in one line."""
    return _REASONS.get(error.sqlstate or "") or error_summary(error)


def _exists(connection: BoundedConnection, table: TableName) -> bool:
    """Whether the table exists, under any name. Raises the driver's errors."""
    return connection.execute("SELECT FROM pg_class WHERE oid = %s", [table.oid]).rowcount > 0


def _groups(wanted: Sequence[TableName]) -> Iterator[Sequence[TableName]]:
    """Split the tables into groups that are locked and read together: many small ones, or a single one."""
    group: list[TableName] = []
    size = 0
    for table in wanted:
        alone = table.materialized or table.calls_user_functions
        if group and (alone or len(group) == _MAX_GROUP or size + table.bytes >= _GROUP_BYTES):
            yield group
            group, size = [], 0
        group.append(table)
        size += _GROUP_BYTES if alone else table.bytes
    if group:
        yield group


def _schema_lock_sql(group: Sequence[TableName]) -> sql.Composed:
    """SQL that begins a transaction and blocks schema changes: refresh, new indexes, renamed schemas.

    Several tables are locked with NOWAIT, so that none stays locked while another is awaited. LOCK TABLE does not work
    on a materialized view; a COMMENT locks it, and is rolled back.
    """
    schemas = sql.SQL(", ").join(sql.Literal(schema) for schema in sorted({table.schema for table in group}))
    begin = sql.SQL("BEGIN; SELECT FROM pg_namespace WHERE nspname IN ({}) FOR SHARE; ").format(schemas)
    if group[0].materialized:
        return begin + sql.SQL("COMMENT ON MATERIALIZED VIEW {} IS NULL").format(_identifier(group[0]))
    return begin + sql.SQL("LOCK TABLE {} IN SHARE UPDATE EXCLUSIVE MODE{}").format(_table_list(group), _nowait(group))


def _require_unchanged(before: Sequence[TableName], now: Sequence[TableName]) -> None:
    """Raise `_Changed` unless all tables still exist with the same name and kind."""
    kinds = (
        {(table.oid, table.quoted, table.materialized, table.calls_user_functions, table.toast) for table in each}
        for each in (before, now)
    )
    if next(kinds) != next(kinds):
        raise _Changed


def _write_lock_sql(group: Sequence[TableName], *, has_standbys: bool) -> sql.Composed:
    """SQL that sets the savepoint `written`, and then blocks writers too, if several snapshots have to agree."""
    if group[0].materialized or not has_standbys:
        return sql.SQL("SAVEPOINT written").format()
    return sql.SQL("SAVEPOINT written; LOCK TABLE {} IN SHARE MODE{}").format(_table_list(group), _nowait(group))


def _snapshot_sql(group: Sequence[TableName]) -> sql.Composed:
    """SQL that opens a snapshot, and locks the tables against TRUNCATE and rewrites."""
    begin = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; {}"
    if group[0].materialized:
        return sql.SQL(begin).format(sql.SQL("SELECT FROM ONLY {} LIMIT 0").format(_identifier(group[0])))
    return sql.SQL(begin).format(sql.SQL("LOCK TABLE {} IN ACCESS SHARE MODE; SELECT").format(_table_list(group)))


def read_with_copy(connection: BoundedConnection, table: TableName, *, contents: bool) -> Contents:
    """Like `read`, but with COPY, which is not planned and calls no user's function. Skips generated columns."""
    rows = checksum = 0
    with connection.cursor().copy(sql.SQL("COPY {} TO STDOUT").format(_identifier(table))) as copy:
        for block in copy:
            lines = bytes(block).split(b"\n")[:-1]  # a line break in a value is escaped
            rows += len(lines)
            if contents:
                checksum += sum(int.from_bytes(blake2b(line, digest_size=8).digest()) for line in lines)
    return Contents(rows, str(checksum) if contents else None)


def _chunks_sql(table: TableName) -> sql.Composable:
    """Return the SQL expression that counts a table's TOAST chunks.

    Counting the rows of a table reads no page of its TOAST table.
    """
    if not table.toast:
        return sql.Literal(0)
    return sql.SQL("(SELECT count(*) FROM {})").format(sql.Identifier("pg_toast", table.toast))


def _nowait(group: Sequence[TableName]) -> sql.SQL:
    return sql.SQL(" NOWAIT" if len(group) > 1 else "")


def _table_list(group: Sequence[TableName]) -> sql.Composed:
    return sql.SQL(", ").join(sql.SQL("ONLY {}").format(_identifier(table)) for table in group)


def _identifier(table: TableName) -> sql.Identifier:
    return sql.Identifier(table.schema, table.name)
