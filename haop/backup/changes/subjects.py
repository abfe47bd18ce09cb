"""Names the table or database of a change as it was at a WAL position, and decides whether a query asks for it."""

from collections.abc import Callable, Sequence
from datetime import datetime
from functools import cache
from typing import NamedTuple

from haop.backup.changes import timescale
from haop.backup.changes.model import Change, Kind, Query, TableName
from haop.backup.changes.names import SHARED, Entry, SystemCatalog
from haop.backup.changes.own import is_own
from haop.backup.changes.reading import Reading
from haop.backup.changes.tables import UNKNOWN, ChangedTables
from haop.backup.commit import Commit
from haop.model.lsn import Lsn


class Location(NamedTuple):
    """The place of a commit in the cluster's history."""

    commit: Commit
    timeline: int
    undone: bool  # by a restore of the whole cluster


# Returns the location of the commit at an LSN and a time; None if the query does not ask for that commit.
type Locate = Callable[[Lsn, datetime], Location | None]


class Subject(NamedTuple):
    """The table or database that a change concerns. `Change` explains the fields."""

    database_oid: int
    database: str | None
    oid: int | None
    filenode: int | None
    table: TableName | None
    earlier_name: TableName | None
    created: int

    def change(
        self, kind: Kind, location: Location, time: datetime, *, rows: int | None = None, is_minor: bool = False
    ) -> Change:
        """Return a change of this subject by the commit at that location."""
        return Change(
            commit=location.commit,
            timeline=location.timeline,
            undone=location.undone,
            time=time,
            kind=kind,
            database=self.database,
            database_oid=self.database_oid,
            table=self.table,
            earlier_name=self.earlier_name,
            oid=self.oid,
            filenode=self.filenode,
            rows=rows,
            created=self.created,
            is_minor=is_minor,
        )


class Subjects:
    """The tables and databases of WAL that was read, as one query sees them. Databases and tables are OIDs."""

    def __init__(self, reading: Reading, query: Query) -> None:
        self.query, self.catalogs = query, reading.catalogs
        self._transactions = reading.transactions
        # The positions at which a name or a parent may change, in order.
        self.name_changes = sorted({position for each in self.catalogs.values() for position in each.finish()})
        # The positions of the commits of haop's files for an undo or a move back.
        self.repairs = {each.position for each in reading.transactions if each.is_repair}
        self.changed_tables = cache(self._find_changed_tables)
        self.is_asked = cache(self._has_asked_name)

    def subject(self, database: int, oid: int, position: int, filenode: int | None = None) -> Subject | None:
        """Return the names and OIDs of a table at a position; with the OID `UNKNOWN` and no file, of its database.

        Returns None for haop's own work, for TimescaleDB's catalog, and for another database than that of the query.
        """
        catalog = self.catalogs[database]
        if self._is_other_database(database):
            return None
        database_entry = self.catalogs[SHARED].named(SystemCatalog.DATABASE, database, position)
        database_name = database_entry.name if database_entry else None
        table = self.name(database, oid, position)
        earlier_name = None if table else _table_name(catalog.last_listed, oid, position)
        schema, _ = table or (None, None)
        if is_own(database_name, schema) or (table and timescale.is_catalog(table)):
            return None
        created = catalog.created(oid) or 0
        if not (table or earlier_name) and created in self.repairs:  # such as the conflicts of an undo
            return None
        return Subject(
            database_oid=database,
            database=database_name,
            oid=oid or None,
            filenode=None if oid else filenode,
            table=table,
            earlier_name=earlier_name,
            created=created,
        )

    def name(self, database: int, oid: int, position: int) -> TableName | None:
        """Return the name that a table had just before the commit at a position; None if no list shows it."""
        return _table_name(self.catalogs[database].named, oid, position)

    def asked_ancestry(self, database: int, oid: int, position: int) -> Sequence[int]:
        """Return a table and the tables above it, up to the topmost that the query asks for; none if it asks for none.

        A table that no list has may be the one that is asked for, so it passes.
        """
        catalog = self.catalogs[database]
        ancestry = catalog.ancestry(oid, position) or [UNKNOWN]
        if self.query.tables and (SystemCatalog.CLASS, oid) in catalog.entries:
            while ancestry and not self.is_asked(database, ancestry[-1]):
                ancestry.pop()
        return ancestry

    def _is_other_database(self, database: int) -> bool:
        """Return whether a database has recorded names, and the query asks for one that is not among them."""
        names = {entry.name for _, entry in self.catalogs[SHARED].entries.get((SystemCatalog.DATABASE, database), ())}
        return bool(self.query.database and names and self.query.database not in names)

    def _find_changed_tables(self, database: int) -> ChangedTables:
        return ChangedTables(
            self.catalogs[database], (each for each in self._transactions if each.database == database)
        )

    def _has_asked_name(self, database: int, oid: int) -> bool:
        """Return whether a table had a name that the query asks for, in a list or when it was last locked."""
        catalog = self.catalogs[database]
        listed = catalog.entries.get((SystemCatalog.CLASS, oid), ())
        positions = {catalog.last_use.get(oid, 0), *(position for position, _ in listed)}
        for schema in {entry.schema for _, entry in listed}:
            renames = (position for position, _ in catalog.entries.get((SystemCatalog.NAMESPACE, schema), ()))
            positions |= {position for position in renames if self.changed_tables(database).outlives(oid, position)}
        return any(self.name(database, oid, position) in self.query.tables for position in positions)


def _table_name(look_up: Callable[[int, int, int], Entry | None], oid: int, position: int) -> TableName | None:
    table = look_up(SystemCatalog.CLASS, oid, position)
    schema = table and look_up(SystemCatalog.NAMESPACE, table.schema, position)
    return (schema.name, table.name) if table and schema else None
