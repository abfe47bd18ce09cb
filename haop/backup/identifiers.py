"""Names of tables and schemas as SQL writes them. The options take every name that haop prints. Pure."""

import re
from collections.abc import Collection

from haop.errors import Refused

_PART = re.compile(r'([Uu]&)?"((?:[^"]|"")+)"|([^".\s]+)')
_ESCAPE = re.compile(r"\\(\\|\+[0-9A-Fa-f]{6}|[0-9A-Fa-f]{4}|)")


def quoted(name: str, keywords: Collection[str] = ()) -> str:
    r"""Return a name as an SQL identifier on one line, quoted only if necessary.

    >>> print(quoted("orders"), quoted("user", {"user"}), quoted('a"b'), quoted("a\nb"))
    orders "user" "a""b" U&"a\+00000Ab"
    """
    if re.fullmatch("[a-z_][a-z0-9_]*", name) and name not in keywords:
        return name
    doubled = name.replace('"', '""')
    if name.isprintable():
        return f'"{doubled}"'
    return 'U&"{}"'.format("".join(c if c.isprintable() and c != "\\" else f"\\+{ord(c):06X}" for c in doubled))


def format_table_name(table: tuple[str, str]) -> str:
    """Return `schema.name`, each part quoted as in SQL if its characters require that."""
    return ".".join(map(quoted, table))


def parse_table_name(text: str) -> tuple[str, str]:
    """Return the schema and name of a table from a text in which both may be quoted as in SQL.

    >>> parse_table_name("orders"), parse_table_name('app."What is.it"')
    (('public', 'orders'), ('app', 'What is.it'))

    Raises:
        Refused: the text is not a valid name.
    """
    if not 1 <= len(parts := _split_identifier(text)) <= 2:
        raise Refused(f"{text!r} is no name of a table", hint='as in SQL: orders, app.orders, app."Orders"')
    return ("public", parts[0]) if len(parts) == 1 else (parts[0], parts[1])


def parse_schema_name(text: str) -> str:
    """Return the name of a schema, which may be quoted as in SQL.

    Raises:
        Refused: the text is not a valid name.
    """
    if len(parts := _split_identifier(text)) != 1:
        raise Refused(f"{text!r} is no name of a schema", hint='as in SQL: app, "My App"')
    return parts[0]


def require_name(text: str) -> None:
    """Refuse a text that PostgreSQL cannot have as a name."""
    if not text or re.search("[\0\ud800-\udfff]", text):
        raise Refused(f"{text!r} is no name", hint="a name is not empty, and is valid UTF-8")


def _split_identifier(text: str) -> list[str]:
    """Split a qualified SQL name at its dots, and unquote the names; none if the text is invalid."""
    require_name(text)
    parts = []
    for has_escapes, in_quotes, plain in _PART.findall(text):
        name = in_quotes.replace('""', '"') or plain
        if has_escapes:
            try:
                name = _ESCAPE.sub(_unescape, name)
            except ValueError:
                return []
            require_name(name)
        parts.append(name)
    return parts if _PART.sub("x", text) == ".".join("x" * len(parts)) else []


def _unescape(escape: re.Match[str]) -> str:
    """Return the character of an escape in a `U&` identifier.

    Raises ValueError if the backslash is not followed by the number of a character.
    """
    return "\\" if escape[1] == "\\" else chr(int(escape[1], 16))
