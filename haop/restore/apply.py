"""Runs the transaction of an undo's or a move back's SQL file, with the login of the file's `haop psql`."""

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace

from haop.clients.postgres.connection import Notice, connected
from haop.core.cluster import Cluster
from haop.errors import HaopError, NoPrimary
from haop.model import settings
from haop.restore.sql_file import Rights

_SECONDS = 24 * 3600.0  # to write millions of rows, or to check their foreign keys
# The server parses the whole transaction before it runs the SET statements at its beginning.
_PARSING = {"client_encoding": "UTF8", "standard_conforming_strings": "on"}
_RELATIONS = """
    SELECT relname::text, obj_description(oid, 'pg_class') FROM pg_catalog.pg_class
    WHERE relnamespace = to_regnamespace(%s) AND relkind = 'r'"""


@dataclass(frozen=True, slots=True)
class Applied:
    """What a committed transaction has said, and what it has left in the restore's schema."""

    notices: list[Notice]
    tables: Mapping[str, str | None]  # with their comments

    @property
    def warnings(self) -> list[Notice]:
        """The notices that the file has raised as warnings."""
        return [each for each in self.notices if each.is_warning]


def client_encoding(statements: str) -> str:
    """Return the encoding in which to send SQL. The definitions of a database in SQL_ASCII need not be UTF-8."""
    return "SQL_ASCII" if re.search("[\udc80-\udcff]", statements) else "UTF8"


def run(
    cluster: Cluster, database: str, rights: Rights, transaction: str, schema: str, *, say: Callable[[str], None]
) -> Applied:
    """Run a transaction on the primary. `say` gets its notices as they come.

    Raises:
        HaopError: the server has refused it, and nothing has changed; or the connection was lost.
    """
    if not (primary := cluster.engine.observe().primary):
        raise NoPrimary("no primary", hint="haop status")
    if rights.needs_superuser:
        session = {**settings.psql_settings(superuser=True), **_PARSING}
        login = replace(cluster.accounts.admin, database=database, session=session)
    else:
        login = replace(cluster.accounts.declared(database, rights.owner), session=_PARSING)
    notices = list[Notice]()

    def receive(notice: Notice) -> None:
        notices.append(notice)
        say(notice.message)

    with connected(primary.endpoint, login, answer_seconds=_SECONDS) as link:
        link.execute(f"SET client_encoding = {client_encoding(transaction)}".encode())
        if error := link.run_script(transaction, receive):
            raise HaopError(error.message, hint=error.hint)
        # Only the catalog: the owner could have replaced a table of that schema with a view that runs its code.
        link.execute("SET search_path = pg_catalog, pg_temp")
        link.accept_any_bytes()
        return Applied(notices, dict(link.execute(_RELATIONS, [schema])))
