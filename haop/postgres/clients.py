"""Who is connected to a server."""

from collections.abc import Collection
from typing import NamedTuple

from haop.model.service import Endpoint
from haop.postgres.connection import Login, connected
from haop.postgres.queries import query


class Clients(NamedTuple):
    """Sessions with the same role and the same name of an application, which clients choose themselves."""

    role: str
    application: str
    number: int
    transaction_seconds: float  # how long the oldest transaction has been running


def clients(endpoint: Endpoint, admin: Login, *, without: Collection[str]) -> tuple[Clients, ...]:
    """Sessions of other roles, most first."""
    with connected(endpoint, admin) as connection:
        return tuple(map(Clients._make, connection.execute(query("clients"), [list(without)])))


def backups(endpoint: Endpoint, admin: Login) -> int:
    """How many base backups are being taken from a server."""
    with connected(endpoint, admin) as connection:
        found = connection.execute("SELECT count(*) FROM pg_stat_progress_basebackup").fetchone()
        return int(found[0]) if found else 0
