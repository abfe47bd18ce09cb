"""The tables and schemas that `haop restore table` names. Pure."""

from collections.abc import Sequence
from dataclasses import dataclass

from haop.backup.identifiers import parse_schema_name, parse_table_name, require_name
from haop.errors import Refused
from haop.model.text import one_line


@dataclass(frozen=True, slots=True)
class TableSelection:
    """The tables and schemas to restore."""

    tables: Sequence[tuple[str, str]]  # schema and name
    schemas: Sequence[str]
    database: str
    role: str | None = None  # loads and owns them; None: the owner in haop.toml, or else their former owner

    def __str__(self) -> str:
        return one_line(", ".join([*map(".".join, self.tables), *(f"schema {name}" for name in self.schemas)]))


def parse_selection(
    tables: Sequence[str], schemas: Sequence[str], database: str | None, default: str, role: str | None
) -> TableSelection:
    """Return the tables and schemas that these options select; `default` is the database without --database.

    Raises:
        Refused: nothing is named, a name is invalid, or a schema is a system schema.
    """
    if not tables and not schemas:
        option = "--username" if database is None else "--database"
        raise Refused(f"{option} needs --table or --schema", hint="for all of a database, name each of its schemas")
    require_name(default if database is None else database)
    selection = TableSelection(
        [*dict.fromkeys(map(parse_table_name, tables))],
        [*dict.fromkeys(map(parse_schema_name, schemas))],
        database or default,
        role,
    )
    for schema in (*(schema for schema, _ in selection.tables), *selection.schemas):
        if schema.startswith("pg_") or schema == "information_schema":
            raise Refused(f"{schema} is a system schema", hint="it is restored only with the whole cluster")
    return selection
