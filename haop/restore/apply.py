"""Runs the transaction of an undo's or a move back's SQL file, with the login of the file's `haop psql`."""

from collections.abc import Callable
from dataclasses import dataclass, replace

from haop.clients.postgres.connection import Notice, connected
from haop.core.cluster import Cluster
from haop.errors import HaopError, NoPrimary
from haop.model import settings
from haop.restore.sql_file import Rights

_SECONDS = 24 * 3600.0  # to write millions of rows, or to check their foreign keys
# The server parses the whole transaction before it runs the SET statements at its beginning.
_PARSING = {"client_encoding": "UTF8", "standard_conforming_strings": "on"}
_RELATIONS = "SELECT relname::text FROM pg_class WHERE relnamespace = to_regnamespace(%s) AND relkind = 'r'"


@dataclass(frozen=True, slots=True)
class Applied:
    """What a committed transaction has said, and what it has left in the restore's schema."""

    notices: list[Notice]
    tables: set[str]

    @property
    def warnings(self) -> list[Notice]:
        """The notices that the file has raised as warnings."""
        return [each for each in self.notices if each.is_warning]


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
        session = {**settings.psql_settings(superuser=True, public=False), **_PARSING}
        login = replace(cluster.accounts.admin, database=database, session=session)
    else:
        login = replace(cluster.accounts.declared(database, rights.owner), session=_PARSING)
    notices = list[Notice]()

    def receive(notice: Notice) -> None:
        notices.append(notice)
        say(notice.message)

    with connected(primary.endpoint, login, answer_seconds=_SECONDS) as link:
        if error := link.run_script(transaction, receive):
            raise HaopError(error.message, hint=error.hint)
        # Only the catalog: the owner could have replaced a table of that schema with a view that runs its code.
        return Applied(notices, {name for (name,) in link.execute(_RELATIONS, [schema])})
