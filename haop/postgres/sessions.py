"""Sessions that the steps of one operation share: a login with TLS and SCRAM costs as much as twenty statements."""

import select
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

import psycopg

from haop.model.endpoint import Endpoint
from haop.postgres.answers import failed
from haop.postgres.connection import BoundedConnection, Login, opened


class Sessions:
    """At most one idle session on each server, and only within `kept`: an old one does not prove that a login works."""

    def __init__(self) -> None:
        self._idle: dict[Endpoint, BoundedConnection] = {}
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

    def _take(self, endpoint: Endpoint) -> BoundedConnection | None:
        with self._lock:
            session = self._idle.pop(endpoint, None)
        if session is None:
            return None
        poll = select.poll()
        poll.register(session.fileno(), select.POLLIN)
        if poll.poll(0):  # a server has nothing to say to an idle session but that it ends
            session.close()
            return None
        return session
