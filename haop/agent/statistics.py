"""After Patroni has promoted a node of this host: analyses the tables whose counters are still those of a standby.

`haop.addons.unreplicated.statistics` has the reason, and does the same on one machine.
"""

from contextlib import suppress
from typing import Any, TypedDict

import psycopg

from haop.agent import maintenance

_PROMOTED = """SELECT (pg_stat_file(
    'pg_wal/' || left(pg_walfile_name(pg_current_wal_lsn()), 8) || '.history', true)).modification"""


class Settings(TypedDict):
    """The key `statistics` of watch.json."""

    logins: dict[str, dict[str, Any]]  # libpq's parameters for a superuser, by node
    databases: str  # the queries
    uncounted: str


def restore(settings: Settings, node: str) -> None:
    """Analyse the tables of a promoted node whose autovacuum counters are still those of a standby.

    A table that is locked, or fails, is left out.

    Raises:
        psycopg.Error: the node does not answer, or is not the primary yet.
    """
    login = settings["logins"][node]
    with maintenance.connect(psycopg.connect, **login, autocommit=True) as session:
        ((promoted_at,),) = session.execute(_PROMOTED).fetchall()
        names = [name for (name,) in session.execute(settings["databases"].encode())] if promoted_at else []
    for database in names:
        with psycopg.connect(**{**login, "dbname": database}, autocommit=True) as session:
            session.execute("SET synchronous_commit = local")  # nothing is lost with these commits
            for (table,) in session.execute(settings["uncounted"].encode(), [promoted_at]).fetchall():
                with suppress(psycopg.Error):
                    session.execute(f"ANALYZE (SKIP_LOCKED) {table}".encode())
