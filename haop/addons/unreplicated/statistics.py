"""Restores autovacuum's counters after a promotion.

Each server counts changed and dead rows by itself, and a standby counts none. So a new primary would not vacuum or
analyse a table that was due. ANALYZE estimates the live and dead rows again.
"""

import time
from contextlib import suppress
from dataclasses import replace

import psycopg

from haop.clients.postgres.connection import BoundedConnection, connected, query
from haop.core.accounts import Accounts
from haop.model.status import Reachable

_ANSWER_SECONDS = 10.0


def databases(connection: BoundedConnection) -> list[str]:
    return [name for (name,) in connection.execute(query("addons/unreplicated/databases"))]


def uncounted(connection: BoundedConnection, primary: Reachable) -> list[str]:
    """The tables of that connection's database whose counters are still those of a standby, as SQL names."""
    if primary.server.timeline == 1:
        return []
    return [
        name for (name,) in connection.execute(query("addons/unreplicated/uncounted"), [primary.server.primary_since])
    ]


def restore(primary: Reachable, accounts: Accounts, seconds: float) -> None:
    """Analyse the uncounted tables, for at most that long. A table that is locked, or fails, is left out.

    Raises:
        Unanswered: the primary did not answer.
    """
    end, admin = time.monotonic() + seconds, accounts.admin
    with accounts.sessions.connected(primary.endpoint, admin) as connection:
        names = databases(connection)
    # Nothing is lost with these commits, so they do not wait for a standby.
    session = {**admin.session, "synchronous_commit": "local"}
    for database in names:
        login = replace(admin, database=database, session=session)
        with connected(primary.endpoint, login, answer_seconds=_ANSWER_SECONDS) as connection:
            for table in uncounted(connection, primary):
                if (left := end - time.monotonic()) <= 0:
                    return
                connection.answer_seconds = left + _ANSWER_SECONDS
                connection.execute("SELECT set_config('statement_timeout', %s, false)", [f"{left * 1000 + 1:.0f}"])
                with suppress(psycopg.Error):  # if the connection is lost, the next statement says so
                    connection.execute(f"ANALYZE (SKIP_LOCKED) {table}".encode())
