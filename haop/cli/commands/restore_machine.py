"""Carries out `haop restore machine`: a project from its offsite store, after a lost machine."""

import os
from dataclasses import replace
from pathlib import Path

import typer

from haop.cli.commands import store_options
from haop.cli.dialogue import Terminal
from haop.cli.opening import open_cluster
from haop.cli.options import become_owner, folder
from haop.cli.output import Result, show, styled
from haop.cli.output import outcome as screens
from haop.cli.output.cluster import started
from haop.cli.policy import Policy
from haop.errors import Refused
from haop.machine.records import INDEX_FOLDER
from haop.restore.machine import plan, procedure, production, project, stored
from haop.restore.outcome import Kind, RestoreOutcome
from haop.restore.preflight import Preflight
from haop.restore.request import MachineRequest, ProductionRequest


def machine(ctx: typer.Context, request: MachineRequest, *, yes: bool, as_json: bool) -> None:
    """Show what the store has, ask, and restore the project in the working folder."""
    start, terminal = folder(ctx).resolve(), Terminal(yes)
    checks = Preflight(Kind.MACHINE, terminal)
    request = _with_backup_folder(request, start)
    known, name = project.variables_of_begun(start), "haop restore machine"
    access = store_options.access(request.store, start, name, may_ask=not yes, needs_password=True, of_project=known)
    if access.url.endswith(f"/{INDEX_FOLDER}"):
        from haop.cli.machine.restore import restore

        restore(ctx, access, request, terminal, as_json=as_json)
        return
    if request.only:
        raise Refused(
            f"--only: {access.url} has one stack", hint="leave it out, or name the file of haop protect --all"
        )
    become_owner(start)
    in_store = stored.read(access, request.source, terminal)
    show(Result([styled("\n".join(plan.summary(in_store)), err=as_json)]))
    chosen = procedure.choose(in_store, start, request, terminal)
    procedure.check(chosen, checks, terminal)
    if request.dry_run:
        show(screens.plan(checks, chosen.lines()), as_json)
        return
    show(Result([styled("\n  ".join(("plan:", *chosen.lines())), err=as_json)]))
    done = procedure.restore(chosen, checks, terminal)
    show(screens.result(done.outcome, status=started(done.cluster, done.assessment)), as_json)


def _with_backup_folder(request: MachineRequest, start: Path) -> MachineRequest:
    if request.backup is None:
        return request
    if not request.backup.strip():
        raise Refused("--backup: no folder is named", hint="for example: --backup /mnt/backups/shop")
    return replace(request, backup=str(start / os.path.expanduser(request.backup)))  # noqa: PTH111 - it never raises


def confirm_production(
    ctx: typer.Context, request: ProductionRequest, locks_as: Policy, *, yes: bool, as_json: bool
) -> None:
    """Turn the rehearsal in the working folder into production."""
    terminal = Terminal(yes)
    checks = Preflight(Kind.MACHINE, terminal)
    cluster = open_cluster(ctx, changing=None if request.dry_run else "up", locks_as=locks_as)
    question = production.check(cluster, checks, terminal)
    if request.dry_run:
        show(screens.plan(checks, [production.plan(cluster)]), as_json)
        return
    if question:
        terminal.confirm(question)
    cluster, assessment = production.confirm(cluster, terminal)
    status = started(cluster, assessment, f"{cluster.project.spec.name} is production")
    # No data come back, so no check of a restore is due.
    outcome = RestoreOutcome(kind=Kind.MACHINE, restored=(), remarks=checks.remarks)
    show(screens.result(outcome, status=status), as_json)
