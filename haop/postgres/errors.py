"""Why a server did not answer, or answered with an error: a kind, decided by codes, and a text for people."""

import re
import socket
from contextlib import suppress

import psycopg

from haop.errors import ConnectionFailed
from haop.model.service import Endpoint
from haop.model.startup import LONGEST, FirstWord, first_word, request
from haop.model.status import FULL, NoAnswer

# psycopg raises a connect_timeout below 2 s to 2 s (libpq's documentation, "connect_timeout").
CONNECT_SECONDS = 2
ANSWER_SECONDS = 2.0
ADMINISTRATOR, DISK_FULL = "57P01", "53100"
REJECTED = "the server rejects the password in .env"
# The prefix of psycopg and libpq before the server's message.
_PREFIX = re.compile(r"^connection failed: (connection to server at .*? failed: )?")


class Unanswered(ConnectionFailed):
    """The server did not answer, or answered with an error; with the kind of failure."""

    def __init__(self, kind: NoAnswer, why: str, code: str | None = None) -> None:
        super().__init__(why)
        self.kind = kind
        self.code = code  # SQLSTATE; None if the server sent none


def first_response(endpoint: Endpoint, user: str, database: str) -> FirstWord | None:
    """The server's first response to a new client; None if no server listens or responds in time."""
    with suppress(OSError), socket.create_connection((endpoint.host, endpoint.port), timeout=CONNECT_SECONDS) as link:
        link.sendall(request(user, database))
        return first_word(link.recv(LONGEST))
    return None


def connection_failure(error: psycopg.Error, word: FirstWord | None) -> Unanswered:
    """The failure of a connection attempt, from the driver's error and the server's first response."""
    if isinstance(error, psycopg.errors.ConnectionTimeout):
        return Unanswered(NoAnswer.SILENT, reason(error))
    if word is None:
        return Unanswered(NoAnswer.REFUSED, reason(error))
    return Unanswered(word.kind, reason(error, word.code), word.code)


def failed(error: psycopg.Error) -> Unanswered:
    """The failure of a statement on an open connection."""
    why, code = reason(error), error.sqlstate
    if code is None:
        return Unanswered(NoAnswer.SILENT if "no answer within" in why else NoAnswer.LOST, why)
    return Unanswered(ended(code), why, code)


def ended(code: str | None) -> NoAnswer:
    """How a session ended, from the SQLSTATE that the server sent."""
    if code == ADMINISTRATOR:
        return NoAnswer.ENDED
    return NoAnswer.LOST if code and code.startswith("57P") else NoAnswer.BROKEN


def reason(error: psycopg.Error, code: str | None = None) -> str:
    r"""The driver's error in one line for an operator. Only for display: do not parse it.

    >>> reason(psycopg.OperationalError("connection failed: connection refused\n\tIs the server running?"))
    'connection refused'
    >>> reason(psycopg.OperationalError("connection failed: FATAL:  lo siento, ya tenemos demasiados clientes"), FULL)
    'all connections are in use'
    """
    text, code = str(error).strip(), code or error.sqlstate
    known = {
        "onnection refused": "connection refused",
        "timeout expired": f"no answer within {CONNECT_SECONDS} s",
        "imeout": f"no answer within {ANSWER_SECONDS:g} s",
        "password authentication failed": REJECTED,
        "the database system is starting up": "starting up",
        "the database system is shutting down": "shutting down",
        "the database system is in recovery mode": "in crash recovery",
        "not yet accepting connections": "in recovery, not yet consistent",
        "server closed the connection": "the server closed the connection",
    }
    if code == FULL:
        return "all connections are in use"
    for part, meaning in known.items():
        if part in text:
            return meaning
    first = _PREFIX.sub("", (text.splitlines() or [type(error).__name__])[0].strip())
    # The message of a short write does not mention the full disk.
    disk_full = code == DISK_FULL and "No space left" not in first
    return f"No space left on device: {first}" if disk_full else first
