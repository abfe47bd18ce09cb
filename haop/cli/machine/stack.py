"""The commands in the folder of a stack that has only snapshots."""

from collections.abc import Iterator
from contextlib import AbstractContextManager
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

import typer

from haop.backup.files import choice, commands, restore
from haop.backup.files.protocol import DEPLOYED, NAME
from haop.backup.layout import FILE_SNAPSHOTS
from haop.cli.dialogue import Terminal
from haop.cli.options import folder
from haop.cli.output import Part, Result, show, styled
from haop.cli.output.status import finding_text, findings_document, verdict_document, verdict_text
from haop.errors import Degraded, Refused
from haop.machine import findings, guard_container, home, restore_stack
from haop.machine.file_stack import FileStack
from haop.machine.records import HOME, MOVE
from haop.model.finding import Severity
from haop.model.text import counted, elapsed, elapsed_seconds, one_line, size
from haop.restore import file
from haop.restore.deployment import feature as deployments
from haop.restore.request import FileRequest
from haop.system.clock import SYSTEM_CLOCK


def status(
    stack: FileStack, *, as_json: bool, watch: bool = False, strict: bool = False, needs_guard: bool = True
) -> None:
    """Show whether the stack's snapshots are current, and what they have."""
    if watch:
        raise Refused("--watch shows the writes of PostgreSQL, and this stack has only snapshots", hint="omit it")
    member, recorded, now = stack.member, stack.status.read(), SYSTEM_CLOCK.now()
    problems = stack.findings(stack.containers())
    if MOVE.exists(HOME):
        problems.append(findings.stopped_for_move())
    elif needs_guard and guard_container.is_current(stack.machine) is None:
        problems.append(findings.guard_absent())
    at = datetime.fromtimestamp(recorded.snapshot_at, UTC) if recorded.snapshot_at else None
    is_healthy = bool(at) and all(problem.severity is Severity.INFO for problem in problems)
    verdict, health = stack.verdict(problems), "healthy" if is_healthy else "degraded"

    def text() -> Iterator[Part]:
        yield styled(f"{member.name} is {health}", "bold green" if is_healthy else "bold yellow")
        if at:
            amount = f"{counted(recorded.files, 'file')} ({size(recorded.bytes)})"
            when = f"{choice.moment(at.timestamp())}, {elapsed(at, now)} ago"
            yield f"last snapshot: {when}; {amount} in {recorded.destination}"
        else:
            yield "it has no snapshot yet; to take one: haop backup"
        for service, dump in recorded.dumped.dumps.items():
            yield one_line(f"dump of {service}: {elapsed(datetime.fromtimestamp(dump.at, UTC), now)} ago")
        yield from filter(None, [one_line(member.note)])
        yield styled(verdict_text(verdict)) if verdict else "it has no offsite store: haop protect --offsite URL"
        keep = elapsed_seconds(stack.archive.keep_seconds or 0)
        yield f"the snapshots stay for {keep}; settings: {stack.config_path}"
        yield from (styled(finding_text(problem)) for problem in problems)

    document = {
        "schema": "haop.stack/1",
        "name": member.name,
        "health": health,
        "files_backed_up_at": at and at.isoformat(timespec="seconds"),
        "dumps": {
            name: datetime.fromtimestamp(dump.at, UTC).isoformat(timespec="seconds")
            for name, dump in recorded.dumped.dumps.items()
        },
        "offsite": verdict_document(verdict),
        "config": str(stack.config_path),
        "findings": findings_document(problems),
    }
    is_amiss = not is_healthy or (strict and any(problem.hint and not problem.is_optional for problem in problems))
    show(Result(text(), document, Degraded.exit_code if is_amiss else 0), as_json)


def take_snapshot(stack: FileStack, name: str, *, full: bool) -> None:
    """Take a snapshot; with a name, as a restore point."""
    home.require_not_moved()
    task = stack.task()
    task.repository.provide_image(Terminal())
    show(commands.take_snapshot(task, (), name, Terminal(), full=full))


def list_snapshots(stack: FileStack, store_time: datetime | None, *, as_json: bool) -> None:
    """List the period of the snapshots, and the restore points."""
    repository = restore_stack.repository_of(stack.member, store_time) if stack.member.store else stack.repository
    snapshots = choice.of_cluster(restore.list_snapshots(repository, None, Terminal()).snapshots, stack.member.id, None)
    lines = [f"{counted(len(snapshots), 'snapshot')} in {repository.description}"]
    if snapshots:
        lines[0] += f", from {choice.moment(snapshots[0].began)} to {choice.moment(snapshots[-1].began)}"
    lines += [f"restore point {s.tags[NAME]}: {choice.moment(s.began)}" for s in snapshots if NAME in s.tags]
    entries = [
        {
            "at": datetime.fromtimestamp(snapshot.began, UTC).isoformat(timespec="seconds"),
            "name": snapshot.tags.get(NAME),
            "follows_deployment": DEPLOYED in snapshot.tags,
        }
        for snapshot in snapshots
    ]
    show(Result(lines, {"schema": "haop.snapshots/1", "snapshots": entries}), as_json)


def verify_snapshots(stack: FileStack) -> None:
    """Read all snapshots."""
    if damage := commands.verify(stack.task(), Terminal()):
        raise Degraded(f"the snapshots are damaged: {damage}", hint="store the files again: haop backup --full")
    show("the snapshots: no damage found")


def prune_snapshots(stack: FileStack, terminal: Terminal) -> None:
    """Remove the expired snapshots."""
    terminal.confirm("Remove the snapshots that are older than keep?")
    show(f"removed {counted(commands.prune(stack.task(), (), terminal), 'snapshot')}")


def acknowledge(stack: FileStack) -> None:
    """Accept an emptied mount, or a version that was taken back and runs again."""
    lost = [f"{held.amount} of {held.name}" for held in commands.acknowledge(stack.status)]
    lost += deployments.acknowledge(stack.records, stack.containers())
    show(Result([f"acknowledged the loss of {loss}" for loss in lost] or ["no loss to acknowledge"]))


def plan_file(
    ctx: typer.Context, stack: FileStack, request: FileRequest, terminal: Terminal
) -> AbstractContextManager[file.PathRestore]:
    """Do what `file.plan` does, with the stack's lock."""
    if not request.path.strip():
        raise Refused("no path is named", hint="for example: ./uploads/logo.png")
    task = stack.task()
    if not request.dry_run:
        ctx.with_resource(home.held(stack.records, "restore"))
    repository, folder_for_backups = task.repository, task.archive.repository
    local = replace(repository, store=None, folder=folder_for_backups, rclone_image="")
    has_earlier = repository.store and Path(folder_for_backups, FILE_SNAPSHOTS).exists()  # from before --offsite
    files = file.BackedUpStack(
        stack=task.stack,
        archive=task.archive,
        today=task.latest(task.status.read()),
        repository=repository,
        earlier=[(local, 0)] if has_earlier else [],
        records=stack.records,
    )
    return file.plan(files, request, file.Moment(request.target), folder(ctx), terminal)
