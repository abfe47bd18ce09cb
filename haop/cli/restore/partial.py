"""The restores that leave the rest of the data as they are: an undo, tables, and a file."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager

import typer

from haop.cli.dialogue import Terminal
from haop.cli.opening import open_cluster
from haop.cli.options import folder
from haop.cli.output import outcome as screen
from haop.cli.output import show
from haop.errors import HaopError, Refused
from haop.model.text import one_line
from haop.restore.outcome import Kind, Verdict
from haop.restore.preflight import Preflight
from haop.restore.request import FileRequest, TableRequest, UndoRequest
from haop.restore.sql_file import psql_command
from haop.system.dialogue import on_interrupt


def undo(ctx: typer.Context, request: UndoRequest, *, yes: bool, as_json: bool) -> None:
    """Take back the changes of rows of some commits."""
    from haop.cli.output import undo as results
    from haop.restore.rows import finish, restore
    from haop.restore.rows.scope import Request

    cluster, terminal = open_cluster(ctx), Terminal(yes)
    checks = Preflight(Kind.UNDO, terminal, is_former_spelling=request.is_former_spelling)
    wanted = Request(commits=request.commits, tables=request.tables, database=request.database)
    plan = restore.plan(cluster, wanted, checks, terminal)
    scope = plan.scope
    if scope.other_commits:
        if not (request.with_other_commits or request.dry_run) and (yes or not terminal.can_answer):
            raise results.without_consent(scope)
        terminal.warn(results.other_commits(scope))
    shown = _warn([*results.repairs(scope), *plan.remarks])
    if request.dry_run:
        show(screen.plan(checks, [results.dry_run(plan, applies=request.applies)]), as_json)
        return
    if request.applies:
        terminal.confirm(f"Undo {scope.commits}?", only_possible=True)
    if scope.other_commits and not request.with_other_commits:
        terminal.confirm("Undo the other commits too?")
    prepared = restore.execute(cluster, plan, checks, terminal)
    _warn([remark for remark in plan.remarks if remark not in shown])
    notes = [*screen.remarks([each for each in checks.remarks if each.verdict is Verdict.NOTE])]
    for doubt in finish.doubts(scope, prepared):
        terminal.warn(one_line(doubt.message), doubt.hint)
        checks.warned_of(doubt)
    if not (change := prepared.undo):
        show(screen.before_file(checks.outcome([]), [results.nothing(scope)]), as_json)
        return
    command, effects = (
        psql_command(cluster.project, scope.database, change, prepared.file),
        results.effects(scope, change),
    )
    if not request.applies:
        show(screen.before_file(checks.outcome([], command), [*notes, *effects, *results.run_it(command)]), as_json)
        return
    with _leaving_the_file(terminal, command, change.schema):
        _ask(terminal, effects, "Undo it now?")
        done = finish.run(cluster, scope, change, checks, terminal, skips_conflicts=request.skips_conflicts)
        if done.is_stopped:
            if yes or not terminal.allows(f"{results.conflicts(done)}.\nUndo the other rows, and skip these for good?"):
                hint = "to undo the other rows, and skip these for good, repeat this command with --skip-conflicts"
                raise Refused(results.conflicts(done), hint=hint)
            done = finish.run(cluster, scope, change, checks, terminal, skips_conflicts=True)
    checks.note(f"the schema {change.schema} has what the undo has removed, overwritten or skipped")
    drop = None if checks.is_amiss else f"when you no longer need those rows: DROP SCHEMA {change.schema} CASCADE;"
    show(screen.result(checks.outcome(done.counts, drop)), as_json)


def table(ctx: typer.Context, request: TableRequest, *, yes: bool, as_json: bool) -> None:
    """Restore tables or schemas. Those that are gone move back; the others stay beside the present ones."""
    from haop.cli.output import restore as results
    from haop.restore import install
    from haop.restore.tables import finish, restore
    from haop.restore.tables.selection import parse_selection

    cluster, terminal = open_cluster(ctx), Terminal(yes)
    checks, spec = Preflight(Kind.TABLE, terminal, is_former_spelling=request.is_former_spelling), cluster.project.spec
    default, _ = spec.database_and_role(None, request.role)
    selection = parse_selection(request.tables, request.schemas, request.database, default, request.role)
    if not (target := request.target):
        from haop.cli.commit_choice import choose

        target, selection = choose(cluster, selection)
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
        install.report_remarks(recovery, checks, terminal, shown=shown)
        details, source = results.tables(spec, selection, restored), install.summary(recovery)
        notes = [*screen.remarks([each for each in checks.remarks if each.verdict is Verdict.NOTE])]
        finish.record_gaps(restored, checks)
        _warn(results.gaps(restored))
        if request.applies and restored.move_back and restored.moves.are_gone:
            command = psql_command(cluster.project, selection.database, restored.move_back, restored.file)
            with _leaving_the_file(terminal, command, ", ".join(restored.manifest.schemas)):
                _ask(terminal, details, f"Bring back {results.returning(restored)}?")
                finish.move_back(cluster, selection.database, restored, checks, terminal)
            for line in results.not_moving(restored):
                checks.note(line)
            result = screen.result(checks.outcome([*results.moved(restored), source]))
        else:
            last, step = results.next_step(cluster.project, selection, restored)
            outcome = checks.outcome([*results.copies(restored), source], step)
            result = screen.before_file(outcome, [*details, f"restored {source}", *notes, *last])
    show(result, as_json)


def file(ctx: typer.Context, request: FileRequest, *, yes: bool, as_json: bool) -> None:
    """Restore a file or folder of the application."""
    from haop.restore.file import plan

    terminal, target = Terminal(yes), request.target
    checks = Preflight(Kind.FILE, terminal, is_former_spelling=request.is_former_spelling)
    with plan(open_cluster(ctx), request.path, folder(ctx), target, terminal) as planned:
        planned.check(checks, target)
        if request.dry_run:
            for remark in planned.chosen.uncertainties():
                checks.note(remark)
            if planned.place.only:
                checks.note("only the restore itself finds out whether the snapshot has that path")
            show(screen.plan(checks, [one_line(f"restore {planned}")]), as_json)
            return
        outcome = planned.run(checks, terminal)
    result = screen.result(outcome)
    if request.is_former_spelling:  # scripts read the one line of its standard output
        result = result._replace(
            text=[one_line(f"restored {outcome.restored[0]}"), *screen.remarks(checks.remarks, err=True)]
        )
    show(result, as_json)


def _ask(terminal: Terminal, plan: Sequence[str], question: str) -> None:
    for line in plan:
        terminal.remark(line) if terminal.assumes_yes else terminal.announce(line)
    terminal.confirm(one_line(question))


@contextmanager
def _leaving_the_file(terminal: Terminal, command: str, schemas: str) -> Iterator[None]:
    """Tell the operator how to go on with the SQL file, if the block ends early. Another recovery may take hours."""
    way = f"to go on without another recovery: {command}; or to give up: DROP SCHEMA {schemas} CASCADE;"
    try:
        with on_interrupt(terminal.caution, lambda: f"it is done wholly or not at all, and safe to repeat; {way}"):
            yield
    except HaopError as error:
        error.hint = f"{error.hint.rstrip('.')}; {way}" if error.hint else way
        raise


def _warn(remarks: Sequence[str]) -> Sequence[str]:
    for remark in remarks:
        Terminal().warn(remark)
    return remarks
