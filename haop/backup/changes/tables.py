"""Decides which tables a transaction has dropped, truncated or altered, after all rows are identified. Pure.

Rows stay unidentified before the first list of names, and between a VACUUM FULL of the catalogs and the next list.
There the transaction's locks and removed files tell the tables.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator

from haop.backup.changes.effects import Effects
from haop.backup.changes.model import Columns, Kind
from haop.backup.changes.names import SystemCatalog
from haop.backup.changes.system_catalogs import DatabaseCatalogs, Row

UNKNOWN = 0  # in place of an OID
_PART_KINDS = {
    SystemCatalog.CONSTRAINT: Kind.DROPPED_CONSTRAINT,
    SystemCatalog.INDEX: Kind.DROPPED_INDEX,
    SystemCatalog.TRIGGER: Kind.DROPPED_TRIGGER,
}


class ChangedTables:
    """The tables that each transaction of one database has dropped, truncated or altered."""

    def __init__(self, catalog: DatabaseCatalogs, transactions: Iterable[Effects]) -> None:
        self._catalog = catalog
        self._partitions: dict[int, set[int]] = defaultdict(set)
        for entries in catalog.entries.values():
            for _, entry in entries:
                if entry.catalog is SystemCatalog.CLASS and catalog.is_partitioned(entry.parent):
                    self._partitions[entry.parent].add(entry.oid)
        # First all drops: only they show that a relation from before the first list was a table.
        self._dropped = {each.position: self._find_dropped(each) for each in transactions}
        self._dropped_at = {oid: position for position, oids in self._dropped.items() for oid in oids}

    def outlives(self, oid: int, position: int) -> bool:
        """Return whether a table exists both before and after the commit at a WAL position."""
        return (self._catalog.created(oid) or 0) < position < self._dropped_at.get(oid, position + 1)

    def by_kind(self, effects: Effects) -> Iterator[tuple[Kind, Collection[int]]]:
        """Yield the OIDs of the tables that a transaction has dropped, truncated and altered, by kind of change."""
        yield Kind.DROPPED, self._dropped[effects.position]
        for kind, oids in (Kind.TRUNCATED, self._truncated(effects)), (Kind.COLUMNS_CHANGED, self._altered(effects)):
            yield kind, {oid for oid in oids if self.outlives(oid, effects.position)}

    def dropped_parts(self, effects: Effects) -> Iterator[tuple[Kind, int, str | None]]:
        """Yield the kind, the table and the name of each part that a transaction has dropped without its table.

        A dropped view is its own table.
        """
        catalog, position = self._catalog, effects.position
        for part in effects.parts:
            entry = catalog.last_listed(part.catalog, part.row.oid or UNKNOWN, position)
            # A foreign key's own table is locked before the one that it refers to.
            table = entry.parent if entry else next(filter(catalog.is_table, effects.locked), None)
            if table and self.outlives(table, position):
                yield _PART_KINDS[part.catalog], table, entry.name if entry else None
        for row in effects.deleted:
            if row.oid and catalog.is_view(row.oid):
                yield Kind.DROPPED_VIEW, row.oid, None

    def columns(self, effects: Effects, oid: int) -> Columns:
        """Return what a transaction did to the columns of a table that it has altered."""
        position = effects.position
        seen = {row.oid for row in effects.widened} | {column.oid for column, _ in effects.columns}
        if oid not in seen:  # a partitioned table that no list has yet: its partitions have the same changes
            oid = next((each for each in seen if each and oid in self._catalog.ancestry(each, position)), oid)
        own = [(column, rewritten) for column, rewritten in effects.columns if column.oid in {oid, None}]
        dropped = dict.fromkeys(each for each, _ in own if each.is_dropped and each.updated == position)
        is_added = any(row.oid == oid for row in effects.widened)
        is_altered = any(
            not (column in dropped or column in effects.new_columns or (rewritten and rewritten.oid == oid))
            for column, rewritten in own
        )
        names = tuple(map(effects.column_names.get, dropped))
        return Columns(added=is_added, dropped=names, altered=is_altered or not (is_added or dropped))

    def _tables(self, rows: Iterable[Row]) -> set[int]:
        return {row.oid for row in rows if row.oid and self._catalog.is_table(row.oid)}

    def _lost_file(self, effects: Effects) -> set[int]:
        """Return the tables whose file was removed, without an identified row that explains it."""
        explained = self._tables([*effects.deleted, *effects.emptied.values(), *effects.rewritten])
        owners = self._tables(map(self._catalog.relation_of, effects.removed_files))
        return owners.intersection(effects.locked) - explained

    def _find_dropped(self, effects: Effects) -> set[int]:
        catalog, position = self._catalog, effects.position
        dropped = self._tables(effects.deleted)
        if all(row.oid and catalog.is_table(row.oid) is not None for row in effects.deleted):
            return dropped
        missing = effects.dropped_tables - len(self._tables(row for row in effects.deleted if not row.created))
        if missing <= 0:
            return dropped
        gone = self._lost_file(effects)
        if catalog.is_listed_after(position):  # a partitioned table has no file, but that list would show it
            parents = (oid for oid in effects.locked if oid in self._partitions and catalog.is_table(oid))
            gone |= {oid for oid in parents if not catalog.is_followed(SystemCatalog.CLASS, oid, position)}
        gone = {oid for oid in gone - dropped if catalog.last_use.get(oid, 0) <= position}
        if effects.removed_files and not catalog.is_listed_before(position):
            # Tables are locked before their indexes, and the two OIDs after that of a table belong to its types.
            locked = {*effects.locked}
            likely = [
                oid for oid in effects.locked if catalog.is_table(oid) is None and not locked & {oid + 1, oid + 2}
            ]
            for oid in likely[: max(missing - len(gone), 0)]:
                catalog.relations[oid] = Row(oid, is_table=True)
                gone.add(oid)
        return dropped | gone

    def _truncated(self, effects: Effects) -> set[int]:
        tables = self._tables(effects.emptied.values())
        if any(not row.oid and row.is_table for row in effects.emptied.values()):
            is_certain = all(row.oid for row in effects.rewritten)
            tables |= (self._lost_file(effects) if is_certain else set()) or {UNKNOWN}
        return self._with_parents(tables, effects)

    def _with_parents(self, tables: set[int], effects: Effects) -> set[int]:
        """Return `tables` with the locked partitioned tables whose partitions are all among them.

        A partitioned table has no file that would identify it.
        """
        for oid in reversed(effects.locked):  # a partitioned table is locked before its partitions
            partitions = {
                each
                for each in self._partitions.get(oid, ())
                if self.outlives(each, effects.position) and oid in self._catalog.ancestry(each, effects.position)
            }
            if partitions and partitions <= tables:
                tables.add(oid)
        return tables

    def _altered(self, effects: Effects) -> set[int]:
        catalog, position = self._catalog, effects.position
        locked = {oid for oid in effects.locked if self._may_be_table(oid) and self.outlives(oid, position)}
        tables = {row.oid for row in effects.widened}
        has_unknown = any(not row.oid for row in effects.widened) and not self._identifies(
            SystemCatalog.CLASS, position
        )
        for column, rewritten in effects.columns:
            oid = column.oid or (column.table.oid if column.table else None)
            # Any rewrite of a table ends with updates of the columns that were added with a default.
            if rewritten and oid in {None, rewritten.oid}:
                continue
            tables.add(oid)
            if oid or effects.created_tables or (column.table and column.table.has_no_file):
                continue
            if column.table not in effects.deleted:
                has_unknown |= bool(column.table) or not self._identifies(SystemCatalog.ATTRIBUTE, position)
        found = self._with_parents(locked.intersection(tables), effects)
        if not has_unknown or not locked - found:
            return found
        families = {catalog.ancestry(oid, position)[-1] for oid in locked}
        return locked if len(families) == 1 else found or {UNKNOWN}

    def _identifies(self, catalog: SystemCatalog, position: int) -> bool:
        """Return whether a row that no list has identified is certainly not one of a table."""
        return self._catalog.is_listed_after(position, catalog)

    def _may_be_table(self, oid: int) -> bool:
        known = self._catalog.is_table(oid)
        return not self._catalog.listed if known is None else known
