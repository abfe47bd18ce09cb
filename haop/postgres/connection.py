"""Connections with a timeout for every wait, and their reuse by the steps of one operation."""

import logging
import select
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, TypeVar

import psycopg
from psycopg.abc import PQGen
from psycopg.rows import TupleRow

from haop.model import authentication, session
from haop.model.service import Endpoint
from haop.postgres.errors import ANSWER_SECONDS, CONNECT_SECONDS, connection_failure, failed, first_response

T = TypeVar("T")
_LOG = logging.getLogger(__name__)

_SPARE_SECONDS = 10.0  # a session that was silent for longer may have lost its server without a word


@dataclass(frozen=True, slots=True, kw_only=True)
class Login:
    """The role, password and database of a connection, the CA to trust (None: no TLS), and the session's settings."""

    user: str
    password: str = field(repr=False)
    database: str = "postgres"
    ca: Path | None = None
    session: Mapping[str, str] = field(default_factory=dict)  # for haop's own sessions; the application's has none
    pooled: bool = False  # through PgBouncer

    def parameters(self) -> dict[str, Any]:
        """The libpq parameters, without host and port."""
        asked = authentication.asked(str(self.ca) if self.ca else None, pooled=self.pooled)
        return {
            "user": self.user,
            "password": self.password,
            "dbname": self.database,
            **({} if self.ca else {"sslmode": "disable"}),
            **asked,
        }


class BoundedConnection(psycopg.Connection[TupleRow]):
    """A connection on which no statement waits longer than `answer_seconds` for a server that does not respond.

    A server that a signal has stopped keeps its sockets open and does not respond; only the client can end the wait.
    The connection is then closed, because the outcome of the statement is unknown.
    """

    answer_seconds = ANSWER_SECONDS

    def wait(self, gen: PQGen[T], interval: float = 0.1, timeout: float | None = None) -> T:
        """Wait for the answer, with a time limit."""
        try:
            return super().wait(gen, interval, timeout=self.answer_seconds if timeout is None else timeout)
        except psycopg.OperationalError as error:
            if not error.sqlstate:  # no response; an error that the server sent leaves the connection open
                self.pgconn.finish()
            raise

    def interrupt(self) -> None:
        """Cancel the statement that another thread runs on this connection; does nothing if there is none."""
        with suppress(psycopg.Error):
            self.cancel_safe(timeout=ANSWER_SECONDS)


def open_connection(
    endpoint: Endpoint | tuple[Endpoint, ...],
    login: Login,
    *,
    name: str = "haop",
    answer_seconds: float = ANSWER_SECONDS,
    **parameters: Any,
) -> BoundedConnection:
    """Connect in autocommit mode; several endpoints make a multi-host connection string.

    Raises:
        psycopg.Error: the driver's error.
    """
    endpoints, started = endpoint if isinstance(endpoint, tuple) else (endpoint,), time.monotonic()
    connection = BoundedConnection.connect(
        host=",".join(e.host for e in endpoints),
        port=",".join(str(e.port) for e in endpoints),
        connect_timeout=CONNECT_SECONDS,
        application_name=name,
        autocommit=True,
        gssencmode="disable",
        options=session.options(login.session),
        **login.parameters(),
        **parameters,
    )
    details = (connection.info.host, connection.info.port, login.user, time.monotonic() - started)
    _LOG.debug("connected to %s:%s as %s  %.3f s", *details)
    connection.answer_seconds = answer_seconds
    connection.prepare_threshold = None
    return connection


def opened(
    endpoint: Endpoint, login: Login, *, name: str = "haop", answer_seconds: float = ANSWER_SECONDS
) -> BoundedConnection:
    """Connect to one server.

    Raises:
        Unanswered: the server refused the connection or did not answer.
    """
    for last in (False, True):
        try:
            return open_connection(endpoint, login, name=name, answer_seconds=answer_seconds)
        except psycopg.Error as error:
            timed_out = isinstance(error, psycopg.errors.ConnectionTimeout)
            word = None if timed_out else first_response(endpoint, login.user, login.database)
            # A server that was starting or had no free connection a moment ago may accept one now.
            if last or not (word and word.welcome):
                raise connection_failure(error, word) from error
    raise AssertionError("unreachable")


@contextmanager
def connected(
    endpoint: Endpoint, login: Login, *, answer_seconds: float = ANSWER_SECONDS
) -> Iterator[BoundedConnection]:
    """A connection for a few statements; the driver's errors become `Unanswered` with the reason in one line.

    Raises:
        Unanswered: the server refused, closed the connection, did not answer in time, or answered with an error.
    """
    with opened(endpoint, login, answer_seconds=answer_seconds) as connection:
        try:
            yield connection
        except psycopg.Error as error:
            raise failed(error) from error


class Sessions:
    """Idle sessions, used only within `kept`: an old one does not prove that a login works."""

    def __init__(self) -> None:
        self._idle: dict[Endpoint, BoundedConnection] = {}
        self._spare: dict[Endpoint, tuple[BoundedConnection, float]] = {}  # and when it last answered
        self._keepers = 0
        self._lock = threading.Lock()

    @contextmanager
    def kept(self) -> Iterator[None]:
        """Use sessions again, until the last such block ends."""
        with self._lock:
            self._keepers += 1
        try:
            yield
        finally:
            with self._lock:
                self._keepers -= 1
                while self._idle and not self._keepers:
                    self._idle.popitem()[1].close()

    @contextmanager
    def connected(self, endpoint: Endpoint, login: Login) -> Iterator[BoundedConnection]:
        """Like `connection.connected`, always with the same login. After an error a session is not used again."""
        with ExitStack() as closing:
            session = self._take(endpoint) or opened(endpoint, login)
            closing.callback(session.close)
            try:
                yield session
            except psycopg.Error as error:
                raise failed(error) from error
            with self._lock:
                if self._keepers and not session.closed and self._idle.setdefault(endpoint, session) is session:
                    closing.pop_all()

    def prepare(self, endpoint: Endpoint, login: Login, warm_up: Callable[[BoundedConnection], object]) -> None:
        """Have a session ready for a `kept` block that begins within the next seconds. Call it again to prolong that.

        Args:
            endpoint: of the server; one thread at a time for each.
            login: as for `connected`.
            warm_up: gets a new session: the first statements of a session take several times as long as later ones.

        Raises:
            Unanswered: there is no session.
        """
        with ExitStack() as closing:
            old = self._take_spare(endpoint)
            session = closing.enter_context(old or opened(endpoint, login))
            try:
                if old:
                    session.execute("SELECT")
                else:
                    warm_up(session)
            except psycopg.Error as error:
                raise failed(error) from error
            self._spare[endpoint] = session, time.monotonic()
            closing.pop_all()

    def release(self, endpoint: Endpoint) -> None:
        """End what `prepare` has begun."""
        if session := self._take_spare(endpoint):
            session.close()

    def _take(self, endpoint: Endpoint) -> BoundedConnection | None:
        with self._lock:
            if not self._keepers:
                return None
            session = self._idle.pop(endpoint, None)
        return _if_open(session) if session else self._take_spare(endpoint)

    def _take_spare(self, endpoint: Endpoint) -> BoundedConnection | None:
        session, answered = self._spare.pop(endpoint, (None, 0.0))
        if session and time.monotonic() - answered > _SPARE_SECONDS:
            session.close()
            return None
        return session and _if_open(session)


def _if_open(session: BoundedConnection) -> BoundedConnection | None:
    poll = select.poll()
    poll.register(session.fileno(), select.POLLIN)
    if poll.poll(0):  # a server has nothing to say to an idle session but that it ends
        session.close()
        return None
    return session
