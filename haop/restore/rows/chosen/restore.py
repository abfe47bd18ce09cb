"""`haop restore rows`: finds the state, selects the rows, and hands them to the undo."""

import shlex
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass, replace
from datetime import timedelta
from itertools import islice

from haop.backup.changes import listing
from haop.backup.changes.model import Query
from haop.backup.choice import Target
from haop.backup.commit import Commit
from haop.backup.recovery import Recovery
from haop.backup.service import BackupService
from haop.clients.postgres.connection import BoundedConnection
from haop.core.cluster import Cluster
from haop.errors import Refused
from haop.model.hint import Hint
from haop.model.service import Endpoint
from haop.restore.checks import deployment, room, snapshot
from haop.restore.outcome import Check, Remark
from haop.restore.preflight import Preflight
from haop.restore.request import Consent, RowsRequest
from haop.restore.rows.chosen import nearby, pairs, remarks, runs, steps
from haop.restore.rows.chosen.journal import END
from haop.restore.rows.chosen.question import Question, ask
from haop.restore.rows.chosen.remarks import Offer
from haop.restore.rows.chosen.search import Mistake, Search
from haop.restore.rows.chosen.selection import Entry, Selection, select
from haop.restore.rows.chosen.state import MOST_FURTHER_ROWS, State
from haop.restore.rows.comparison import Comparison
from haop.restore.rows.prepare import Live, Prepared, examine, prepare, session
from haop.restore.rows.reuse import Marks, Reuse
from haop.restore.rows.work import Work
from haop.restore.tables.restore import destination
from haop.restore.tables.selection import TableSelection
from haop.system.clock import SYSTEM_CLOCK
from haop.system.progress import Progress

_COPIES = 4  # of the affected rows on the primary: before, after, their differences, and the rows that return


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """The rows that will go back."""

    state: State
    moment: str  # that state, in a sentence
    endpoint: Endpoint
    selection: Selection
    dropped: Sequence[str]  # the columns that are added again
    offers: Sequence[Offer]  # what needs a further consent
    remarks: Sequence[Remark]


class Planner:
    """Plans one restore. Another consent needs no further recovery, unless it moves the moment."""

    def __init__(self, cluster: Cluster, request: RowsRequest, progress: Progress) -> None:
        database = request.database or cluster.project.spec.database
        self._cluster, self._request, self._progress = cluster, request, progress
        service, condition = BackupService.of(cluster), "true" if request.condition is None else request.condition
        self._endpoint = destination(cluster, TableSelection((), (), database))
        with session(cluster, self._endpoint, database) as link:
            self.question = ask(link, database, request.table, condition, request.columns)
        if not all(each.key for each in self.question.members):
            problem = f"{self.question.table} has no primary key and no unique index on NOT NULL columns"
            raise Refused(problem, hint="restore it beside the present one: " + self._table_restore)
        self._target = request.target or _before_drop(cluster, self.question, progress)
        if not (self._target or request.condition):
            raise Refused("restore which rows?", hint='give a condition, as --where "id = 7"; or a target for all rows')
        self._recovery = self._target and Recovery.plan_for_running(cluster, self._target, progress)
        if self._recovery:
            service = self._recovery.service
        if not (self._recovery and (found := self._recovery.repository).health.complete):
            with progress.step("read the WAL"):
                found = listing.contents(service, has_primary=True)
        self.search = Search(service, found, self.question, progress)
        self._state: State | None = None

    def plan(self, consent: Consent) -> Plan:
        """Recover the state, and select its rows. Nothing is written.

        Raises:
            Refused: no row matches, the condition is wrong, or haop cannot follow the rows.
        """
        state, mistake = self._find_state(consent)
        own = runs.writes_of(state)
        found = beside = nearby.find(state, () if self.question.columns else own)
        if consent.nearby_deletes and found.commits:
            state = self._with_nearby(state, found)
            beside = replace(found, commits=[each for each in found.commits if each <= state.position])
        commits = {*found.commits, *(each.lsn for each in own)}
        shared, dropped = steps.find(state, commits, self.search.before), pairs.dropped_columns(state)
        with session(self._cluster, self._endpoint, self.question.database) as link:
            live = pairs.read(link, state, dropped)
        selection = select(state, live, consent, commits, shared)
        context = remarks.Context(state, self._work(state, selection), self._request, consent)
        offers = [*remarks.offers(context, selection, mistake, beside)]
        doubts = [*remarks.of_rows(context, selection, live, dropped), *remarks.of_nearby(context, found)]
        if mistake:
            doubts += remarks.of_meantime(context, selection, commits | {each.lsn for each in mistake.run})
            doubts += remarks.of_search(context, mistake, own)
        elif not (consent.other_deletes and all(row in live.rows and live.rows[row].is_back for row in state.matches)):
            doubts += remarks.of_target(context, own)
        if mistake and not (selection.entries or offers) and max(self.search.repairs(), default=0) < mistake.last.lsn:
            remarks.refuse_unchanged(context, mistake, doubts)
        return Plan(
            state=state,
            moment=self._moment(state),
            endpoint=self._endpoint,
            selection=selection,
            dropped=dropped,
            offers=offers,
            remarks=doubts,
        )

    def check(self, plan: Plan, checks: Preflight) -> Live:
        """Run the preflight, and describe the live tables.

        Raises:
            Refused: the rows cannot go back into these tables, or the primary lacks room.
        """
        cluster, recovery, work = self._cluster, plan.state.recovery, self._work(plan.state, plan.selection)
        with session(cluster, plan.endpoint, work.database) as link:
            description = examine(link, work, checks)
        size = sum(len(plan.state.values[row]) for row in plan.selection.entries)
        checks.run(Check.ROOM, lambda: room.for_rows(cluster, _COPIES * size))
        checks.run(Check.DEPLOYMENT, lambda: deployment.of_rows(cluster, recovery))
        checks.run(Check.SNAPSHOT, lambda: snapshot.of_earlier_rows(cluster, recovery))
        tables = [pairs.with_columns(each, plan.state, plan.dropped) for each in description.tables]
        return Live(work=work, endpoint=plan.endpoint, description=replace(description, tables=tables))

    @property
    def _table_restore(self) -> str:
        database = ["--database", self._request.database] if self._request.database else []
        return Hint(shlex.join(["haop", "restore", "table", self.question.table, *database]), "restore")

    def _find_state(self, consent: Consent) -> tuple[State, Mistake | None]:
        if not self._recovery:
            return self.search.find(with_other_deletes=consent.other_deletes)
        title = self._recovery.route.title
        state = self._state = self._state or self.search.read(self._recovery, f"recover {title}")
        if state.error:
            raise state.error
        if not state.files(lambda table: table.is_chosen):
            hint = "if it was created again since, for the earlier one: " + self._table_restore
            raise Refused(f"today's table {self.question.table} did not exist in {title}", hint=hint)
        if not state.matches:
            hint = "the condition describes the rows as they were then; to search for the moment, give no target"
            raise Refused(f"{title} has no row of {self.question.rows}", hint=hint)
        return state, None

    def _with_nearby(self, state: State, found: nearby.Nearby) -> State:
        first = min(state.position + 1, END if self._recovery else found.first)
        further = [*dict.fromkeys(islice(nearby.addresses(state, found, first - 1), MOST_FURTHER_ROWS + 1))]
        if len(further) > MOST_FURTHER_ROWS:
            commits = "..".join(str(state.journal.commit(end(found.commits))) for end in (min, max))
            hint = f"leave that option out; for those rows: haop undo {commits} --only-deletes"
            raise Refused(f"the nearby commits have written more than {MOST_FURTHER_ROWS:,} rows", hint=hint)
        if self._recovery:
            return self.search.read(self._recovery, "recover the rows of the nearby deletes", further)
        earlier = self.search.before(first, further)
        if not earlier.matches:
            raise Refused(
                f"the rows of {self.question.rows} did not match that condition before the nearby deletes",
                hint="name them by their key",
            )
        return earlier

    def _first_commit(self, state: State) -> Commit | None:
        if self._target:
            return self._target.before
        return state.journal.commit(state.journal.first_after(state.position).lsn)

    def _target_words(self, state: State) -> Commit | str:
        chosen = state.recovery.choice
        return self._first_commit(state) or (chosen.commit or chosen.backup.ended).astimezone().isoformat()

    def _moment(self, state: State) -> str:
        if self._recovery:
            return self._recovery.choice.summary
        time = state.journal.first_after(state.position).time.astimezone().isoformat(" ", "milliseconds")
        return f"the state before {time} (commit {self._first_commit(state)})"

    def _work(self, state: State, selection: Selection) -> Work:
        chosen = state.files(lambda table: table.is_chosen)
        tables = (state.tables[file] for file in {row.file for row in selection.entries} or chosen)
        return Work(
            title=f"the changes to {self.question.rows}",
            database=self.question.database,
            is_default_database=self.question.database == self._cluster.project.spec.database,
            tables={each.root: each.root_name for each in tables},
            before=self._target_words(state),
        )


@contextmanager
def planning(cluster: Cluster, request: RowsRequest, progress: Progress) -> Iterator[Planner]:
    """Check the request against the live database, and yield its planner.

    Raises:
        NoPrimary: there is no primary.
        Refused: the table does not exist or has no key, or no backup reaches the target.
    """
    planner = Planner(cluster, request, progress)
    with closing(planner.search):
        yield planner


def execute(cluster: Cluster, plan: Plan, live: Live, progress: Progress) -> Prepared:
    """Load the selected rows into a new schema, and write the file that takes them back; no live table changes."""
    by_table = defaultdict[int, list[Entry]](list)
    for entry in plan.selection.entries.values():
        by_table[entry.pair.shape.then.oid].append(entry)

    def fill(comparison: Comparison) -> None:
        with session(cluster, plan.endpoint, live.work.database) as link, link.transaction():
            for table in (each for each in live.description.tables if each.oid in by_table):
                entries = by_table[table.oid]
                columns = entries[0].pair.shape.then.columns
                before, after = (each.pair.old for each in entries), (each.after for each in entries if each.after)
                for name, rows in ("before", before), ("after", after):
                    lines = (b"\t".join(each) + b"\n" for each in rows)
                    comparison.copy(link, table, name, lines, earlier=columns, key=None)

    def find_reuse(_link: BoundedConnection, _loaded: Comparison, now: dict[int, Marks], _matched: set[int]) -> Reuse:
        """The WAL has told each row's fate, unless its table has got new files."""
        then = plan.state.marks
        existing = {oid for each in plan.state.tables.values() for oid in (each.oid, each.root)} | then.keys()
        both = ((oid, then[oid], now[oid]) for oid in then.keys() & now.keys())
        restarted = {oid for oid, old, new in both if old.is_restarted_in(new) and old.is_rewritten_in(new)}
        return Reuse(restarted, now.keys() - existing, ())

    return prepare(cluster, live, fill, find_reuse, progress, first=pairs.additions(plan.state, plan.dropped))


def _before_drop(cluster: Cluster, question: Question, progress: Progress) -> Target | None:
    """Return the state before the last drop of a column of --column; of one that is there again, within a day.

    Raises:
        Refused: the table lacks a column, and the archive has no drop of it.
    """
    present = {each.name for table in question.members for each in table.columns}
    absent = {plain for name, plain in question.columns.items() if name not in present}
    drops: dict[str | None, Commit] = {}
    if question.columns and question.has_lost_a_column:
        since = SYSTEM_CLOCK.now() - timedelta(days=3650 if absent else 1)
        with listing.find(cluster, Query(since=since, database=question.database), progress) as found:
            for change in found.changes:
                if change.oid == question.oid and change.columns and not change.undone:
                    drops |= dict.fromkeys(change.columns.dropped, change.commit)
    if unknown := sorted(absent - drops.keys()):
        hint = "check the spelling; if it was dropped, give a target before that; to find it: haop backup changes"
        raise Refused(f"{question.table} has no column {', '.join(unknown)}, and haop has found no drop", hint=hint)
    commits = [drops[each] for each in question.columns.values() if each in drops]
    return Target(before=min(commits, key=lambda each: each.lsn)) if commits else None
