"""The result of `haop backup changes`. A busy table has millions, so they are printed as they come, without rich."""

import json
import shlex
import sys
from collections.abc import Iterable, Iterator, Sequence
from datetime import UTC, datetime
from functools import lru_cache, partial
from itertools import chain, islice

from haop.backup.changes.model import FEW_ROWS, MANY_ROWS, Change, Kind, Listing, Query, TableName, Unread
from haop.backup.changes.shortlist import is_small
from haop.backup.identifiers import format_table_name, quoted
from haop.backup.repository import local_time
from haop.cli.json_output import Encoded
from haop.cli.output import Document, Part, Result, verbatim
from haop.cli.output.console import warn
from haop.cli.screen import wrapped_for
from haop.model.text import one_line
from haop.model.wrapping import display_width
from haop.system.clock import SYSTEM_CLOCK

_BATCH = 1000
_VERBS = {
    Kind.DROPPED: "dropped",
    Kind.DROPPED_CHUNKS: "dropped chunks of",
    Kind.TRUNCATED: "truncated",
    Kind.COLUMNS_CHANGED: "changed the columns of",
    Kind.DELETED: "deleted",
    Kind.UPDATED: "updated",
    Kind.INSERTED: "inserted",
    Kind.DROPPED_CONSTRAINT: "dropped a constraint of",
    Kind.DROPPED_INDEX: "dropped an index of",
    Kind.DROPPED_TRIGGER: "dropped a trigger of",
    Kind.DROPPED_VIEW: "dropped the view",
}
NUMBER_NOTE = (
    "a number stands for a name that haop has not recorded, as in the WAL of an earlier haop, or because the name "
    "existed only briefly; such a change may be of any table"
)
_table_name = lru_cache(maxsize=4096)(format_table_name)


def listed(query: Query, listing: Listing, default_database: str, haop: str) -> Result:
    """Return the text and JSON of `haop backup changes`, with exit code 3 if some WAL could not be read.

    `default_database` is that of `haop restore --table` without --database; `haop` begins a printed command.
    """
    is_complete = all(period.is_before_archive for period in listing.unread)
    text = _text(query, listing, default_database, haop)
    return Result(text, partial(_document, query, listing), 0 if is_complete else 3)


def table(changes: Iterable[Change], *, numbered: bool = False) -> Iterator[str]:
    """Yield the heading, and a line for each change.

    A line with the date precedes each day, unless all are of today.
    """
    rest = iter(changes)
    first = [*islice(rest, _BATCH)]
    if not first:
        return
    commit_width = max(10, *(len(str(each.commit)) for each in first))
    database_width = min(20, max(8, *(display_width(_database(each.database, each.database_oid, 0)) for each in first)))
    margin = "     " if numbered else " "
    yield f"{margin}{'Commit':{commit_width}}  Time       {'Database':{database_width}}  What"
    shown_day, _ = _day_and_time(int(SYSTEM_CLOCK.now().timestamp()))
    for number, change in enumerate(chain(first, rest), 1):
        day, time = _day_and_time(int(change.time.timestamp()))
        if day != shown_day:
            shown_day = day
            yield day
        if numbered:
            margin = f"{number:3}  "
        database = _database(change.database, change.database_oid, database_width)
        yield f"{margin}{str(change.commit).ljust(commit_width)}  {time}   {database}  {_what(change)}"


def lacks_name(change: Change) -> bool:
    return change.database is None or (change.table is None and change.kind is not Kind.DROPPED_DATABASE)


def table_options(tables: Iterable[TableName], database: str, default_database: str) -> str:
    """Return the options that name these tables, for a shell."""
    options = [f"--table {shlex.quote(format_table_name(each))}" for each in tables]
    if database != default_database:
        options.append(f"--database {_shell_word(database)}")
    return " ".join(options)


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


class _Seen:
    """Notes what the lines below the table need, while the changes pass."""

    def __init__(self, *, prefers_names: bool) -> None:
        self._prefers_names = prefers_names  # a number may be another table than the one that was asked for
        self.has_numbers = False
        self.suspect: list[Change] = []  # the changes of the last commit among the likeliest mistakes

    def watch(self, changes: Iterable[Change]) -> Iterator[Change]:
        """Yield the changes as they are, and note the likeliest mistake and whether a name is missing."""
        best = (False, False, False)
        of_commit: list[Change] = []
        for change in changes:
            if of_commit and (change.time != of_commit[0].time or change.commit != of_commit[0].commit):
                of_commit = []
            of_commit.append(change)
            is_number = lacks_name(change)
            self.has_numbers |= is_number
            if (rank := (not change.undone, self._prefers_names and not is_number, not is_small(change))) >= best:
                best, self.suspect = rank, of_commit
            yield change


def _text(query: Query, listing: Listing, default_database: str, haop: str) -> Iterator[Part]:
    seen = _Seen(prefers_names=bool(query.tables))
    lines = table(seen.watch(listing.changes))
    while batch := [*islice(lines, _BATCH)]:
        yield verbatim(wrapped_for(sys.stdout, "\n".join(batch)))
    if seen.suspect:
        yield ""
    else:
        yield from _nothing_found(query, listing.unread)
    for period in listing.unread:
        yield _unread(period) if period.is_before_archive else partial(warn_of_unread, period)
    if seen.has_numbers:
        yield f"{NUMBER_NOTE}; if you know the name, restore it as usual"
    if seen.suspect:
        for purpose, arguments in _next_steps(seen.suspect, query, default_database):
            yield f"{purpose}:"
            yield verbatim(f"  {haop} {arguments}")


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


def _next_steps(changes: Sequence[Change], query: Query, default_database: str) -> Iterator[tuple[str, str]]:
    """Yield the purpose and the arguments of each way back to the state before one commit."""
    first = changes[0]
    before = f"--before {first.commit}"
    copy = f"copy ../before-{first.commit.lsn.position:x} {before}"
    tables = dict.fromkeys(each.table for each in changes if each.table) or query.tables
    if first.kind is Kind.DROPPED_DATABASE:
        yield "to plan taking the whole cluster back, which removes all later writes", f"restore {before} --dry-run"
        yield "to get the dropped database in a new cluster beside this one", copy
    elif tables and first.database:
        options = table_options(tables, first.database, default_database)
        yield "to get the data from before a commit, in a new schema", f"restore {options} {before}"
    else:
        yield "to get the data from before a commit, with their names, in a new cluster", copy


def _what(change: Change) -> str:
    if change.kind is Kind.DROPPED_DATABASE:
        text = f"dropped database {_database(change.database, change.database_oid, 0)}"
    elif change.rows is None:
        text = f"{_VERBS[change.kind]} {_subject(change)}"
    else:
        rows = "1 row" if change.rows == 1 else f"{change.rows:,} rows"
        text = f"{_VERBS[change.kind]} {rows} of {_subject(change)}"
    return f"{text} (undone by a restore)" if change.undone else text


def _subject(change: Change) -> str:
    if change.table:
        return _table_name(change.table)
    text = "a table"
    if change.oid:
        text = f"table OID {change.oid}"
    elif change.filenode:
        text = f"table in file {change.filenode}"
    return f"{text} (earlier {_table_name(change.earlier_name)})" if change.earlier_name else text


@lru_cache(maxsize=256)
def _database(name: str | None, oid: int, width: int) -> str:
    text = one_line(name) if name else f"OID {oid}"
    return text + " " * (width - display_width(text))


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
    return (
        f'{{"commit": "{commit}", "lsn": "{lsn}", "timeline": {change.timeline}, "time": "{change.time.isoformat()}", '
        f'"kind": "{change.kind}", {subject}, "rows": {rows}, "undone": {undone}, '
        f'"part": {part}, "columns": {columns}}}'
    )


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
