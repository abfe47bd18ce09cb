"""Sessions that the steps of one operation share: a login with TLS and SCRAM costs as much as twenty statements."""

import select
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager

import psycopg

from haop.model.endpoint import Endpoint
from haop.postgres.answers import failed
from haop.postgres.connection import BoundedConnection, Login, opened

_SPARE_SECONDS = 10.0  # a session that was silent for longer may have lost its server without a word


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
