"""Connections with a timeout for every wait, their errors classified by code, and the files of `sql/`."""

import logging
import re
import select
import socket
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from functools import cache, partial
from pathlib import Path
from typing import Any, LiteralString, TypeVar

import psycopg
from psycopg.abc import Buffer, PQGen
from psycopg.adapt import Loader
from psycopg.rows import TupleRow

from haop.agent import maintenance
from haop.errors import ConnectionFailed
from haop.model import authentication, settings
from haop.model.authentication import MAX_RESPONSE_BYTES, StartupResponse, parse_startup_response, startup_message
from haop.model.service import Endpoint
from haop.model.status import FULL, NoAnswer
from haop.system.files import PACKAGE

# psycopg raises a connect_timeout below 2 s to 2 s (libpq's documentation, "connect_timeout").
CONNECT_SECONDS = 2
ANSWER_SECONDS = 2.0
STALL_SECONDS = 15.0  # a busy machine may be silent for so long
_LONG_WORK_SECONDS = 60.0
ADMIN_SHUTDOWN, DISK_FULL = "57P01", "53100"
REJECTED = "the server rejects the password in .env"
# The prefix of psycopg and libpq before the server's message.
_PREFIX = re.compile(r"^connection failed: (connection to server at .*? failed: )?")
_HINT = re.compile(r"(?m)^HINT: +(.*)")
_UNKNOWN_SETTING = re.compile(r'FATAL: +unrecognized configuration parameter "(\w+)"')

T = TypeVar("T")
_LOG = logging.getLogger(__name__)

_SPARE_SECONDS = 10.0  # a session that was idle for longer may have lost its server unnoticed

# The SQLSTATEs for a lack of resources, a timeout or a shutdown, a lock that is held, and a standby.
_OF_THE_SERVER = ("53", "57", "55P03", "25006")


class Unanswered(ConnectionFailed):
    """The server did not answer, or answered with an error; with the kind of failure."""

    def __init__(self, kind: NoAnswer, why: str, code: str | None = None, *, had_session: bool = False) -> None:
        super().__init__(why)
        self.had_session = had_session
        self.kind = kind
        self.code = code  # SQLSTATE; None if the server sent none


def probe_startup(endpoint: Endpoint, user: str, database: str) -> StartupResponse | None:
    """Return the server's response to a startup message; None if no server listens or responds in time."""
    with suppress(OSError), socket.create_connection((endpoint.host, endpoint.port), timeout=CONNECT_SECONDS) as sock:
        sock.sendall(startup_message(user, database))
        return parse_startup_response(sock.recv(MAX_RESPONSE_BYTES))
    return None


def connection_failure(error: psycopg.Error, response: StartupResponse | None) -> Unanswered:
    """Classify a failed connection attempt by the driver's error and the server's first response."""
    if response is None:
        return Unanswered(NoAnswer.REFUSED, error_summary(error))
    return Unanswered(response.kind, error_summary(error, response.code), response.code)


def statement_failure(error: psycopg.Error) -> Unanswered:
    """Classify the driver's error of a statement on an open connection."""
    why, code = error_summary(error), error.sqlstate
    if code is None:
        return Unanswered(NoAnswer.SILENT if "no answer within" in why else NoAnswer.LOST, why, had_session=True)
    failure = Unanswered(classify_sqlstate(code), why, code, had_session=True)
    if not code.startswith(_OF_THE_SERVER):  # The server works, so its status would show nothing.
        failure.hint = "remove that cause, then repeat the command"
    return failure


def classify_sqlstate(code: str | None) -> NoAnswer:
    """Classify the end of a session by the SQLSTATE that the server sent."""
    if code == ADMIN_SHUTDOWN:
        return NoAnswer.ENDED
    return NoAnswer.LOST if code and code.startswith("57P") else NoAnswer.BROKEN


def error_summary(error: psycopg.Error, code: str | None = None) -> str:
    r"""Return the driver's error and PostgreSQL's hint in one line for an operator. Only for display: do not parse it.

    >>> error_summary(psycopg.OperationalError("connection failed: connection refused\n\tIs the server running?"))
    'connection refused'
    >>> error = psycopg.OperationalError("connection failed: FATAL:  lo siento, ya tenemos demasiados clientes")
    >>> error_summary(error, FULL)
    'all connections are in use'
    >>> error_summary(psycopg.OperationalError("connection failed: FATAL:  database is invalid\nHINT:  Drop it."))
    'FATAL:  database is invalid (PostgreSQL advises: Drop it.)'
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
        if part in _HINT.sub("", text).replace("_timeout", ""):  # the name of a setting
            return meaning
    first = _PREFIX.sub("", (text.splitlines() or [type(error).__name__])[0].strip())
    # The message of a short write does not mention the full disk.
    if code == DISK_FULL and "No space left" not in first:
        first = f"No space left on device: {first}"
    # A failed login has no fields, only libpq's text.
    hint = error.diag.message_hint or next(iter(_HINT.findall(text)), None)
    return f"{first} (PostgreSQL advises: {' '.join(hint.split())})" if hint else first


# Files that cannot exist: libpq would use those in ~/.postgresql, which may belong to any other server.
_UNVERIFIED_TLS = {"sslmode": "prefer", "sslrootcert": "/dev/null/none", "sslcert": "/dev/null/none"}


@dataclass(frozen=True, slots=True, kw_only=True)
class Login:
    """The role, password and database of a connection, the CA to trust (None: no TLS), and the session's settings."""

    user: str
    password: str = field(repr=False)
    database: str = maintenance.DATABASE
    ca: Path | None = None
    session: Mapping[str, str] = field(default_factory=dict)  # for haop's own sessions; the application's has none
    pooled: bool = False  # through PgBouncer
    tries_tls: bool = False  # without a CA: the user's own server may demand TLS, with a certificate that haop lacks
    certificate: Path | None = None  # in place of the password; its key is beside it

    def parameters(self) -> dict[str, Any]:
        """Return the libpq parameters, without host and port."""
        verification = authentication.verification_parameters(str(self.ca) if self.ca else None, pooled=self.pooled)
        if self.certificate:
            own = {"sslcert": str(self.certificate), "sslkey": str(self.certificate.with_suffix(".key"))}
            verification = {**verification, "channel_binding": "disable", **own}  # it is a part of SCRAM
        return {
            "user": self.user,
            "password": self.password,
            "dbname": self.database,
            **({} if self.ca else _UNVERIFIED_TLS if self.tries_tls else {"sslmode": "disable"}),
            **verification,
        }


@dataclass(frozen=True, slots=True)
class RelayedEndpoint(Endpoint):
    """The IP address of a relay to a server. The server's certificate has a name for it that this machine lacks."""

    certified_name: str


class _AnyBytes(Loader):
    def load(self, data: Buffer) -> str:
        return bytes(data).decode(errors="surrogateescape")


@dataclass(frozen=True, slots=True)
class Notice:
    """A message of the server."""

    message: str
    hint: str | None = None
    is_warning: bool = False

    @classmethod
    def of(cls, found: psycopg.errors.Diagnostic) -> Notice:
        """Return the notice for the fields of a message."""
        text = ": ".join(filter(None, (found.message_primary, found.message_detail)))
        return cls(text, found.message_hint, found.severity_nonlocalized == "WARNING")


class BoundedConnection(psycopg.Connection[TupleRow]):
    """A connection on which no statement waits longer than `answer_seconds` for a server that does not respond.

    A server that a signal has stopped keeps its sockets open and does not respond; only the client can end the wait.
    The connection is then closed, because the outcome of the statement is unknown.
    """

    answer_seconds = ANSWER_SECONDS

    def wait(self, gen: PQGen[T], interval: float = 0.1, timeout: float | None = None) -> T:
        seconds = self.answer_seconds if timeout is None else timeout
        try:
            return super().wait(gen, interval, timeout=seconds)
        except psycopg.OperationalError as error:
            if not error.sqlstate:  # no response; an error that the server sent leaves the connection open
                self.pgconn.finish()
                if "timeout expired" in str(error):  # the driver's message lacks the time
                    error.args = (f"no answer within {seconds:g} s",)
            raise

    def accept_any_bytes(self) -> None:
        """Make the connection read text that is not UTF-8, with surrogate escapes, if the database is SQL_ASCII."""
        if self.info.parameter_status("server_encoding") == "SQL_ASCII":
            self.execute("SET client_encoding = 'SQL_ASCII'")
            for name in ("text", "name", "varchar", '"char"'):
                self.adapters.register_loader(name, _AnyBytes)

    def run_script(self, statements: str, receive: Callable[[Notice], None]) -> Notice | None:
        """Run statements until one fails, and return the server's error, if any. `receive` gets the other messages."""
        self.add_notice_handler(lambda found: receive(Notice.of(found)))
        try:
            self.execute(statements.encode(errors="surrogateescape"))
        except psycopg.Error as error:
            if error.diag.severity_nonlocalized != "ERROR":  # the session has ended, perhaps after a commit
                raise
            return Notice.of(error.diag)
        return None

    def leave_running(self, statement: str) -> None:
        """Send a statement and disconnect. The server runs the statement until it has something to send."""
        self.pgconn.send_query(statement.encode())
        self.close()  # libpq first sends what it has buffered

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
    connect_seconds: int = CONNECT_SECONDS,
    **parameters: Any,
) -> BoundedConnection:
    """Connect in autocommit mode; several endpoints make a multi-host connection string.

    Raises:
        psycopg.Error: the driver's error.
    """
    endpoints, started = endpoint if isinstance(endpoint, tuple) else (endpoint,), time.monotonic()
    hosts = {"host": ",".join(e.host for e in endpoints)}
    if isinstance(endpoint, RelayedEndpoint):
        hosts = {"host": endpoint.certified_name, "hostaddr": endpoint.host}
    connect = partial(
        maintenance.connect,
        BoundedConnection.connect,
        **hosts,
        port=",".join(str(e.port) for e in endpoints),
        connect_timeout=connect_seconds,
        application_name=name,
        autocommit=True,
        gssencmode="disable",
        **login.parameters(),
        **parameters,
    )
    try:
        connection = connect(options=settings.libpq_options(login.session))
    except psycopg.OperationalError as error:
        if not ((unknown := _UNKNOWN_SETTING.match(_PREFIX.sub("", str(error)))) and unknown[1] in settings.NEWER):
            raise
        # The server is older than haop.toml says.
        known = {name: value for name, value in login.session.items() if name not in settings.NEWER}
        connection = connect(options=settings.libpq_options(known))
    details = (connection.info.host, connection.info.port, login.user, time.monotonic() - started)
    _LOG.debug("connected to %s:%s as %s  %.3f s", *details)
    connection.answer_seconds = answer_seconds
    connection.prepare_threshold = None
    return connection


def open_session(
    endpoint: Endpoint, login: Login, *, name: str = "haop", answer_seconds: float = ANSWER_SECONDS
) -> BoundedConnection:
    """Connect to one server. A session for long work, such as an upgrade or a restore, also waits out a slow login.

    Raises:
        Unanswered: the server refused the connection or did not answer.
    """
    seconds = int(STALL_SECONDS) if answer_seconds >= _LONG_WORK_SECONDS else CONNECT_SECONDS
    for last in (False, True):
        try:
            return open_connection(endpoint, login, name=name, answer_seconds=answer_seconds, connect_seconds=seconds)
        except psycopg.errors.ConnectionTimeout as error:
            raise Unanswered(NoAnswer.SILENT, f"no answer within {seconds} s") from error
        except psycopg.Error as error:
            response = probe_startup(endpoint, login.user, login.database)
            # A server that was starting or had no free connection a moment ago may accept one now.
            if last or not (response and response.accepts_clients):
                raise connection_failure(error, response) from error
    raise AssertionError("unreachable")


@contextmanager
def connected(
    endpoint: Endpoint, login: Login, *, answer_seconds: float = ANSWER_SECONDS
) -> Iterator[BoundedConnection]:
    """Open a connection for a few statements; the driver's errors become `Unanswered` with a one-line reason.

    Raises:
        Unanswered: the server refused, closed the connection, did not answer in time, or answered with an error.
    """
    with open_session(endpoint, login, answer_seconds=answer_seconds) as connection:
        try:
            yield connection
        except psycopg.Error as error:
            raise statement_failure(error) from error


class Sessions:
    """Idle sessions, which are reused only within `reusing`: an old session does not prove that a login works."""

    def __init__(self) -> None:
        self._idle: dict[Endpoint, BoundedConnection] = {}
        self._spare: dict[Endpoint, tuple[BoundedConnection, float]] = {}  # and when it last answered
        self._open_blocks = 0
        self._lock = threading.Lock()

    @contextmanager
    def reusing(self) -> Iterator[None]:
        """Reuse sessions until the last open block of this kind exits."""
        with self._lock:
            self._open_blocks += 1
        try:
            yield
        finally:
            with self._lock:
                self._open_blocks -= 1
                if not self._open_blocks:
                    self.close_idle()

    def close_idle(self) -> None:
        """Make the next statements log in again, for example after a prompt."""
        while self._idle:
            self._idle.popitem()[1].close()

    @contextmanager
    def connected(
        self, endpoint: Endpoint, login: Login, *, answer_seconds: float = ANSWER_SECONDS
    ) -> Iterator[BoundedConnection]:
        """Yield an idle or a new session; the driver's errors become `Unanswered`.

        The login must always be the same. After an error a session is not used again.
        """
        with ExitStack() as closing:
            session = self._take(endpoint) or open_session(endpoint, login)
            closing.callback(session.close)
            session.answer_seconds = answer_seconds
            try:
                yield session
            except psycopg.Error as error:
                raise statement_failure(error) from error
            with self._lock:
                if self._open_blocks and not session.closed and self._idle.setdefault(endpoint, session) is session:
                    closing.pop_all()

    @contextmanager
    def borrowed(
        self, endpoint: Endpoint, login: Login, *, answer_seconds: float = ANSWER_SECONDS
    ) -> Iterator[BoundedConnection]:
        """Yield an idle or a new session whose settings the caller may change; they are reset afterwards."""
        with self.connected(endpoint, login, answer_seconds=answer_seconds) as session:
            yield session
            try:
                session.execute("DISCARD ALL")
            except psycopg.Error:  # the caller's work is done
                session.close()

    def prepare(self, endpoint: Endpoint, login: Login, warm_up: Callable[[BoundedConnection], object]) -> None:
        """Open a spare session for a `reusing` block that begins within seconds. Call it again to keep the session.

        Args:
            endpoint: the server; only one thread at a time may prepare each server.
            login: as for `connected`.
            warm_up: runs on a new session, whose first statements take several times as long as later ones.

        Raises:
            Unanswered: the session could not be opened, or has failed.
        """
        with ExitStack() as closing:
            old = self._take_spare(endpoint)
            session = closing.enter_context(old or open_session(endpoint, login))
            try:
                if old:
                    session.execute("SELECT")
                else:
                    warm_up(session)
            except psycopg.Error as error:
                raise statement_failure(error) from error
            self._spare[endpoint] = session, time.monotonic()
            closing.pop_all()

    def release(self, endpoint: Endpoint) -> None:
        """Close the spare session that `prepare` opened."""
        if session := self._take_spare(endpoint):
            session.close()

    def _take(self, endpoint: Endpoint) -> BoundedConnection | None:
        with self._lock:
            if not self._open_blocks:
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
    if poll.poll(0):  # a server sends data to an idle session only to terminate it
        session.close()
        return None
    return session


@cache
def query(name: str) -> LiteralString:
    """Return the text of this package's `sql/NAME.sql`; of "FEATURE/NAME", that of `haop/FEATURE/sql/NAME.sql`."""
    folder, _, file = name.rpartition("/")
    # The file ships with the package, so its text is as trusted as a literal in this module.
    return ((PACKAGE / folder if folder else Path(__file__).parent) / "sql" / f"{file}.sql").read_text(encoding="utf-8")
