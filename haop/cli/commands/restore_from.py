"""restore --from, restore --production: a project from its offsite store, after a lost machine."""

import os
from dataclasses import replace
from functools import partial
from pathlib import Path

import typer

from haop.addons.unreplicated import unlogged
from haop.backup.recovery import Recovery
from haop.cli.commands import store_options
from haop.cli.commands.cluster import up
from haop.cli.dialogue import Terminal
from haop.cli.opening import open_cluster
from haop.cli.options import become_owner, folder
from haop.cli.output import restore as results
from haop.cli.output import show
from haop.cli.output.cluster import started
from haop.cli.policy import Policy
from haop.core.project import load_folder
from haop.errors import Refused
from haop.restore.machine import command, files, plan, stored, whole_application
from haop.restore.machine.files import FileRestore
from haop.restore.machine.whole_application import ApplicationStart
from haop.restore.request import Source
from haop.system.tolerance import tolerated

_REHEARSAL = "until you confirm that it replaces production, it sends no heartbeat, and deletes nothing in the store"
_START = {
    True: "start the application; it may reuse the ids of lost rows",
    False: "ask before starting the application; with --yes it stays stopped",
}
_ASK_PRODUCTION = "Does this machine replace production? For a rehearsal, answer no."
_ASK_START = "Start the application at the end? It may send real mail, run its jobs, and reuse the ids of lost rows."


def from_store(
    ctx: typer.Context, source: str, request: Source, options: plan.Options, *, dry_run: bool, yes: bool
) -> None:
    """Show what the store has, ask, and restore the project in the working folder."""
    start, terminal = folder(ctx).resolve(), Terminal(yes)
    if options.backup is not None:
        if not options.backup.strip():
            raise Refused("--backup: no folder is named", hint="for example: --backup /mnt/backups/shop")
        options = replace(options, backup=str(start / os.path.expanduser(options.backup)))  # noqa: PTH111 - it never raises
    become_owner(start)
    known = command.variables_of_begun(start)
    access = store_options.access(source, start, "--from", may_ask=not yes, needs_password=True, of_project=known)
    found = stored.read(access, request, terminal)
    show("\n".join(plan.summary(found)))
    snapshot = files.find(found, request, terminal) if options.with_files else None
    root = plan.project_folder(found, start, has_files=bool(snapshot))
    planned = None if command.has_begun(root) else plan.make(found, start, root, options, awaits_files=bool(snapshot))
    if not planned and options.image and found.spec and found.spec.container:
        raise Refused(
            "--image: the restore has begun", hint="name the image in the Compose file, and leave that option out"
        )
    of_files = None
    if snapshot and (planned or command.has_restored_files(root)):
        of_files = files.plan(snapshot, root, planned.spec if planned else load_folder(root).spec)
    lines = [*planned.lines()] if planned else [f"go on with the restore of {found.target} in {root}"]
    if planned and of_files:
        of_files.require_unused()
        lines += [*of_files.lines(), *([_START[options.is_production]] if found.files else [])]
    show("\n  ".join(("plan:", *lines, *([_REHEARSAL] if planned and not options.is_production else []))))
    if dry_run:
        return
    terminal.confirm("Restore it on this machine?")
    is_production = options.is_production or bool(planned and not yes and terminal.allows(_ASK_PRODUCTION))
    starts = options.is_production or bool(of_files and found.files and not yes and terminal.allows(_ASK_START))
    if planned:
        if of_files:
            planned = whole_application.prepare(of_files, planned, start, options, terminal)
        command.write_project(planned, is_production=is_production)
    application = ApplicationStart(of_files, terminal, starts=starts) if of_files else None
    early, report = application.early if application else None, partial(_after_recovery, of_files)
    done = command.run(root, found, request, options, terminal, report=report, start_application=early)
    _finish(done, start, terminal, application)


def _after_recovery(of_files: FileRestore | None, recovery: Recovery) -> None:
    show(results.recovered(recovery))
    if of_files:
        with tolerated("the uploads between the snapshot and the target were not restored"):
            of_files.fit_to_database(recovery, Terminal())


def _finish(done: command.Restored, start: Path, terminal: Terminal, application: ApplicationStart | None) -> None:
    for finding in unlogged.warnings(done.cluster, "after a restore"):
        terminal.warn(finding.message)
    for kept in start.glob("*recovery*.env"):
        terminal.caution(
            f"take {kept.name} out of this folder, where git or an image's build could pick its secrets up"
        )
    last = done.next_step
    if application:
        if done.begun.is_new_cluster:
            show(last)
        last = application.finish(done.cluster, done.begun)
    result = started(done.cluster, done.assessment)
    show(result._replace(text=[*result.text, *filter(None, [last])]))


def confirm_production(ctx: typer.Context, *, yes: bool) -> None:
    """Turn the rehearsal in the working folder into production."""
    cluster = open_cluster(ctx, changing="up", locks_as=Policy.of(up))
    cluster, assessment = command.confirm_production(cluster, Terminal(yes))
    show(started(cluster, assessment, f"{cluster.project.spec.name} is production"))
