"""Finds the constraints, indexes and triggers that one committed transaction has dropped. Pure.

DROP CONSTRAINT       deletes from pg_constraint, and the constraint's own rows from pg_index or pg_trigger
ALTER COLUMN TYPE     updates pg_attribute, deletes the column's constraints and indexes, and inserts them again
REINDEX CONCURRENTLY  updates two rows of pg_class and then of pg_index, the old index first; a later commit drops it
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from haop.backup.changes.names import PARTS, SystemCatalog
from haop.backup.changes.system_catalogs import DatabaseCatalogs, Record, Row

_SWAP = [SystemCatalog.CLASS, SystemCatalog.CLASS, SystemCatalog.INDEX, SystemCatalog.INDEX]


class Part(NamedTuple):
    """A constraint, an index or a trigger. The row has an OID only if a list of names has shown it."""

    catalog: SystemCatalog
    row: Row


def dropped_parts(catalog: DatabaseCatalogs, records: Sequence[Record], position: int) -> Iterator[Part]:
    """Follow a transaction's rows in the catalogs of parts, and yield the earlier parts that it has dropped."""
    last_insert = {each.catalog: index for index, each in enumerate(records) if each.action == "insert"}
    has_altered_column = False
    for index, record in enumerate(records):
        has_altered_column |= record.catalog == SystemCatalog.ATTRIBUTE and _is_update(record)
        if record.catalog not in PARTS:
            continue
        row = catalog.track(record, position)
        if record.action == "delete":
            returns = has_altered_column and last_insert.get(record.catalog, 0) > index
            if not (returns or row.is_rebuilt or row.created == position):
                yield Part(SystemCatalog(record.catalog), row)
        elif [each.catalog for each in records[max(index - 2, 0) : index + 2] if _is_update(each)] == _SWAP:
            row.is_rebuilt = True


def _is_update(record: Record) -> bool:
    return record.action.endswith("update")
