"""Creates the objects that a restored copy prints, and fills the tables."""

from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import suppress

import psycopg
from psycopg import sql

from haop.errors import HaopError
from haop.model.service import Endpoint
from haop.postgres.connection import BoundedConnection, connected
from haop.postgres.errors import reason
from haop.postgres.loading_role import Loader
from haop.postgres.manifest import RELATIONS, Item, Manifest
from haop.postgres.printed import Printed
from haop.postgres.queries import query

_ANSWER_SECONDS = 24 * 3600.0  # to build the indexes of a large table
_EMPTY_PATH = b"SELECT pg_catalog.set_config('search_path', '', false);"  # in the head of what pg_dump writes


def fill(place: Endpoint, loader: Loader, printed: Printed) -> Mapping[int, int]:
    """Create the new schemas with all their objects, in one transaction; the number of rows by the table's key.

    Raises:
        Unanswered: the server refused something.
        HaopError: the text is not complete, or an extension cannot be created.
    """
    manifest, rows = printed.manifest, Counter[int]()
    with connected(place, loader.login, answer_seconds=_ANSWER_SECONDS) as link, link.transaction():
        for name, schema in manifest.extensions.items():
            _create_extension(link, name, schema)
        former = _FormerNames(link, manifest, loader.owner)
        former.provide()  # a constant in a default is checked against its domain
        link.execute(printed.before.replace(_EMPTY_PATH, b"", 1))
        for each in manifest.objects:
            _limit_rights(link, each, loader.owner)
        former.provide()
        for unit, statement in manifest.loads:
            rows[unit] += _copy(link, statement, printed.rows())
        printed.finish()
        for statement in manifest.sequences:
            link.execute(statement.encode())
        link.execute(printed.after.replace(_EMPTY_PATH, b"", 1))
        former.remove()
    return rows


def loses_definer(item: Item, owner: str) -> bool:
    """Whether a SECURITY DEFINER function would run with the rights of another role than before."""
    return item.definer and item.owner != owner


def _create_extension(link: BoundedConnection, name: str, schema: str) -> None:
    """In its former schema: only a superuser could move it there later."""
    try:
        _create_schema(link, schema)
        create = sql.SQL("CREATE EXTENSION IF NOT EXISTS {} SCHEMA {} CASCADE")
        link.execute(create.format(sql.Identifier(name), sql.Identifier(schema)))
    except psycopg.Error as error:
        if not error.sqlstate:
            raise
        by_hand = sql.SQL("CREATE EXTENSION {} SCHEMA {}").format(sql.Identifier(name), sql.Identifier(schema))
        raise HaopError(
            f"the extension {name} is needed and gone, and cannot be created: {reason(error)}",
            hint=f"as the superuser in {link.info.dbname}: {by_hand.as_string()}; then restore again",
        ) from error


def _create_schema(link: BoundedConnection, name: str) -> bool:
    """Whether it was missing."""
    if link.execute("SELECT 1 FROM pg_catalog.pg_namespace WHERE nspname = %s", [name]).fetchone():
        return False
    link.execute(sql.SQL("CREATE SCHEMA {}").format(sql.Identifier(name)))
    return True


def _limit_rights(link: BoundedConnection, item: Item, owner: str) -> None:
    """A function gets neither a mightier owner's rights nor more callers than it had."""
    if loses_definer(item, owner):
        link.execute(sql.SQL("ALTER ROUTINE {} SECURITY INVOKER").format(_routine(item, item.schema)))
    if item.private:
        link.execute(sql.SQL("REVOKE ALL ON ROUTINE {} FROM PUBLIC").format(_routine(item, item.schema)))


def _copy(link: BoundedConnection, statement: str, pieces: Iterator[bytes]) -> int:
    with link.cursor() as cursor:
        with cursor.copy(statement.encode()) as copy:
            for piece in pieces:
                copy.write(piece)
        return cursor.rowcount


class _FormerNames:
    """Stand-ins, so that the text of a function finds what it names during the load, also if that is gone.

    No other session sees them: they are dropped before the commit.
    """

    def __init__(self, link: BoundedConnection, manifest: Manifest, owner: str) -> None:
        self._link = link
        self._path = {"schemas": [*manifest.schemas, *manifest.used_schemas, "public"], "owner": owner}
        self._missing = [
            each for each in manifest.objects if each.definition or (each.named and each.kind in RELATIONS)
        ]
        self._drops: list[sql.Composed] = []

    def provide(self) -> None:
        """Create those that can be created by now, and set the search path."""
        self._link.execute("SET LOCAL check_function_bodies = off")
        for each in [*self._missing]:
            # If the name is taken, or the schema is another role's, the function finds what is there today.
            with suppress(psycopg.ProgrammingError), self._link.transaction():
                self._drops += self._create(each)
                self._missing.remove(each)
        self._link.execute(query("restore/search_path"), self._path)

    def remove(self) -> None:
        """Drop them, and the schemas that were created for them."""
        for statement in reversed(self._drops):
            self._link.execute(statement)

    def _create(self, item: Item) -> list[sql.Composed]:
        """A function or a view under the former name; what drops it, in the order of creation."""
        home, former = sql.Identifier(item.home), sql.Identifier(item.home, item.name)
        drops = [sql.SQL("DROP SCHEMA {}").format(home)] if _create_schema(self._link, item.home) else []
        if not item.definition:
            restored = sql.Identifier(item.schema, item.name)
            self._link.execute(sql.SQL("CREATE VIEW {} AS TABLE {}").format(former, restored))
            return [*drops, sql.SQL("DROP VIEW {}").format(former)]
        head, _, rest = item.definition.partition(f" {item.schema}.")
        self._link.execute(f"{head.replace(' OR REPLACE', '')} {home.as_string()}.{rest}".encode())
        return [*drops, sql.SQL("DROP ROUTINE {}").format(_routine(item, item.home))]


def _routine(item: Item, schema: str) -> sql.Composed:
    types = (sql.Identifier(each.schema, each.name) + sql.SQL("[]" if each.array else "") for each in item.arguments)
    return sql.SQL("{}({})").format(sql.Identifier(schema, item.name), sql.SQL(", ").join(types))
