"""Connections to PostgreSQL that detect when their server has exited or has stopped answering."""

import errno
import os
import socket
import struct
import time
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Any, NoReturn, Self, TypeVar

import psycopg
from psycopg import pq
from psycopg.abc import PQGen
from psycopg.rows import TupleRow

from haop.django.outages import ConnectionDenied, ConnectionLost, WrongRole
from haop.django.routes import ROUTES, Route, has_wrong_role, host_and_port
from haop.model.authentication import MAX_RESPONSE_BYTES, StartupResponse, parse_startup_response, startup_message
from haop.model.status import NoAnswer

T = TypeVar("T")
# If a statement takes longer, check whether its server is alive; repeat the check at this interval.
LIVENESS_INTERVAL_SECONDS = 1.5
_CHECK_SECONDS = 1.0
_PORT = 5432
_FAILED_CHECKS = 2  # one may fail because the machine is busy
# A request for TLS (PostgreSQL's documentation, "Message Formats", SSLRequest): every running postmaster answers it.
_SSL_REQUEST = struct.pack("!ii", 8, 80877103)


class ClusterConnection(psycopg.Connection[TupleRow]):
    """Connects to a host with the wanted role, and does not wait for a server that hangs.

    A server that is stopped by a signal, or whose network is cut, keeps its connections open, but does not answer. A
    long statement is no failure: it is abandoned only if the server does not answer a new connection either.
    """

    route: Route
    address: tuple[str, str]  # host and port

    @classmethod
    def connect(cls, conninfo: str = "", **parameters: Any) -> Self:
        """Connect as psycopg does, but through the circuit breaker of the route.

        Raises:
            RouteDown: no host can be used. Nothing was sent.
            psycopg.OperationalError: as psycopg raises it.
        """
        return route_of(parameters).connect(partial(cls._open, conninfo, parameters))

    @classmethod
    def _open(cls, conninfo: str, parameters: Mapping[str, Any], host: Mapping[str, str]) -> Self:
        address = (host["host"], host["port"])
        wanted = {"target_session_attrs": host["target_session_attrs"]}
        connection = cls._connect_to_host(conninfo, {**for_host(parameters, address), **wanted})
        connection.route, connection.address = route_of(parameters), address
        return connection

    @classmethod
    def _connect_to_host(cls, conninfo: str, parameters: Mapping[str, Any]) -> Self:
        """Connect to one host.

        libpq's error message may be in any language. So after a failure, the server is asked for an SQLSTATE. If it
        accepts clients, it is tried once more in any role: it may have been starting a moment ago.
        """
        wanted = parameters["target_session_attrs"]
        for session in (wanted, "any"):
            try:
                connection = super().connect(conninfo, **{**parameters, "target_session_attrs": session})
            except psycopg.errors.ConnectionTimeout:
                raise
            except psycopg.OperationalError as error:
                answer = None if has_wrong_role(error) else probe_startup(parameters)
                if answer and answer.accepts_clients and session != "any":
                    continue
                if answer and answer.kind is NoAnswer.DENIED:
                    raise ConnectionDenied(str(error)) from error
                raise
            if session == wanted or connection.has_role(wanted):
                return connection
            connection.close()
            raise WrongRole(f"connection failed: the server is not {wanted}")
        raise AssertionError("unreachable")

    def close_after_fork(self) -> None:
        """Close the connection in this process only: the parent process still uses it."""
        if not self.closed:
            with Path(os.devnull).open("r+b") as null:
                os.dup2(null.fileno(), self.pgconn.socket)
            self.pgconn.finish()

    def wait(self, gen: PQGen[T], interval: float = 0.1, timeout: float | None = None) -> T:
        """Wait for the answer while the server is alive.

        Raises:
            ConnectionLost: the server does not answer, or the connection was lost.
        """
        watched: PQGen[T] = self._while_alive(gen)
        try:
            return super().wait(watched, interval, timeout)
        except psycopg.OperationalError as error:
            if error.sqlstate is None and self.broken:  # not closed by the application
                raise ConnectionLost(str(error)) from error
            raise

    def _while_alive(self, gen: PQGen[T]) -> PQGen[T]:
        checked, failed = time.monotonic(), 0
        try:
            wanted = next(gen)
            while True:
                ready = yield wanted
                if not ready and time.monotonic() - checked > LIVENESS_INTERVAL_SECONDS:
                    failed = 0 if is_alive(self.info.hostaddr or self.info.host, self.info.port) else failed + 1
                    if failed == _FAILED_CHECKS:
                        self._abandon()
                    checked = checked if failed else time.monotonic()
                wanted = gen.send(ready)
        except StopIteration as done:
            return done.value  # type: ignore[no-any-return]

    def _abandon(self) -> NoReturn:
        reason = (
            f"the server does not answer (waited {LIVENESS_INTERVAL_SECONDS + _FAILED_CHECKS * _CHECK_SECONDS:g} s)"
        )
        self.pgconn.finish()
        self.route.mark_hanging(self.route.hosts.index(self.address), reason)
        raise psycopg.OperationalError(f"{host_and_port(self.address)}: {reason}")

    def is_gone(self) -> bool:
        """Whether the server has closed this connection, unless it is in a transaction. Nothing is sent.

        Costs one system call. A statement that is still active after an error was not answered.
        """
        pgconn = self.pgconn
        if self.closed or pgconn.status == pq.ConnStatus.BAD:
            return True
        if pgconn.transaction_status not in {pq.TransactionStatus.IDLE, pq.TransactionStatus.ACTIVE}:
            return False
        if self.address in ROUTES.hanging:
            return True
        try:
            for _ in range(2):  # first the server's last message, then the end of the connection
                pgconn.consume_input()  # never waits; and unlike a poll, it does not yield to another thread
        except psycopg.OperationalError:
            return True
        return bool(pgconn.status == pq.ConnStatus.BAD)

    @property
    def is_standby(self) -> bool:
        """Whether the server is a standby, as last reported: since 14 it reports a promotion to each session."""
        return self._is_on("in_hot_standby")

    @property
    def is_read_only(self) -> bool:
        """Whether the server refuses writes; a transaction begun as READ ONLY does not count."""
        return self.is_standby or self._is_on("default_transaction_read_only")

    def has_role(self, wanted: str) -> bool:
        """Whether the server matches a value of libpq's `target_session_attrs`."""
        return {"read-write": not self.is_read_only, "standby": self.is_standby}.get(wanted, True)

    def _is_on(self, setting: str) -> bool:
        return self.info.parameter_status(setting) == "on"


def route_of(parameters: Mapping[str, Any]) -> Route:
    """The route of connections with these libpq parameters."""
    hosts = str(parameters.get("host") or parameters.get("hostaddr") or "").split(",")
    ports = str(parameters.get("port") or "").split(",")
    ports = ports if len(ports) == len(hosts) else ports * len(hosts)
    wants = str(parameters.get("target_session_attrs") or "any")
    pairs = tuple(zip(hosts, ports, strict=True))
    return ROUTES.get(pairs, wants, parameters.get("dbname"), parameters.get("user"))


def for_host(parameters: Mapping[str, Any], address: tuple[str, str]) -> dict[str, Any]:
    """The parameters for one of the hosts. libpq reads missing ones from its environment or a service file."""
    single = {name: value for name, value in parameters.items() if name not in {"host", "port"}}
    addresses, hosts = str(parameters.get("hostaddr") or "").split(","), route_of(parameters).hosts
    if len(addresses) > 1 and address in hosts:
        single["hostaddr"] = addresses[hosts.index(address)]
    return single | {name: value for name, value in zip(("host", "port"), address, strict=True) if value}


def probe_startup(parameters: Mapping[str, Any]) -> StartupResponse | None:
    """The server's response to a startup message; None if there is none, or if only libpq knows the address."""
    user, host = str(parameters.get("user") or ""), parameters.get("hostaddr") or parameters.get("host")
    if not host:  # libpq reads it from its environment or a service file
        return None
    try:
        with _open_socket(str(host), parameters.get("port")) as sock:
            sock.sendall(startup_message(user, str(parameters.get("dbname") or user)))
            return parse_startup_response(sock.recv(MAX_RESPONSE_BYTES))
    except OSError:
        return None


def is_alive(host: str, port: str | int) -> bool:
    """Whether a server answers within a second; also True if this process has no free file descriptor to find out."""
    try:
        with _open_socket(host, port) as sock:
            sock.sendall(_SSL_REQUEST)
            return bool(sock.recv(1))
    except OSError as error:
        return error.errno in {errno.EMFILE, errno.ENFILE}


def _open_socket(host: str, port: Any) -> socket.socket:
    """Connect to a host name, an address, or the folder of a Unix socket, like libpq."""
    number = int(port or _PORT)
    if not host.startswith("/"):
        return socket.create_connection((host, number), timeout=_CHECK_SECONDS)
    sock = socket.socket(socket.AF_UNIX)
    try:
        sock.settimeout(_CHECK_SECONDS)
        sock.connect(f"{host}/.s.PGSQL.{number}")
    except OSError:
        sock.close()
        raise
    return sock
