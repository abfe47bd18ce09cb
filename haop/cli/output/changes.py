"""The result of `haop backup changes`. A busy table has millions, so they are printed as they come, without rich."""

import json
import shlex
import sys
from collections.abc import Iterable, Iterator, Sequence
from datetime import UTC, datetime
from functools import lru_cache, partial
from itertools import chain, islice

from rich.cells import cell_len

from haop.backup.changes.bursts import DEFINITION_PAUSE, Burst, Entries, Routine, WholeBursts
from haop.backup.changes.model import (
    FEW_ROWS,
    LARGE_OBJECTS,
    MANY_ROWS,
    PART_KINDS,
    Change,
    Kind,
    Listing,
    Query,
    TableName,
    Transaction,
    Unread,
)
from haop.backup.changes.shortlist import is_small
from haop.backup.changes.ways_back import Means, Way, copy_before, ways_back
from haop.backup.identifiers import format_table_name, quoted
from haop.backup.repository import local_time
from haop.cli.json_output import Encoded
from haop.cli.output import Document, Part, Result, verbatim
from haop.cli.output.change_texts import database_name, describe, describe_routine
from haop.cli.output.console import warn
from haop.cli.screen import wrapped_for
from haop.model.text import one_line
from haop.system.clock import SYSTEM_CLOCK

_BATCH = 1000
_FEW_ENTRIES = 10  # up to so many, those of single rows have their command, too
_WHOLE_CLUSTER = "to take the whole cluster back, which removes all later writes"
_PURPOSES = {
    Means.UNDO: "to undo the changes of rows, and keep all later work",
    Means.DROPPED_TABLES: "to bring back what was dropped",
    Means.DROPPED_COLUMNS: "to bring back the dropped columns with their values",
    Means.EARLIER_TABLES: "to get the earlier data, in a new schema",
    Means.UNRECORDED_TABLES: "if that was the table that you asked for, to get it as it was before",
    Means.CLUSTER_FOR_RESET: f"most tables were created again; {_WHOLE_CLUSTER}",
    Means.CLUSTER_FOR_MIGRATION: f"the migration has also altered tables that remain; {_WHOLE_CLUSTER}",
    Means.CLUSTER_FOR_DATABASE: "to plan taking the whole cluster back, which removes all later writes",
    Means.COPY_FOR_DATABASE: "to get the dropped database in a new cluster beside this one",
    Means.COPY_FOR_NAMES: "to get the earlier data with their names, in a new cluster",
    Means.COPY_FOR_DEFINITIONS: "to look up the dropped definitions in a new cluster, and create them again here",
    Means.COPY_FOR_LARGE_OBJECTS: "to get the large objects in a new cluster, and copy them from there",
}
NUMBER_NOTE = (
    "a number stands for a name that haop has not recorded, as in the WAL of an earlier haop, or because the name "
    "existed only briefly; such a change may be of any table"
)


def listed(
    query: Query, listing: Listing, default_database: str, haop: str, whole: WholeBursts | None = None
) -> Result:
    """Return the text and JSON of `haop backup changes`, with exit code 3 if some WAL could not be read.

    `default_database` is that of `haop restore table` without --database; `haop` begins a printed command. A query
    for some tables needs the `whole` bursts.
    """
    is_complete = all(period.is_before_archive for period in listing.unread)
    text = _Screen(query, listing, default_database, haop).parts(whole)
    return Result(text, partial(_document, query, listing), 0 if is_complete else 3)


def numbered(changes: Sequence[Change]) -> Iterator[str]:
    """Yield the heading, and a numbered line for each change."""
    table = _Table(changes, margin=5)
    yield table.heading
    for number, change in enumerate(changes, 1):
        yield from table.lines(change, [*describe([change])], label=f"{number:3}")


def lacks_name(change: Change) -> bool:
    return change.database is None or (change.table is None and change.kind is not Kind.DROPPED_DATABASE)


def table_options(tables: Iterable[TableName], database: str, default_database: str) -> str:
    """Return the options that name these tables, for a shell."""
    options = [f"--table {shlex.quote(format_table_name(each))}" for each in tables]
    if database != default_database:
        options.append(f"--database {_shell_word(database)}")
    return " ".join(options)


def rows_of_columns(table: TableName, columns: Iterable[str]) -> str:
    """Return the arguments that restore these columns in all rows of a table, for a shell."""
    options = (f"--column {_shell_word(quoted(each))}" for each in dict.fromkeys(columns))
    return " ".join(["restore rows", shlex.quote(format_table_name(table)), *options])


def warn_of_unread(period: Unread) -> None:
    """Warn that the WAL of a period could not be read."""
    warn(_unread(period), "check the archiving: haop status; and the stored WAL: haop backup verify")


def warn_of_closed(database: str, role: str) -> None:
    """Warn that a database's tables are listed by number, because the monitoring role may not connect to it."""
    name, grantee = (quoted(each, keywords=[each]) for each in (database, role))  # either may be a keyword
    warn(
        f"the tables of the database {name} are listed by number: {role} may not connect to record their names",
        f"for later changes, run in haop psql --superuser: GRANT CONNECT ON DATABASE {name} TO {grantee};",
    )


class _Table:
    """Lays out the entries. A line with the date precedes each day, unless all are of today."""

    def __init__(self, sample: Sequence[Change], *, margin: int = 1, has_bursts: bool = False) -> None:
        databases = (database_name(each.database, each.database_oid) for each in sample)
        self._margin = margin
        self._commit = max(10, *(len(str(each.commit)) + len("..") * has_bursts for each in sample))
        self._database = min(20, max(8, *map(cell_len, databases)))
        self._day, _ = _day_and_time(int(SYSTEM_CLOCK.now().timestamp()))
        self.heading = self._line("", "Commit", "Time", "Database", "What")

    def lines(
        self, first: Change, texts: Sequence[str], *, last: Transaction | None = None, label: str = ""
    ) -> Iterator[str]:
        """Yield the lines of an entry. The first has its first commit, and the second the `last` of a burst."""
        day, time = _day_and_time(int(first.time.timestamp()))
        if day != self._day:
            self._day = day
            yield day
        yield self._line(label, str(first.commit), time, database_name(first.database, first.database_oid), texts[0])
        for index, text in enumerate(texts[1:]):
            if last and not index:
                yield self._line("", f"..{last.commit}", _day_and_time(int(last.time.timestamp()))[1], "", text)
            else:
                yield self._line("", "", "", "", text)

    def _line(self, label: str, commit: str, time: str, database: str, text: str) -> str:
        return f"{label:{self._margin}}{commit:{self._commit}}  {time:9}  {_padded(database, self._database)}  {text}"


class _Screen:
    """Prints each entry with its own commands: haop cannot know which one was the mistake."""

    def __init__(self, query: Query, listing: Listing, default_database: str, haop: str) -> None:
        self._query, self._listing, self._default_database, self._haop = query, listing, default_database, haop
        self._has_numbers = self._lacks_commands = False

    def parts(self, whole: WholeBursts | None) -> Iterator[Part]:
        entries = Entries(self._listing.changes, each_write=bool(self._query.tables), whole=whole)
        lines, has_entries = self._lines(iter(entries)), False
        while batch := [*islice(lines, _BATCH)]:
            has_entries = True
            yield verbatim("\n".join(batch))
        notes = [*self._notes(entries.routines.values())]
        if not (has_entries or entries.routines):
            yield from _nothing_found(self._query, self._listing.unread)
        elif notes and has_entries:
            yield ""
        yield from notes

    def _lines(self, bursts: Iterator[Burst]) -> Iterator[str]:
        if not (sample := [*islice(bursts, _BATCH)]):
            return
        table = _Table([each.first.changes[0] for each in sample], has_bursts=any(each.commits > 1 for each in sample))
        yield table.heading
        has_commands = False
        for burst in chain(sample, bursts):
            if has_commands:
                yield ""
            changes = burst.changes
            self._has_numbers |= any(map(lacks_name, changes))
            texts = [*describe(_without_setup(burst))]
            if burst.commits > 1:
                texts.append(f"in {burst.commits:,} commits")
            for line in table.lines(changes[0], texts, last=burst.last if burst.commits > 1 else None):
                yield wrapped_for(sys.stdout, line)
            is_single_write = burst.commits == 1 and not (burst.is_structural or burst.first.is_repair)
            if len(sample) > _FEW_ENTRIES and is_single_write and all(map(is_small, changes)):
                self._lacks_commands, has_commands = True, False
                continue
            commands = [*self._commands(burst)]
            has_commands = bool(commands)
            yield from commands

    def _commands(self, burst: Burst) -> Iterator[str]:
        present = self._listing.present_tables.get(burst.first.changes[0].database_oid)
        unrecorded = [each for each in self._query.tables if format_table_name(each) in self._listing.unknown_names]
        # Without any names of the database, a table that was asked for may well exist.
        ways = [*ways_back(burst, present or {}, () if present is None else unrecorded)]
        if ways and burst.is_structural and burst.first.time - self._query.since < DEFINITION_PAUSE:
            yield wrapped_for(sys.stdout, "   this may have begun earlier; to be sure, give an earlier --since")
        for index, way in enumerate(ways):
            then = "then, " if index and way.means is Means.UNDO else ""
            yield wrapped_for(sys.stdout, f"   {then}{_PURPOSES[way.means]}:")
            yield f"     {self._haop} {self._arguments(burst, way)}"

    def _arguments(self, burst: Burst, way: Way) -> str:
        first, last = burst.first.commit, burst.last.commit
        database = burst.first.database or ""
        match way.means:
            case Means.UNDO:
                options = table_options(way.tables, database, self._default_database) if way.tables else ""
                commits = first if first == last else f"{first}..{last}"
                return f"undo {commits} {options}".rstrip()
            case Means.DROPPED_TABLES | Means.EARLIER_TABLES | Means.UNRECORDED_TABLES:
                names = [shlex.quote(format_table_name(each)) for each in way.tables]
                names += [f"--schema {shlex.quote(quoted(each))}" for each in way.schemas]
                options = table_options((), database, self._default_database)
                return " ".join(filter(None, ["restore table", *names, options, f"--before {first}"]))
            case Means.DROPPED_COLUMNS:
                options = table_options((), database, self._default_database)
                return " ".join(
                    filter(None, [rows_of_columns(way.tables[0], way.columns), options, f"--before {first}"])
                )
            case Means.CLUSTER_FOR_RESET | Means.CLUSTER_FOR_MIGRATION:
                return f"restore cluster --before {first}"
            case Means.CLUSTER_FOR_DATABASE:
                return f"restore cluster --before {first} --dry-run"
        return copy_before(first)

    def _notes(self, routines: Iterable[Routine]) -> Iterator[Part]:
        for routine in routines:
            last = routine.last
            self._has_numbers |= lacks_name(last)
            yield f"left out as routine: {describe_routine(routine)}, the last {last.commit}; to list them:"
            table = None if last.table == LARGE_OBJECTS else last.table
            options = table_options([table], last.database, "") if table and last.database else "--json"
            since = self._query.since.astimezone().isoformat(timespec="seconds")
            yield verbatim(f"  {self._haop} backup changes {options} --since {since}")
        for period in self._listing.unread:
            yield _unread(period) if period.is_before_archive else partial(warn_of_unread, period)
        if self._has_numbers:
            yield f"{NUMBER_NOTE}; if you know the name, restore it as usual"
        if self._lacks_commands:
            yield "to undo one of the other commits, and keep all later work:"
            yield verbatim(f"  {self._haop} undo COMMIT")


def _without_setup(burst: Burst) -> list[Change]:
    """Return the changes of a burst, without those that define or fill a table that the burst itself has created."""
    setup = {Kind.COLUMNS_CHANGED, Kind.INSERTED, *PART_KINDS}
    return [each for each in burst.changes if burst.existed_before(each) or each.kind not in setup]


def _nothing_found(query: Query, unread: Sequence[Unread]) -> Iterator[str]:
    until = f" until {local_time(query.until)}" if query.until else ""
    yield f"no changes found since {local_time(query.since)}{until}"
    if not query.tables:
        yield (
            f"deletes and updates are listed only if they hit many rows: {MANY_ROWS:,} in one transaction, "
            f"or half of the table and at least {FEW_ROWS}"
        )
        yield "to see all of one table: haop backup changes --table NAME"
    if not any(period.is_before_archive for period in unread):
        yield "to look further back, give an earlier time or a greater age with --since"


@lru_cache(maxsize=256)
def _padded(text: str, width: int) -> str:
    return text + " " * (width - cell_len(text))


@lru_cache(maxsize=4)
def _day_and_time(second: int) -> tuple[str, str]:
    local = datetime.fromtimestamp(second, UTC).astimezone()
    return local.date().isoformat(), local.time().isoformat()


def _shell_word(text: str) -> str:
    r"""Return a text quoted for a shell, without control characters.

    >>> print(_shell_word("my shop"), _shell_word("a\nb"))
    'my shop' $'a\012b'
    """
    if text.isprintable():
        return shlex.quote(text)
    encoded = text.encode(errors="surrogateescape")
    return "$'{}'".format("".join(chr(byte) if bytes([byte]).isalnum() else f"\\{byte:03o}" for byte in encoded))


def _unread(period: Unread) -> str:
    return f"not read: {local_time(period.since)} to {local_time(period.until)}: {one_line(period.reason)}"


def _document(query: Query, listing: Listing) -> Document:
    return {
        "schema": "haop.changes/1",
        "since": query.since.isoformat(),
        "until": (query.until or SYSTEM_CLOCK.now()).isoformat(),
        "changes": Encoded(map(_entry, listing.changes)),
        "unread": [
            {"since": each.since.isoformat(), "until": each.until.isoformat(), "reason": each.reason}
            for each in listing.unread
        ],
    }


def _entry(change: Change) -> str:
    """Return a change as JSON text.

    Most keys repeat from one change to the next, and `json.dumps` would take most of the command's time.
    """
    subject = _subject_keys(
        change.database, change.database_oid, change.table, change.earlier_name, (change.oid, change.filenode)
    )
    commit = str(change.commit)
    lsn = change.commit.lsn if change.commit.timeline else commit
    rows = "null" if change.rows is None else change.rows
    part = "null" if change.part is None else json.dumps(change.part)
    columns = "null" if change.columns is None else json.dumps(change.columns._asdict())
    undone = "true" if change.undone else "false"
    repair = "true" if change.is_repair else "false"
    beside = json.dumps([*map(_beside, change.beside)]) if change.beside else "[]"
    return (
        f'{{"commit": "{commit}", "lsn": "{lsn}", "timeline": {change.timeline}, "time": "{change.time.isoformat()}", '
        f'"kind": "{change.kind}", {subject}, "rows": {rows}, "undone": {undone}, '
        f'"part": {part}, "columns": {columns}, "repair": {repair}, "beside": {beside}}}'
    )


def _beside(change: Change) -> dict[str, object]:
    schema, table = change.table or (None, None)
    return {"kind": change.kind.value, "schema": schema, "table": table, "oid": change.oid, "rows": change.rows}


@lru_cache(maxsize=4096)
def _subject_keys(
    database: str | None,
    database_oid: int,
    name: TableName | None,
    earlier_name: TableName | None,
    oid_and_filenode: tuple[int | None, int | None],
) -> str:
    keys = {
        "database": database,
        "database_oid": database_oid,
        "schema": name and name[0],
        "table": name and name[1],
        "earlier_name": earlier_name and format_table_name(earlier_name),
        "oid": oid_and_filenode[0],
        "filenode": oid_and_filenode[1],
    }
    return json.dumps(keys)[1:-1]
