"""restore --from, restore --production: a project from its offsite store, after a lost machine."""

import os
from dataclasses import replace

import typer

from haop.backup.from_backup import Request
from haop.cli.commands import store_options
from haop.cli.dialogue import Terminal
from haop.cli.opening import open_cluster
from haop.cli.options import become_owner, folder
from haop.cli.output import restore as results
from haop.cli.output import show
from haop.cli.output.cluster import started
from haop.errors import Refused
from haop.lost_machine import command, plan, stored
from haop.unreplicated import unlogged

_REHEARSAL = "until you confirm that it replaces production, it sends no heartbeat, and deletes nothing in the store"


def from_store(
    ctx: typer.Context, source: str, request: Request, options: plan.Options, *, dry_run: bool, yes: bool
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
    root = plan.project_folder(found, start)
    planned = None if command.has_begun(root) else plan.make(found, start, root, options)
    if not planned and options.image and found.spec and found.spec.container:
        raise Refused(
            "--image: the restore has begun", hint="name the image in the Compose file, and leave that option out"
        )
    lines = [*planned.lines()] if planned else [f"go on with the restore of {found.target} in {root}"]
    show("\n  ".join(("plan:", *lines, *([_REHEARSAL] if planned and not options.is_production else []))))
    if dry_run:
        return
    terminal.confirm("Restore it on this machine?")
    if planned:
        question = "Does this machine replace production? For a rehearsal, answer no."
        command.write_project(planned, is_production=options.is_production or (not yes and terminal.allows(question)))
    done = command.run(root, found, request, options, terminal, report=lambda each: show(results.recovered(each)))
    for finding in unlogged.warnings(done.cluster, "after a restore"):
        terminal.warn(finding.message)
    for kept in start.glob("*recovery*.env"):
        terminal.caution(
            f"take {kept.name} out of this folder, where git or an image's build could pick its secrets up"
        )
    result = started(done.cluster, done.assessment)
    show(result._replace(text=[*result.text, *filter(None, [done.next_step])]))


def confirm_production(ctx: typer.Context, *, yes: bool) -> None:
    """Turn the rehearsal in the working folder into production."""
    cluster, assessment = command.confirm_production(open_cluster(ctx, changing="up"), Terminal(yes))
    show(started(cluster, assessment, f"{cluster.project.spec.name} is production"))
