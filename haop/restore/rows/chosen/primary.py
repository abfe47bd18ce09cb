"""Reads the live rows that have the keys of earlier rows. Values are as COPY prints them, in the database's encoding.

Planning a query runs the functions of the table's indexes. So it runs in a SECURITY DEFINER function of a role that has
only the rights of the table's owner, in a read-only transaction that is rolled back.
"""

import re
from collections.abc import Iterable, Iterator, Sequence
from itertools import batched

from haop.clients.postgres.connection import BoundedConnection, query
from haop.restore.apply import client_encoding
from haop.restore.rows.changes import all_of
from haop.restore.rows.chosen.journal import Version
from haop.restore.rows.tables import Column, Table
from haop.restore.tables.move_back_file import identifier, literal

NULL = b"\\N"
_BATCH = 10_000
_COPY = "COPY (SELECT * FROM pg_temp.live()) TO STDOUT (ENCODING 'SQL_ASCII')"
_ESCAPES = {b"b": b"\b", b"f": b"\f", b"n": b"\n", b"r": b"\r", b"t": b"\t", b"v": b"\v"}
_CONSTANT = re.compile(r"'((?:[^']|'')*)'(?:::[\w\s.\"()\[\],]+)?|(-?[\d.]+)|(true|false)")


def text(value: bytes, encoding: str) -> str | None:
    r"""Return a value without the escapes of COPY. Unknown characters are replaced, so no row may get this text.

    >>> text(b"a\xf1o", "WIN1252"), text(NULL, "UTF8")
    ('año', None)
    """
    if value == NULL:
        return None
    try:
        return _unescaped(value).decode(encoding.replace("WIN", "cp").replace("KOI8", "koi8_"), errors="replace")
    except LookupError:  # such as SQL_ASCII
        return _unescaped(value).decode(errors="replace")


def rows(
    link: BoundedConnection, table: Table, columns: Sequence[Column], keys: Iterable[Sequence[bytes]]
) -> Iterator[tuple[int, Version, list[bytes]]]:
    """Yield these columns of the live rows with these keys, each with the index of its key, and its place."""
    printed = (f"CASE WHEN num_nulls(l.{each.name}) = 0 THEN format('%s', l.{each.name}) END" for each in columns)
    parts = [table.column(term.left) for term in table.key]
    matches = all_of(
        term.test(f"l.{each.name}", f"k.k{each.number}::{each.stored_as or each.type}")
        for term, each in zip(table.key, parts, strict=True)
    )
    selected = ", ".join(["k.n", "pg_relation_filenode(l.tableoid)", "l.ctid", *printed])
    select = f"SELECT {selected} FROM ONLY {table.sql_name} AS l JOIN (VALUES "
    join = f") AS k (n, {', '.join(f'k{each.number}' for each in parts)}) ON {matches}"
    results = ", ".join(f"c{place} text" for place in range(len(columns)))
    for batch in batched(enumerate(keys), _BATCH, strict=False):
        values = (f"({n}, {', '.join(map(_literal, key))})" for n, key in batch)
        role = f"haop_rows_{link.info.backend_pid}"
        with link.transaction(force_rollback=True):
            link.execute(f"SET LOCAL client_encoding = {client_encoding(select + join)}".encode())
            link.execute(
                "SET LOCAL check_function_bodies = off; SET LOCAL jit = off; SET LOCAL lc_monetary = 'C';"
                f" CREATE ROLE {role} BYPASSRLS IN ROLE {identifier(table.owner)};"
                f" CREATE FUNCTION pg_temp.live() RETURNS TABLE (n integer, file oid, place tid, {results})"
                f" LANGUAGE sql SECURITY DEFINER AS {literal(select + ', '.join(values) + join)};"
                f" ALTER FUNCTION pg_temp.live OWNER TO {role}; SET LOCAL transaction_read_only = on".encode(
                    errors="surrogateescape"
                )
            )
            with link.cursor() as cursor, cursor.copy(_COPY) as copy:
                lines = [bytes(line)[:-1].split(b"\t") for line in copy]
        yield from ((int(n), Version.parse(int(file), ctid), found) for n, file, ctid, *found in lines)


def unwritten(link: BoundedConnection, table: Table, column: Column) -> set[str | None]:
    """Return the values that a column has in rows whose writer gave it none."""
    ((missing, default),) = link.execute(query("restore/rows/chosen/defaults"), [table.oid, column.number])
    found = {None, missing}
    if constant := _CONSTANT.fullmatch(default or ""):
        quoted, number, truth = constant.groups()
        found.add(number or (truth[0] if truth else quoted.replace("''", "'")))
    return found


def _literal(value: bytes) -> str:
    if value == NULL:
        return "NULL"
    if (plain := _unescaped(value)).isascii():
        return literal(plain.decode())
    return f"convert_from(decode('{plain.hex()}', 'hex'), getdatabaseencoding())"


def _unescaped(value: bytes) -> bytes:
    r"""Return a value without the escapes of COPY.

    >>> _unescaped(rb"a\tb\\N")
    b'a\tb\\N'
    """
    return re.sub(rb"\\(.)", lambda match: _ESCAPES.get(match[1], match[1]), value)
