"""What a drill breaks through a server's own port. haop's superuser does this, with constant commands."""

from contextlib import ExitStack, suppress

from psycopg import sql

from haop.errors import ConnectionFailed
from haop.model.service import Endpoint
from haop.model.status import FULL
from haop.postgres.connection import Login, connected, opened
from haop.postgres.errors import Unanswered
from haop.postgres.queries import query


def kill_session(endpoint: Endpoint, admin: Login) -> None:
    """Kill a session of its own with SIGKILL. The server then ends all sessions, and recovers."""
    with suppress(ConnectionFailed), connected(endpoint, admin) as victim:
        _signal(endpoint, admin, f"kill -9 {victim.info.backend_pid}")


def end_server(endpoint: Endpoint, admin: Login) -> None:
    """End the server at once and without a checkpoint, from within: its runtime sees a crash."""
    _signal(endpoint, admin, "kill -QUIT $(head -n 1 postmaster.pid)")


def end_patroni(endpoint: Endpoint, admin: Login) -> None:
    """Kill the Patroni that runs the server, and so its container."""
    # The brackets keep this shell out of its own search.
    found = "grep -l '[/]patroni' /proc/[0-9]*/cmdline"
    _signal(endpoint, admin, f"kill -9 $({found} | cut -d/ -f3 | grep -vx 1)")


def _signal(endpoint: Endpoint, admin: Login, command: str) -> None:
    """Run a command as the server's user, in its data directory; the answer may be lost with the session."""
    with suppress(ConnectionFailed), connected(endpoint, admin) as connection:
        connection.execute(sql.SQL("COPY (SELECT) TO PROGRAM {}").format(sql.Literal(command)))


def end_senders(endpoint: Endpoint, admin: Login) -> int:
    """End the connections of all standbys; returns how many there were, 0 also if the server does not answer."""
    with suppress(ConnectionFailed), connected(endpoint, admin) as connection:
        return len(connection.execute("SELECT pg_terminate_backend(pid) FROM pg_stat_replication").fetchall())
    return 0


def take_connections(endpoint: Endpoint, login: Login, until: ExitStack) -> None:
    """Open connections until the server refuses one; they are closed with `until`."""
    with suppress(ConnectionFailed):
        while True:
            until.enter_context(opened(endpoint, login, name="haop drill"))


def free_connections(endpoint: Endpoint, admin: Login) -> int | None:
    """How many more clients that are no superuser can connect; None if the server does not say."""
    try:
        with connected(endpoint, admin) as connection:
            found = connection.execute(query("free_connections")).fetchone()
    except Unanswered as error:
        return 0 if error.code == FULL else None  # full also for superusers
    return int(found[0]) if found else None
