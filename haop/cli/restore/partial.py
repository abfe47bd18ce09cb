"""The restores that leave the rest of the data as they are: an undo, tables, and a file."""

from collections.abc import Sequence

import typer

from haop.cli.dialogue import Terminal
from haop.cli.opening import open_cluster, open_file_stack
from haop.cli.options import folder
from haop.cli.output import outcome as screen
from haop.cli.output import show
from haop.cli.restore.consent import ask, leaving_the_file, take_turn
from haop.model.text import one_line
from haop.restore.outcome import Check, Kind, Verdict
from haop.restore.preflight import Preflight
from haop.restore.request import FileRequest, TableRequest, UndoRequest
from haop.restore.sql_file import psql_command


def undo(ctx: typer.Context, request: UndoRequest, *, yes: bool, as_json: bool) -> None:
    """Take back the changes of rows of some commits."""
    from haop.cli.output import undo as results
    from haop.cli.restore.rows_apply import conclude, warn_of
    from haop.restore.rows import restore
    from haop.restore.rows.scope import Request

    cluster, terminal = open_cluster(ctx), Terminal(yes)
    checks = Preflight(Kind.UNDO, terminal)
    wanted = Request(
        commits=request.commits, tables=request.tables, database=request.database, only_deletes=request.only_deletes
    )
    turn = take_turn(ctx, cluster, terminal, "undo", dry_run=request.dry_run)
    plan = restore.plan(cluster, wanted, checks, terminal)
    scope = plan.scope
    if plan.done and request.applies:
        checks.run(Check.ROOM, tuple)  # nothing is loaded
        checks.note(results.already_undone(scope, plan.done), "to compare the rows again nevertheless, add --sql-only")
        warn_of(plan.doubts(), checks, terminal)
        show(screen.plan(checks, ["change nothing"]) if request.dry_run else screen.result(checks.outcome([])), as_json)
        return
    if scope.other_commits:
        if not (request.with_other_commits or request.dry_run) and (yes or not terminal.can_answer):
            raise results.without_consent(scope)
        terminal.warn(results.other_commits(scope))
    shown = _warn(
        [*([results.already_undone(scope, plan.done)] if plan.done else []), *results.repairs(scope), *plan.remarks]
    )
    warn_of(plan.doubts(), checks, terminal)
    if request.dry_run:
        restore.estimate_room(cluster, plan, checks)
        show(screen.plan(checks, [results.dry_run(plan, applies=request.applies)]), as_json)
        return
    if request.applies:
        terminal.confirm(f"Undo {scope.commits}?", only_possible=True)
    if scope.other_commits and not request.with_other_commits:
        terminal.confirm("Undo the other commits too?")
    prepared = restore.execute(cluster, plan, checks, terminal)
    turn.close()
    _warn([remark for remark in plan.remarks if remark not in shown])
    conclude(
        cluster,
        scope,
        prepared,
        checks,
        terminal,
        details=[f"Note: {each}." for each in results.repairs(scope)],
        applies=request.applies,
        skips_conflicts=request.skips_conflicts,
        on_done=lambda done: restore.record(cluster, plan, done),
        as_json=as_json,
    )


def table(ctx: typer.Context, request: TableRequest, *, yes: bool, as_json: bool) -> None:
    """Restore tables or schemas. Those that are gone move back; the others stay beside the present ones."""
    from haop.cli.output import restore as results
    from haop.restore import install
    from haop.restore.tables import finish, restore
    from haop.restore.tables.selection import parse_selection

    cluster, terminal = open_cluster(ctx), Terminal(yes)
    checks, spec = Preflight(Kind.TABLE, terminal), cluster.project.spec
    default, _ = spec.database_and_role(None, request.role)
    selection = parse_selection(request.tables, request.schemas, request.database, default, request.role)
    if not (target := request.target):
        from haop.cli.commit_choice import choose

        target, selection = choose(cluster, selection)
    turn = take_turn(ctx, cluster, terminal, "restore table", dry_run=request.dry_run)
    plan = restore.plan(cluster, selection, target, checks, terminal, accept_loss=request.accept_loss)
    recovery = plan.recovery
    shown = _warn(recovery.remarks)
    if request.dry_run:
        then = ["then move back what is gone; a table that exists is never replaced"] * request.applies
        show(screen.plan(checks, [results.tables_plan(spec, selection, recovery), *then]), as_json)
        return
    if request.applies:
        terminal.confirm(f"Bring back {selection}?", only_possible=True)
    with restore.execute(cluster, plan, checks, terminal) as restored:
        turn.close()
        install.report_remarks(recovery, checks, terminal, shown=shown)
        details, source = results.tables(spec, selection, restored), install.summary(recovery)
        notes = [*screen.remarks([each for each in checks.remarks if each.verdict is Verdict.NOTE])]
        finish.record_gaps(restored, checks)
        _warn(results.gaps(restored))
        if request.applies and restored.move_back and restored.moves.are_gone:
            command = psql_command(cluster.project, selection.database, restored.move_back, restored.file)
            drop = f"DROP SCHEMA {', '.join(restored.manifest.schemas)} CASCADE;"
            with leaving_the_file(terminal, command, drop):
                ask(terminal, details, f"Bring back {results.returning(restored)}?")
                finish.move_back(cluster, selection.database, restored, checks, terminal)
            for line in results.not_moving(restored):
                checks.note(line)
            result = screen.result(checks.outcome([*results.moved(restored), source]))
        else:
            last, step = results.next_step(cluster.project, selection, restored, recovery)
            outcome = checks.outcome([*results.copies(restored), source], step)
            result = screen.before_file(outcome, [*details, f"restored {source}", *notes, *last])
    show(result, as_json)


def file(ctx: typer.Context, request: FileRequest, *, yes: bool, as_json: bool) -> None:
    """Restore a file or folder of the application."""
    from haop.restore.file_of_cluster import plan

    terminal = Terminal(yes)
    checks = Preflight(Kind.FILE, terminal)
    if stack := open_file_stack(ctx):
        from haop.cli.machine.stack import plan_file

        planning = plan_file(ctx, stack, request, terminal)
    else:
        planning = plan(open_cluster(ctx), request, folder(ctx), terminal)
    with planning as planned:
        planned.check(checks)
        lines = planned.lines()
        if request.dry_run:
            for remark in planned.chosen.uncertainties():
                checks.note(remark)
            if planned.place.only:
                checks.note("only the restore itself finds out whether the snapshot has that path")
            show(screen.plan(checks, [*map(one_line, lines)]), as_json)
            return
        if request.replaces:
            terminal.tell(lines)
            terminal.confirm(f"Replace {one_line(request.path)}?")
        outcome = planned.run(checks, terminal)
    show(screen.result(outcome), as_json)


def _warn(remarks: Sequence[str]) -> Sequence[str]:
    for remark in remarks:
        Terminal().warn(remark)
    return remarks
