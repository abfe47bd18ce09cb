"""Carries out `haop restore machine`: a project from its offsite store, after a lost machine."""

import os
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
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
from haop.core.project import load_folder
from haop.errors import Refused
from haop.restore import sequences
from haop.restore.machine import command, files, plan, production, stored, whole_application
from haop.restore.machine.files import FileRestore
from haop.restore.machine.plan import Plan
from haop.restore.machine.stored import StoredProject
from haop.restore.machine.whole_application import ApplicationStart
from haop.restore.nodes import Hooks
from haop.restore.outcome import Kind, RestoreOutcome
from haop.restore.preflight import Preflight
from haop.restore.request import MachineRequest, ProductionRequest

_REHEARSAL = "until you confirm that it replaces production, it sends no heartbeat, and deletes nothing in the store"
_START = {True: "start the application", False: "ask before starting the application; with --yes it stays stopped"}
_IDS = {True: f"before the database starts, {sequences.SKIPPED}", False: "new rows may get the ids of lost rows"}
_ASK_PRODUCTION = "Does this machine replace production? For a rehearsal, answer no."
_ASK_START = "Start the application at the end? It may send real mail, and run its jobs."
_ASK_SKIP = "Skip ids ahead, so that no new row gets the id of a lost one?"


def machine(ctx: typer.Context, request: MachineRequest, *, yes: bool, as_json: bool) -> None:
    """Show what the store has, ask, and restore the project in the working folder."""
    start, terminal = folder(ctx).resolve(), Terminal(yes)
    checks = Preflight(Kind.MACHINE, terminal)
    request = _with_backup_folder(request, start)
    become_owner(start)
    known, name = command.variables_of_begun(start), "haop restore machine"
    access = store_options.access(request.store, start, name, may_ask=not yes, needs_password=True, of_project=known)
    found = stored.read(access, request.source, terminal)
    show(Result([styled("\n".join(plan.summary(found)), err=as_json)]))
    root, planned, of_files = _plan(found, start, request, checks, terminal)
    lines = _plan_lines(found, root, planned, of_files, request)
    if request.dry_run:
        show(screens.plan(checks, lines), as_json)
        return
    show(Result([styled("\n  ".join(("plan:", *lines)), err=as_json)]))
    terminal.confirm("Restore it on this machine?")
    checks.acknowledge()
    is_production = request.is_production or bool(planned and not yes and terminal.allows(_ASK_PRODUCTION))
    if request.skips_ids is None:
        request = replace(request, skips_ids=terminal.agrees(_ASK_SKIP))
    starts = request.is_production or bool(of_files and found.files and not yes and terminal.allows(_ASK_START))
    if planned:
        if of_files:
            planned = whole_application.prepare(of_files, planned, start, request, checks=checks, operator=terminal)
        command.write_project(planned, is_production=is_production)
    application = ApplicationStart(of_files, checks, terminal, starts=starts) if of_files else None
    early = application.early if application else None
    hooks = (
        Hooks(after_recovery=partial(of_files.fit_to_database, checks=checks, operator=terminal))
        if of_files
        else Hooks()
    )
    done = command.run(root, found, request, checks, terminal, hooks=hooks, start_application=early)
    for kept in (each for each in start.glob("*recovery*.env") if not each.is_symlink()):
        terminal.caution(
            f"take {kept.name} out of this folder, where git or an image's build could pick its secrets up"
        )
    restored, next_step = [done.summary], done.next_step or None
    if application:
        if done.begun.is_new_cluster:
            checks.note(done.next_step)
        restored.append(application.summary)
        next_step = application.finish(done.cluster, done.begun)
    command.end(done)
    show(screens.result(checks.outcome(restored, next_step), status=started(done.cluster, done.assessment)), as_json)


def _with_backup_folder(request: MachineRequest, start: Path) -> MachineRequest:
    if request.backup is None:
        return request
    if not request.backup.strip():
        raise Refused("--backup: no folder is named", hint="for example: --backup /mnt/backups/shop")
    return replace(request, backup=str(start / os.path.expanduser(request.backup)))  # noqa: PTH111 - it never raises


def _plan(
    found: StoredProject, start: Path, request: MachineRequest, checks: Preflight, terminal: Terminal
) -> tuple[Path, Plan | None, FileRestore | None]:
    """Return the project's folder, its plan unless an earlier call has written it, and the plan of any files."""
    snapshot = files.find(found, request.source, terminal) if request.with_files else None
    root = plan.project_folder(found, start, has_files=bool(snapshot))
    planned = None if command.has_begun(root) else plan.make(found, start, root, request, awaits_files=bool(snapshot))
    if not planned and request.image and found.spec and found.spec.container:
        raise Refused(
            "--image: the restore has begun", hint="name the image in the Compose file, and leave that option out"
        )
    of_files = None
    if snapshot and (planned or command.has_restored_files(root)):
        of_files = files.plan(snapshot, root, planned.spec if planned else load_folder(root).spec)
        if planned:
            of_files.require_unused()
    chosen, manifest = (of_files.stored.chosen, of_files.stored.manifest) if of_files else (None, None)
    checks.check_files(chosen, manifest, writes=planned.stand_in if planned else ())
    if of_files:
        whole_application.check_updates(of_files, checks, terminal)
    return root, planned, of_files


def _plan_lines(
    found: StoredProject, root: Path, planned: Plan | None, of_files: FileRestore | None, request: MachineRequest
) -> Sequence[str]:
    if not planned:
        return [f"go on with the restore of {found.target} in {root}"]
    lines = [*planned.lines(), *(of_files.lines() if of_files else ())]
    lines.append(f"unless you decline, {sequences.SKIPPED}" if request.skips_ids is None else _IDS[request.skips_ids])
    if of_files and found.files:
        lines.append(_START[request.is_production])
    return lines if request.is_production else [*lines, _REHEARSAL]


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
