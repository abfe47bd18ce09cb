"""The results of `haop restore --undo`."""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterator
from functools import partial

from haop.backup.changes.model import Kind
from haop.backup.identifiers import format_table_name
from haop.cli.output import Part, Result, styled
from haop.cli.output.console import warn
from haop.core.project import Project
from haop.errors import Refused
from haop.model.text import one_line
from haop.restore.rows.changes import Action
from haop.restore.rows.conflicts import keys_to_parents
from haop.restore.rows.file import Undo
from haop.restore.rows.restore import Plan, Prepared
from haop.restore.rows.scope import Scope
from haop.restore.tables.command import psql_command

_VERBS = {
    Action.RETURN: "bring back",
    Action.UPDATE: "change back",
    Action.REPLACE: "replace",
    Action.REMOVE: "remove",
}
_WRITES = (Kind.TRUNCATED, Kind.DELETED, Kind.UPDATED, Kind.INSERTED)
_SAME_ROWS = (
    "if its ids still mean the same rows, as after a restore of that table: drop the foreign keys that refer to it, "
    "repeat this command, run the undo, and add the keys again"
)


def other_commits(scope: Scope) -> str:
    """Return the sentence that names the commits which would be undone together with the mistake, and their work."""
    count = f"{scope.other_commits:,} other commit{'s' if scope.other_commits > 1 else ''}"
    sorts = "; ".join(f"{commits.count:,} {_work(kinds)} ({commits})" for kinds, commits in scope.others.items())
    return one_line(f"{count} within {scope.commits} changed {_tables(scope)}, and would be undone there too: {sorts}")


def repairs(scope: Scope) -> list[str]:
    """Return the warning that the commits include haop's own undo, if they do."""
    if not scope.repairs.count:
        return []
    what = "is haop's own undo" if scope.repairs.count == 1 else "are haop's own undos"
    return [f"{scope.repairs} {what}, and undoing an undo brings the earlier mistake back"]


def without_consent(scope: Scope) -> Refused:
    """Return the refusal of a range with other commits."""
    hint = (
        "if all of these commits belong to the mistake, add --with-other-commits; "
        "otherwise undo the ranges between the commits that must stay, the last range first"
    )
    if scope.repairs.count:
        hint = "give only the commits of the mistake, without haop's undo; the list has them: haop backup changes"
    return Refused("; ".join([other_commits(scope), *repairs(scope)]), hint=hint)


def dry_run(plan: Plan) -> str:
    """Return the line that a dry run prints."""
    scope = plan.scope
    return one_line(
        f"plan: compare {_tables(scope)} of the database {scope.database} before and after {scope.commits}, with "
        f"backup {plan.before.choice.backup.id}, and write the file that undoes the differences; writes to "
        "those tables wait while that file runs"
    )


def prepared(project: Project, scope: Scope, result: Prepared) -> Result:
    """Return what the file of the undo will do, and the command that runs it."""
    lines: list[Part] = []
    if result.gone:
        message = f"{', '.join(result.gone)} was dropped or detached since, so its rows are not part of the undo"
        lines.append(partial(warn, one_line(message), scope.table_restore(scope.tables.values())))
    if not (undo := result.undo):
        return Result(
            [*lines, one_line(f"nothing to undo: {scope.commits} left the rows of {_tables(scope)} the same")]
        )
    lines += _reuse_warnings(scope, undo)
    return Result(
        [
            *lines,
            f"Nothing has changed yet. The undo of {scope.commits} will, in one transaction:",
            *_effects(scope, undo),
            *(f"Note: {each}." for each in repairs(scope)),
            "Writes to these tables wait meanwhile, and their triggers do not fire.",
            "If later work conflicts with the undo, it lists those rows and changes nothing.",
            f"What it removes or overwrites is kept in the schema {undo.schema}.",
            "",
            "Next, run the undo:",
            styled(f"  {psql_command(project, scope.database, undo, result.file)}", "bold"),
        ]
    )


def _reuse_warnings(scope: Scope, undo: Undo) -> Iterator[Part]:
    keys = [key for each in undo.changes for key in keys_to_parents(each)]
    for tables, what in (
        (undo.reuse.created, "was created since"),
        (undo.reuse.restarted, "has lost rows since and may have issued their ids again"),
    ):
        if names := sorted({key.parent for key in keys if key.parent_root in tables}):
            message = f"{', '.join(names)} {what}, so rows that would refer to it again are conflicts"
            yield partial(warn, one_line(message), _SAME_ROWS)
    if names := [*map(format_table_name, undo.reuse.doubtful)]:
        message = (
            f"{', '.join(names)} has lost rows since; if new rows got their keys, as after setval or from a fixture, "
            "the undo would take those new rows for the lost ones"
        )
        hint = "in that case do not run the undo, and compare with the earlier rows: " + scope.table_restore(names)
        yield partial(warn, one_line(message), hint)


def _effects(scope: Scope, undo: Undo) -> list[str]:
    counts: dict[str, Counter[Action]] = defaultdict(Counter)
    for each in undo.changes:
        is_root = each.table.oid == each.table.root  # it may have been renamed since
        counts[str(each.table) if is_root else scope.tables[each.table.root]].update(each.counts)
    lines = []
    for name, found in sorted(counts.items()):
        parts = (
            f"{verb} {found[action]:,} row{'s' * (found[action] > 1)}"
            for action, verb in _VERBS.items()
            if found[action]
        )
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


def _tables(scope: Scope) -> str:
    return ", ".join(sorted(scope.tables.values()))
