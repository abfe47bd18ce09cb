"""`haop restore table` without a target: shows the table's last changes, and asks which one was the mistake."""

from collections.abc import Sequence
from dataclasses import replace
from datetime import UTC, datetime, timedelta

from haop.backup.changes import listing
from haop.backup.changes.bursts import Entries, WholeBursts
from haop.backup.changes.model import Change, Query, Transaction
from haop.backup.changes.shortlist import shortlist
from haop.backup.choice import Target
from haop.backup.identifiers import format_table_name
from haop.cli.dialogue import Terminal, prompt
from haop.cli.output import changes as results
from haop.core.cluster import Cluster
from haop.errors import Refused
from haop.restore.tables import restore
from haop.restore.tables.selection import TableSelection
from haop.system.clock import SYSTEM_CLOCK

_EARLIER = "earlier"


def choose(cluster: Cluster, selection: TableSelection) -> tuple[Target, TableSelection]:
    """Ask the operator which change of the tables was the mistake, and return the target just before it.

    Also returns the selection with the name that the table had then.

    Raises:
        Refused: the archive has no change of these tables, or the operator chooses none.
    """
    restore.destination(cluster, selection)  # its refusals come before the question
    now = SYSTEM_CLOCK.now()
    periods = {
        "the last day": now - timedelta(days=1),
        "the last week": now - timedelta(weeks=1),
        "the archive": datetime.fromtimestamp(0, UTC),
    }
    names = ", ".join(map(format_table_name, selection.tables))
    options = results.table_options(selection.tables, selection.database, cluster.project.spec.database)
    for title, since in periods.items():
        query = Query(since=since, database=selection.database, tables=selection.tables)
        with listing.find(cluster, query, Terminal()) as found:
            changes, count = shortlist(each.as_change() for each in Entries(found.changes, each_write=True))
        has_earlier = since > min(periods.values()) and not any(each.is_before_archive for each in found.unread)
        if has_earlier and not changes:
            continue
        for period in found.unread:
            if not period.is_before_archive:
                results.warn_of_unread(period)
        if not changes:
            break
        _show(f"changes of {names} in {title}:", changes)
        if count > len(changes):
            command = f"haop backup changes {options} --since {since.astimezone().date()}"
            Terminal().announce(f"these are the last and the largest of {count:,}; to see all: {command}")
        if change := _ask(changes, has_earlier=has_earlier):
            change = _at_its_beginning(cluster, query, change)
            if change.table and len(selection.tables) == 1:
                selection = replace(selection, tables=[change.table])
            return Target(before=change.commit), selection
    raise Refused(
        f"found no drop, delete, update or change of columns of {names} in the archive",
        hint="check the name and the database: haop backup changes; or give a target, such as --to-time or --latest",
    )


def _at_its_beginning(cluster: Cluster, query: Query, change: Change) -> Change:
    """Return a change as if the first commit of its burst had made it; that commit may be one of another table."""
    whole = WholeBursts(lambda wider: listing.find(cluster, wider, Terminal()), query)
    burst = whole.containing(Transaction(change.commit, change.time, change.database, [change]))
    if not burst or burst.first.commit == change.commit or not burst.existed_before(change):
        return change
    first = burst.first.commit
    Terminal().announce(
        f"{change.commit} is one of {burst.commits:,} commits in a row; restoring to before the first, {first}"
    )
    return burst.backdated(change)


def _show(title: str, changes: Sequence[Change]) -> None:
    lines = [title, *results.numbered(changes)]
    if any(map(results.lacks_name, changes)):
        lines.append(results.NUMBER_NOTE)
    Terminal().announce("\n".join(lines))


def _ask(changes: Sequence[Change], *, has_earlier: bool) -> Change | None:
    """Ask the operator to choose a change; return None if the operator wants to see earlier changes.

    There is no default, because haop cannot know the mistake.
    """
    answers = {str(number): change for number, change in enumerate(changes, 1)}
    answers |= {str(change.commit).lower(): change for change in changes}
    possible = f"1 to {len(changes)}" if len(changes) > 1 else "1"
    if has_earlier:
        possible += f', or "{_EARLIER}"'
    while typed := prompt(f"Restore to just before which change? ({possible}; Enter cancels)", default="").lower():
        if typed in answers:
            return answers[typed]
        if has_earlier and typed == _EARLIER:
            return None
        Terminal().announce(f"{typed!r} is not in the list")
    raise Refused("no change was chosen; nothing was restored")
