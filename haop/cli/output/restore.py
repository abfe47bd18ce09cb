"""The results of `haop restore`, `copy` and `up --from-backup`."""

from collections.abc import Iterator, Sequence
from functools import partial

from haop.backup.recovery import Recovery
from haop.backup.tables.command import psql_command
from haop.backup.tables.manifest import Item
from haop.backup.tables.restore import RestoredTables
from haop.backup.tables.selection import TableSelection
from haop.cli.output import Part, Result, styled
from haop.cli.output.cluster import started
from haop.cli.output.console import warn
from haop.cluster import Cluster
from haop.model.config.spec import ClusterSpec
from haop.operations.status import Assessment
from haop.project import Project

_NAMES_SHOWN = 20
_KINDS_SHOWN = ("dependent views", "foreign keys", "grants", "policies", "triggers")


def recovered(recovery: Recovery, *, shown: Sequence[str] = (), err: bool = False) -> Result:
    """Return the line that says what was restored, after the warnings that are not `shown` yet.

    With `err`, it goes to standard error.
    """
    warnings = [partial(warn, remark, None) for remark in recovery.remarks if remark not in shown]
    choice = recovery.choice
    return Result([*warnings, styled(f"restored {choice.summary}, from backup {choice.backup.id}", err=err)])


def replaced(cluster: Cluster, assessment: Assessment, old_data: str | None) -> Result:
    """Return the output after a restore of the whole cluster: where the old data are, and the status."""
    return started(cluster, assessment, *filter(None, [old_data]))


def staging_cluster_started(cluster: Cluster, assessment: Assessment) -> Result:
    """Return the output of `haop copy`: where the staging cluster is, and its status."""
    where = f"the copy is in {cluster.project.root}; to delete its data, there: haop down --volumes"
    return started(cluster, assessment, where)


def tables_plan(spec: ClusterSpec, selection: TableSelection, recovery: Recovery) -> str:
    """Return the line that a dry run of a table restore prints."""
    what = selection if selection.database == spec.database else f"{selection} of the database {selection.database}"
    return f"plan: copy {what} from {recovery.choice.summary}, with backup {recovery.choice.backup.id}"


def tables(spec: ClusterSpec, selection: TableSelection, restored: RestoredTables) -> Result:
    """Return what was restored, what was left out, and the SQL to move it back by hand."""
    lines = [f"{table.schema}.{table.name} has {count} rows" for table, count in restored.tables]
    if selection.database != spec.database or selection.role:
        lines.append(f"  in the database {selection.database}, owned by {restored.owner}")
    lines += _contents(restored)
    if len({table.owner for table, _ in restored.tables if table.asked}) > 1 and not selection.role:
        lines.append("  to keep their owners, triggers and grants, restore each owner's tables separately")
    return Result([*lines, *_by_hand(restored)])


def next_step(project: Project, selection: TableSelection, restored: RestoredTables) -> Result:
    """Return the last lines of a table restore, which say how to move the tables or their rows back.

    The exit code is 3 if a requested table lacks rows.
    """
    warnings = [
        partial(warn, f"{table.schema}.{table.name} lacks the rows of {_abbreviate(table.gaps)}", None)
        for table, _ in restored.tables
        if table.asked and table.gaps
    ]
    lines = [*warnings, *_staying(restored.moves.staying), *_moving(project, selection, restored)]
    return Result(lines, exit_code=3 if warnings else 0)


def _staying(items: Sequence[Item]) -> Iterator[Part]:
    for each in items:
        yield ""
        if each.kind != "TABLE":
            yield f"{each.former_name} does not move back with the copy of its table; if it is gone, create it again."
            continue
        if each.managed_as:
            yield f"{each.former_name} was a {each.managed_as}; its copy is a plain table, and cannot replace it."
            yield f"If {each.former_name} is gone, first create it again, as your migrations do."
        yield styled(f"Next, copy the rows that you need into {each.former_name}.", "bold")


def _moving(project: Project, selection: TableSelection, restored: RestoredTables) -> list[Part]:
    if not (plan := restored.move_back):
        return []
    subjects = _abbreviate([each.former_name for each in plan.moves.subjects], limit=3)
    is_one = len(plan.moves.subjects) == 1
    command = f"  {psql_command(project, selection.database, plan, restored.file)}"
    if not plan.moves.are_gone:
        exists = "exists" if is_one else "exist"
        copy = f"Next, copy the rows that you need into {subjects}, which still {exists}."
        replace = "To replace instead, and lose the later rows: DROP TABLE ... CASCADE, then"
        return ["", styled(copy, "bold"), replace, command]
    if kinds := [kind for kind in _KINDS_SHOWN if any(step.kind == kind and step.name for step in plan.steps)]:
        subjects += f" with {'its' if is_one else 'their'} {', '.join(kinds)}"
    return ["", f"Next, bring back {subjects}:", styled(command, "bold")]


def _contents(restored: RestoredTables) -> list[str]:
    manifest, left_out = restored.manifest, restored.left_out
    if restored.move_back and restored.moves.are_gone:
        left_out = restored.move_back.left_out
    others = [each for each in manifest.objects if each.whole and not (each.kind == "TABLE" and each.asked)]
    words = {"ROUTINE": "function"}
    lists = {
        "also restored": [f"{words.get(each.kind, each.kind.lower())} {each.home}.{each.name}" for each in others],
        "with inheritance children (copy each table's rows separately, with FROM ONLY)": [
            each.former_name for each in manifest.objects if each.has_children
        ],
        "extensions created": [f"{name} in {schema}" for name, schema in manifest.extensions.items()],
        "unchanged, so today's are used": manifest.reused,
        **{f"not restored: {kind}": names for kind, names in left_out.items()},
    }
    return [f"  {title}: {_abbreviate(names)}" for title, names in lists.items() if names]


def _by_hand(restored: RestoredTables) -> list[str]:
    moves, schemas = restored.moves, ", ".join(restored.manifest.schemas)
    lines = []
    if moves.statements:
        subjects = _abbreviate([f"{each.home}.{each.name}" for each in moves.subjects], limit=3)
        words = "is gone, move it" if len(moves.subjects) == 1 else "are gone, move them"
        lines.append('  go on at "Next" below; this SQL omits foreign keys, triggers and grants:')
        lines.append(f"  if {subjects} {words} back:   {' '.join(moves.statements)}")
    if moves.renamed:
        lines.append(f"  that line renames, because the names are taken: {_abbreviate([*moves.renamed.values()])}")
    if moves.stuck:
        lines.append(
            f"  after that move, keep {schemas}: it has operators whose names are taken: {_abbreviate(moves.stuck)}"
        )
    if (role := restored.owner) in restored.manifest.schemas:
        statements = f"REASSIGN OWNED BY {role} TO <role>; DROP OWNED BY {role}; DROP ROLE {role};"
        lines.append(f"  {role} is a new role without login; to choose the owner:  {statements}")
        lines.append("  choose the owner only after you have moved the tables back")
    return [*lines, f"  when you have what you need:  DROP SCHEMA {schemas} CASCADE;"]


def _abbreviate(names: Sequence[str], limit: int = _NAMES_SHOWN) -> str:
    return ", ".join(names[:limit]) + (f" and {len(names) - limit} more" if len(names) > limit else "")
