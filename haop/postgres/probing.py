"""The guard's probes of a server that may be down, hung or only slow."""

import json
import select
import time
from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Self

import psycopg
from psycopg import pq

from haop.model.lsn import Lsn
from haop.model.server import Role
from haop.model.service import Endpoint
from haop.postgres.connection import BoundedConnection, Login, opened
from haop.postgres.errors import Unanswered, ended, failed
from haop.postgres.queries import query


@dataclass(frozen=True, slots=True)
class Pulse:
    """The answer of a running server to a probe."""

    role: Role
    timeline: int  # of a standby: the timeline that it streams; 0 if it does not stream
    confirming: str  # of a primary: synchronous standbys and streams; only to detect changes
    receivers: Mapping[str, Lsn] = field(default_factory=dict)  # of a primary: the flush position of each receiver
    flushed: Lsn | None = None  # of a primary: its own flush position


class ProbeConnection:
    """A persistent connection for repeated probes. A late answer is still accepted: a slow server is not down."""

    def __init__(self, endpoint: Endpoint, login: Login) -> None:
        self._endpoint = endpoint
        self._login = login
        self._link: BoundedConnection | None = None
        self._waiting = False
        self._question = b""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the connection; a pending answer is dropped."""
        if self._link is not None:
            self._link.close()
        self._link, self._waiting = None, False

    def ask(self, seconds: float) -> Pulse | None:
        """Send a probe, unless one is still pending, and wait that long for the answer; None if it is still pending.

        Raises:
            Unanswered: the connection failed; the next call opens a new one.
        """
        try:
            if self._link is None:
                self._link = opened(self._endpoint, self._login, name="haop guard")
                self._question = f"PREPARE pulse AS {query('pulse')}; EXECUTE pulse".encode()
            if not self._waiting:
                self._link.pgconn.send_query(self._question)
                self._question, self._waiting = b"EXECUTE pulse", True  # planned once: that is most of the cost
            if not _arrived(self._link.pgconn, seconds):
                return None
            answers = [*iter(self._link.pgconn.get_result, None)]
            self._waiting = False
            return _pulse(next((each for each in answers if each.status != pq.ExecStatus.COMMAND_OK), None))
        except psycopg.Error as error:
            self.close()
            raise failed(error) from error
        except Unanswered:
            self.close()
            raise


def try_connect(endpoint: Endpoint, login: Login) -> None:
    """Connect like a new client, run a query and disconnect.

    Raises:
        Unanswered: the server refused the connection or did not answer.
    """
    with opened(endpoint, login, name="haop guard") as link:
        try:
            link.execute("SELECT 1")
        except psycopg.Error as error:
            raise failed(error) from error


def _arrived(connection: pq.abc.PGconn, seconds: float) -> bool:
    """Whether the complete answer arrives within that many seconds."""
    poller, deadline = select.poll(), time.monotonic() + seconds
    poller.register(connection.socket, select.POLLIN)
    while poller.poll(max(0.0, deadline - time.monotonic()) * 1000):
        connection.consume_input()
        if not connection.is_busy():
            return True
    return False


def _pulse(found: pq.abc.PGresult | None) -> Pulse:
    if found is None or found.status != pq.ExecStatus.TUPLES_OK:
        state = found.error_field(pq.DiagnosticField.SQLSTATE) if found else None
        message = found.error_message.decode(errors="replace").strip() if found else "no error message"
        code = state.decode() if state else None
        raise Unanswered(ended(code), message, code)
    return _read(*((found.get_value(0, column) or b"").decode(errors="replace") for column in range(5)))


@lru_cache(maxsize=8)  # an idle server says the same again and again
def _read(recovering: str, timeline: str, confirming: str, receivers: str, flushed: str) -> Pulse:
    role = Role.STANDBY if recovering == "t" else Role.PRIMARY
    reached = {name: Lsn.parse(lsn) for name, lsn in json.loads(receivers or "{}").items()}
    return Pulse(role, int(timeline or 0), confirming, reached, Lsn.parse(flushed) if flushed else None)
