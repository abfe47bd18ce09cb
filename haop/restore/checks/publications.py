"""Would the restore stop a logical subscriber?

A publication FOR ALL TABLES also covers haop's scratch tables, which no subscriber has: their first row would stop it.
So they are filled while they are unlogged, and then made logged. That rewrites them into the WAL,
which logical decoding skips. No other publication can cover a new schema.
"""

from collections.abc import Iterator, Sequence

from haop.clients.postgres.connection import BoundedConnection
from haop.core.cluster import Cluster
from haop.restore.outcome import Remark, Verdict

_OF_ALL_TABLES = "SELECT pubname::text FROM pg_publication WHERE puballtables ORDER BY 1"
_OF_TABLES = """
    SELECT DISTINCT pubname::text FROM pg_publication AS p
    WHERE puballtables OR EXISTS (
        SELECT FROM pg_publication_namespace JOIN pg_namespace AS n ON n.oid = pnnspid
        WHERE pnpubid = p.oid AND nspname = ANY (%s))
    ORDER BY 1"""
_SLOTS = "SELECT slot_name::text FROM pg_replication_slots WHERE slot_type = 'logical' AND NOT temporary ORDER BY 1"


def of_all_tables(link: BoundedConnection) -> list[str]:
    """Return the publications of the session's database that would cover scratch tables."""
    return [name for (name,) in link.execute(_OF_ALL_TABLES)]


def of_schemas(link: BoundedConnection, schemas: Sequence[str]) -> list[str]:
    """Return the publications that cover every table in one of these schemas."""
    return [name for (name,) in link.execute(_OF_TABLES, [[*schemas]])]


def of_scratch_tables(publications: Sequence[str]) -> Iterator[Remark]:
    """Say what remains of the danger from publications of all tables."""
    if publications:
        message = f"the publication {', '.join(publications)} sends no row of haop's schema restored_..."
        yield Remark(
            Verdict.NOTE, message, "drop that schema, if it stays, before you create or refresh a subscription"
        )


def of_returning_tables(publications: Sequence[str]) -> Iterator[Remark]:
    """Say that the subscribers do not get the rows of tables that move back."""
    if publications:
        message = f"the publication {', '.join(publications)} sends only the later changes of tables that move back"
        yield Remark(Verdict.NOTE, message, "a subscriber keeps its own rows, and stops if it lacks such a table")


def of_lost_slots(cluster: Cluster) -> Iterator[Remark]:
    """Announce that the restore of the whole cluster ends its logical slots, which no backup has."""
    if not (primary := cluster.engine.observe().primary):
        return
    with cluster.connected(primary.name) as link:
        slots = [name for (name,) in link.execute(_SLOTS)]
    if slots:
        message = f"the subscribers of {', '.join(slots)} get no more changes: a restore ends all logical slots"
        yield Remark(Verdict.NOTE, message, "create each subscription again, with empty tables")
