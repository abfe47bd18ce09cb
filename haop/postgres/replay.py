"""Removes what delays or blocks replay on a standby, because a promotion waits for it."""

from collections.abc import Mapping
from contextlib import suppress

from psycopg import errors, sql

from haop.postgres.connection import BoundedConnection
from haop.postgres.queries import query
from haop.system.clock import SYSTEM_CLOCK, Clock

# Prefix of the setting that keeps the previous value in postgresql.auto.conf until `put_back`; "" means no value.
_BACKUP_PREFIX = "haop.before_"
# The query of a page blocks replay for less than this and may finish.
_GRACE_SECONDS = 0.05
_OVERRIDDEN = ("recovery_min_apply_delay", "restore_command")
_AUTO_CONF = """
SELECT name, setting FROM pg_file_settings
WHERE sourcefile = current_setting('data_directory') || '/postgresql.auto.conf' ORDER BY seqno
"""


def release(connection: BoundedConnection, clock: Clock = SYSTEM_CLOCK) -> int:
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


def wake(connection: BoundedConnection) -> None:
    """End the pause between two attempts to get WAL; a reload does that.

    A standby that is promoted while it tries to stream makes one more (xlogrecovery.c, "WaitForWALToBecomeAvailable").
    """
    connection.execute(
        "SELECT pg_reload_conf() FROM pg_stat_get_activity(NULL) WHERE wait_event = 'RecoveryRetrieveRetryInterval'"
    )


def _blocking(connection: BoundedConnection) -> set[int]:
    return {pid for (pid,) in connection.execute(query("holding_replay"))}


def is_delayed(connection: BoundedConnection) -> bool:
    """Whether a standby delays its replay on purpose (recovery_min_apply_delay)."""
    delay = connection.execute("SELECT setting <> '0' FROM pg_settings WHERE name = 'recovery_min_apply_delay'")
    row = delay.fetchone()
    return bool(row and row[0])


def override(connection: BoundedConnection, name: str, value: str) -> None:
    """Change a setting during a promotion. The previous value in postgresql.auto.conf is kept for `put_back`."""
    assert name in _OVERRIDDEN
    found = _auto_conf(connection)
    if _BACKUP_PREFIX + name not in found:
        _alter(connection, _BACKUP_PREFIX + name, found.get(name, ""))
    _alter(connection, name, value)
    connection.execute("SELECT pg_reload_conf()")


def put_back(connection: BoundedConnection) -> None:
    """Undo every `override`, including those of a haop that was killed."""
    found = _auto_conf(connection)
    kept = {name: before for name in _OVERRIDDEN if (before := found.get(_BACKUP_PREFIX + name)) is not None}
    for name, before in kept.items():
        _alter(connection, name, before or None)
        _alter(connection, _BACKUP_PREFIX + name, None)
    if kept:
        connection.execute("SELECT pg_reload_conf()")


def _auto_conf(connection: BoundedConnection) -> Mapping[str, str]:
    return dict(connection.execute(_AUTO_CONF).fetchall())


def _alter(connection: BoundedConnection, name: str, value: str | None) -> None:
    """`ALTER SYSTEM SET`, or RESET for None. A name with a prefix must first be set in the session."""
    setting = sql.SQL(".").join(map(sql.Identifier, name.split(".")))
    if name.startswith(_BACKUP_PREFIX):
        connection.execute(sql.SQL("SET {} = ''").format(setting))
    change = sql.SQL("RESET {}") if value is None else sql.SQL("SET {} = {}")
    connection.execute(sql.SQL("ALTER SYSTEM ") + change.format(setting, sql.Literal(value)))
