"""The backend's `DatabaseWrapper`: replaces connections that a failover has made unusable.

A lost connection is replaced before a statement is sent on it. If a server refuses a write as read-only (SQLSTATE
25006), the connection is replaced and the write is sent again. A write that was sent and not answered raises an error:
it may have been committed. Only reads are repeated (compiler.py), and nothing is repeated in a transaction.
"""

import logging
import os
import threading
import time
from collections.abc import Callable, Mapping
from functools import cached_property, partial
from types import SimpleNamespace
from typing import Any

import psycopg
from django.db import connections
from django.db.backends.postgresql import base
from django.db.utils import Error, InterfaceError, InternalError, OperationalError

from haop.django import conf, watch
from haop.django.config import DEFAULT
from haop.django.connection import ClusterConnection, route_of
from haop.django.outages import LOST, ConnectionLost, Demoted, RouteDown, is_outage, sqlstate
from haop.django.postgresql import parts, statements
from haop.django.routes import PREFER_STANDBY, READ_WRITE, Route
from haop.django.scope import scope

# A connection for reads that had to use the primary is closed after this time; the next one looks for a standby.
_FALLBACK_SECONDS = 10.0
READ_ONLY = "25006"
_NO_QUEUE = -1  # as `max_waiting` of a pool: its queue is always too long; 0 would mean no limit


class DatabaseWrapper(base.DatabaseWrapper):
    """The connection of one thread to one alias."""

    # The psycopg module, with `connect` replaced.
    Database: Any = SimpleNamespace(**{**vars(psycopg), "connect": ClusterConnection.connect})
    creation_class = parts.Creation
    client_class = parts.Client
    ops_class = parts.Operations

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.execute_wrappers.append(self._wrap_execute)
        self._must_reconnect = self._is_fallback = self._unused = self._connecting = False
        self.has_state = False  # the session has settings, locks or a transaction that later statements may need
        self.next_is_read = False  # the next statement is a read of Django's ORM or of the kit
        self._checkout_pool: Any = None  # the pool, while `_open_or_check_out` asks it for a connection

    @cached_property
    def route(self) -> Route:
        """The hosts of this alias, and their state."""
        route = route_of(self.get_connection_params())
        watch.report_changes(self.alias, route, partial(_close_pool, self.alias))
        return route

    @property
    def under_test(self) -> bool:
        """Whether a test runner created this database, and HAOP_IN_TESTS is off."""
        return parts.UNDER_TEST in self.settings_dict["TEST"] and not conf.value("HAOP_IN_TESTS")

    def get_connection_params(self) -> dict[str, Any]:
        """Django's connection parameters; on `default`, with a cursor class that records writes.

        Raises:
            NoAddress: `databases()` has found no address.
        """
        parts.require_address(self.settings_dict)
        parameters: dict[str, Any] = super().get_connection_params()
        if self.alias == DEFAULT:
            parameters["cursor_factory"] = statements.tracking_writes(parameters["cursor_factory"])
        return parameters

    @property
    def pool(self) -> Any:
        """Django's connection pool, with the kit's connections."""
        if self._checkout_pool:
            return self._checkout_pool
        options = self.settings_dict["OPTIONS"]
        pool_options = {} if options.get("pool") is True else options.get("pool")
        if isinstance(pool_options, dict) and "connection_class" not in pool_options:
            # Longer than the kit needs to notice a server that hangs: it then closes the pool, which ends the wait.
            timeouts = {"timeout": 8.0, "reconnect_timeout": 5.0}
            options["pool"] = {**timeouts, **pool_options, "connection_class": ClusterConnection}
        try:
            return super().pool
        except KeyError:  # another thread has just closed it
            return super().pool

    def get_new_connection(self, conn_params: Mapping[str, Any]) -> Any:
        """Open a connection, as Django does; fails at once while the route is down, also with a pool."""
        self._must_reconnect = self.has_state = False
        connection = self._open_or_check_out(conn_params)
        while self.pool and connection.is_gone():  # the pool had it when its server failed
            self.connection = connection
            self.drop()
            connection = self._open_or_check_out(conn_params)
        self._is_fallback = False
        self._limit_fallback(connection)
        return connection

    def _open_or_check_out(self, conn_params: Mapping[str, Any]) -> Any:
        """A new connection, or one of the pool.

        A pool is closed once, when the route goes down; a wait in the next pool would last until its timeout. So the
        pool is chosen before the route is checked, and Django gets no other one: any later outage closes this one.
        """
        while pool := self.pool:
            if down := self.route.down:
                raise RouteDown(f"{self.route}: {down.reason}")
            self._checkout_pool = pool
            try:
                return super().get_new_connection(conn_params)
            except psycopg.OperationalError as error:
                if pool.max_waiting == _NO_QUEUE:
                    _close_in_background(pool)  # it may have been opened only now
                elif down := self.route.down:
                    raise RouteDown(f"{self.route}: {down.reason}") from error
                else:
                    raise
            finally:
                self._checkout_pool = None
        return super().get_new_connection(conn_params)

    def connect(self) -> None:
        """Connect, as Django does; a connection that is lost during its setup is closed."""
        before, self._connecting = self._connecting, True
        try:
            super().connect()
        except BaseException:
            if self.connection is not None:
                self.drop()
            raise
        finally:
            self._connecting = before

    def ensure_connection(self) -> None:
        """Connect; replace a lost connection.

        Raises:
            OperationalError: the lost session had a state that the next statement may need; raised once.
        """
        keep = self.in_atomic_block or self._unused or not (self.autocommit or self._connecting)
        if self.connection is not None and not keep and (self._must_reconnect or self._is_gone()):
            state_lost = self.has_state and not self._must_reconnect
            self.route.connection_lost(self.connection.address)
            self.drop()
            if state_lost:
                message = "the connection was lost, and with it the settings, locks or transaction of its session"
                raise OperationalError(message) from ConnectionLost(message)
        super().ensure_connection()

    def is_usable(self) -> bool:
        """Whether the server answers, and has the role that this alias needs."""
        return not (self._must_reconnect or self._is_gone() or self._is_demoted()) and super().is_usable()

    def close_if_unusable_or_obsolete(self) -> None:
        """Runs before and after each request. Also closes the connection if the role of its server has changed."""
        if self.connection is None or self.in_atomic_block:
            return
        self.has_state = False  # the next request does not need it
        if self._must_reconnect or self._is_demoted() or self._is_promoted():
            self.drop()
            return
        self._unused = True  # Django calls ensure_connection(), but sends no statement
        try:
            super().close_if_unusable_or_obsolete()
        except Error:  # outside of a request, no middleware would handle it
            self.drop()
        finally:
            self._unused = False

    def drop(self) -> None:
        """Close the connection, and those in its pool: they may be lost, too."""
        pool, self._must_reconnect = self.pool, False
        if isinstance(self.connection, ClusterConnection):
            self.connection.pgconn.finish()  # so that no pool takes it back
        try:
            self.close()
        except Error:
            self.connection = None
        if pool:
            pool.drain()

    def is_lost(self, error: BaseException) -> bool:
        """Whether this error means that the connection cannot be used any more. If so, it will be replaced."""
        if self.connection is None:
            return is_outage(error)
        refused = sqlstate(error) == READ_ONLY and self.route.wants == READ_WRITE and self._server_refuses_writes()
        if not (refused or sqlstate(error) in LOST or self._is_gone()):
            return False
        if not self._must_reconnect:
            self._must_reconnect = True
            self.route.connection_lost(self.connection.address)
        return True

    def _wrap_execute(self, execute: Callable[..., Any], sql: Any, params: Any, many: bool, context: Any) -> Any:  # noqa: FBT001 - Django's signature
        """Wrap each statement: record writes, and handle a lost connection."""
        if self.next_is_read:
            self.next_is_read = False
        else:
            self._record_effects(statements.text(sql))
        try:
            return execute(sql, params, many, context)
        except (OperationalError, InterfaceError, InternalError) as error:
            if not self.is_lost(error) or sqlstate(error) != READ_ONLY:
                raise
            if self.in_atomic_block or self.has_state or not self.autocommit:
                raise type(error)(*error.args) from Demoted(str(error))
            # The server has executed nothing: the statement is safe to send to another server.
            self.drop()
            self.ensure_connection()
            context["cursor"].cursor = self.create_cursor()
            return execute(sql, params, many, context)

    def _record_effects(self, statement: str) -> None:
        """Record what a statement changes: data of the client, or the state of the session."""
        self.has_state = self.has_state or statements.changes_session(statement)
        if statements.calls_function(statement):
            scope().called_function = True
        elif self.alias == DEFAULT and not statements.is_read(statement):
            scope().record_write()

    def _server_refuses_writes(self) -> bool:
        """Whether the server is read-only; a session that has set itself to read-only does not count."""
        return bool(self.connection.is_standby or (self.connection.is_read_only and not self.has_state))

    def _limit_fallback(self, connection: ClusterConnection) -> None:
        """Close the connection soon if it uses the primary in place of a standby."""
        if self.route.wants == PREFER_STANDBY and not connection.is_standby:
            self._is_fallback = True
            soon = time.monotonic() + _FALLBACK_SECONDS
            self.close_at = soon if self.close_at is None else min(self.close_at, soon)

    def _is_gone(self) -> bool:
        return isinstance(self.connection, ClusterConnection) and self.connection.is_gone()

    def _is_promoted(self) -> bool:
        """Whether its server was a standby and has been promoted.

        The server does not inform idle sessions, so the route of `default` is checked, too. Otherwise this thread would
        keep two connections to the new primary.
        """
        if self.route.wants != PREFER_STANDBY or self._is_fallback:
            return False
        primary: Any = connections[DEFAULT]
        route: Route = primary.route
        return not self.connection.is_standby or (route.wants == READ_WRITE and route.leads_to(self.connection.address))

    def _is_demoted(self) -> bool:
        """Whether its server is a standby, but this alias needs the primary."""
        from_kit = isinstance(self.connection, ClusterConnection)
        return from_kit and self.route.wants == READ_WRITE and self.connection.is_standby


def _close_pool(alias: str) -> None:
    """Close the pool: threads that wait for a connection get an error at once. The next request creates a new pool."""
    if pool := vars(base.DatabaseWrapper)["_connection_pools"].pop(alias, None):  # as Django's `close_pool`
        # `close` wakes only the threads in the queue, and psycopg lets a thread join the queue of a closed pool.
        pool.max_waiting = _NO_QUEUE
        _close_in_background(pool)


def _close_in_background(pool: Any) -> None:
    """Close the pool in a new thread: the caller may be one of the pool's threads, which cannot join itself."""
    threading.Thread(target=pool.close, kwargs={"timeout": 0}, name=_POOL_CLOSER, daemon=True).start()


_POOL_CLOSER = "haop-pool"
# Hides psycopg's warning that the pool's threads are still running: with timeout 0, that is expected.
logging.getLogger("psycopg.pool").addFilter(lambda _: threading.current_thread().name != _POOL_CLOSER)


def _detach_after_fork() -> None:
    """After a fork: leave inherited connections and pools to the parent process."""
    pools = vars(base.DatabaseWrapper)["_connection_pools"]
    for alias, pool in [*pools.items()]:
        if issubclass(pool.connection_class, ClusterConnection):
            _INHERITED.append(pools.pop(alias))
    for wrapper in connections.all(initialized_only=True):
        if isinstance(wrapper, DatabaseWrapper) and wrapper.connection is not None and not wrapper.in_atomic_block:
            wrapper.connection.close_after_fork()
            wrapper.connection = None


_INHERITED: list[Any] = []  # keeps the parent's pools alive: their cleanup would wait for threads of the parent
os.register_at_fork(after_in_child=_detach_after_fork)
