"""The load of a server, and its counters."""

from dataclasses import dataclass

from psycopg.rows import dict_row

from haop.clients.postgres.connection import BoundedConnection, query
from haop.model.server import Slot
from haop.model.versions import nearest_version


@dataclass(frozen=True, slots=True, kw_only=True)
class ServerStats:
    """A server's statistics. Counters start at the last statistics reset."""

    connections: int
    connections_limit: int  # for roles without reserved connections
    transaction_id_age: int  # of the database that needs a vacuum most
    multixact_id_age: int = 0  # likewise
    oldest_transaction_seconds: float
    deadlocks: int
    commits: int
    checkpoints_timed: int
    checkpoints_requested: int


def read(connection: BoundedConnection, major: int) -> ServerStats:
    """Query the statistics of a server of this major version. Raises the driver's errors."""
    with connection.cursor(row_factory=dict_row) as cursor:
        row = cursor.execute(query("stats")).fetchone()
        checkpoints = cursor.execute(query(checkpoints_query(major))).fetchone()
    assert row
    assert checkpoints
    return ServerStats(**row, checkpoints_timed=checkpoints["timed"], checkpoints_requested=checkpoints["requested"])


def slots(connection: BoundedConnection) -> tuple[Slot, ...]:
    """Return the replication slots, logical ones too. Raises the driver's errors."""
    with connection.cursor(row_factory=dict_row) as cursor:
        return tuple(Slot(**row) for row in cursor.execute(query("slots")))


def checkpoints_query(major: int) -> str:
    """Return the name of the query that counts checkpoints on this major version."""
    return "checkpoints_17" if nearest_version(major).checkpointer_view else "checkpoints_15"
