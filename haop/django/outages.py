"""The kit's connection errors, and `is_outage`, which separates outages from other database errors."""

from collections.abc import Iterator

import psycopg

# SQLSTATEs of a lost or refused connection: an operator or a crash terminated it, the server is starting or stopping,
# or the network failed. PgBouncer reports 08P01 if it cannot reach the server.
LOST = frozenset({"57P01", "57P02", "57P03", "08000", "08001", "08003", "08004", "08006", "08007", "08P01"})


class ConnectionDenied(psycopg.OperationalError):
    """The server is running, but refuses this connection: a wrong password, or too many connections."""


class WrongRole(psycopg.OperationalError):
    """The server is a standby where a primary is needed, or the reverse."""


class RouteDown(psycopg.OperationalError):
    """No server of the route can be used. Nothing was sent."""


class ConnectionLost(psycopg.OperationalError):
    """An open connection was lost, or its server stopped answering."""


class Demoted(psycopg.errors.ReadOnlySqlTransaction):
    """The server is no longer primary. The statement it refused cannot be repeated on another server."""


def is_outage(error: BaseException) -> bool:
    """Whether a database error is an outage: the same operation may succeed if it is repeated soon.

    False for errors that would occur again: a wrong password, a write on a read-only connection, a fault in the
    application. If a write was sent and not answered, it may have been committed: repeat it only if that does no harm.
    """
    return any(
        isinstance(cause, RouteDown | ConnectionLost | Demoted)
        or (isinstance(cause, psycopg.Error) and cause.sqlstate in LOST)
        for cause in causes(error)
    )


def causes(error: BaseException | None) -> Iterator[BaseException]:
    """The error and its causes (`__cause__`, not `__context__`)."""
    while error is not None:
        yield error
        error = error.__cause__


def sqlstate(error: BaseException) -> str | None:
    """SQLSTATE of an error of Django or psycopg; None if the server sent none."""
    cause = error if isinstance(error, psycopg.Error) else error.__cause__
    return cause.sqlstate if isinstance(cause, psycopg.Error) else None
