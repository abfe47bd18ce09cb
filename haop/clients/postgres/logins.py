"""Closes a node to all clients but haop, whichever route they take, and opens it again.

A line in postgresql.auto.conf names a library that does not exist, so every login fails, also a superuser's. haop's
sessions override that setting, and WAL senders ignore it. A second line tells the endpoint and the pooler to keep their
clients waiting. The lines outlast a restart. They are not written by ALTER SYSTEM, which would replace the user's own
value, and needs a running server.
"""

from psycopg import sql

from haop.agent import maintenance
from haop.clients.postgres.connection import BoundedConnection
from haop.system.waiting import wait_until

_MARKER = "haop.logins_closed"  # templates/common/role.sh reads it
_REASON = "haop: ids are being skipped"  # A client reads it as the name of the library.
_FILE = "postgresql.auto.conf"
# It runs in the data directory, also in that of a stopped node.
CLOSE_SCRIPT = f"""
cp -p {_FILE} {_FILE}.closed &&
    printf "\\n%s = '{_REASON}'\\n" local_preload_libraries {_MARKER} >>{_FILE}.closed &&
    sync {_FILE}.closed && mv {_FILE}.closed {_FILE}
"""
# The lines become comments in place, which a full disk cannot prevent. The next ALTER SYSTEM drops them.
_OPEN = f"LC_ALL=C sed '/{_REASON}/s/^./#/' {_FILE} 1<>{_FILE} && sync {_FILE}"
# A session that is still logging in has a lock, but no row in pg_stat_activity.
_END_SESSIONS = """
SELECT pg_terminate_backend(pid)
FROM (SELECT pid FROM pg_stat_activity UNION SELECT pid FROM pg_locks) AS processes
LEFT JOIN pg_stat_activity USING (pid)
WHERE coalesce(backend_type, 'client backend') = 'client backend' AND datname IS DISTINCT FROM %s
    AND pid NOT IN (pg_backend_pid(), %s)
"""
_RELOAD_SECONDS = 5.0


def are_closed(connection: BoundedConnection) -> bool:
    return connection.execute("SELECT current_setting(%s, true)", [_MARKER]).fetchone() == (_REASON,)


def close(connection: BoundedConnection, *, spared: BoundedConnection) -> None:
    """Close a running node, and end its clients' sessions: those of a standby could write after its promotion."""
    _edit(connection, CLOSE_SCRIPT)
    wait_until(
        lambda: are_closed(connection), deadline=_RELOAD_SECONDS, pause=0.002, waiting_for="the node to refuse logins"
    )
    end_sessions(connection, spared=spared)


def end_sessions(connection: BoundedConnection, *, spared: BoundedConnection | None = None) -> None:
    """End the sessions of all clients that are not in haop's own database, except these two."""
    connection.execute(_END_SESSIONS, [maintenance.DATABASE, (spared or connection).info.backend_pid])


def reopen(connection: BoundedConnection) -> None:
    """Let clients log in again, if the node is closed."""

    def is_open() -> bool:
        if not are_closed(connection):
            return True
        _edit(connection, _OPEN)  # It is repeated, because an ALTER SYSTEM may write the lines back.
        return False

    wait_until(is_open, deadline=_RELOAD_SECONDS, pause=0.005, waiting_for="the node to accept logins")


def _edit(connection: BoundedConnection, script: str) -> None:
    connection.execute(sql.SQL("COPY (SELECT WHERE false) TO PROGRAM {}").format(script))
    connection.execute("SELECT pg_reload_conf()")
