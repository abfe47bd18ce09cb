"""Asks servers again and again how they are, over connections that last."""

from dataclasses import dataclass

import psycopg
from psycopg.rows import dict_row

from haop.model.server import Server
from haop.model.service import Endpoint
from haop.postgres import observe
from haop.postgres.connection import BoundedConnection, Login, opened
from haop.postgres.errors import Unanswered, failed
from haop.postgres.queries import checkpoints as checkpoints_of
from haop.postgres.queries import query

_ANSWER_SECONDS = 2.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Vitals:
    """What only an alert wants to know of a server. Counters begin when its statistics do."""

    connections: int
    connections_limit: int  # for roles without a reserved one
    transaction_id_age: int  # of the database that needs a vacuum most
    oldest_transaction_seconds: float
    deadlocks: int
    commits: int
    checkpoints_timed: int
    checkpoints_requested: int


class Patient:
    """One server, with a connection that is opened again after an error."""

    def __init__(self, endpoint: Endpoint, login: Login) -> None:
        self._endpoint = endpoint
        self._login = login
        self._link: BoundedConnection | None = None

    def ask(self) -> tuple[Server, Vitals]:
        """How it is, now.

        Raises:
            Unanswered: it does not answer; the next call connects again.
        """
        try:
            self._link = self._link or opened(
                self._endpoint, self._login, name="haop metrics", answer_seconds=_ANSWER_SECONDS
            )
            server = observe.ask(self._link)
            return server, _vitals(self._link, server.version_num // 10000)
        except psycopg.Error as error:
            self.close()
            raise failed(error) from error
        except Unanswered:
            self.close()
            raise

    def close(self) -> None:
        """Close the connection."""
        if self._link is not None:
            self._link.close()
        self._link = None


def _vitals(link: BoundedConnection, major: int) -> Vitals:
    with link.cursor(row_factory=dict_row) as cursor:
        row = cursor.execute(query("vitals")).fetchone()
        checkpoints = cursor.execute(query(checkpoints_of(major))).fetchone()
    assert row
    assert checkpoints
    return Vitals(**row, checkpoints_timed=checkpoints["timed"], checkpoints_requested=checkpoints["requested"])
