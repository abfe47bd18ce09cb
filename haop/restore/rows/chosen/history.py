"""`haop backup changes --where`: finds the commits that have changed or deleted the rows which match a condition."""

from collections.abc import Collection
from contextlib import closing
from dataclasses import dataclass
from datetime import datetime
from itertools import chain

from haop.backup.changes import listing
from haop.backup.service import BackupService
from haop.core.cluster import Cluster
from haop.errors import NoPrimary
from haop.restore.rows.chosen.journal import END, Kind
from haop.restore.rows.chosen.question import ask
from haop.restore.rows.chosen.search import Search
from haop.restore.rows.prepare import session
from haop.system.progress import Progress


@dataclass(frozen=True, slots=True)
class History:
    """The commits of some rows."""

    commits: Collection[int]  # their positions
    is_whole: bool  # haop has followed each row up to today


def find(
    cluster: Cluster, database: str, table: str, condition: str, since: datetime, *, progress: Progress
) -> History:
    """Follow the rows that match in the night before `since`, in the latest state, or just before their delete.

    Raises:
        NoPrimary: there is no primary, which has today's tables.
        Refused: no row matches, or the condition is wrong.
    """
    service = BackupService.of(cluster)
    if not (primary := cluster.engine.observe().primary):
        raise NoPrimary("no primary", hint="leave out --where; to see what is wrong: haop status")
    with session(cluster, primary.endpoint, database) as link:
        question = ask(link, database, table, condition)
    found = listing.contents(service, has_primary=True)
    with closing(Search(service, found, question, progress)) as search:
        nights = search.nights
        search.look_around(next((each for each in nights if each.time <= since), nights[-1]), is_for_all=True)
        search.before(END)
        if not any(search.sightings()):
            search.look_for_brief_rows(min(search.states))
        if not (sightings := [*search.sightings()]):
            raise search.refusal("give an earlier --since")
        commits, is_whole = set[int](), True
        for state, row in sightings:
            fate = state.fate(row)
            writes = chain(fate.writes, search.journal.past(row, state.position))
            commits |= {each.lsn for each in writes if each.kind is not Kind.INSERTED}
            is_whole &= not fate.is_lost
        return History(commits, is_whole)
