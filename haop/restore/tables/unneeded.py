"""Asks the live database which files a recovery of some tables can leave out. `partial.sh` checks that answer."""

from collections.abc import Collection

from haop.backup.recovery import Unneeded
from haop.clients.postgres.connection import BoundedConnection, query
from haop.restore.tables.selection import TableSelection

_NAMED = """
    SELECT c.oid::bigint FROM pg_class AS c JOIN pg_namespace AS n ON n.oid = relnamespace
    WHERE nspname::text = ANY (%s)
        OR (nspname::text, relname::text) IN (SELECT * FROM unnest(%s::text[], %s::text[]))"""


def beside(link: BoundedConnection, tables: Collection[int]) -> Unneeded | None:
    """Return the files of all tables but these OIDs and their partitions; None if the WAL lacks whole pages."""
    row = link.execute(query("restore/tables/other_files"), [[*tables]]).fetchone()
    return Unneeded(*row) if row else None


def beside_selection(link: BoundedConnection, selection: TableSelection) -> Unneeded | None:
    """Do the same for the live tables with the selected names."""
    schemas, names = [schema for schema, _ in selection.tables], [name for _, name in selection.tables]
    return beside(link, [oid for (oid,) in link.execute(_NAMED, [[*selection.schemas], schemas, names])])
