"""Loads the tables as they were before and after the commits, and keeps the rows that differ.

The superuser does that, so nothing here may run a user's code: the copies have no domains, constraints or indexes, and
belong to the superuser until the comparison is done. They are unlogged, so only the differences reach the WAL.

Each table has its own transactions, because thousands of them would fill the server's lock table. Rows travel in the
database's own encoding: COPY converts nothing for SQL_ASCII, and not every character has an equivalent in UTF-8.
"""

import json
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace

from haop.backup.changes.model import Kind
from haop.clients.postgres.connection import BoundedConnection
from haop.errors import HaopError
from haop.model.settings import OF_VALUES
from haop.restore.rows import migration
from haop.restore.rows.changes import ROWS_PER_TABLE, Action, Changes, all_of, any_of, same
from haop.restore.rows.migration import EarlierColumn, Migration
from haop.restore.rows.reuse import Marks, parse_marks
from haop.restore.rows.tables import Column, Table
from haop.restore.rows.work import Work
from haop.restore.tables.load import copy_rows
from haop.restore.tables.manifest import TableDump
from haop.restore.tables.move_back_file import identifier

_STEM_BYTES = 40  # a name has at most 63


class Incomparable(Exception):
    """The earlier rows of a table cannot be matched with its live rows."""

    def __init__(self, table: Table, problem: str) -> None:
        super().__init__(f"{table} {problem}")
        self.table = table


class Comparison:
    """The two copies of the tables in the restore's schema, which must exist."""

    def __init__(self, schema: str, tables: Sequence[Table]) -> None:
        self.schema = schema
        self._tables = {each.oid: each for each in tables}
        self._rows: dict[str, int] = {}  # by the name of the copy
        self._migrations: dict[int, Migration] = {}
        # Of the watched tables that existed before the commits; of a compared one, from after the commits.
        self.marks: dict[int, Marks] = {}
        self.restored: set[int] = set()  # those of them that haop has brought back since
        self.gone: set[str] = set()  # the partitions and children that the live tables no longer have
        self.unlinked: set[int] = set()  # the large objects that the state before has, and the state after lacks

    def load(self, link: BoundedConnection, dump: TableDump, state: str, successors: Mapping[int, int]) -> None:
        """Load the rows of a recovered server as the state `before` or `after`; a table that it lacks is empty.

        `successors` has the live OIDs of the tables that haop has brought back, by their earlier OIDs.

        Raises:
            Incomparable: the rows of a table do not fit the live one.
        """
        files, steps, *lines = b"".join(dump.rows()).splitlines()
        marks = parse_marks(files, steps)
        self.restored |= {successors[oid] for oid in marks.keys() & successors.keys()}
        marks = {successors.get(oid, oid): each for oid, each in marks.items()}
        if state == "after":
            compared = {each.root for each in self._tables.values()}
            marks = {oid: marks[oid] for oid in compared & marks.keys() & self.marks.keys()}
        self.marks |= marks
        large_objects = {*map(int, b"".join(dump.rows()).split())}
        self.unlinked = large_objects if state == "before" else self.unlinked - large_objects
        for line in lines:
            oid, key, name, columns = json.loads(line.decode(errors="surrogateescape"))
            table = self._tables.get(successors.get(oid, oid))
            if table and self._copy(table, state) not in self._rows:  # else it was a copy beside its original
                earlier = [*map(EarlierColumn._make, columns)]
                self.copy(link, table, state, dump.rows(), earlier=earlier, key=key, is_same_table=oid == table.oid)
                continue
            if not table:
                self.gone.add(name)
            for _ in dump.rows():
                pass
        dump.finish()

    def copy(
        self,
        link: BoundedConnection,
        table: Table,
        state: str,
        rows: Iterator[bytes],
        *,
        earlier: Sequence[EarlierColumn],
        key: Collection[int] | None,
        is_same_table: bool = True,
    ) -> None:
        """Load one state of a table from COPY's text in the database's encoding.

        `earlier` and `key` are of `members.sql`.

        Raises:
            Incomparable: the rows do not fit the live table.
        """
        matches = migration.match(table, earlier, is_same_table=is_same_table)
        migrated = migration.compare(table, earlier, matches)
        dropped = [f"d{then.number}" for then, now in zip(earlier, matches, strict=True) if not now]
        names = [f"c{now.number}" if now else f"d{then.number}" for then, now in zip(earlier, matches, strict=True)]
        try:
            with link.transaction():
                copy = self.create(link, table, state, migrated, dropped)
                link.execute("".join(f"SET LOCAL {name} = '{value}';" for name, value in OF_VALUES.items()).encode())
                statement = f"COPY {copy} ({', '.join(names)}) FROM STDIN (FREEZE, ENCODING 'SQL_ASCII')"
                self._rows[copy] = copy_rows(link, statement, rows)
        except link.DataError as error:
            if not migrated.retyped:
                raise
            columns = ", ".join(sorted(migrated.retyped))
            raise Incomparable(table, f"had values that do not fit today's type of {columns}") from error
        then_key = {now and now.name for then, now in zip(earlier, matches, strict=True) if then.number in (key or ())}
        if then_key != {term.left for term in table.key} or then_key & migrated.retyped.keys():
            _require_unique(link, table, copy)

    def create(
        self, link: BoundedConnection, table: Table, state: str, migrated: Migration, further: Sequence[str] = ()
    ) -> str:
        """Create the empty copy of a table in one state, and return its name.

        It has the columns c1, c2... by the numbers of the live columns, and `further` ones for text that is not used.

        Raises:
            Incomparable: a column of the live key did not exist in that state.
        """
        if new := [term.left for term in table.key if term.left in migrated.added]:
            raise Incomparable(table, f"did not have the column {', '.join(new)} of today's key at that time")
        self._migrations[table.oid] = self._migrations.get(table.oid, Migration()) | migrated
        columns = [f"c{each.number} {_stored_type(each, migrated)}" for each in table.stored]
        columns += [f"{name} text" for name in further]
        copy = self._copy(table, state)
        link.execute(f"CREATE UNLOGGED TABLE {copy} ({', '.join(columns)}) WITH (autovacuum_enabled = off)".encode())
        return copy

    def migrations(self) -> Iterator[tuple[Table, Migration]]:
        """Yield each loaded table with the differences of its columns."""
        return ((self._tables[oid], each) for oid, each in self._migrations.items())

    def compare(self, link: BoundedConnection, work: Work) -> list[Changes]:
        """Replace the copies with their differences, and return the tables that differ. A missing copy is empty.

        Raises:
            HaopError: a crash of the server has emptied a copy.
        """
        found = []
        link.execute("SET jit = off; SET work_mem = '64MB'")
        for number, (table, stem) in enumerate(zip(self._tables.values(), self._stems(), strict=True)):
            with link.transaction():
                changes = Changes(
                    table=table,
                    schema=self.schema,
                    stem=stem,
                    number=number,
                    counts={},
                    updated=(),
                    nulls=(),
                    is_doubtful=table.root in work.doubtful,
                    migration=self._migrations.get(table.oid, Migration()),
                )
                before, after = (self._complete_copy(link, table, state) for state in ("before", "after"))
                link.execute(_difference(changes, before, after, work).encode())
                link.execute(f"DROP TABLE {before}, {after}".encode())
                if (changes := _summarize(link, changes)).counts:
                    link.execute(f"ALTER TABLE {changes.relation()} SET LOGGED".encode())
                    link.execute(f"ANALYZE {changes.relation()} ({_planned_columns(table)})".encode())
                    found.append(changes)
                else:
                    link.execute(f"DROP TABLE {changes.relation()}".encode())
        return found

    def hand_over(self, link: BoundedConnection, changes: Sequence[Changes]) -> None:
        """Give the schema to the owner of the tables. From here on, the superuser must not read the changes."""
        owner = identifier(changes[0].table.owner)
        for each in changes:
            link.execute(f"ALTER TABLE {each.relation()} OWNER TO {owner}".encode())
        link.execute(f"ALTER SCHEMA {self.schema} OWNER TO {owner}".encode())

    def _copy(self, table: Table, state: str) -> str:
        return f"{self.schema}.{state}_{table.oid}"

    def _stems(self) -> Iterator[str]:
        taken = set()
        for table in self._tables.values():
            stem = table.name.encode(errors="replace")[:_STEM_BYTES].decode(errors="ignore")
            while stem in taken:
                stem = f"{stem}_{table.oid}"
            taken.add(stem)
            yield stem

    def _complete_copy(self, link: BoundedConnection, table: Table, state: str) -> str:
        copy = self._copy(table, state)
        if link.execute("SELECT to_regclass(%s) IS NULL", [copy]).fetchone() == (True,):
            return self.create(link, table, state, Migration())
        ((rows,),) = link.execute(f"SELECT count(*) FROM {copy}".encode())
        if rows != self._rows.get(copy, rows):
            raise HaopError("the primary has restarted during the undo", hint="repeat the command")
        return copy


def _stored_type(column: Column, migrated: Migration) -> str:
    if not column.stored_as:
        return 'text COLLATE "C"'
    if column.collation:  # without its length, which is a conflict only for the rows that go back
        return f"{column.stored_as} COLLATE {column.collation}"
    if column.name in migrated.retyped and migration.without_modifier(column.type) == column.stored_as:
        return column.type  # rounds as the migration has done
    return column.stored_as


def _require_unique(link: BoundedConnection, table: Table, copy: str) -> None:
    """Refuse earlier rows that a younger key does not tell apart."""
    key = ", ".join(f"c{table.column(term.left).number}" for term in table.key)
    repeated = f"SELECT 1 FROM {copy} GROUP BY {key} HAVING count(*) > 1 OR num_nulls({key}) > 0 LIMIT 1"
    if link.execute(repeated.encode()).fetchone():
        names = ", ".join(term.left for term in table.key)
        raise Incomparable(table, f"had rows at that time which today's key ({names}) does not tell apart")


def _difference(changes: Changes, before: str, after: str, work: Work) -> str:
    table = changes.table
    key = [(term, table.column(term.left)) for term in table.key]
    matches = all_of(
        term.test(f"b.c{each.number}", f"a.c{each.number}")
        if each.stored_as
        else f"b.c{each.number} = a.c{each.number}"
        for term, each in key
    )
    known = [each for each in table.stored if each.name not in changes.migration.added]
    differs = {each.number: f"NOT ({same(each, f'b.c{each.number}', f'a.c{each.number}')})" for each in known}
    action = Action.REPLACE if table.root in work.renewed else Action.UPDATE
    is_single = "(b.ctid IS NULL OR a.ctid IS NULL)"
    is_whole = "true" if action is Action.REPLACE else is_single
    flags = {
        each.number: f"{is_whole} OR {differs[each.number]}" if each in known else is_single for each in table.stored
    }
    staying = work.staying.get(table.root, ())
    wanted = ["a.ctid IS NULL"]
    if Kind.INSERTED not in staying:
        wanted.append("b.ctid IS NULL")
    if Kind.UPDATED not in staying and not (staying and action is Action.REPLACE):
        wanted.append(f"b.ctid IS NOT NULL AND {any_of(differs[each.number] for each in changes.compared)}")
    columns = [
        f"{changes.number * ROWS_PER_TABLE} + row_number() OVER () AS n",
        f"CASE WHEN a.ctid IS NULL THEN 'return' WHEN b.ctid IS NULL THEN 'remove' ELSE '{action}' END AS action",
        f"ARRAY[{', '.join(flags.values())}] AS changed",
        *(f"coalesce(b.c{each.number}, a.c{each.number}) AS k{each.number}" for _, each in key),
        *(f"b.c{number} AS b{number}" for number in flags),
        *(f"CASE WHEN {flag} THEN a.c{number} END AS a{number}" for number, flag in flags.items()),
    ]
    return (
        f"{changes.create()} AS SELECT {', '.join(columns)} FROM {before} AS b FULL JOIN {after} AS a"
        f" ON {matches} WHERE {any_of(wanted)}"
    )


def _summarize(link: BoundedConnection, changes: Changes) -> Changes:
    """Return the changes with their counts, and with the columns that the file has to look at."""
    stored = changes.table.stored
    differs = ", ".join(
        f"bool_or(CASE action WHEN 'update' THEN changed[{place}]"
        f" WHEN 'replace' THEN NOT ({same(each, f'b{each.number}', f'a{each.number}')}) END)"
        for place, each in enumerate(stored, 1)
    )
    nulls = ", ".join(f"bool_or(b{each.number} IS NULL)" for each in stored)
    summary = f"SELECT action, count(*), ARRAY[{differs}], ARRAY[{nulls}] FROM {changes.relation()} GROUP BY action"
    rows = link.execute(summary.encode()).fetchall()
    return replace(
        changes,
        counts={Action(action): count for action, count, _, _ in rows},
        updated={each.name for place, each in enumerate(stored) if any(row[2][place] for row in rows)}
        - {*changes.migration.added},
        nulls={
            each.name for place, each in enumerate(stored) if any(row[3][place] for row in rows if row[0] != "remove")
        },
    )


def _planned_columns(table: Table) -> str:
    """Return the columns of the changes by which the file joins and filters them."""
    names = {term.left for index in table.indexes for term in index.terms}
    names |= {term.right for key in table.parents for term in key.terms}
    numbers = [f"b{each.number}" for each in table.stored if each.name in names]
    return ", ".join(["n", "action", *(f"k{table.column(term.left).number}" for term in table.key), *numbers])
