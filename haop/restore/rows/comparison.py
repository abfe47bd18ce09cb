"""Loads the tables as they were before and after the commits, and keeps the rows that differ.

The superuser does that, so nothing here may run a user's code: the copies have no domains, constraints or indexes, and
belong to the superuser until the comparison is done. They are unlogged, so only the differences reach the WAL.
"""

import json
from collections.abc import Collection, Iterator, Sequence
from dataclasses import fields, replace

from haop.clients.postgres.connection import BoundedConnection, query
from haop.errors import HaopError
from haop.restore.rows.changes import ROWS_PER_TABLE, Action, Changes, all_of, any_of, same
from haop.restore.rows.reuse import Marks, files_query, parse_marks, steps_query
from haop.restore.rows.scope import Scope
from haop.restore.rows.tables import Column, Table, members_query
from haop.restore.tables.load import copy_rows
from haop.restore.tables.manifest import Manifest, TableDump
from haop.restore.tables.move_back_file import identifier

_STEM_BYTES = 40  # a name has at most 63


class ColumnsChanged(Exception):
    """A table had other columns, or another primary key, than it has in the live database."""

    def __init__(self, table: Table) -> None:
        super().__init__(str(table))
        self.table = table


def dump_script(roots: Collection[int], watched: Collection[int]) -> str:
    """Return the SQL with which `table` of `backup.sh` prints the rows of `roots`, and the marks of `watched`."""
    manifest = ", ".join(f"'{each.name}'" for each in fields(Manifest))
    return query("restore/rows/dump").format(
        members=members_query(roots), files=files_query(watched), steps=steps_query(watched), manifest=manifest
    )


class Comparison:
    """The two copies of the tables in the restore's schema, which must exist."""

    def __init__(self, schema: str, tables: Sequence[Table]) -> None:
        self.schema = schema
        self._tables = {each.oid: each for each in tables}
        self._rows: dict[str, int] = {}  # by the name of the copy
        # Of the watched tables that existed before the commits; of a compared one, from after the commits.
        self.marks: dict[int, Marks] = {}
        self.gone: set[str] = set()  # the partitions and children that the live tables no longer have

    def load(self, link: BoundedConnection, dump: TableDump, state: str) -> None:
        """Load the rows of a recovered server as the state `before` or `after`; a table that it lacks is empty.

        Raises:
            ColumnsChanged: a table differs from the live one.
        """
        files, steps, *lines = b"".join(dump.rows()).splitlines()
        marks, members = parse_marks(files, steps), [*map(json.loads, lines)]
        if state == "after":
            compared = {each.root for each in self._tables.values()}
            marks = {oid: marks[oid] for oid in compared & marks.keys() & self.marks.keys()}
        self.marks |= marks
        for oid, shape, _ in members:
            if (table := self._tables.get(oid)) and table.shape != shape:
                raise ColumnsChanged(table)
        with link.transaction():
            link.execute("SET LOCAL lc_monetary = 'C'; SET LOCAL xmloption = content; SET LOCAL array_nulls = on")
            for table in self._tables.values():
                columns = ", ".join(f"c{each.number} {_stored_type(each)}" for each in table.stored)
                options = "autovacuum_enabled = off"
                link.execute(f"CREATE UNLOGGED TABLE {self._copy(table, state)} ({columns}) WITH ({options})".encode())
            for oid, _, name in members:
                if table := self._tables.get(oid):
                    copy = self._copy(table, state)
                    self._rows[copy] = copy_rows(link, f"COPY {copy} FROM STDIN (FREEZE)", dump.rows())
                else:
                    self.gone.add(name)
                    for _ in dump.rows():
                        pass
            dump.finish()

    def compare(self, link: BoundedConnection, scope: Scope, owner: str) -> list[Changes]:
        """Replace the copies with their differences, and give the schema to the owner.

        Returns the tables that differ.

        Raises:
            HaopError: a crash of the server has emptied a copy.
        """
        found = []
        with link.transaction():
            link.execute("SET LOCAL jit = off; SET LOCAL work_mem = '64MB'")
            for number, (table, stem) in enumerate(zip(self._tables.values(), self._stems(), strict=True)):
                changes = Changes(
                    table=table,
                    schema=self.schema,
                    stem=stem,
                    number=number,
                    counts={},
                    updated=(),
                    nulls=(),
                    is_doubtful=table.root in scope.doubtful,
                )
                before, after = self._copy(table, "before"), self._copy(table, "after")
                self._require_rows(link, before, after)
                link.execute(_difference(changes, before, after, is_renewed=table.root in scope.renewed).encode())
                link.execute(f"DROP TABLE {before}, {after}".encode())
                if (changes := _summarize(link, changes)).counts:
                    link.execute(f"ALTER TABLE {changes.relation()} SET LOGGED".encode())
                    link.execute(f"ANALYZE {changes.relation()} ({_planned_columns(table)})".encode())
                    link.execute(f"ALTER TABLE {changes.relation()} OWNER TO {identifier(owner)}".encode())
                    found.append(changes)
                else:
                    link.execute(f"DROP TABLE {changes.relation()}".encode())
            link.execute(f"ALTER SCHEMA {self.schema} OWNER TO {identifier(owner)}".encode())
        return found

    def _copy(self, table: Table, state: str) -> str:
        return f"{self.schema}.{state}_{table.oid}"

    def _stems(self) -> Iterator[str]:
        taken = set()
        for table in self._tables.values():
            stem = table.name.encode()[:_STEM_BYTES].decode(errors="ignore")
            while stem in taken:
                stem = f"{stem}_{table.oid}"
            taken.add(stem)
            yield stem

    def _require_rows(self, link: BoundedConnection, *copies: str) -> None:
        for copy in copies:
            ((rows,),) = link.execute(f"SELECT count(*) FROM {copy}".encode())
            if rows != self._rows.get(copy, 0):
                raise HaopError("the primary has restarted during the undo", hint="repeat the command")


def _stored_type(column: Column) -> str:
    if not column.stored_as:
        return 'text COLLATE "C"'
    return column.stored_as + (f" COLLATE {column.collation}" if column.collation else "")


def _difference(changes: Changes, before: str, after: str, *, is_renewed: bool) -> str:
    table = changes.table
    key = [(term, table.column(term.left)) for term in table.key]
    matches = all_of(
        term.test(f"b.c{each.number}", f"a.c{each.number}")
        if each.stored_as
        else f"b.c{each.number} = a.c{each.number}"
        for term, each in key
    )
    differs = {each.number: f"NOT ({same(each, f'b.c{each.number}', f'a.c{each.number}')})" for each in table.stored}
    action = Action.REPLACE if is_renewed else Action.UPDATE
    is_whole = "true" if is_renewed else "(b.ctid IS NULL OR a.ctid IS NULL)"
    flags = {number: f"{is_whole} OR {test}" for number, test in differs.items()}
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
        f" ON {matches} WHERE b.ctid IS NULL OR a.ctid IS NULL OR {any_of(differs[c.number] for c in table.writable)}"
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
        updated={each.name for place, each in enumerate(stored) if any(row[2][place] for row in rows)},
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
