"""The tables and schemas that the options of `haop restore` name. Pure."""

import re
from collections.abc import Sequence

from haop.backup.tables import TableSelection
from haop.errors import Refused

_PART = re.compile(r'"((?:[^"]|"")+)"|([^".\s]+)')


def parse_selection(
    tables: Sequence[str], schemas: Sequence[str], database: str | None, default: str, role: str | None
) -> TableSelection:
    """The tables and schemas that these options select; `default` is the database without --database.

    Raises:
        Refused: nothing is named, a name is invalid, or a schema is a system schema.
    """
    if not tables and not schemas:
        option = "--username" if database is None else "--database"
        raise Refused(f"{option} needs --table or --schema", hint="for all of a database, name each of its schemas")
    for text in (*tables, *schemas, default if database is None else database):
        if not text or re.search("[\0\ud800-\udfff]", text):
            raise Refused(f"{text!r} is no name", hint="a name is not empty, and is valid UTF-8")
    selection = TableSelection(
        [*dict.fromkeys(map(_parse_table_name, tables))],
        [*dict.fromkeys(map(_parse_schema_name, schemas))],
        database or default,
        role,
    )
    for schema in (*(schema for schema, _ in selection.tables), *selection.schemas):
        if schema.startswith("pg_") or schema == "information_schema":
            raise Refused(f"{schema} is a system schema", hint="it is restored only with the whole cluster")
    return selection


def _parse_table_name(text: str) -> tuple[str, str]:
    """Schema and name of a table; both may be quoted as in SQL.

    >>> _parse_table_name("orders"), _parse_table_name('app."What is.it"')
    (('public', 'orders'), ('app', 'What is.it'))

    Raises:
        Refused: the text is not a valid name.
    """
    if not 1 <= len(parts := _split_identifier(text)) <= 2:
        raise Refused(f"{text!r} is no name of a table", hint='as in SQL: orders, app.orders, app."Orders"')
    return ("public", parts[0]) if len(parts) == 1 else (parts[0], parts[1])


def _parse_schema_name(text: str) -> str:
    """The name of a schema, which may be quoted as in SQL.

    Raises:
        Refused: the text is not a valid name.
    """
    if len(parts := _split_identifier(text)) != 1:
        raise Refused(f"{text!r} is no name of a schema", hint='as in SQL: app, "My App"')
    return parts[0]


def _split_identifier(text: str) -> list[str]:
    """The names between the dots; none if the text is anything else."""
    parts = [quoted.replace('""', '"') or plain for quoted, plain in _PART.findall(text)]
    return parts if _PART.sub("x", text) == ".".join("x" * len(parts)) else []
