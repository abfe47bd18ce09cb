"""The results of `haop undo`."""

from collections import Counter, defaultdict
from collections.abc import Collection, Sequence

from haop.backup.changes.model import Kind
from haop.cli.output import Part, styled
from haop.errors import Refused
from haop.model.text import counted, one_line, plural
from haop.restore.rows.changes import Action
from haop.restore.rows.earlier import EarlierUndo
from haop.restore.rows.file import Undo, progress_made
from haop.restore.rows.finish import Undone
from haop.restore.rows.restore import Plan
from haop.restore.rows.scope import Scope
from haop.restore.rows.work import Work

_VERBS = {
    Action.RETURN: "bring back",
    Action.UPDATE: "change back",
    Action.REPLACE: "replace",
    Action.REMOVE: "remove",
}
_IN_PARTS = "One transaction would fill the server's lock table. If the undo is interrupted between two, repeat it."
_WRITES = (Kind.TRUNCATED, Kind.DELETED, Kind.UPDATED, Kind.INSERTED)


def other_commits(scope: Scope) -> str:
    """Return the sentence that names the commits which would be undone together with the mistake, and their work."""
    count = counted(scope.other_commits, "other commit")
    sorts = "; ".join(f"{commits.count:,} {_work(kinds)} ({commits})" for kinds, commits in scope.others.items())
    return one_line(f"{count} within {scope.commits} changed {_tables(scope)}, and would be undone there too: {sorts}")


def repairs(scope: Scope) -> list[str]:
    """Return the warning that the commits include haop's own undo, if they do."""
    if not scope.repairs.count:
        return []
    what = plural(scope.repairs.count, "is haop's own undo", "are haop's own undos")
    return [f"{scope.repairs} {what}, and undoing an undo brings the earlier mistake back"]


def without_consent(scope: Scope) -> Refused:
    """Return the refusal of a range with other commits."""
    hint = (
        "if all of these commits belong to the mistake, add --with-other-commits; "
        "otherwise undo the ranges between the commits that must stay, the last range first"
    )
    if scope.deleted:
        hint = f"to undo only the commits that deleted rows, add --only-deletes; {hint}"
    if scope.repairs.count:
        hint = "give only the commits of the mistake, without haop's undo; the list has them: haop backup changes"
    return Refused("; ".join([other_commits(scope), *repairs(scope)]), hint=hint)


def dry_run(plan: Plan, *, applies: bool) -> str:
    """Return the line that a dry run prints."""
    scope = plan.scope
    then, during = ("undo", "meanwhile") if applies else ("write the file that undoes", "while that file runs")
    return one_line(
        f"compare {_tables(scope)} of the database {scope.database} before and after {scope.commits}, with "
        f"backup {plan.before.choice.backup.id}, and {then} the differences; writes to those tables wait {during}"
    )


def already_undone(scope: Scope, earlier: EarlierUndo) -> str:
    """Return the line that says that an earlier undo has done the work."""
    return f"already undone: {scope.commits}, by the undo with the schema {earlier.schema}"


def nothing(work: Work) -> str:
    """Return the line that says that the commits have changed no row."""
    return one_line(f"nothing to undo: {work.title} left the rows of {_tables(work)} the same")


def effects(work: Work, undo: Undo, details: Sequence[str]) -> list[str]:
    """Return what a prepared undo will do."""
    return [
        one_line(f"Nothing has changed yet. The undo of {work.title} will, in {undo.transactions}:"),
        *_effects(work, undo),
        *([f"  large objects: bring back {len(undo.large_objects.ids):,}"] if undo.large_objects else []),
        *details,
        *([_IN_PARTS] if len(undo.parts) > 1 else []),
        "Writes to these tables wait meanwhile, and their triggers do not fire.",
        "If later work conflicts with the undo, it lists those rows and changes nothing.",
        f"What it removes or overwrites is kept in the schema {undo.schema}.",
    ]


def run_it(command: str) -> list[Part]:
    """Return the last lines of an undo that stops at its file."""
    return ["", "Next, run the undo:", styled(f"  {command}", "bold")]


def conflicts(undo: Undo, undone: Undone) -> str:
    """Return the sentence about an undo that conflicts have stopped."""
    return one_line(f"there are conflicts, so {progress_made(undo, undone.parts)}: {undone.conflicts}")


def _effects(work: Work, undo: Undo) -> list[str]:
    counts: dict[str, Counter[Action]] = defaultdict(Counter)
    for each in undo.changes:
        counts[each.table.root_name(work.tables)].update(each.counts)
    lines = []
    for name, found in sorted(counts.items()):
        parts = (f"{verb} {counted(found[action], 'row')}" for action, verb in _VERBS.items() if found[action])
        lines.append(one_line(f"  {name}: {', '.join(parts)}"))
    return lines


def _work(kinds: Collection[Kind]) -> str:
    """Return what some commits did.

    >>> _work({Kind.DELETED}), _work({Kind.INSERTED, Kind.DELETED, Kind.DROPPED_INDEX})
    ('only deleted rows', 'deleted and inserted rows and changed definitions')
    """
    verbs = [kind.value for kind in _WRITES if kind in kinds]
    parts = [f"{' and '.join(verbs)} rows"] if verbs else []
    if len(verbs) < len(kinds):
        parts.append("changed definitions")
    return "only " * (len(kinds) == 1) + " and ".join(parts)


def _tables(work: Work) -> str:
    return ", ".join(sorted(work.tables.values()))
