"""`haop restore rows`: finds the state, selects the rows, and hands them to the undo."""

import shlex
import sqlite3
from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from itertools import islice

from haop.backup.changes import listing
from haop.backup.changes.model import Query
from haop.backup.choice import Target
from haop.backup.commit import Commit
from haop.backup.recovery import Recovery
from haop.backup.service import BackupService
from haop.clients.postgres.connection import BoundedConnection
from haop.core.cluster import Cluster
from haop.errors import HaopError, Refused
from haop.model.hint import Hint
from haop.model.service import Endpoint
from haop.model.text import plural
from haop.restore.checks import deployment, room, snapshot
from haop.restore.outcome import Check, Remark
from haop.restore.preflight import Preflight
from haop.restore.request import Consent, RowsRequest
from haop.restore.rows.chosen import choices, edits, merging, nearby, pairs, remarks, runs, samples, steps
from haop.restore.rows.chosen.choices import Choices
from haop.restore.rows.chosen.dropped import Dropped, look_up, parts_of
from haop.restore.rows.chosen.journal import END, Kind, Write
from haop.restore.rows.chosen.mistakes import Mistake
from haop.restore.rows.chosen.nearby import Nearby
from haop.restore.rows.chosen.question import Question, ask
from haop.restore.rows.chosen.remarks import Context, Offer
from haop.restore.rows.chosen.search import Found, Search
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
class Part:
    """The rows of one state. Rows that were deleted at different times have a part for each run of deletes."""

    state: State
    mistake: Mistake | None  # None: the operator has given the target
    own: Collection[Write]  # the writes that the matching rows' return takes back
    nearby: Nearby
    left: Nearby  # those of the nearby commits that the state does not precede


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """The rows that will go back."""

    selections: Sequence[tuple[State, Selection]]  # the latest state first
    moment: str  # those states, in a sentence
    times: Collection[datetime]  # of the commits that it takes back
    endpoint: Endpoint
    dropped: Sequence[Dropped]  # the columns that are added again
    offers: Sequence[Offer]  # what needs a further consent
    remarks: Sequence[Remark]

    @property
    def state(self) -> State:
        """The earliest state."""
        return self.selections[-1][0]

    @property
    def entries(self) -> list[Entry]:
        return [entry for _, selection in self.selections for entry in selection.entries.values()]

    @property
    def lacks_parents(self) -> bool:
        return any(selection.parents for _, selection in self.selections)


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
        self._found: dict[bool, Found] = {}  # by the consent to other deletes

    def choices(self) -> Choices | None:
        """Return the changes among which the operator must choose; None if haop can take back the last one.

        Bringing a deleted row back overwrites nothing, so a delete needs no choice unless other matching rows changed.

        Raises:
            Refused: no row matches, the condition is wrong, or haop cannot follow the rows.
        """
        if self._recovery:
            return None
        state, mistake = self._search(self._request.consent).parts[0]
        if (mistake.last.kind is Kind.DELETED and not mistake.changed) or not (changes := edits.find(self.search)):
            return None
        return choices.of(Context(state, self._work(state, ()), self._request, self._request.consent), changes)

    def plan(self, consent: Consent) -> Plan:
        """Recover the states, and select their rows. Nothing is written.

        Raises:
            Refused: no row matches, the condition is wrong, or haop cannot follow the rows.
        """
        parts, left = self._parts(consent)
        commits = {lsn for part in parts for lsn in (*part.nearby.commits, *(write.lsn for write in part.own))}
        names, selected = pairs.dropped_columns(parts[0].state), list[tuple[Part, pairs.Pairs, Selection]]()
        for part in parts:
            shared = steps.find(part.state, commits, self.search.before)
            with session(self._cluster, self._endpoint, self.question.database) as link:
                live, dropped = pairs.read(link, part.state, names), look_up(link, part.state, names)
            selection = select(part.state, live, consent, commits, shared)
            if part.mistake and not merging.fits(selection, (later for _, _, later in selected)):
                left |= part.mistake.run
            else:
                selected.append((part, live, selection))
        selections = [(part.state, selection) for part, _, selection in selected]
        merging.merge(selections)
        offers, doubts = list[Offer](), list[Remark]()
        for part, live, selection in selected:
            context = Context(part.state, self._work(part.state, selection.entries.values()), self._request, consent)
            if left and part is selected[-1][0]:
                doubts.append(remarks.of_earlier_runs(context, left))
            if len(parts) > 1 and (keys := samples.condition(part.state, part.state.matches)):
                context = replace(context, request=replace(self._request, condition=keys))
            offers += remarks.offers(context, selection, part.mistake, part.left)
            doubts += remarks.of_rows(context, selection, live, dropped)
            doubts += _doubts(context, part, selection, live)
        plan = Plan(
            selections=selections,
            moment=self._moment([state for state, _ in selections]),
            times={write.time for part, _, _ in selected for write in part.own},
            endpoint=self._endpoint,
            dropped=dropped,
            offers=offers,
            remarks=[*dict.fromkeys(doubts)],
        )
        mistake = parts[0].mistake
        if mistake and not (plan.entries or offers) and self.search.repairs().isdisjoint(commits):
            remarks.refuse_unchanged(context, mistake, doubts)
        return plan

    def check(self, plan: Plan, checks: Preflight) -> Live:
        """Run the preflight, and describe the live tables.

        Raises:
            Refused: the rows cannot go back into these tables, or the primary lacks room.
        """
        cluster, recovery, work = self._cluster, plan.state.recovery, self._work(plan.state, plan.entries)
        with session(cluster, plan.endpoint, work.database) as link:
            description = examine(link, work, checks)
        size = sum(len(value) + 1 for entry in plan.entries for value in entry.pair.old)
        checks.run(Check.ROOM, lambda: room.for_rows(cluster, _COPIES * size))
        checks.run(Check.DEPLOYMENT, lambda: deployment.of_rows(cluster, recovery))
        if plan.times and plan.entries:
            uploads = snapshot.of_deleted_uploads(cluster, recovery, min(plan.times), max(plan.times), self._progress)
        else:
            uploads = snapshot.of_earlier_rows(cluster, recovery)
        checks.run(Check.SNAPSHOT, lambda: uploads)
        names = [column.name for column in plan.dropped]
        tables = [pairs.with_columns(each, plan.state, names) for each in description.tables]
        recoveries = [state.recovery for state, _ in plan.selections]
        return Live(
            work=work, endpoint=plan.endpoint, description=replace(description, tables=tables), recoveries=recoveries
        )

    @property
    def _table_restore(self) -> str:
        database = ["--database", self._request.database] if self._request.database else []
        return Hint(shlex.join(["haop", "restore", "table", self.question.table, *database]), "restore")

    def _parts(self, consent: Consent) -> tuple[list[Part], set[Write]]:
        """Return the parts, the latest first, and the deletes of matching rows that none of them takes back."""
        if self._recovery:
            return [self._part(self._at_target(self._recovery), None, consent, is_alone=True)], set()
        found, left = self._search(consent)
        return [self._part(state, mistake, consent, is_alone=len(found) == 1) for state, mistake in found], {*left}

    def _search(self, consent: Consent) -> Found:
        if consent.other_deletes not in self._found:
            self._found[consent.other_deletes] = self.search.find(with_other_deletes=consent.other_deletes)
        return self._found[consent.other_deletes]

    def _at_target(self, recovery: Recovery) -> State:
        title = recovery.route.title
        state = self._state = self._state or self.search.read(recovery, f"recover {title}")
        if state.error:
            raise state.error
        if not state.files(lambda table: table.is_chosen):
            hint = "if it was created again since, for the earlier one: " + self._table_restore
            raise Refused(f"today's table {self.question.table} did not exist in {title}", hint=hint)
        if not state.matches:
            hint = "the condition describes the rows as they were then; to search for the moment, give no target"
            raise Refused(f"{title} has no row of {self.question.rows}", hint=hint)
        return state

    def _part(self, state: State, mistake: Mistake | None, consent: Consent, *, is_alone: bool) -> Part:
        own = runs.writes_of(state)
        found = left = nearby.find(state, () if self.question.columns else own)
        if consent.nearby_deletes and found.commits:
            state = self._with_nearby(state, found)
            if mistake and not is_alone:
                state = state.only(mistake.rows, found.commits)
            left = replace(found, commits=[lsn for lsn in found.commits if lsn <= state.position])
        return Part(state=state, mistake=mistake, own=own, nearby=found, left=left)

    def _with_nearby(self, state: State, found: Nearby) -> State:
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

    def _moment(self, states: Sequence[State]) -> str:
        if self._recovery:
            return self._recovery.choice.summary
        moments = []
        for state in reversed(states):
            time = state.journal.first_after(state.position).time.astimezone().isoformat(" ", "milliseconds")
            moments.append(f"{time} (commit {self._first_commit(state)})")
        return f"the {plural(len(states), 'state')} before {', '.join(moments)}"

    def _work(self, state: State, entries: Collection[Entry]) -> Work:
        chosen = [table for table in state.tables.values() if table.is_chosen]
        tables = [entry.pair.shape.then for entry in entries] or chosen
        return Work(
            title=f"the changes to {self.question.rows}",
            database=self.question.database,
            is_default_database=self.question.database == self._cluster.project.spec.database,
            tables={each.root: each.root_name for each in tables},
            written={each.oid for each in tables},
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
    try:
        with closing(planner.search):
            yield planner
    except sqlite3.OperationalError as error:
        hint = "free some space in /var/tmp, or name another folder in the variable TMPDIR"
        raise HaopError(f"haop cannot keep the rows in a temporary file: {error}", hint=hint) from error


def execute(cluster: Cluster, plan: Plan, live: Live, progress: Progress) -> Prepared:
    """Load the selected rows into a new schema, and write the file that takes them back; no live table changes."""
    by_table = defaultdict[int, list[Entry]](list)
    for entry in plan.entries:
        by_table[entry.pair.shape.then.oid].append(entry)

    def fill(comparison: Comparison) -> None:
        with session(cluster, plan.endpoint, live.work.database) as link:
            for table in (each for each in live.description.tables if each.oid in by_table):
                entries = by_table[table.oid]
                columns = entries[0].pair.shape.then.columns
                before, after = (each.pair.old for each in entries), (each.after for each in entries if each.after)
                for name, rows in ("before", before), ("after", after):
                    lines = (b"\t".join(each) + b"\n" for each in rows)
                    comparison.copy(link, table, name, lines, earlier=columns, key=None)

    def find_reuse(_link: BoundedConnection, _loaded: Comparison, now: dict[int, Marks], _matched: set[int]) -> Reuse:
        """The WAL has told each row's fate, unless its table has got new files."""
        then = {oid: marks for state, _ in plan.selections for oid, marks in state.marks.items()}
        tables = (table for state, _ in plan.selections for table in state.tables.values())
        existing = {oid for table in tables for oid in (table.oid, table.root)} | then.keys()
        both = ((oid, then[oid], now[oid]) for oid in then.keys() & now.keys())
        restarted = {oid for oid, old, new in both if old.is_restarted_in(new) and old.is_rewritten_in(new)}
        return Reuse(restarted, now.keys() - existing, ())

    first = [statement for column in plan.dropped for statement in column.additions()]
    last = [statement for column in plan.dropped for statement in column.completion()]
    return prepare(cluster, live, fill, find_reuse, progress, first=first, last=[*last, *parts_of(plan.dropped)])


def _doubts(context: Context, part: Part, selection: Selection, live: pairs.Pairs) -> Iterator[Remark]:
    """Yield what may belong to the mistake of a part, and does not return."""
    yield from remarks.of_nearby(context, part.nearby)
    if part.mistake:
        commits = {*part.nearby.commits, *(write.lsn for write in (*part.own, *part.mistake.run))}
        yield from remarks.of_meantime(context, selection, commits)
        yield from remarks.of_search(context, part.mistake)
        return
    are_back = all(row in live.rows and live.rows[row].is_back for row in part.state.matches)
    if not (context.consent.other_deletes and are_back):
        yield from remarks.of_target(context, part.own)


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
