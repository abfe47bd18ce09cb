"""Says what does not return, and which command would bring it back."""

import shlex
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from haop.backup.repository import local_time
from haop.errors import Refused
from haop.restore.checks import chain
from haop.restore.outcome import Remark, Verdict
from haop.restore.request import Consent, RowsRequest
from haop.restore.rows.chosen import runs, samples
from haop.restore.rows.chosen.dropped import Dropped
from haop.restore.rows.chosen.journal import END, Kind, Write
from haop.restore.rows.chosen.mistakes import LOOK_BACK, Mistake
from haop.restore.rows.chosen.nearby import Nearby
from haop.restore.rows.chosen.pairs import Pairs
from haop.restore.rows.chosen.question import readable
from haop.restore.rows.chosen.selection import Doubt, Selection
from haop.restore.rows.chosen.state import State
from haop.restore.rows.work import Work

_OPTIONS = {
    "other_deletes": "--with-other-deletes",
    "parents": "--with-parents",
    "nearby_deletes": "--with-nearby-deletes",
}


@dataclass(frozen=True, slots=True)
class Offer:
    """Rows that stay away, unless the operator consents."""

    remark: Remark
    consent: str  # the field of `Consent`


@dataclass(frozen=True, slots=True)
class Context:
    """What the commands in the hints need."""

    state: State
    work: Work
    request: RowsRequest
    consent: Consent

    def command(self, target: Sequence[str] = (), **more: bool) -> str:
        """Return this command, with another target and further consents."""
        request, consent = self.request, replace(self.consent, **more)
        words = ["restore", "rows", self.state.question.table]
        words += ["--where", request.condition] if request.condition else []
        words += [word for name in request.columns for word in ("--column", name)]
        options = (option for name, option in _OPTIONS.items() if getattr(consent, name))
        return readable(self.work.command(*words, *target, *options), request.condition or "")

    @property
    def history(self) -> str:
        """The command that lists the commits of the rows."""
        question = self.state.question
        words = ["haop", "backup", "changes", "--table", question.table, "--where", question.condition]
        words += [] if self.work.is_default_database else ["--database", question.database]
        return readable(shlex.join(words), question.condition)


def offers(context: Context, selection: Selection, mistake: Mistake | None, nearby: Nearby) -> Iterator[Offer]:
    """Yield the rows that need their own consent. `nearby` has the commits that are not undone.

    The commands have a target: by the time that they run, the rows that have returned may have changed again.
    """

    def offer(verdict: Verdict, message: str, consent: str, first: int = END) -> Offer:
        state = context.state
        target = ["--before", str(state.journal.commit(first))] if first <= state.position else context.work.target
        command = context.command(target, **{consent: True})
        return Offer(Remark(verdict, message, "to bring them back, too: " + command), consent)

    if selection.parents:
        rows = samples.keys(each.pair for each in selection.parents.values())
        yield offer(Verdict.MISSING, f"the rows refer to parents that were deleted, and stay away: {rows}", "parents")
    if selection.others:
        rows = samples.keys(each.pair for each in selection.others.values())
        message = f"dependent rows or references that went at another time, or at an unknown one, stay away: {rows}"
        yield offer(Verdict.MISSING, message, "other_deletes")
    if mistake and (earlier := [each for each in mistake.deleted if each.lsn <= context.state.position]):
        message = "dependent rows " + _at_another_time({each: mistake.deleted[each] for each in earlier})
        yield offer(Verdict.UNKNOWN, message, "other_deletes", min(earlier).lsn)
    if nearby.commits:
        commits = "..".join(dict.fromkeys(str(context.state.journal.commit(end(nearby.commits))) for end in (min, max)))
        parts = {
            "rows were deleted that no foreign key connects with these, and they stay away": nearby.deleted,
            "other rows were updated, such as counters, and those keep their values": nearby.updated,
        }
        message = "; ".join(f"{text}: {_counts(counts)}" for text, counts in parts.items() if counts)
        yield offer(Verdict.UNKNOWN, f"in the same seconds ({commits}), {message}", "nearby_deletes", nearby.first)


def of_rows(context: Context, selection: Selection, pairs: Pairs, dropped: Sequence[Dropped]) -> Iterator[Remark]:
    """Yield the remarks on the rows and columns that do not return as they were."""
    state, work = context.state, context.work
    for file, count in selection.unusable.items():
        table = state.tables[file]
        message = f"{table.sql_name} {pairs.unusable[file]}, so its rows do not return: {count:,}"
        yield Remark(Verdict.MISSING, message, "to get them beside the table: " + work.table_restore([table.root_name]))
    for doubt, rows in selection.doubts.items():
        if not rows:
            continue
        beside = "for the rows as they were: " + work.table_restore({each.shape.then.root_name for each in rows})
        history = "to see their commits: " + context.history
        is_of_dropped = bool(rows[0].shape.unwritten)  # since the drop, the application has gone on deleting
        staying = ", ".join(sorted(selection.staying))
        # A migration that fills the new column looks like the application's writes.
        may_be_filled = not selection.entries or any(state.fate(each).is_lost for each in state.matches)
        verdict, message, hint = {
            Doubt.DELETED: (
                Verdict.NOTE if is_of_dropped else Verdict.MISSING,
                "rows that were deleted since do not return with --column",
                "to bring them back, leave out --column",
            ),
            Doubt.OTHER_KEY: (
                Verdict.MISSING,
                "rows that have got another key since stay as they are",
                "undo that commit; " + history,
            ),
            Doubt.UNFOLLOWED: (
                Verdict.UNKNOWN,
                "haop cannot follow rows through a rewritten table or missing WAL, and goes by their keys",
                beside,
            ),
            Doubt.WRITTEN_SINCE: (
                Verdict.MISSING,
                f"the columns {staying} keep their values, as other commits than the nearby ones may have changed them",
                "to see a column's earlier value, or to take it back: "
                + work.command("restore", "rows", "TABLE", "--where", "CONDITION", "--column", "NAME", *work.target),
            ),
            Doubt.KEPT: (
                Verdict.UNKNOWN if may_be_filled else Verdict.NOTE,
                "values that the column has got since it was added again stay",
                beside,
            ),
            Doubt.OLD_VALUES: (
                Verdict.UNKNOWN,
                "rows were written since and have their old values again, which for a counter is no proof of an undo",
                history,
            ),
            Doubt.LATER_WORK: (
                Verdict.NOTE if state.question.columns else Verdict.UNKNOWN,
                "the restore takes back several commits, of which some may be later work, in these rows",
                f"to keep that work, {'' if state.question.columns else 'give --column, or '}undo only one commit;"
                " values that this restore overwrites stay in its schema; " + history,
            ),
        }[doubt]
        yield Remark(verdict, f"{message}: {samples.keys(rows)}", hint)
    for column in dropped:
        if not selection.entries:
            message = f"the column {column.name} had no value in these rows, and is not added again"
            yield Remark(Verdict.MISSING, message, f"to add it: {'; '.join(column.additions())}")
        elif column.definition.had_more:
            message = f"the column {column.name} returns without its grants, sequence, expression or dependent objects"
            yield Remark(Verdict.MISSING, message, "look them up in a copy, and create them again: " + work.copy)
        if selection.entries and column.definition.default and not column.default:
            message = f"the column {column.name} returns without its default, which uses an object that is gone"
            yield Remark(Verdict.MISSING, message, f"the default was: {column.definition.default}")
    for message in state.recovery.remarks:
        yield Remark(Verdict.NOTE, message)
    yield from chain.of_recovery(state.recovery)


def of_nearby(context: Context, nearby: Nearby) -> Iterator[Remark]:
    """Yield what the nearby commits leave even with consent."""
    if nearby.routine:
        has_keys = context.state.files(lambda table: table.is_dependent)
        names = sorted(nearby.routine)
        message = f"{', '.join(names)} lost rows in the same seconds, and has gone on doing so; those rows stay away"
        hint = "if some belong to the mistake, restore them with their own condition"
        yield Remark(Verdict.NOTE if has_keys and not nearby.commits else Verdict.UNKNOWN, message, hint)
    if context.consent.nearby_deletes and nearby.inserted:
        yield Remark(Verdict.NOTE, f"the rows that the nearby commits have inserted stay: {_counts(nearby.inserted)}")


def of_search(context: Context, mistake: Mistake) -> Iterator[Remark]:
    """Yield the earlier changes of matching rows and of their dependents, which the operator may have meant."""
    state, hint = context.state, "to go further back, give --before a commit of: " + context.history
    if older := {write: name for write, name in mistake.older.items() if write.lsn <= state.position}:
        command = context.command(["--before", str(state.journal.commit(min(older).lsn))], other_deletes=True)
        message = "dependent rows " + _at_another_time(older)
        yield Remark(Verdict.NOTE, message, "to bring them back afterwards: " + command)
    if earlier := [each for each in mistake.changed if each.lsn <= state.position]:
        last = local_time(max(earlier).time)
        message = f"matching rows whose last change was earlier, up to {last}, stay as they are: {len(earlier):,}"
        yield Remark(Verdict.NOTE, message, hint)
    if mistake.last.kind is Kind.DELETED:
        repairs = state.journal.repairs(state.schemas_file, state.files(lambda table: table.is_chosen))
        pasts = (
            next(state.journal.past(row, state.position), None) for row in state.matches if state.fate(row).deletion
        )
        if updates := [write for write in pasts if write and write.kind is Kind.UPDATED and write.lsn not in repairs]:
            commit, time = state.journal.commit(max(updates).lsn), local_time(max(updates).time)
            message = f"commit {commit} of {time} has changed the rows before their delete, and that change stays"
            yield Remark(Verdict.NOTE, message, hint)


def of_earlier_runs(context: Context, deletes: Collection[Write]) -> Remark:
    """Return the remark on the runs of deletes of matching rows that this restore does not take back."""
    first = context.state.journal.commit(min(deletes).lsn)
    message = f"further matching rows were deleted up to {local_time(max(deletes).time)}, and stay away"
    command = context.command(["--before", str(first)], other_deletes=True)
    return Remark(Verdict.MISSING, message, "to bring them back afterwards: " + command)


def of_meantime(context: Context, selection: Selection, commits: Collection[int]) -> Iterator[Remark]:
    """Yield the work between a moment that haop has found and the `commits` of the mistake: that state lacks it."""
    state, entries = context.state, selection.entries
    if state.question.columns or not commits:
        return
    # With the nearby deletes, the state precedes the lock of an account on purpose.
    returning = entries.keys() - (state.matches if context.consent.nearby_deletes else ())
    if stale := [
        entries[row].pair
        for row in sorted(returning)
        if not entries[row].after and any(each.lsn not in commits for each in state.fate(row).writes[:-1])
    ]:
        message = f"rows return without the changes between that state and their delete: {samples.keys(stale)}"
        hint = "for the commits of such a row: haop backup changes --table TABLE --where CONDITION"
        yield Remark(Verdict.UNKNOWN, message, hint)
    files = state.files(lambda table: table.is_dependent or table.is_chosen)
    if young := [*_deletes_of_younger_rows(state, files, commits)]:
        rows = _counts(Counter(state.tables[each.old.file].root_name for each in young))
        command = context.command(["--before", str(state.journal.commit(min(young).lsn))])
        message = f"the deletes have also removed rows that are younger than that state, and they stay away: {rows}"
        yield Remark(Verdict.UNKNOWN, message, "to bring them back afterwards: " + command)


def of_target(context: Context, own: Collection[Write]) -> Iterator[Remark]:
    """Yield the deletes around the run of a row's delete whose rows are not in the state of the target."""
    state, deletes = context.state, {each for each in own if each.kind is Kind.DELETED}
    if not deletes or state.question.columns or not (files := state.files(lambda table: table.is_dependent)):
        return
    journal, lsns, counts = state.journal, {each.lsn for each in deletes}, Counter[str]()
    totals = journal.totals(min(deletes).time - LOOK_BACK, max(deletes).time + runs.PAUSE)
    losses = [each for each in totals if each.kind is Kind.DELETED and (each.file in files or each.lsn in lsns)]
    run = {*runs.chained(losses, {each for each in losses if each.lsn in lsns})}
    for each in (each for each in run if each.lsn <= state.position and each.file in files):
        counts[state.tables[each.file].root_name] += each.rows
    lsns = {each.lsn for each in run if each.lsn <= max(deletes).lsn}
    counts.update(state.tables[each.old.file].root_name for each in _deletes_of_younger_rows(state, files, lsns))
    if counts:
        message = (
            "the deletes that ran up to these rows have also removed rows that were already gone at the target, or not"
            f" yet there; they may be dependents, and stay away: {_counts(counts)}"
        )
        yield Remark(Verdict.UNKNOWN, message, "repeat it without the target: " + context.command())


def without_parents(offered: Sequence[Offer]) -> Refused:
    """Return the error for rows whose parents stay away. An undo would take that for a conflict with later work."""
    options = " ".join(dict.fromkeys(_OPTIONS[each.consent] for each in offered))
    return Refused(
        "the rows cannot return without their parents, so nothing was changed",
        hint=f"to bring back all that is listed above, repeat this command with {options}",
    )


def refuse_unchanged(context: Context, mistake: Mistake, remarks: Sequence[Remark]) -> None:
    """Refuse a moment that haop has found, if it has nothing to take back and no remark says why."""
    if all(each.verdict is Verdict.NOTE for each in remarks) and mistake.last.kind is Kind.UPDATED:
        question, time = context.state.question, local_time(mistake.last.time)
        what = ", ".join(question.columns) or "the values"
        raise Refused(
            f"the last change to {question.rows}, at {time}, has left {what} the same",
            hint="give --before an earlier commit of: " + context.history,
        )


def _deletes_of_younger_rows(state: State, files: Collection[int], commits: Collection[int]) -> Iterator[Write]:
    for write in state.journal.writes([Kind.DELETED], files, state.position + 1, max(commits, default=0)):
        if (
            write.lsn in commits
            and state.position < state.journal.birth(write.old, write.lsn, write.number) < write.lsn
        ):
            yield write


def _at_another_time(deletes: Mapping[Write, str]) -> str:
    period = " to ".join(dict.fromkeys(local_time(end(deletes).time) for end in (min, max)))
    return f"that were deleted at another time ({period}) stay away: {_counts(Counter(deletes.values()))}"


def _counts(counts: Mapping[str, int]) -> str:
    return ", ".join(f"{count:,} of {name}" for name, count in sorted(counts.items()))
