"""Brings back the large objects that the commits have unlinked, or to which the returning rows refer.

They wait in a schema that only the superuser can read, because they may belong to any role.
"""

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass

from haop.clients.postgres.connection import BoundedConnection, query
from haop.restore.rows.changes import Changes
from haop.restore.tables.load import copy_rows
from haop.restore.tables.manifest import TableDump
from haop.restore.tables.move_back_file import dollar_quote, literal, local_settings

PER_RECOVERY = 100_000  # their OIDs are arguments of a program, for which Linux allows 2 MiB
_PER_TRANSACTION = 500
_TABLES = """
    CREATE SCHEMA IF NOT EXISTS {0};
    CREATE TABLE IF NOT EXISTS {0}.objects (id oid PRIMARY KEY, owner name, comment text, grants jsonb);
    CREATE TABLE IF NOT EXISTS {0}.pages (id oid, place bigint, data bytea, PRIMARY KEY (id, place))"""
_GONE = """
    SELECT DISTINCT id::bigint FROM ({}) AS wanted (id)
    WHERE id <> 0 AND NOT EXISTS (SELECT FROM pg_largeobject_metadata AS kept WHERE kept.oid = id)"""


@dataclass(frozen=True, slots=True)
class LargeObjects:
    """The large objects that are ready to return."""

    schema: str
    schema_oid: int
    ids: Sequence[int]  # in order


def find_gone(link: BoundedConnection, everything: Sequence[Changes], unlinked: Collection[int]) -> list[int]:
    """Return the missing large objects among the `unlinked` ones, and among the earlier values of the changes.

    Like vacuumlo, it takes the columns of the types oid and lo for references. The changes must still belong to the
    superuser.
    """
    gone = {oid for (oid,) in link.execute(_GONE.format("SELECT unnest(%s::oid[])").encode(), [[*unlinked]])}
    for changes in everything:
        for place, column in enumerate(changes.table.stored, 1):
            if column.stored_as in {"oid", "oid[]"}:
                earlier = f"b{column.number}" if column.stored_as == "oid" else f"unnest(b{column.number})"
                values = f"SELECT {earlier} FROM {changes.relation()} WHERE changed[{place}]"
                gone.update(oid for (oid,) in link.execute(_GONE.format(values).encode()))
    return sorted(gone)


def load(link: BoundedConnection, schema: str, dump: TableDump) -> None:
    """Add the output of `sql/dump_large_objects.sql` to the tables of a schema, which is created if necessary."""
    link.execute(_TABLES.format(schema).encode())
    for table in f"{schema}.objects", f"{schema}.pages":
        with link.transaction():  # rows that are written to an unlogged table reach no logical subscriber
            link.execute(f"ALTER TABLE {table} SET UNLOGGED".encode())
            copy_rows(link, f"COPY {table} FROM STDIN (ENCODING 'SQL_ASCII')", dump.rows())
            link.execute(f"ALTER TABLE {table} SET LOGGED; ANALYZE {table} (id)".encode())
    dump.finish()


def loaded(link: BoundedConnection, schema: str) -> LargeObjects | None:
    """Return what `load` has got. Without any object, as for OIDs of something else, the schema is dropped."""
    if ids := [oid for (oid,) in link.execute(f"SELECT id::bigint FROM {schema}.objects ORDER BY id".encode())]:
        ((schema_oid,),) = link.execute("SELECT %s::regnamespace::oid::bigint", [schema])
        return LargeObjects(schema, schema_oid, ids)
    link.execute(f"DROP SCHEMA {schema} CASCADE".encode())
    return None


def transactions(objects: LargeObjects, owner: str, major: int) -> Iterator[str]:
    """Yield the transactions with which a superuser creates the objects. `owner` gets those of a dropped role."""
    for first in range(0, len(objects.ids), _PER_TRANSACTION):
        ids = objects.ids[first : first + _PER_TRANSACTION]
        yield query("restore/rows/large_objects").format(
            settings="\n".join(local_settings(major)),
            quote=dollar_quote(literal(owner), "body"),
            schema=objects.schema,
            schema_oid=objects.schema_oid,
            first=ids[0],
            last=ids[-1],
            is_last=ids[-1] == objects.ids[-1],
            owner=literal(owner),
        )
