"""Routes: a list of hosts, the wanted role, and what this process knows about the servers.

Each route is a circuit breaker. New connections skip an unreachable host until a background attempt reaches it, so it
costs one timeout, not one for each connection. A route without a usable server is down: connecting fails at once, and
background attempts continue until one succeeds. No request waits for them, and no ping precedes a query.
"""

import itertools
import math
import os
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, TypeVar

import psycopg

from haop.django.background import Background
from haop.django.outages import ConnectionDenied, RouteDown, WrongRole

T = TypeVar("T")
Opener = Callable[[Mapping[str, str]], T]

READ_WRITE, PREFER_STANDBY, ANY = "read-write", "prefer-standby", "any"
_DENIAL_RESET_SECONDS = 10.0  # a period without refused connections that ends the problem
# libpq's messages for a server with another role than the wanted one (fe-connect.c).
_WRONG_ROLE = (
    "session is read-only",
    "session is not read-only",
    "server is in hot standby mode",
    "server is not in hot standby mode",
)


@dataclass(frozen=True, slots=True)
class Down:
    """Since when (monotonic clock, seconds) a route is down, and why."""

    since: float
    reason: str


@dataclass(frozen=True, slots=True)
class Watcher:
    """Callbacks for the changes of a route."""

    changed: Callable[[Down | None, Down | None], None]  # the new state and the old one; None: it is up
    denied: Callable[[str | None], None]  # why a server refuses connections; None: it accepts them again


class Route:
    """The circuit breaker for one list of hosts and one wanted role. Thread-safe.

    Args:
        hosts: pairs of host and port, as in libpq's parameters.
        wants: libpq's `target_session_attrs`.
    """

    def __init__(self, hosts: tuple[tuple[str, str], ...], wants: str) -> None:
        self.hosts = hosts
        self.wants = wants
        self.watchers: dict[str, Watcher] = {}  # by name
        self.reset()

    def reset(self) -> None:
        """Forget the state of all hosts."""
        self.down: Down | None = None
        self.unreachable: dict[int, str] = {}  # index of the host, and why
        self.denied_at: float | None = None  # the last refused connection (monotonic clock); None: resolved
        self._last = 0  # index of the host of the last connection
        self._connected_at: dict[int, float] = {}  # by index of the host (monotonic clock)
        self._lock = threading.Lock()
        self._reconnecting = threading.RLock()
        self._connection_lost = False  # and no new connection since
        self._opener: Opener[Any] | None = None

    def connect(self, opener: Opener[T]) -> T:
        """Connect to the first usable host, the most likely ones first.

        Args:
            opener: connects; gets libpq's parameters host, port and target_session_attrs. Background threads call it,
                too, and close the connection at once. It must not block other threads while it waits.

        Raises:
            RouteDown: no host can be used, or none could a moment ago.
            ConnectionDenied: a server refuses this login, or has too many connections; the others have another role.
        """
        self._opener = opener
        if self._connection_lost:
            with self._reconnecting:  # one thread searches first: all at once could use up the connections of a server
                if self._connection_lost:
                    try:
                        return self._connect(opener)
                    finally:
                        self._connection_lost = False
        return self._connect(opener)

    def _connect(self, opener: Opener[T]) -> T:
        if self.down:
            raise RouteDown(f"{self}: {self.down.reason}")
        return self._try_hosts(opener, unreachable=True)

    def retry(self) -> None:
        """Check whether a route that is down has a usable host again."""
        if self._opener:
            with suppress(psycopg.OperationalError):
                self._try_hosts(self._opener).close()

    def retry_unreachable(self) -> None:
        """Check whether the unreachable hosts answer again, in any role."""
        for index in tuple(self.unreachable):
            started = time.monotonic()
            try:
                assert self._opener, "no host is unreachable before the first attempt"
                self._opener(self._parameters(index, "any")).close()
            except psycopg.OperationalError as error:
                if self._connected_at.get(index, -math.inf) > started:  # another thread has connected meanwhile
                    continue
                if isinstance(error, psycopg.errors.ConnectionTimeout):  # a second timeout: one may be transient
                    ROUTES.hanging.add(self.hosts[index])
                if not _has_answered(error):
                    continue
            self._mark_reachable(index)

    def leads_to(self, address: tuple[str, str]) -> bool:
        """Whether the route is up and its last connection was to that host."""
        return self.down is None and self.hosts[self._last] == address

    def connection_lost(self, address: tuple[str, str]) -> None:
        """Record a lost connection to that host: the next attempt starts with another host, if there is one."""
        if self.hosts[self._last] == address and len(self.hosts) > 1:
            self._connection_lost = True
            self._last = (self._last + 1) % len(self.hosts)

    def mark_hanging(self, index: int, reason: str) -> None:
        """Record that a host accepts connections, but does not answer: its open connections are useless, too."""
        ROUTES.hanging.add(self.hosts[index])
        self._mark_unreachable(index, reason)

    @property
    def used_hosts(self) -> set[tuple[str, str]]:
        """The hosts that have accepted a connection."""
        return {self.hosts[index] for index in tuple(self._connected_at)}

    def _try_hosts(self, opener: Opener[T], *, unreachable: bool = False) -> T:
        """Try the reachable hosts; then, if wanted, the unreachable ones: they may have returned a moment ago."""
        problems, denial, missing, started = self.unreachable.copy(), None, False, time.monotonic()
        for session, index in self._attempts(tuple(problems) if unreachable else ()):
            try:
                connection = opener(self._parameters(index, session))
            except psycopg.OperationalError as error:
                problems[index] = _first_line(str(error))
                if not _has_answered(error):
                    missing = missing or index in self._connected_at  # it may have the wanted role
                    if self._connected_at.get(index, -math.inf) < started:  # else another thread has connected
                        self._mark_unreachable(index, problems[index])
                elif isinstance(error, ConnectionDenied):
                    denial = error
            else:
                self._last, self._connected_at[index] = index, time.monotonic()
                self._mark_reachable(index)
                self._set_down(None)
                self._record_acceptance()
                return connection
        if denial:
            self._record_denial(_first_line(str(denial)))
            if not missing:
                self._set_down(None)
                raise denial
        if max(self._connected_at.values(), default=-math.inf) > started:  # another thread has connected meanwhile
            return self._try_hosts(opener, unreachable=unreachable)
        self._set_down(self._summary(problems))
        raise RouteDown(f"{self}: {self._summary(problems)}")

    def _summary(self, problems: Mapping[int, str]) -> str:
        return "; ".join(f"{host_and_port(self.hosts[index])}: {problems[index]}" for index in sorted(problems))

    def _attempts(self, last: tuple[int, ...]) -> Iterator[tuple[str, int]]:
        """Pairs of `target_session_attrs` and the index of a host; the hosts of `last` come last."""
        likely = sorted(range(len(self.hosts)), key=lambda index: (index != self._last, index))
        wanted = ("standby", "any") if self.wants == PREFER_STANDBY else (self.wants,)
        pairs = itertools.product(wanted, likely)
        reachable = ((session, index) for session, index in pairs if index not in self.unreachable)
        return itertools.chain(reachable, ((wanted[-1], index) for index in last))

    def _record_denial(self, reason: str) -> None:
        """Report the first refused connection only, also if others are accepted in between."""
        with self._lock:
            before, self.denied_at = self.denied_at, time.monotonic()
        if before is None:
            self._report_denial(reason)

    def _record_acceptance(self) -> None:
        if (denied_at := self.denied_at) is None or time.monotonic() - denied_at < _DENIAL_RESET_SECONDS:
            return
        with self._lock:
            before, self.denied_at = self.denied_at, None
        if before is not None:
            self._report_denial(None)

    def _report_denial(self, reason: str | None) -> None:
        for watcher in tuple(self.watchers.values()):
            watcher.denied(reason)

    def _mark_unreachable(self, index: int, reason: str) -> None:
        with self._lock:
            self.unreachable[index] = reason
        ROUTES.start_unreachable_retries()

    def _mark_reachable(self, index: int) -> None:
        ROUTES.hanging.discard(self.hosts[index])
        if index in self.unreachable:
            with self._lock:
                self.unreachable.pop(index, None)

    def _set_down(self, reason: str | None) -> None:
        if reason is None and self.down is None:
            return
        with self._lock:
            before = self.down
            down = None if reason is None else before or Down(time.monotonic(), reason)
            self.down = down
        if down:
            ROUTES.start_down_retries()
        if bool(before) != bool(down):
            for watcher in tuple(self.watchers.values()):
                watcher.changed(down, before)

    def _parameters(self, index: int, session: str) -> dict[str, str]:
        host, port = self.hosts[index]
        return {"host": host, "port": port, "target_session_attrs": session}

    def __str__(self) -> str:
        return "no primary" if self.wants == READ_WRITE else "no server"


class Routes:
    """The routes of this process, and two threads that retry them: one must not wait for the other's hosts."""

    def __init__(self) -> None:
        self._routes: dict[tuple[Any, ...], Route] = {}
        self._down = Background("haop-down", lambda: [r.retry for r in self._all() if r.down])
        self._unreachable = Background(
            "haop-unreachable", lambda: [r.retry_unreachable for r in self._all() if r.unreachable]
        )
        self.hanging: set[tuple[str, str]] = set()  # hosts that accept connections, but do not answer
        self.start_down_retries = self._down.start
        self.start_unreachable_retries = self._unreachable.start
        os.register_at_fork(after_in_child=self._reset)

    def get(self, hosts: tuple[tuple[str, str], ...], wants: str, *more: object) -> Route:
        """The route with these hosts, this role and these further keys; created at the first call."""
        return self._routes.setdefault((hosts, wants, *more), Route(hosts, wants))

    def have_used(self, address: tuple[str, str]) -> bool:
        """Whether that host has accepted a connection of this process."""
        return any(address in route.used_hosts for route in self._all())

    def _all(self) -> tuple[Route, ...]:
        return tuple(self._routes.values())

    def _reset(self) -> None:
        self.hanging.clear()
        for route in self._all():
            route.reset()
        self._down.reset()
        self._unreachable.reset()


def has_wrong_role(error: psycopg.OperationalError) -> bool:
    """Whether the server has another role than the wanted one. libpq's message may be translated; WrongRole is not."""
    return isinstance(error, WrongRole) or any(part in str(error) for part in _WRONG_ROLE)


def host_and_port(address: tuple[str, str]) -> str:
    """HOST:PORT for messages, with libpq's defaults."""
    host, port = address
    return f"{host or 'localhost'}:{port or '5432'}"


def _has_answered(error: psycopg.OperationalError) -> bool:
    return isinstance(error, ConnectionDenied) or has_wrong_role(error)


def _first_line(text: str) -> str:
    """The first line of libpq's message; it contains the host and port, never a password."""
    return (text.strip().splitlines() or ["no reason given"])[0]


ROUTES = Routes()
