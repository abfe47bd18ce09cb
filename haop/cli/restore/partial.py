"""The restores that leave the rest of the data as they are: an undo, tables, and a file."""

from collections.abc import Sequence

import typer

from haop.cli.dialogue import Terminal
from haop.cli.opening import open_cluster
from haop.cli.options import folder
from haop.cli.output import show
from haop.restore.request import FileRequest, TableRequest, UndoRequest


def undo(ctx: typer.Context, request: UndoRequest, *, yes: bool, as_json: bool) -> None:
    """Take back the changes of rows of some commits."""
    from haop.cli.output import undo as results
    from haop.restore.rows import restore
    from haop.restore.rows.scope import Request

    cluster, terminal = open_cluster(ctx), Terminal()
    wanted = Request(commits=request.commits, tables=request.tables, database=request.database)
    plan = restore.plan(cluster, wanted, terminal)
    if plan.scope.other_commits:
        if not (request.with_other_commits or request.dry_run) and (yes or not terminal.can_answer):
            raise results.without_consent(plan.scope)
        terminal.warn(results.other_commits(plan.scope))
    shown = _warn([*results.repairs(plan.scope), *plan.remarks])
    if request.dry_run:
        show(results.dry_run(plan), as_json)
        return
    if plan.scope.other_commits and not request.with_other_commits:
        terminal.confirm("Undo the other commits too?")
    prepared = restore.execute(cluster, plan, terminal)
    _warn([remark for remark in plan.remarks if remark not in shown])
    show(results.prepared(cluster.project, plan.scope, prepared), as_json)


def table(ctx: typer.Context, request: TableRequest, *, yes: bool, as_json: bool) -> None:
    """Restore tables or schemas."""
    from haop.backup.recovery import Recovery
    from haop.cli.commit_choice import choose
    from haop.cli.output import restore as results
    from haop.restore.tables import restore
    from haop.restore.tables.selection import parse_selection

    cluster, terminal = open_cluster(ctx), Terminal(yes)
    default, _ = cluster.project.spec.database_and_role(None, request.role)
    selection = parse_selection(request.tables, request.schemas, request.database, default, request.role)
    target, selection = (request.target, selection) if request.target else choose(cluster, selection)
    restore.destination(cluster, selection)
    recovery = Recovery.plan_temporary(cluster, target, terminal, accept_loss=request.accept_loss)
    shown = _warn(recovery.remarks)
    if request.dry_run:
        show(results.tables_plan(cluster.project.spec, selection, recovery), as_json)
        return
    restored = restore.execute(cluster, recovery, selection, terminal)
    show(results.tables(cluster.project.spec, selection, restored), as_json)
    show(results.recovered(recovery, shown=shown), as_json)
    show(results.next_step(cluster.project, selection, restored), as_json)


def file(ctx: typer.Context, request: FileRequest, *, yes: bool, as_json: bool) -> None:
    """Restore a file or folder of the application."""
    from haop.model.text import one_line
    from haop.restore.file import plan

    terminal = Terminal(yes)
    with plan(open_cluster(ctx), request.path, folder(ctx), request.target, terminal) as planned:
        line = f"plan: restore {planned}" if request.dry_run else f"restored {planned} as {planned.run(terminal)}"
        show(one_line(line), as_json)
    for remark in planned.chosen.remarks():
        terminal.remark(f"note: {remark}")


def _warn(remarks: Sequence[str]) -> Sequence[str]:
    for remark in remarks:
        Terminal().warn(remark)
    return remarks
