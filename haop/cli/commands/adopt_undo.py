"""adopt --undo: give back the single container, which goes on with the cluster's backups and alerts."""

from contextlib import suppress
from pathlib import Path
from shlex import quote
from typing import TYPE_CHECKING

import typer

from haop.cli.dialogue import Terminal
from haop.cli.opening import open_cluster
from haop.cli.output import Result, show
from haop.errors import Degraded, HaopError, Refused
from haop.model.hint import Hint, with_folder

if TYPE_CHECKING:
    from collections.abc import Mapping

    from haop.application.adoption_record import AdoptionRecord
    from haop.core.cluster import Cluster
    from haop.core.operations.status import Assessment


def undo_adoption(
    ctx: typer.Context, container: str | None, *, accept_loss: bool, dry_run: bool, yes: bool, as_json: bool
) -> None:
    from haop.cli.output import adopt as results
    from haop.core.operations import switchover
    from haop.restore import isolation
    from haop.steps.adoption import request, undo
    from haop.steps.protect import ladder

    cluster, terminal = open_cluster(ctx, changing=None if dry_run else "adopt --undo"), Terminal(yes)
    isolation.require_none(cluster, "adopt --undo")
    root, spec = cluster.project.root, cluster.project.spec
    haop = request.command_prefix(root)
    if ladder.has_returned(cluster.project):
        with request.folder_in_hints(haop):
            show(_repeat(cluster, terminal, dry_run=dry_run), as_json)
        return
    with request.folder_in_hints(haop):
        record = undo.plan(cluster, terminal)
    if container:
        record.require_named(container)
    lost, kept = undo.lost_writes(cluster, record), undo.kept_data(cluster, record)
    keeps_backups = undo.keeps_backups(cluster.project, record)
    show(results.undo_plan(cluster.project, record, lost, keeps_backups=keeps_backups), as_json)
    if record.moved and not (record.released or lost):
        for finding in switchover.losses(cluster, "db1"):
            message = f"the undo switches over to db1; {finding.message}"
            terminal.warn(message, finding.hint and with_folder(finding.hint, haop))
    if dry_run:
        files = [] if keeps_backups else undo.password_files(root, spec)
        show(results.undone(root, record, lost, kept, files, done=False, is_protected=keeps_backups), as_json)
        return
    if lost and not (accept_loss or record.released):  # The operator has agreed before the interruption.
        hint = Hint("to return without those writes: haop adopt --undo --accept-loss", "adopt")
        raise Refused(f"{record.container} would not have {lost}", hint=with_folder(hint, haop))
    losing = ", and lose these writes" if lost else ""
    terminal.confirm(f"Replace the cluster '{spec.name}' by the single container {record.container}{losing}?")
    with request.folder_in_hints(haop):
        _give_back(cluster, record, lost, terminal)
        protected = _protect(root, record, terminal) if keeps_backups else None
    if protected:
        result = results.undone(root, record, lost, kept, [], done=True, is_protected=True)
        show(_with_status(result, *protected), as_json)
        return
    root = undo.set_folder_aside(cluster.project)
    terminal.remark(f"{record.container} runs alone again; the cluster's files are in {root}")
    protect = _protect_command(root, record) if keeps_backups else None
    result = results.undone(root, record, lost, kept, undo.password_files(root, spec), done=True, protect=protect)
    show(result._replace(exit_code=Degraded.exit_code) if keeps_backups else result, as_json)


def _give_back(cluster: Cluster, record: AdoptionRecord, lost: str | None, terminal: Terminal) -> None:
    """Start the single container on the data, and name the settings that it lacks."""
    from haop.steps.adoption import undo
    from haop.steps.drift import alter_system, comparison
    from haop.steps.protect import ladder

    definitions: Mapping[str, comparison.Definition] = {}
    with suppress(HaopError):  # an interrupted undo may have removed the nodes
        definitions = alter_system.definitions(cluster, cluster.engine.observe())
    server = undo.execute(cluster, record, terminal, lost)
    if settings := comparison.settings_left_behind(cluster.project.spec, server, definitions):
        message = f"{record.container} runs without these settings of haop.toml: {', '.join(settings)}"
        terminal.warn(message, "to keep a setting, write it into the container's command as -c NAME=VALUE")
    if record.was_protected:
        ladder.remove_additions(cluster, record)


def _protect(root: Path, record: AdoptionRecord, terminal: Terminal) -> tuple[Cluster, Assessment] | None:
    """Protect the container with the cluster's backups; warn and return None if it cannot be protected."""
    from haop.steps.protect import ladder

    try:
        undone, planned, files = ladder.plan_after_undo(root, record)
    except Refused as error:
        remedy = error.hint or "remove the cause"
        way_out = Hint(f"{remedy}; then: {_protect_command(root, record)}", includes=[remedy])
        terminal.warn(f"backups and alerts have ended: {error.message}", way_out)
        return None
    try:
        return ladder.go_on(undone, planned, files, terminal)
    except HaopError as error:
        error.add_note(f"{record.container} runs with the data; to go on with its backups: haop adopt --undo")
        raise


def _protect_command(root: Path, record: AdoptionRecord) -> str:
    where = "" if Path.cwd() == root.parent else f" -C {quote(str(root.parent))}"
    return f"haop{where} protect {record.override.service if record.override else record.container}"


def _repeat(cluster: Cluster, terminal: Terminal, *, dry_run: bool) -> Result:
    """Complete an undo whose folder is that of the protected container already."""
    from haop.cli.output import adopt as results
    from haop.steps.protect import command, ladder

    command.require_running(cluster)
    name = command.runtime_of(cluster).server.client().container.name
    result = results.already_undone(cluster.project.root, name, done=not dry_run)
    return result if dry_run else _with_status(result, *ladder.complete_return(cluster.project.root, terminal))


def _with_status(result: Result, cluster: Cluster, assessment: Assessment) -> Result:
    """Return the undo's result with the status of the protected container, which decides the exit code."""
    from haop.cli.output.protect import protected

    status = protected(cluster, assessment)
    return result._replace(text=[*result.text, *status.text], exit_code=status.exit_code)
