"""The statements that change replication. Each needs an open connection of a superuser and is safe to repeat."""

import shlex
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import PurePosixPath

from psycopg import errors, sql
from psycopg.rows import dict_row

from haop.agent import commit_settings
from haop.clients.postgres.connection import BoundedConnection, query
from haop.clients.postgres.observe import parse_timeline_history
from haop.clients.postgres.settings import configuration_error
from haop.errors import DeadlineExceeded, HaopError
from haop.model.lsn import Lsn
from haop.model.server import Fork
from haop.model.settings import synchronous_standby_names
from haop.system.clock import SYSTEM_CLOCK, Clock
from haop.system.progress import Work
from haop.system.waiting import wait_until

# The content of a placeholder history file, for a timeline of another node: a comment.
_PLACEHOLDER = "# of another node"

# Prefix of the setting in postgresql.auto.conf that keeps the old value until `restore_overrides`; "" means no value.
_BACKUP_PREFIX = "haop.before_"
# A web request's query blocks replay for less than this, and may finish.
_GRACE_SECONDS = 0.05
_SUMMARIZER_SECONDS = 0.25
_RELOAD_SECONDS = 5.0
_OVERRIDDEN = (
    "recovery_min_apply_delay", "restore_command", "summarize_wal",
    "hot_standby_feedback", "sync_replication_slots", "wal_retrieve_retry_interval",  # by templates/node/follower.sh
)  # fmt: skip
_AUTO_CONF = """
SELECT name, setting FROM pg_file_settings
WHERE sourcefile = current_setting('data_directory') || '/postgresql.auto.conf' ORDER BY seqno
"""
_ALSO_CONFIGURED = """
SELECT altered.name FROM pg_file_settings AS altered
WHERE sourcefile LIKE '%%/postgresql.auto.conf' AND lower(name) = ANY(%s) AND setting = (
    SELECT setting FROM pg_file_settings
    WHERE lower(name) = lower(altered.name) AND sourcefile <> altered.sourcefile ORDER BY seqno DESC LIMIT 1)
"""


def promote(connection: BoundedConnection) -> None:
    """Ask a standby to end recovery; returns at once.

    `pg_promote(wait => true)` checks only every 100 ms (xlogfuncs.c, "WAITS_PER_SECOND"); the caller can poll faster.
    """
    connection.execute("SELECT pg_promote(wait => false)")


def in_recovery(connection: BoundedConnection) -> bool:
    """Return whether the server is still a standby."""
    row = connection.execute("SELECT pg_is_in_recovery()").fetchone()
    return bool(row and row[0])


def ensure_slots(connection: BoundedConnection, names: Collection[str]) -> None:
    """Create the missing physical slots; each retains WAL from now on.

    A standby that starts at the same moment may create its own slot.
    """
    for name in names:
        with suppress(errors.DuplicateObject):
            connection.execute(
                "SELECT pg_create_physical_replication_slot(%(name)s, immediately_reserve => true) "
                "WHERE NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = %(name)s)",
                {"name": name},
            )


def drop_slots(connection: BoundedConnection, names: Collection[str]) -> None:
    """Drop these slots if they exist and are inactive: unused slots on a standby would retain WAL for ever."""
    connection.execute(
        "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = ANY(%s) AND NOT active",
        [list(names)],
    )


def drop_slot(connection: BoundedConnection, name: str) -> bool:
    """Drop a slot unless it is active; returns whether the slot is gone."""
    drop_slots(connection, [name])
    found = connection.execute("SELECT FROM pg_replication_slots WHERE slot_name = %s", [name])
    return found.fetchone() is None


def set_synchronous(connection: BoundedConnection, names: Collection[str]) -> None:
    """Make commits wait for any one of these standbys; with the archive, for all of these; with no names, for none."""
    wanted = synchronous_standby_names(names)
    current = connection.execute("SHOW synchronous_standby_names").fetchone()
    if current and current[0] == wanted:
        return
    _set(connection, synchronous_standby_names=wanted)


def repoint_standby(connection: BoundedConnection, upstream: str, slot: str) -> None:
    """Point a running standby at another primary; PostgreSQL 13 and newer do it without a restart."""
    _set(connection, primary_conninfo=upstream, primary_slot_name=slot)


def _set(connection: BoundedConnection, **settings: str) -> None:
    for name, value in settings.items():
        statement = sql.SQL("ALTER SYSTEM SET {} = {}").format(sql.Identifier(name), sql.Literal(value))
        connection.execute(statement)
    connection.execute("SELECT pg_reload_conf()")


def reset_replication_settings(connection: BoundedConnection) -> None:
    """Reset the replication settings that another engine left in `postgresql.auto.conf`."""
    names = ("primary_conninfo", "primary_slot_name", "synchronous_standby_names", "restore_command")
    found = connection.execute(
        "SELECT name FROM pg_file_settings WHERE sourcefile LIKE '%%postgresql.auto.conf' AND name = ANY(%s)",
        [[*names]],
    ).fetchall()
    for (name,) in found:
        connection.execute(sql.SQL("ALTER SYSTEM RESET {}").format(sql.Identifier(name)))
    if found:
        connection.execute("SELECT pg_reload_conf()")


def primary_conninfo(connection: BoundedConnection) -> str:
    """Return a standby's `primary_conninfo`; the password is in the file that it names."""
    row = connection.execute("SHOW primary_conninfo").fetchone()
    return str(row[0]) if row else ""


def base_backup_progress(connection: BoundedConnection, node: str) -> tuple[int, int] | None:
    """Return the progress of a node's base backup: bytes streamed and estimated total; None if there is no backup."""
    row = connection.execute(query("base_backup"), [node]).fetchone()
    return (int(row[0]), int(row[1])) if row else None


def base_backup_awaits_checkpoint(connection: BoundedConnection) -> bool:
    """Return whether a base backup has not begun yet, because the server writes its checkpoint."""
    statement = "SELECT FROM pg_stat_progress_basebackup WHERE phase = 'waiting for checkpoint to finish'"
    return connection.execute(statement).rowcount > 0


def why_commits_did_not_wait(connection: BoundedConnection) -> str | None:
    """Name the settings of the server, a role or a database with which commits wait for no standby; None if none."""
    return commit_settings.reason([holder for (holder,) in connection.execute(commit_settings.QUERY.encode())])


def write_token(connection: BoundedConnection, token: str) -> Lsn:
    """Write a token to the WAL, wait until it is flushed, and return a position after it.

    A logical decoding message is a WAL record that changes no table and that every standby replays. From then on
    the session's commits wait for no standby: the synchronous standbys may be down.
    """
    connection.execute("SET synchronous_commit = local")
    connection.execute("SELECT pg_logical_emit_message(true, 'haop', %s)", [token])
    return flush_lsn(connection)


def create_restore_point(connection: BoundedConnection, name: str) -> Lsn:
    """Create a restore point; returns the position after it. Another record follows, at which a recovery can stop."""
    row = connection.execute("SELECT pg_create_restore_point(%s)::text", [name]).fetchone()
    assert row
    write_token(connection, name)
    return Lsn.parse(row[0])


def flush_lsn(connection: BoundedConnection) -> Lsn:
    """Return the flush position of a primary; it is after everything that this connection has committed."""
    row = connection.execute("SELECT pg_current_wal_flush_lsn()::text").fetchone()
    assert row is not None
    return Lsn.parse(row[0])


def has_replayed(connection: BoundedConnection, lsn: Lsn) -> bool:
    """Return whether a standby has replayed everything up to that position."""
    row = connection.execute("SELECT pg_last_wal_replay_lsn() >= %s::pg_lsn", [str(lsn)]).fetchone()
    return bool(row and row[0])


def replay_progress(connection: BoundedConnection, name: str) -> list[Work]:
    """Return how far a standby has replayed: the progress of a wait for a fixed position."""
    with suppress(errors.Error):  # the wait's own probe reports it
        row = connection.execute("SELECT pg_last_wal_replay_lsn()::text").fetchone()
        if row and row[0]:
            return [Work(f"replay of {name}", Lsn.parse(row[0]).position, f"at {row[0]}")]
    return []


@contextmanager
def restoring_from(connection: BoundedConnection, folder: PurePosixPath) -> Iterator[None]:
    """Make a standby restore WAL segments and history files from a folder that its server can read.

    Within this block the standby has no upstream: replay would wait while the WAL receiver tries to reach a node that
    is down. A replay delay and the WAL summarizer are switched off. These and `restore_command` stay changed until
    `restore_overrides`.

    Raises:
        HaopError: the folder's name cannot be written in a setting, or the server does not load it.
    """
    if not str(folder).isprintable():
        hint = "rename the project's folder"
        raise HaopError(f"restore_command cannot contain this folder's name: {folder!s:.200}", hint=hint)
    # %f and %p are PostgreSQL's placeholders. For a missing file, neither the shell nor the server logs an error. The
    # archive's last segment is called partial. At the end of the WAL the server asks for the last segment again, and
    # would flush each copy; without one it reads its own.
    restore = 'cmp -s "$file" pg_wal/%f && exit 1; exec cp "$file" %p'
    path = shlex.quote(f"{folder}/").replace("%", "%%")
    conninfo = primary_conninfo(connection)
    _stop_summarizer(connection)
    command = f'for file in {path}%f {path}%f.partial; do test -f "$file" || continue; {restore}; done; exit 1'
    override_setting(connection, "restore_command", command)
    if is_delayed(connection):
        override_setting(connection, "recovery_min_apply_delay", "0")
    _set(connection, primary_conninfo="")
    try:
        _await_loaded(connection, "restore_command", command)
        yield
    finally:
        _set(connection, primary_conninfo=conninfo)


def _await_loaded(connection: BoundedConnection, name: str, value: str) -> None:
    """Wait until a setting has this value after a reload.

    `pg_reload_conf` only sends a signal. A server that cannot read one of its files keeps all its settings.
    """

    def is_loaded() -> bool:
        return connection.execute("SELECT current_setting(%s)", [name]).fetchone() == (value,)

    try:
        wait_until(is_loaded, deadline=_RELOAD_SECONDS, pause=0.002, waiting_for="the standby to reload its settings")
    except DeadlineExceeded as error:
        if why := configuration_error(connection):
            raise HaopError(f"the standby rejects its settings: {why}", hint="haop doctor") from error
        raise


def _stop_summarizer(connection: BoundedConnection) -> None:
    """Stop the WAL summarizer, if there is one. When it starts again, it continues after its last summary.

    It keeps reading its open segment after a restored one has replaced the file, fails there, and sleeps for 10 s, deaf
    to signals (walsummarizer.c). A shutdown waits for it, and from PostgreSQL 19 on a promotion does, too.
    """

    def is_stopped() -> bool:
        statement = "SELECT FROM pg_stat_get_activity(NULL) WHERE backend_type = 'walsummarizer'"
        return connection.execute(statement).fetchone() is None

    if is_stopped():
        return
    override_setting(connection, "summarize_wal", "off")
    with suppress(DeadlineExceeded):  # a busy one ends at its next record
        wait_until(is_stopped, deadline=_SUMMARIZER_SECONDS, pause=0.002, waiting_for="the WAL summarizer to stop")


@contextmanager
def above_timeline(connection: BoundedConnection, highest: int) -> Iterator[None]:
    """Make a standby that is promoted within this block choose a timeline number above `highest`.

    When the standby looks for the history file of a number that it does not have, it gets a placeholder. So it neither
    follows that timeline nor takes its number. At the end, all settings changed for the promotion are restored. If the
    promotion fails, the node script removes the placeholders: a standby cannot start with them.
    """
    own = standby_position(connection).timeline
    if highest > own:
        row = connection.execute("SHOW restore_command").fetchone()
        before = str(row[0]) if row and row[0] else "false"
        others = "|".join(f"{timeline:08X}.history" for timeline in range(own + 1, highest + 1))
        # On a full disk the file stays empty, which serves as well. A failure would tell the server to take the number.
        placeholder = f'test ! -f "pg_wal/%f" && {{ echo "{_PLACEHOLDER}" >"%p" || test -e "%p"; }}'
        override_setting(connection, "restore_command", f"case %f in {others}) {placeholder} ;; *) {before} ;; esac")
    try:
        yield
    finally:
        if highest > own:
            with suppress(errors.Error):  # the next cleanup or the node script does it then
                restore_overrides(connection)


def fill_histories(connection: BoundedConnection) -> None:
    """Create the missing history files below a primary's timeline; does nothing on a standby.

    Its standbys request all of them, and cannot stream if one is missing (walreceiver.c,
    "WalRcvFetchTimeLineHistoryFiles").
    """
    for (path,) in connection.execute(query("histories_missing")).fetchall():
        copy = sql.SQL("COPY (SELECT {}) TO {}").format(sql.Literal(_PLACEHOLDER), sql.Literal(path))
        connection.execute(copy)


@dataclass(frozen=True, slots=True, kw_only=True)
class StandbyPosition:
    """The position of a standby, and the format of its WAL."""

    timeline: int
    received: Lsn  # flushed to disk; never below `has_replayed`
    replayed: Lsn
    receiving: bool
    segment: int  # bytes
    page: int
    system: int  # the system identifier, unsigned
    forks: tuple[Fork, ...]  # the end of each earlier timeline


def standby_position(connection: BoundedConnection) -> StandbyPosition:
    """Ask a standby for its position."""
    with connection.cursor(row_factory=dict_row) as cursor:
        row = cursor.execute(query("advance")).fetchone()
    assert row is not None
    return StandbyPosition(
        received=Lsn.parse(row.pop("received")),
        replayed=Lsn.parse(row.pop("replayed")),
        system=row.pop("system") % 2**64,
        forks=parse_timeline_history(row.pop("history") or ""),
        **row,
    )


def has_received(connection: BoundedConnection, lsn: Lsn) -> bool:
    """Return whether a standby has flushed the record that begins at that position."""
    # Since it was started it may have received nothing.
    statement = "SELECT greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn()) > %s::pg_lsn"
    row = connection.execute(statement, [str(lsn)]).fetchone()
    return bool(row and row[0])


def has_sent(connection: BoundedConnection, slot: str, lsn: Lsn) -> bool:
    """Return whether the consumer of a slot on the primary has reported that it has written the WAL up to `lsn`.

    A consumer that advances its slot itself, and does not stream through it, has the slot's name.
    """
    statement = (
        "SELECT min(write_lsn) >= %s::pg_lsn FROM pg_stat_replication"
        " LEFT JOIN pg_replication_slots ON active_pid = pid WHERE coalesce(slot_name, application_name) = %s"
    )
    row = connection.execute(statement, [str(lsn), slot]).fetchone()
    return bool(row and row[0])


def sync_names_in_effect(connection: BoundedConnection) -> tuple[bool, Lsn]:
    """Return whether `synchronous_standby_names` is already in effect; and the primary's flush position."""
    row = connection.execute(query("settled")).fetchone()
    assert row is not None
    return bool(row[0]), Lsn.parse(row[1])


def total_database_bytes(connection: BoundedConnection) -> int:
    """Return the size of all databases."""
    row = connection.execute("SELECT sum(pg_database_size(oid))::bigint FROM pg_database").fetchone()
    assert row
    return int(row[0])


def unblock_replay(connection: BoundedConnection, clock: Clock = SYSTEM_CLOCK) -> int:
    """Resume paused replay, and terminate the sessions that block it; returns their number.

    New sessions may block replay later, so call this repeatedly while you wait. It does nothing on a primary.
    """
    with suppress(errors.ObjectNotInPrerequisiteState):  # recovery has just ended
        connection.execute(
            "SELECT pg_wal_replay_resume() "
            "WHERE pg_is_in_recovery() AND pg_get_wal_replay_pause_state() <> 'not paused'"
        )
    blocking = _blocking(connection)
    if blocking:
        clock.sleep(_GRACE_SECONDS)
        blocking &= _blocking(connection)
    # Not in the same statement: the server could terminate sessions before it has found all of them.
    for pid in blocking:
        connection.execute("SELECT pg_terminate_backend(%s)", [pid])
    return len(blocking)


def retry_wal_retrieval(connection: BoundedConnection) -> None:
    """Interrupt `wal_retrieve_retry_interval` with a reload.

    A standby that is promoted while it tries to stream retries once (xlogrecovery.c, "WaitForWALToBecomeAvailable").
    """
    connection.execute(
        "SELECT pg_reload_conf() FROM pg_stat_get_activity(NULL) WHERE wait_event = 'RecoveryRetrieveRetryInterval'"
    )


def _blocking(connection: BoundedConnection) -> set[int]:
    return {pid for (pid,) in connection.execute(query("holding_replay"))}


def is_delayed(connection: BoundedConnection) -> bool:
    """Return whether a standby delays its replay on purpose (recovery_min_apply_delay)."""
    delay = connection.execute("SELECT setting <> '0' FROM pg_settings WHERE name = 'recovery_min_apply_delay'")
    row = delay.fetchone()
    return bool(row and row[0])


def override_setting(connection: BoundedConnection, name: str, value: str) -> None:
    """Change a setting during a promotion. Its old value in postgresql.auto.conf is kept for `restore_overrides`."""
    assert name in _OVERRIDDEN
    found = _auto_conf(connection)
    if _BACKUP_PREFIX + name not in found:
        _alter(connection, _BACKUP_PREFIX + name, found.get(name, ""))
    _alter(connection, name, value)
    connection.execute("SELECT pg_reload_conf()")


def without_own_overrides(names: Sequence[str]) -> list[str]:
    """Return the setting names of `postgresql.auto.conf` without a promotion's temporary overrides and backups.

    >>> without_own_overrides(["haop.before_summarize_wal", "summarize_wal", "work_mem"])
    ['work_mem']
    """
    return [name for name in names if _BACKUP_PREFIX + name.removeprefix(_BACKUP_PREFIX) not in names]


def restore_overrides(connection: BoundedConnection) -> None:
    """Undo every `override_setting`, including those of a haop that was killed."""
    found = _auto_conf(connection)
    kept = {name: before for name in _OVERRIDDEN if (before := found.get(_BACKUP_PREFIX + name)) is not None}
    for name, before in kept.items():
        _alter(connection, name, before or None)
        _alter(connection, _BACKUP_PREFIX + name, None)
    if kept:
        connection.execute("SELECT pg_reload_conf()")


def reset_configured(connection: BoundedConnection, names: Sequence[str]) -> None:
    """Reset these settings of ALTER SYSTEM if the server's other files have them, so that no value changes."""
    for (name,) in connection.execute(_ALSO_CONFIGURED, [[*names]]).fetchall():
        _alter(connection, name, None)
    connection.execute("SELECT pg_reload_conf()")


def _auto_conf(connection: BoundedConnection) -> Mapping[str, str]:
    return dict(connection.execute(_AUTO_CONF).fetchall())


def _alter(connection: BoundedConnection, name: str, value: str | None) -> None:
    """Run `ALTER SYSTEM SET`, or RESET for None. A name with a prefix must first be set in the session."""
    setting = sql.SQL(".").join(map(sql.Identifier, name.split(".")))
    if name.startswith(_BACKUP_PREFIX):
        connection.execute(sql.SQL("SET {} = ''").format(setting))
    change = sql.SQL("RESET {}") if value is None else sql.SQL("SET {} = {}")
    connection.execute(sql.SQL("ALTER SYSTEM ") + change.format(setting, sql.Literal(value)))
