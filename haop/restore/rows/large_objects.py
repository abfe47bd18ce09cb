"""Names the large objects to which earlier rows refer, and which the live database no longer has."""

from collections.abc import Iterator

from haop.clients.postgres.connection import BoundedConnection
from haop.model.text import abridged_list
from haop.restore.outcome import Remark, Verdict
from haop.restore.rows.changes import Changes
from haop.restore.rows.work import Work

_NAMED = 10


def lost(link: BoundedConnection, changes: Changes, work: Work) -> Iterator[Remark]:
    """Yield a remark for each column of the type oid or lo whose earlier values name missing large objects.

    These are the columns in which vacuumlo looks for references. The changes must still belong to the superuser.
    """
    for place, column in enumerate(changes.table.stored, 1):
        if column.stored_as not in {"oid", "oid[]"}:
            continue
        earlier = f"b{column.number}" if column.stored_as == "oid" else f"unnest(b{column.number})"
        rows = link.execute(
            f"SELECT id::text, count(*) OVER () FROM (SELECT DISTINCT {earlier} FROM {changes.relation()}"
            f" WHERE changed[{place}]) AS earlier (id)"
            " WHERE id <> 0 AND NOT EXISTS (SELECT FROM pg_largeobject_metadata AS kept WHERE kept.oid = id)"
            f" ORDER BY earlier.id LIMIT {_NAMED}".encode()
        ).fetchall()
        if rows:
            names = abridged_list([oid for oid, _ in rows], rows[0][1])
            message = f"the column {column.name} of {changes.table} refers to large objects that are gone: {names}"
            yield Remark(Verdict.MISSING, message, _hint(work))


def unlinked(count: int, work: Work) -> Remark:
    """Return the remark on the large objects that the commits have unlinked. A column of any type may refer to them."""
    message = f"an undo does not bring back the large objects that {work.title} unlinked: {count:,}"
    return Remark(Verdict.MISSING, message, _hint(work))


def _hint(work: Work) -> str:
    return "read each with lo_get in a copy, and write it here with lo_from_bytea; for the copy: " + work.copy
