"""Diagnostic queries: the facts for `haop doctor` and `pg_hba.conf`."""

from dataclasses import replace
from typing import Any

from psycopg.rows import dict_row

from haop.clients.postgres import settings, stats
from haop.clients.postgres.connection import BoundedConnection, Login, Sessions, connected, query
from haop.errors import ConnectionFailed
from haop.model.diagnosis import HbaRule, ServerFacts
from haop.model.service import Endpoint
from haop.system.clock import SYSTEM_CLOCK

_SECONDS = 10.0


def server_facts(endpoint: Endpoint, login: Login, database: str, sessions: Sessions | None = None) -> ServerFacts:
    """Collect the facts for `haop doctor`, over one connection and a second one to the application's database.

    The first may be an idle one of `sessions`.

    Raises:
        ConnectionFailed: the server did not answer.
    """
    with (
        (sessions or Sessions()).connected(endpoint, login, answer_seconds=_SECONDS) as connection,
        connection.cursor(row_factory=dict_row) as cursor,
    ):
        started, asked = SYSTEM_CLOCK.now(), SYSTEM_CLOCK.monotonic()
        row = cursor.execute(query("examination")).fetchone()
        took = SYSTEM_CLOCK.monotonic() - asked
        assert row is not None
        rules = hba_rules(connection)
        slots = stats.slots(connection)
        pending = settings.read_pending(connection)
        collations = differing_collations(connection)
    clock = row.pop("clock")
    trust: dict[str, Any] = {}
    if database in row["databases"]:
        more, trust = _application(endpoint, replace(login, database=database))
        collations |= more
    values: dict[str, Any] = {
        key: tuple(value) if isinstance(value, list) else value for key, value in {**row, **trust}.items()
    }
    return ServerFacts(
        **values,
        pending=pending,
        rules=rules,
        slots=slots,
        collations=tuple(sorted(collations)),
        skew_seconds=clock - (started.timestamp() + took / 2),
        skew_within_seconds=took / 2,
    )


def differing_collations(connection: BoundedConnection) -> set[str]:
    """Return the databases and collations whose collation version differs from the one that built the indexes."""
    return {row[0] for row in connection.execute(query("collations"))}


def _application(endpoint: Endpoint, login: Login) -> tuple[set[str], dict[str, Any]]:
    try:
        with connected(endpoint, login, answer_seconds=_SECONDS) as connection:
            trust = connection.cursor(row_factory=dict_row).execute(query("trust")).fetchone()
            return differing_collations(connection), trust or {}
    except ConnectionFailed as error:
        # The database may allow no connections (ALLOW_CONNECTIONS false); then its collations do not matter.
        return set(), {"closed": error.message}


def hba_rules(connection: BoundedConnection) -> tuple[HbaRule, ...]:
    """Return the rules of `pg_hba.conf`, in order. Raises the driver's errors."""
    with connection.cursor(row_factory=dict_row) as cursor:
        return tuple(HbaRule(**{**row, "databases": tuple(row["databases"])}) for row in cursor.execute(query("hba")))


def databases(endpoint: Endpoint, login: Login) -> tuple[tuple[str, bool], ...]:
    """Every database except templates, and whether it allows connections.

    Raises:
        ConnectionFailed: the server did not answer.
    """
    with connected(endpoint, login) as link:
        return tuple((name, is_open) for name, is_open in link.execute(query("databases")))
