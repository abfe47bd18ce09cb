"""Turns each change of the matching rows into the request that takes it back. Pure."""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace

from haop.backup.choice import Target
from haop.backup.repository import local_time
from haop.errors import Refused
from haop.model.hint import Hint
from haop.model.text import one_line
from haop.restore.outcome import Remark, Verdict
from haop.restore.request import RowsRequest
from haop.restore.rows.chosen import samples
from haop.restore.rows.chosen.edits import Change, Changes, Values
from haop.restore.rows.chosen.remarks import Context

_ROWS = 3


@dataclass(frozen=True, slots=True)
class Choice:
    """A change that may be the mistake."""

    lines: Sequence[str]  # its time, its values, and what taking it back means for later changes
    request: RowsRequest | None = None  # None: the condition matches none of its rows before it
    command: str = ""
    remarks: Sequence[Remark] = ()


@dataclass(frozen=True, slots=True)
class Choices:
    """The changes among which the operator chooses. They are numbered from 1, the first change first."""

    summary: str
    changes: Sequence[Choice]
    earlier: str | None  # how to find the changes that are not listed

    @property
    def only(self) -> Choice | None:
        """The change, if there is no other."""
        is_alone = len(self.changes) == 1 and not self.earlier
        return self.changes[0] if is_alone and self.changes[0].request else None

    def lines(self) -> Iterator[str]:
        """Yield the list for the screen."""
        yield f"{self.summary}:"
        for number, choice in enumerate(self.changes, 1):
            first, *rest = map(one_line, choice.lines)
            yield f"{number:3}  {first}"
            yield from (f"       {line}" for line in rest)
        if self.earlier:
            yield one_line(self.earlier)

    def refusal(self) -> Refused:
        """Return the error for a script, which has to name the change."""
        numbered = enumerate(self.changes, 1)
        lines = [
            f"  to take back change {number}: {one_line(each.command)}" for number, each in numbered if each.command
        ]
        hint = "\n".join(
            ["give the mistake as the target", *lines, *([f"  {one_line(self.earlier)}"] if self.earlier else [])]
        )
        return Refused(f"{self.summary}, and haop cannot tell which one was the mistake", hint=Hint(hint, "restore"))


def of(context: Context, changes: Changes) -> Choices:
    """Return the choices. The command of a change keeps the columns and, where it can, the rows of the others."""
    listed, count = changes.listed, len(changes.listed) + changes.unlisted
    summary = f"{context.state.question.rows} has {count:,} changes since {local_time(changes.since)}"
    earlier = f"for the {changes.unlisted:,} earlier ones, give --before a commit of: {context.history}"
    choices = [_choice(context, change, listed[place + 1 :]) for place, change in enumerate(listed)]
    return Choices(one_line(summary), choices, earlier if changes.unlisted else None)


def _choice(context: Context, change: Change, later: Sequence[Change]) -> Choice:
    state, lines = change.state, [*_described(change)]
    condition, olds = context.request.condition, [edit.old for edit in change.edits]
    if {*state.matches} != {*olds} and change.is_known and (keys := samples.condition(state, olds)):
        condition, rows = keys, {edit.row for edit in change.edits}
    elif {*state.matches}.isdisjoint(olds):
        return Choice(
            [*lines, "The condition does not match before this change; to choose it, name the rows by their key."]
        )
    else:
        rows = {edit.row for each in (change, *later) for edit in each.edits}
    target = Target(before=state.journal.commit(min(edit.start for edit in change.edits)))
    request, remarks = replace(context.request, condition=condition, target=target), []
    if any(edit.row in rows for each in later for edit in each.edits):
        if change.has_deletes or not all(each.is_known for each in (change, *later)):
            lines.append("Taking it back also takes back the later changes.")
        else:
            columns = _columns(change, change.values)
            written = {
                name for each in later for name in _columns(each, (v for v in each.values if v.edit.row in rows))
            }
            own, shared = (
                [name for name in columns if name not in written],
                [name for name in columns if name in written],
            )
            whole = replace(request, columns=columns)
            # Columns that the operator has named go back even if they were written again.
            request = whole if request.columns or not own else replace(request, columns=own)
            if request is not whole and shared:
                message = f"the later values of {', '.join(shared)} stay"
                lines.append(f"If you take it back, {message}.")
                remarks.append(Remark(Verdict.NOTE, message, "to take them back, too: " + _command(context, whole)))
            elif shared:
                lines.append(f"Taking it back overwrites the later values of {', '.join(shared)}.")
    return Choice(lines, request, _command(context, request), remarks)


def _command(context: Context, request: RowsRequest) -> str:
    assert request.target
    return replace(context, request=request).command(["--before", str(request.target.before)])


def _columns(change: Change, rows: Iterable[Values]) -> list[str]:
    """Return today's names of the columns that a change has written in these rows."""
    state, names = change.state, change.state.question.writable()
    written = dict.fromkeys((state.tables[row.edit.old.file].oid, number) for row in rows for number in row.changed)
    return [*dict.fromkeys(names[oid][number] for oid, number in written)]


def _described(change: Change) -> Iterator[str]:
    first, last, state = change.edits[0], change.edits[-1], change.state
    commits = "..".join(dict.fromkeys(str(state.journal.commit(edit.lsn)) for edit in (first, last)))
    yield f"{local_time(first.time)}, commit {commits}"
    for row in change.values[:_ROWS]:
        table = state.tables[row.edit.old.file]
        key = samples.named(table, {number: row.before[number] for number in table.key})
        if not row.after:
            yield f"{key}: {'moved to another partition' if state.fate(row.edit.old).has_moved else 'deleted'}"
            continue
        for column in (column for column in table.columns if column.number in row.changed):
            old, new = (samples.value(table, column, values[column.number]) for values in (row.before, row.after))
            yield f"{key}: {column.name} from {old} to {new}"
    if not change.values:
        yield f"haop has not seen the values of its {len(change.edits):,} rows."
    elif more := len(change.edits) - len(change.values[:_ROWS]):
        yield f"and {more:,} more rows"
