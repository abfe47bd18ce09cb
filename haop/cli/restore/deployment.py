"""Carries out `haop restore deployment`."""

import typer

from haop.cli.dialogue import Terminal
from haop.cli.opening import open_cluster, open_file_stack
from haop.cli.output import outcome as screens
from haop.cli.output import show
from haop.machine import home
from haop.model.text import one_line
from haop.restore.deployment import containers, plan, procedure
from haop.restore.deployment.application import Application
from haop.restore.deployment.records import BEGUN_RETURN
from haop.restore.outcome import Kind, RestoreOutcome
from haop.restore.preflight import Preflight
from haop.restore.request import DeploymentRequest


def open_application(ctx: typer.Context, changing: str | None = None) -> Application:
    """Return the application around the working folder; with `changing`, the command holds its lock."""
    if not (stack := open_file_stack(ctx)):
        return Application.of(open_cluster(ctx, changing=changing))
    if changing:
        home.require_not_moved()
        ctx.with_resource(home.held(stack.records, changing))
    return Application(stack.member.name, stack.task(), stack.records)


def deployment(ctx: typer.Context, request: DeploymentRequest, *, yes: bool, as_json: bool) -> None:
    """Complete or cancel an interrupted return; unless it is completed, take the application back."""
    terminal = Terminal(yes)
    checks = Preflight(Kind.DEPLOYMENT, terminal)
    application = open_application(ctx, changing=None if request.dry_run else "restore")
    if begun := BEGUN_RETURN.read(application.records):
        if request.dry_run:
            show(screens.plan(checks, [f"complete or cancel the interrupted restore of {begun.summary}"]), as_json)
            return
        if outcome := procedure.go_on(application, begun, checks, terminal):
            show(screens.result(outcome), as_json)
            return
        terminal.caution("the interrupted return is cancelled")
    planned = plan.make(application, request, checks, terminal)
    if request.dry_run:
        lines = [f"nothing: {planned.message}"] if isinstance(planned, plan.Done) else planned.lines()
        show(screens.plan(checks, [*map(one_line, lines)]), as_json)
    elif isinstance(planned, plan.Done):
        checks.note(f"nothing was changed: {planned.message}")
        containers.verify(planned.manifest, checks, terminal)
        show(screens.result(RestoreOutcome(kind=Kind.DEPLOYMENT, restored=(), remarks=checks.remarks)), as_json)
    else:
        planned = plan.agreed(planned, application.name, terminal)
        show(screens.result(procedure.run(application, planned, checks, terminal)), as_json)
