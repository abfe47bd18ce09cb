"""The table and the condition that the operator has named, checked against the live database."""

import re
import shlex
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass

from haop.backup.identifiers import format_table_name, parse_schema_name, parse_table_name, require_name
from haop.backup.recovery import Unneeded
from haop.clients.postgres.connection import BoundedConnection, query
from haop.errors import Refused
from haop.model.hint import Hint
from haop.restore.rows.tables import Table, describe
from haop.restore.tables import unneeded

_MOST_BYTES = 30_000  # Linux allows 128 KiB for an argument, and JSON may escape each character
_FUNCTIONS = """
    SELECT lower(proname) FROM pg_proc JOIN pg_language ON pg_language.oid = prolang
    WHERE pg_proc.oid >= 16384 AND lanname NOT IN ('c', 'internal')"""


@dataclass(frozen=True, slots=True, kw_only=True)
class Question:
    """Which rows are asked for."""

    name: tuple[str, str]
    condition: str
    columns: Mapping[str, str]  # the plain names, by their SQL; none: all
    database: str
    database_oid: int
    oid: int
    has_lost_a_column: bool
    members: Sequence[Table]  # the live tables that have its rows
    own_files: Collection[int]  # of those
    files: Collection[int]  # of all live tables
    connected: Collection[int]  # by foreign keys
    others: Unneeded | None = None  # the files of the tables that are not connected

    @property
    def table(self) -> str:
        return format_table_name(self.name)

    @property
    def rows(self) -> str:
        """The rows, in a sentence."""
        return f"{self.table} where {' '.join(self.condition.split())}"

    def writable(self) -> dict[int, dict[int, str]]:
        """Return the names of the asked columns whose values can return, by the table's OID and the column's number."""
        return {
            table.oid: {
                each.number: each.name for each in table.writable if not self.columns or each.name in self.columns
            }
            for table in self.members
        }


def ask(link: BoundedConnection, database: str, table: str, condition: str, columns: Sequence[str] = ()) -> Question:
    """Look the table up. The condition is not sent to this server.

    Raises:
        Refused: a name or the condition cannot be read, or the database has no such table.
    """
    name, names = parse_table_name(table), [*dict.fromkeys(map(_column_name, columns))]
    if not condition.strip() or len(condition.encode(errors="replace")) > _MOST_BYTES:
        raise Refused("--where is empty, or too long", hint='give a condition in SQL, as: --where "id = 7"')
    require_name(condition)
    shown = format_table_name(name)
    if not (found := link.execute(query("restore/rows/chosen/table"), name).fetchone()):
        command = Hint(shlex.join(["haop", "restore", "table", shown, "--database", database]), "restore")
        hint = "check the spelling, the case and the schema; if it was dropped: " + command
        raise Refused(f"the database {database} has no table {shown}", hint=hint)
    oid, kind, database_oid, has_lost_a_column, files, connected = found
    if kind not in {"r", "p"} or not (members := describe(link, [oid]).tables):
        raise Refused(f"{shown} is no table whose rows are in the backups", hint="name a table that is not unlogged")
    return Question(
        name=name,
        condition=condition,
        columns=dict(link.execute("SELECT quote_ident(name), name FROM unnest(%s::text[]) AS name", [names])),
        database=database,
        database_oid=database_oid,
        oid=oid,
        has_lost_a_column=has_lost_a_column,
        members=members,
        own_files=[files[str(each.oid)] for each in members],
        files={*files.values()},
        connected=connected,
        others=None if _may_call_function(link, condition) else unneeded.beside(link, connected),
    )


def _may_call_function(link: BoundedConnection, condition: str) -> bool:
    """Return whether a condition names a user's function, which could catch the error for a table that is left out."""
    words = {*re.findall(r"[\w$]+", condition.lower())}
    return any(name in words for (name,) in link.execute(_FUNCTIONS))


def readable(command: str, condition: str) -> str:
    """Return a command line with its condition in double quotes, if that means the same to a shell.

    >>> print(readable(shlex.join(["--where", "name = 'Ana'"]), "name = 'Ana'"))
    --where "name = 'Ana'"
    """
    if "'" not in condition or any(each in condition for each in '"$`!\\'):
        return command
    return Hint(command.replace(shlex.quote(condition), f'"{condition}"'), includes=[command])


def _column_name(text: str) -> str:
    try:
        return parse_schema_name(text)
    except Refused as error:
        raise Refused(f"{text!r} is no name of a column", hint='as in SQL: price, "Price"') from error
