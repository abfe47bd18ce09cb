"""backup changes: the transactions that may have been mistakes."""

import shlex
from collections.abc import Sequence
from dataclasses import replace
from datetime import timedelta
from itertools import chain, islice
from typing import TYPE_CHECKING, Annotated

import typer

from haop.cli import values
from haop.cli.dialogue import Terminal
from haop.cli.opening import Reads, open_cluster
from haop.cli.options import JsonOption
from haop.cli.output import show
from haop.cli.policy import Policy
from haop.errors import Refused

if TYPE_CHECKING:
    from haop.backup.changes.model import Listing, Query

_SINCE = 'As 2h, 7d, yesterday or "2026-01-31 12:00"; default: a day before --until.'
_TABLE = "Only this table, with every delete and update; may be repeated."
_WHERE = "Only the commits of the table's rows that match this SQL; needs a primary, and recovers backups."


@Policy(also_on=("protected container",), lock=None, destroys=False, in_copied_folder="runs", traits=())
def changes(
    ctx: typer.Context,
    since: Annotated[str | None, typer.Option(metavar="TIME", help=_SINCE)] = None,
    until: Annotated[str | None, typer.Option(metavar="TIME", help="In the same forms; default: now.")] = None,
    database: Annotated[
        str | None, typer.Option("--database", "-d", metavar="NAME", help="Only this database; default: all.")
    ] = None,
    table: Annotated[list[str] | None, typer.Option("--table", metavar="SCHEMA.TABLE", help=_TABLE)] = None,
    where: Annotated[str | None, typer.Option("--where", metavar="CONDITION", help=_WHERE)] = None,
    as_json: JsonOption = False,
) -> None:
    """Find a mistake: list the commits that dropped, deleted or overwrote data.

    These are the transactions that dropped a database, table, view, constraint, index or trigger, truncated a table,
    changed its columns, reversed a migration, or deleted or updated many rows: 1,000, or half of the table and at least
    10. haop reads them from the archived WAL, so this also works if the cluster is down, or lost.

    Commits within a few seconds are one entry, and --json has each of them. Below an entry are the commands that take
    it back. The column Commit has its first commit, for --before of haop restore and haop copy. Times are in this
    machine's zone. A table has the name that it had just before the commit, or a number if that name was not recorded.
    More: haop explain changes.

    \b
    Exit codes: 0 listed, 1 failed, 2 refused, 3 listed, but some WAL of the period could not be read.

    \b
    Examples:
      haop backup changes
      haop backup changes --since yesterday --until "10 minutes ago"
      haop backup changes --table public.orders --since 2h
      haop backup changes --table public.customers --where "id = 7"
      haop restore table public.orders --before 0/7A3F120
    """
    from haop.backup.changes.bursts import WholeBursts
    from haop.backup.changes.listing import find
    from haop.cli.output import changes as results
    from haop.restore.sql_file import folder_option

    query = _parse_query(since, until, database, table or ())
    if where is not None:
        from haop.cli.restore.rows import list_commits

        if len(query.tables) != 1:
            raise Refused("--where needs exactly one --table", hint='as: --table public.customers --where "id = 7"')
        list_commits(ctx, query, where, as_json=as_json)
        return
    cluster = open_cluster(ctx, reads=Reads.FOLDER_IF_LOST)
    with find(cluster, query, Terminal()) as listing:
        for name in listing.closed_databases:
            results.warn_of_closed(name, cluster.project.secrets().monitor_user)
        haop = shlex.join(["haop", *folder_option(cluster.project)])
        whole = WholeBursts(lambda wider: find(cluster, wider, Terminal()), query) if query.tables else None
        show(results.listed(query, _with_names_checked(listing), cluster.project.spec.database, haop, whole), as_json)


def _parse_query(since: str | None, until: str | None, database: str | None, tables: Sequence[str]) -> Query:
    from haop.backup.changes.model import Query
    from haop.backup.identifiers import parse_table_name, require_name
    from haop.system.clock import SYSTEM_CLOCK

    if database is not None:
        require_name(database)
    names = [*dict.fromkeys(map(parse_table_name, tables))]
    begin = None if since is None else values.moment("--since", since, ages=True)
    end = None if until is None else values.moment("--until", until, ages=True)
    now = SYSTEM_CLOCK.now()
    if begin is None:
        begin = min(end or now, now) - timedelta(days=1)
    if begin > now:
        raise Refused("--since is in the future", hint="a time without a zone is this machine's; or give an age: 2h")
    if end and begin > end:
        raise Refused("--since is later than --until", hint="--since is the earlier time: --since 2h --until 1h")
    return Query(since=begin, until=end, database=database, tables=names)


def _with_names_checked(listing: Listing) -> Listing:
    """Return the listing, with a warning about unknown names; refuse those if nothing was found.

    A mistyped name must not look like a table without changes.
    """
    if not listing.unknown_names:
        return listing
    from haop.model.text import one_line

    message = f"the backups have no record of {one_line(', '.join(listing.unknown_names))}"
    hint = "check the spelling, the case and the schema; for all tables: haop backup changes"
    first = [*islice(listing.changes, 1)]
    if not first and all(period.is_before_archive for period in listing.unread):
        raise Refused(message, hint=hint)
    Terminal().warn(message, hint)
    return replace(listing, changes=chain(first, listing.changes))
