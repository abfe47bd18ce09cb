"""The rows that a condition chooses in a recovered copy, with their dependents and their parents.

`sql/copy.sql` and `sql/reader.sql` print them. Only the rows that a delete since may concern are kept.
"""

import copy
import json
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import ExitStack, closing
from dataclasses import dataclass, fields
from itertools import chain
from typing import Any, NamedTuple, Self

from haop.backup.identifiers import format_table_name
from haop.backup.recovery import Recovery
from haop.backup.service import NotAtTarget
from haop.clients.postgres.connection import query
from haop.errors import Refused
from haop.restore.rows.chosen.journal import Fate, Journal, Kind, Version
from haop.restore.rows.chosen.kept import KeptRows
from haop.restore.rows.chosen.question import Question
from haop.restore.rows.migration import EarlierColumn
from haop.restore.rows.reuse import Marks, files_query, parse_marks, steps_query
from haop.restore.tables.manifest import Manifest, TableDump
from haop.restore.tables.move_back_file import literal
from haop.system.clock import SYSTEM_CLOCK

MOST_FURTHER_ROWS = 50_000  # they are arguments of a program, for which Linux allows 2 MiB
_PER_ARGUMENT = 2_000
_READER = "haop_rows_reader"  # a role of the copy
_MISSING_FILE = "58P01"
_UNDEFINED = {"42703", "42P01", "42883"}  # column, table, function


@dataclass(frozen=True, slots=True, kw_only=True)
class EarlierTable:
    """A table of the copy that has rows."""

    oid: int
    root: int  # its topmost parent, or itself
    root_name: str
    sql_name: str
    encoding: str  # of its database, and so of its values
    file: int
    columns: Sequence[EarlierColumn]
    key: Sequence[int]  # the numbers of its columns; none if the table had no key
    is_chosen: bool  # it has rows of the table that was named
    is_dependent: bool  # it refers to that table, at any depth
    is_related: bool  # one of those two, or an ancestor of one
    has_parents: bool


class Definition(NamedTuple):
    """A column of --column, as it was. All texts are SQL."""

    type: str
    collation: str | None
    default: str | None
    needs: Sequence[tuple[int, int, str]]  # the objects that the default uses: catalog, OID and identity
    is_required: bool  # NOT NULL
    parts: Sequence[tuple[str, str]]  # its constraints and indexes: the name, and the statement that creates it
    had_more: bool  # a grant, a sequence, a dependent object such as a view, or the expression of a generated column


class BadCondition(Refused):
    """PostgreSQL has refused the condition."""

    lacks_object = False  # such as a column, which another state may have


class State:
    """What one recovery has shown."""

    def __init__(self, question: Question, recovery: Recovery, journal: Journal) -> None:
        self.question, self.recovery, self.journal = question, recovery, journal
        self.position = recovery.choice.stop.position  # the state has the commits up to here
        # After a restore of the whole cluster, the WAL does not lead from an abandoned state to the live rows.
        history, chosen = recovery.repository.history, recovery.choice
        self.is_followed = history.timeline_at(chosen.stop) == recovery.route.history.timeline_at(chosen.stop)
        self.tables: dict[int, EarlierTable] = {}  # by file
        self.definitions: dict[str, Definition] = {}
        self.marks: dict[int, Marks] = {}
        self.schemas_file = 0
        self.error: BadCondition | None = None
        self.matches: list[Version] = []
        self.further: list[Version] = []
        self.rows = KeptRows()
        self._files: dict[bytes, int] = {}  # by OID

    def fate(self, version: Version) -> Fate:
        return self.journal.fate(version, self.position) if self.is_followed else Fate((), is_lost=True)

    def files(self, has: Callable[[EarlierTable], bool]) -> set[int]:
        """Return the files of the tables that have a property."""
        return {file for file, table in self.tables.items() if has(table)}

    def read(self, say: Callable[[str], None], wait_for_journal: Callable[[], None], further: Sequence[str]) -> None:
        """Recover the copy, and read it. `further` are rows to print as well, as `address` spells them.

        Raises:
            HaopError: the recovery has failed.
        """
        words = (" ".join(further[at : at + _PER_ARGUMENT]) for at in range(0, len(further), _PER_ARGUMENT))
        arguments = (self.question.database, _READER, _wish(self.question), _script(self.question), *words)
        with ExitStack() as copy_runs:
            for without in self.question.others, None:
                pieces = copy_runs.enter_context(closing(self.recovery.run(say, "table", *arguments, without=without)))
                try:
                    dump = TableDump(pieces)
                except NotAtTarget:  # the database
                    return
                header, error = (json.loads(line.decode(errors="surrogateescape")) for line in _lines(dump))
                if not (without and error and error[0] == _MISSING_FILE):
                    break
                copy_runs.close()  # The condition reads a table that was left out.
            self._read_header(header)
            if error:
                self.error = BadCondition(f"the condition cannot be used: {error[1]}")
                self.error.hint = "write it as after WHERE, with the columns of that time: --where \"name = 'Ana'\""
                self.error.lacks_object = error[0] in _UNDEFINED
                return
            wait_for_journal()
            self._read_rows(dump)
            # Otherwise the copy ends here: a living row may have most of the database as its dependents.
            if not self.question.columns and any(self.fate(each).may_be_gone for each in self.matches):
                self._read_rows(dump)
                dump.finish()

    def identity(self, version: Version) -> object:
        """Return what a row has in common with itself in another state, even if it was brought back in between."""
        table = self.tables[version.file]
        pairs = zip(table.columns, self.rows.get(version, b"").split(b"\t"), strict=False)
        return (table.oid, *(value for column, value in pairs if column.number in table.key)) if table.key else version

    def only(self, identities: Collection[object], nearby: Collection[int] = ()) -> Self:
        """Return this state as if only these rows matched. Others that `nearby` commits update become further rows."""
        narrowed = copy.copy(self)
        narrowed.matches = [row for row in self.matches if self.identity(row) in identities]
        narrowed.further = self.further + [
            row
            for row in self.matches
            if nearby
            and self.identity(row) not in identities
            and any(write.kind is Kind.UPDATED and write.lsn in nearby for write in self.fate(row).writes)
        ]
        return narrowed

    def address(self, version: Version) -> str:
        return f"{self.tables[version.file].oid}:{version.ctid}"

    def _read_header(self, header: dict[str, Any]) -> None:
        for each in header["tables"]:
            name, columns = format_table_name(each["root_name"]), [*map(EarlierColumn._make, each["columns"])]
            self.tables[each["file"]] = EarlierTable(**{**each, "root_name": name, "columns": columns})
        self._files = {str(table.oid).encode(): file for file, table in self.tables.items()}
        self.rows.foreign_keys = {key: ((*columns,), sets_default) for key, columns, sets_default in header["keys"]}
        self.definitions = {name: Definition(**each) for name, each in header["definitions"].items()}
        self.marks, self.schemas_file = parse_marks(header["files"], header["steps"]), header["schemas_file"]

    def _read_rows(self, dump: TableDump) -> None:
        for key, child, child_ctid, parent, parent_ctid in map(bytes.split, _lines(dump)):
            if child not in self._files or parent not in self._files:  # unlogged
                continue
            below, above = self._version(child, child_ctid), self._version(parent, parent_ctid)
            if self.fate(above).may_be_gone:
                self.rows.add_reference(int(key), below, above)
            elif self.fate(below).deletion:
                self.rows.add_living_parent(below, above)
        for line in _lines(dump):
            oid, ctid, role, *values = line.split(b"\t", 3)
            version = self._version(oid, ctid)
            if role != b"-":
                (self.matches if role == b"m" else self.further).append(version)
            self.rows.add(version, b"".join(values), is_asked_for=role != b"-")

    def _version(self, oid: bytes, ctid: bytes) -> Version:
        return Version.parse(self._files[oid], ctid)


def _lines(dump: TableDump) -> Iterator[bytes]:
    rest = b""
    for piece in dump.rows():
        *lines, rest = (rest + piece).split(b"\n")
        yield from lines


def _wish(question: Question) -> str:
    keys = [table.column(term.left) for table in question.members for term in table.key]
    asked = [each for table in question.members for each in table.stored if each.name in question.columns]
    wish = {
        "chosen": question.oid,
        "condition": question.condition,
        "zone": SYSTEM_CLOCK.now().astimezone().isoformat()[-len("+00:00") :],
        "columns": [*question.columns] or None,
        "kept_columns": [*{*question.columns, *(each.name for each in keys)}],
        "kept_numbers": [*{each.number for each in chain(keys, asked)}],  # they may have had other names
    }
    return json.dumps(wish, ensure_ascii=False)


def _script(question: Question) -> str:
    return query("restore/rows/chosen/copy").format(
        files=files_query(question.connected),
        steps=steps_query(question.connected),
        manifest=", ".join(f"'{each.name}'" for each in fields(Manifest)),
        reader=literal(query("restore/rows/chosen/reader")),
    )
