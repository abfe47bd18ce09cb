"""Tells from the primary's statistics which tables were written, before a command discards these writes."""

from haop.clients.postgres.connection import query
from haop.core.cluster import Cluster, sessions
from haop.errors import ConnectionFailed, NoPrimary

_NAMED_TABLES = 5
_UNKNOWN_ROWS = "the number of changed rows is unknown"


def identity(cluster: Cluster) -> str:
    """Return a text that identifies the primary's row counters; a promotion, a crash and pg_stat_reset() change it."""
    with sessions.on_primary(cluster) as link:
        return str(link.execute(query("row_counters")).fetchall()[0][0])


def written_rows(cluster: Cluster, since: str) -> str:
    """Return a clause that names the tables with the most changed rows since `identity` returned `since`.

    The counters miss open sessions, TRUNCATE and dropped tables, so they never prove that nothing was written.
    """
    try:
        if identity(cluster) != since:
            return _UNKNOWN_ROWS
        found = [
            (rows, f"{rows} in {table} of {name}")
            for name, link in sessions.each_database(cluster)
            for table, rows in link.execute(query("written_rows"))
        ]
    except NoPrimary, ConnectionFailed:
        return _UNKNOWN_ROWS
    if not found:
        return _UNKNOWN_ROWS
    named = ", ".join(text for _, text in sorted(found, key=lambda pair: -pair[0])[:_NAMED_TABLES])
    more = f", and others in {len(found) - _NAMED_TABLES} tables" if len(found) > _NAMED_TABLES else ""
    return f"the primary has counted at least these changed rows: {named}{more}"
