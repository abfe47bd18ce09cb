"""Interprets the records that one committed transaction has written in the system catalogs of a database. Pure.

CREATE TABLE       creates a file, and inserts into pg_type and pg_class; a temporary table has no file in the WAL
DROP TABLE         deletes from pg_type, from pg_attribute, and then from pg_class
TRUNCATE           creates a file, and updates pg_class; a file of the same transaction is truncated in place
REINDEX            creates a file, updates pg_class, and fills the file; so does the restart of a sequence
VACUUM FULL        creates a table, updates both rows of pg_class to swap the files, and drops the new table
ADD COLUMN         inserts into pg_attribute, and updates pg_class right afterwards
ALTER COLUMN       updates pg_attribute; so do DROP COLUMN and RENAME COLUMN
ATTACH, DETACH     update pg_attribute, next to a change of pg_inherits
RENAME, SET SCHEMA update an indexed column of pg_class, which is never a HOT update, and then pg_type
haop's SQL files   begin by creating a schema, refresh a new materialized view without columns, and end by dropping both
"""

from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from datetime import datetime

from haop.backup.changes.names import FIRST_USER_OID, PARTS, SystemCatalog
from haop.backup.changes.parts import Part, dropped_parts
from haop.backup.changes.system_catalogs import DatabaseCatalogs, Record, Row

_SYSTEM_COLUMNS = 6  # ctid, xmin and the like, which a table has in pg_attribute besides its own


@dataclass(slots=True, kw_only=True)
class Effects:
    """The changes of existing relations, whose rows may be identified only later."""

    database: int
    position: int
    time: datetime
    removed_files: Collection[int]
    locked: list[int] = field(default_factory=list)  # exclusively, in that order
    deleted: list[Row] = field(default_factory=list)
    emptied: dict[int, Row] = field(default_factory=dict)  # by the new file
    rewritten: list[Row] = field(default_factory=list)
    widened: list[Row] = field(default_factory=list)  # they have a new column
    columns: list[tuple[Row, Row | None]] = field(default_factory=list)  # each with the table last rewritten before it
    column_names: dict[Row, str] = field(default_factory=dict)  # before the commit, as far as they are known
    new_columns: set[Row] = field(default_factory=set)  # those of `columns` that the transaction has added
    parts: list[Part] = field(default_factory=list)  # dropped
    dropped_tables: int = 0  # counted by their types, without those that the WAL has created
    created_tables: int = 0
    dropped_schemas: list[Row] = field(default_factory=list)
    dropped_database: int | None = None
    is_unexplained: bool = False  # files were removed, but the file of pg_class is unknown
    has_addition: bool = False  # it has created a table or an index that is not temporary
    has_rename: bool = False  # of a table
    is_repair: bool = False  # haop's file of an undo or a move back has run


class Interpreter:
    """Derives the effects of one transaction from its WAL records, and updates the tracked system catalogs."""

    def __init__(self, catalog: DatabaseCatalogs, effects: Effects) -> None:
        self._catalog, self._effects = catalog, effects
        self._previous = Record(0, 0, 0, "", 0)
        self._new_file: int | None = None
        self._has_new_type = False
        self._unmatched_locks: set[int] = set()  # the row of such a relation has not been seen yet
        self._created: dict[Row, int | None] = {}  # each with the only unmatched lock at that time
        self._last_table: Row | None = None  # the last created one
        self._last_update: Row | None = None
        self._updated: dict[Row, Row | None] = {}  # each with the row that it may have swapped files with
        self._maybe_renamed: Row | None = None
        self._toast_at = -1  # the index of the record that would give the last emptied table's TOAST table its file
        self._deleted_columns: list[Row] = []
        self._updated_columns: list[Row] = []
        self._follows_inheritance = self._moves_partition = False
        self._deleted_types = 0
        self._has_frame_view = False  # a relation without columns was created, refreshed and dropped
        self._follows_new_column = False

    def run(self, records: Sequence[Record]) -> bool:
        """Interpret a transaction's WAL records, and return whether the transaction may have changed a table.

        What it did goes into the `Effects` that the constructor got.
        """
        effects = self._effects
        parts = [*dropped_parts(self._catalog, records, effects.position)]
        for index, record in enumerate(each for each in records if each.catalog not in PARTS):
            if record.catalog != SystemCatalog.ATTRIBUTE:
                self._end_columns(at_inheritance=record.catalog == SystemCatalog.INHERITS)
            if not record.catalog:
                self._storage(record)
            elif record.catalog == SystemCatalog.CLASS:
                self._relation(record, index)
            elif record.catalog in {SystemCatalog.TYPE, SystemCatalog.REWRITE}:
                self._type_or_rule(record)
            elif record.catalog in {SystemCatalog.ATTRIBUTE, SystemCatalog.NAMESPACE, SystemCatalog.DATABASE}:
                self._other_row(record)
            self._previous = record
        self._end_columns(at_inheritance=False)
        if self._moves_partition:
            for row in self._updated:
                self._catalog.mark_uncertain(SystemCatalog.INHERITS, effects.position, row, effects.locked)
        catalogs = {record.catalog for record in records}
        if SystemCatalog.DATABASE not in catalogs:  # ALTER DATABASE SET TABLESPACE also removes a folder
            effects.dropped_database = None
        if effects.removed_files and effects.locked and effects.locked[0] < FIRST_USER_OID:
            self._rewrite_catalog(records)
            return False
        effects.is_unexplained = bool(effects.removed_files and effects.locked) and SystemCatalog.CLASS not in catalogs
        effects.dropped_tables += self._deleted_types // 2  # a table has a row type and an array type
        effects.parts = [each for each in parts if each.row.oid] or self._unlisted_part(parts)
        effects.is_repair = self._is_repair(records)
        effects.has_addition |= any(not row.has_no_file for row in self._created.keys() - {*effects.deleted}) and (
            not effects.rewritten or bool(effects.created_tables)  # A rewrite gives its table a new TOAST table.
        )
        return self._discard_new_relations() or effects.is_repair

    def _is_repair(self, records: Sequence[Record]) -> bool:
        """Return whether the records have the frame of haop's SQL files; see `tables/sql/as_owner.sql`."""
        if not self._has_frame_view:
            return False
        rows = [each for each in records if each.catalog not in {0, SystemCatalog.DEPEND}]
        first, last = rows[0], rows[-1]
        is_schema = first.catalog == last.catalog == SystemCatalog.NAMESPACE
        return is_schema and (first.action, last.action, first.new) == ("insert", "delete", last.old)

    def _unlisted_part(self, parts: Sequence[Part]) -> list[Part]:
        """Return one part that no list has shown, unless it may have gone with a table, a column or another part."""
        if self._deleted_types or self._effects.columns or self._moves_partition:
            return []
        return sorted(parts, key=lambda part: PARTS.index(part.catalog))[:1]

    def _rewrite_catalog(self, records: Sequence[Record]) -> None:
        effects = self._effects
        self._catalog.rewrite(effects.locked[0], effects.position, effects.removed_files)
        for file in (*effects.removed_files, *(each.number for each in records if each.action == "create")):
            self._catalog.files[file] = Row(effects.locked[0])

    def _discard_new_relations(self) -> bool:
        """Discard the effects on new and temporary relations, and return whether any effect remains.

        An application may create millions of temporary tables, so nothing of them is kept.
        """
        effects = self._effects

        def existed(row: Row | None) -> bool:
            return row is None or not (row.has_no_file or row in self._created)

        effects.deleted = [*filter(existed, effects.deleted)]
        effects.widened = [*filter(existed, effects.widened)]
        effects.emptied = {file: row for file, row in effects.emptied.items() if existed(row)}
        has_other_locks = len(effects.locked) > len(self._created)
        effects.columns = [
            (column, rewritten)
            for column, rewritten in effects.columns
            if existed(column.table) and (column.oid or has_other_locks)
        ]
        changes = effects.deleted or effects.widened or effects.emptied or effects.columns or effects.parts
        return bool(changes or effects.dropped_database or effects.is_unexplained)

    def _storage(self, record: Record) -> None:
        effects, number = self._effects, record.number
        if record.action == "lock":
            effects.locked.append(number)
            self._unmatched_locks.add(number)
            if self._catalog.is_table(number):
                self._catalog.last_use[number] = effects.position
        elif record.action == "create":
            self._new_file, self._has_new_type = number, False
        elif record.action == "fill":
            self._new_file = None
            if row := effects.emptied.pop(number, None):
                row.is_table = False
        elif record.action == "truncate" and self._catalog.files.get(number) in effects.rewritten:
            effects.emptied[number] = self._catalog.files[number]
        elif record.action == "drop-database":
            effects.dropped_database = number

    def _relation(self, record: Record, index: int) -> None:
        self._catalog.confirm(record, self._effects.locked, self._effects.position)
        row = self._catalog.track(record, self._effects.position)
        self._follows_new_column = False
        if record.action == "insert":
            self._create(row)
        elif record.action == "delete":
            self._drop(row)
        else:
            self._update(row, index, record.action)
        self._unmatched_locks.discard(row.oid or 0)
        self._maybe_renamed = row if record.action == "update" else None
        self._new_file, self._has_new_type = None, False

    def _create(self, row: Row) -> None:
        row.is_table = self._has_new_type
        if self._new_file:
            self._identify(row, self._new_file)
            self._catalog.files[self._new_file] = row
        if row.is_table:
            self._last_table = row
            self._effects.created_tables += 1
        self._created[row] = self._only_lock()

    def _only_lock(self) -> int | None:
        return next(iter(self._unmatched_locks)) if len(self._unmatched_locks) == 1 else None

    def _identify(self, row: Row, oid: int | None) -> None:
        if oid and not row.oid:
            row.oid = oid
            self._catalog.relations.setdefault(oid, row)
            self._unmatched_locks.discard(oid)

    def _update(self, row: Row, index: int, action: str) -> None:
        may_swap = self._previous.catalog == SystemCatalog.CLASS and self._previous.action == action == "update"
        self._updated[row] = self._last_update if may_swap else None
        self._last_update = row
        if self._new_file and self._previous.action == "create":
            self._identify(row, self._only_lock())
            self._effects.emptied[self._new_file] = self._catalog.files[self._new_file] = row
            if row.is_table is None:
                row.is_table = index != self._toast_at
            self._toast_at = index + 3  # after a lock and a file
        elif (self._previous.catalog, self._previous.action) == (SystemCatalog.ATTRIBUTE, "insert"):
            if not row.has_no_file:
                self._identify(row, self._only_lock())
            self._effects.widened.append(row)
            self._follows_new_column = True

    def _drop(self, row: Row) -> None:
        effects = self._effects
        effects.deleted.append(row)
        if len(self._deleted_columns) == _SYSTEM_COLUMNS and row in self._created and row in effects.rewritten:
            self._has_frame_view = True
        while self._deleted_columns:
            self._deleted_columns.pop().table = row
        if row.created and row.is_table:
            effects.dropped_tables -= 1
        if row in self._created and row.is_table:
            effects.created_tables -= 1
            if row.oid and (other := self._updated.get(row)):
                self._identify(other, self._created[row])
                self._catalog.files[row.oid] = other
                self._catalog.rewritten_at[row.oid] = effects.position
                effects.rewritten.append(other)
            row.is_table = False

    def _type_or_rule(self, record: Record) -> None:
        effects = self._effects
        match record.catalog, record.action:
            case SystemCatalog.TYPE, "insert":
                self._has_new_type = True
            case SystemCatalog.TYPE, "delete":
                self._deleted_types += 1
            case SystemCatalog.TYPE, _ if self._maybe_renamed:
                self._catalog.mark_uncertain(SystemCatalog.CLASS, effects.position, self._maybe_renamed, effects.locked)
                self._updated[self._maybe_renamed] = None
                effects.has_rename |= not (self._maybe_renamed.has_no_file or effects.rewritten)
                self._maybe_renamed = None
            case SystemCatalog.REWRITE, "insert" if self._last_table:  # a view, or a materialized one
                self._last_table.is_table = False
            case SystemCatalog.REWRITE, "delete":
                effects.dropped_tables -= 1

    def _other_row(self, record: Record) -> None:
        row = self._catalog.track(record, self._effects.position)
        if record.catalog != SystemCatalog.ATTRIBUTE:
            if record.action == "update":
                self._catalog.mark_uncertain(record.catalog, self._effects.position, row, None)
            elif (record.catalog, record.action) == (SystemCatalog.NAMESPACE, "delete"):
                self._effects.dropped_schemas.append(row)
        elif record.action == "delete":
            self._deleted_columns.append(row)
        elif record.action != "insert":
            self._update_column(row)

    def _update_column(self, row: Row) -> None:
        effects = self._effects
        if self._follows_new_column and not (row.oid or row.updated):  # it gets its default
            effects.new_columns.add(row)
        if row.name:
            effects.column_names[row] = row.name
        row.name, row.updated, self._follows_new_column = None, effects.position, False
        self._updated_columns.append(row)

    def _end_columns(self, *, at_inheritance: bool) -> None:
        """End a series of records of pg_attribute: count it as changed columns, or as a moved partition."""
        if self._updated_columns and (at_inheritance or self._follows_inheritance):
            self._moves_partition = True
            if (column := self._updated_columns[0]).oid:  # INHERIT and NO INHERIT do not update the child in pg_class
                self._catalog.mark_uncertain(SystemCatalog.INHERITS, self._effects.position, column, None)
        elif self._updated_columns:
            rewritten = self._effects.rewritten[-1] if self._effects.rewritten else None
            self._effects.columns += [(column, rewritten) for column in self._updated_columns]
        self._updated_columns.clear()
        self._follows_inheritance = at_inheritance
