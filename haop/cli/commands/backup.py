"""backup: take, list, verify, keep and remove backups; restore-point."""

import re
from typing import TYPE_CHECKING, Annotated

import typer

from haop.cli.help import HabitGroup
from haop.cli.options import JsonOption, YesOption, confirm, open_cluster

if TYPE_CHECKING:
    from collections.abc import Sequence

    from haop.backup.repository import Backup, Line, Repository

_POINT = re.compile(r"[A-Za-z0-9._-]{1,60}")
IdArgument = Annotated[str, typer.Argument(metavar="BACKUP", help="As haop backup list shows it.")]

app = typer.Typer(
    rich_markup_mode=None,
    help="Take a backup now; list, verify, keep or remove backups. To restore one: haop restore.",
    epilog="\b\nExamples:\n  haop backup\n  haop backup --full\n  haop backup list\n",
)


def register(root: typer.Typer) -> None:
    root.add_typer(app, name="backup", cls=HabitGroup)


@app.callback(invoke_without_command=True)
def take(
    ctx: typer.Context,
    full: Annotated[bool, typer.Option("--full", help="Copy everything, also what has not changed.")] = False,
) -> None:
    """Take a backup now, in addition to the scheduled ones; or list, verify, keep or remove backups.

    From PostgreSQL 17 on a backup has only what has changed since the last one. To restore one: haop restore.

    \b
    Exit codes: 0 done, 1 failed, 2 refused.
    """
    if ctx.invoked_subcommand:
        return
    from haop.backup import commands
    from haop.cli.output.console import OUT, Steps

    backup = commands.take(open_cluster(ctx), Steps(), full=full)
    kind = f"changes since {backup.parent}" if backup.parent else "full"
    OUT.print(f"backup {backup.id}: {backup.kibibytes / 1024:.0f} MiB, {kind}", soft_wrap=True)


@app.command("list")
def list_backups(
    ctx: typer.Context,
    offsite: Annotated[bool, typer.Option("--offsite", help="List the backups in the offsite store.")] = False,
    as_json: JsonOption = False,
) -> None:
    """List the backups, and the time for which the cluster can be restored.

    This also works if the cluster is down, or lost. Backups from before an upgrade are listed apart, with the command
    that restores them.

    \b
    Examples:
      haop backup list
      haop backup list --offsite
    """
    from haop.backup import commands
    from haop.cli.output.console import OUT, print_json, warn

    cluster = open_cluster(ctx)
    for finding in commands.keep_findings(cluster.project.spec):
        warn(finding.message, finding.hint)
    if not offsite:
        repository = commands.contents(cluster)
        former = commands.former_histories(cluster, repository)
        if as_json:
            earlier = [{"line": each.name, **_document(each.repository)} for each in former]
            print_json({"schema": "haop.backups/1", **_document(repository), "former": earlier})
            return
        _print_table(repository)
        _print_state(repository)
        for line in former:
            OUT.print()
            _print_line(line, offsite=False)
        return
    lines = commands.offsite_contents(cluster)
    if as_json:
        documents = [
            {"line": each.name, "born": each.restored_at and each.restored_at.isoformat(), **_document(each.repository)}
            for each in lines
        ]
        print_json({"schema": "haop.offsite/1", "lines": documents})
        return
    for line in lines:
        _print_line(line, offsite=True)
    if not lines:
        OUT.print("the offsite store is empty, does not exist, or has another OFFSITE_PASSWORD", soft_wrap=True)


def _print_line(line: "Line", *, offsite: bool) -> None:
    from haop.backup.former import copy_command
    from haop.cli.output.console import OUT

    OUT.print(f"line {line}", style="bold", soft_wrap=True)
    _print_table(line.repository)
    if not line.repository.backups:
        why = "; see why: haop logs --node offsite" if offsite else ""
        OUT.print(f"it has no complete backup, so nothing can be restored{why}")
    elif line.repository.ended:
        OUT.print(f"to restore it: {copy_command(line, offsite=offsite)}", soft_wrap=True)


def _document(repository: "Repository") -> dict[str, object]:
    return {
        "postgres": repository.postgres,
        "set_aside": repository.ended and repository.ended.isoformat(),
        "backups": [
            {
                "id": each.id,
                "at": each.at.isoformat(),
                "parent": each.parent,
                "bytes": each.kibibytes * 1024,
                "stored_bytes": each.stored_bytes or each.kibibytes * 1024,
                "kept": each.kept,
                "drilled": each.drilled,
                "later_wal": not repository.is_standalone(each),
                "usable": repository.is_usable(each),
            }
            for each in repository.backups
        ],
        "ranges": [{"begin": each.begin.isoformat(), "end": each.end.isoformat()} for each in repository.ranges],
        "restore_points": [
            {
                "name": each.name,
                "at": each.at.isoformat(),
                "lsn": str(each.lsn),
            }
            for each in repository.points
        ],
    }


def _print_table(repository: "Repository") -> None:
    from rich.table import Table

    from haop.backup.repository import local_time
    from haop.cli.output.console import OUT

    table = Table("Backup", "Began", "Kind", "MiB", "Stored", "State", box=None)
    table.columns[0].no_wrap = True
    for each in repository.backups:
        kind = f"changes since {each.parent}" if each.parent else "full"
        sizes = (
            f"{count / 2**20:.0f}" for count in (each.kibibytes * 1024, each.stored_bytes or each.kibibytes * 1024)
        )
        table.add_row(each.id, local_time(each.at), kind, *sizes, _state(repository, each))
    if repository.backups:
        OUT.print(table)
    for period in repository.ranges:
        OUT.print(f"can be restored: {period}", soft_wrap=True)
    for each in repository.backups:
        if each.intact and repository.is_standalone(each):
            OUT.print(f"can be restored, without the WAL after it: --to-name {each.id}", soft_wrap=True)
    for point in repository.points:
        OUT.print(f"restore point {point.name}: {local_time(point.at)}", soft_wrap=True)


def _state(repository: "Repository", backup: "Backup") -> str:
    marks = {
        "unusable": not backup.intact,
        "undone by a restore": backup.intact and not repository.is_usable(backup),
        "kept": backup.kept,
        "kept: last drill": backup.drilled and not backup.kept,
    }
    return ", ".join(mark for mark, applies in marks.items() if applies)


def _print_state(repository: "Repository") -> None:
    from haop.backup.repository import local_time
    from haop.cli.output.console import OUT

    if repository.empty:
        OUT.print(
            f"{repository.folder} is empty; if there is an offsite store: haop backup list --offsite", soft_wrap=True
        )
    elif not repository.ranges:
        OUT.print("nothing can be restored yet; to take a backup now: haop backup", soft_wrap=True)
    if copied := repository.health.offsite_synced_at:
        newest = (
            f"backups until {repository.health.offsite_backup}" if repository.health.offsite_backup else "no backup yet"
        )
        OUT.print(f"in the offsite store: {newest}, WAL until {local_time(copied)}", soft_wrap=True)


@app.command()
def verify(
    ctx: typer.Context,
    ids: Annotated[list[str] | None, typer.Argument(metavar="[BACKUP]...", help="Default: all.")] = None,
) -> None:
    """Read every byte of backups and every record of the WAL, and report what is damaged.

    This shows that nothing has changed on the disk. Only a restore proves that a backup can be restored:
    haop drill restore.

    \b
    Exit codes: 0 no damage, 3 something is damaged.

    \b
    Examples:
      haop backup verify
    """
    from haop.backup import commands
    from haop.cli.output.console import ERR, OUT, Steps

    cluster = open_cluster(ctx)
    verified, problems = commands.verify(cluster, ids or (), Steps())
    for problem in problems:
        ERR.print(problem, style="red", soft_wrap=True)
    if problems:
        advice = "take a new backup: haop backup --full"
        if commands.contents(cluster).health.restorable:
            advice = "a sound backup leads to the present; the damage is reported until it is older than backup.keep"
        ERR.print(f"{advice}. What can be restored: haop backup list", soft_wrap=True)
        raise typer.Exit(3)
    OUT.print(f"{', '.join(verified) or 'no backup'}, and the WAL: no damage found", soft_wrap=True)


@app.command()
def keep(ctx: typer.Context, backup: IdArgument) -> None:
    """Never remove a backup, however old it is.

    Once it is older than `keep`, the WAL after it is removed: haop restore --to-name BACKUP then restores its moment.

    \b
    Examples:
      haop backup keep 20260131T030000Z
    """
    from haop.backup import commands

    commands.mark(open_cluster(ctx), backup, kept=True)


@app.command()
def unkeep(ctx: typer.Context, backup: IdArgument) -> None:
    """Undo haop backup keep.

    \b
    Examples:
      haop backup unkeep 20260131T030000Z
    """
    from haop.backup import commands

    commands.mark(open_cluster(ctx), backup, kept=False)


@app.command()
def prune(ctx: typer.Context, yes: YesOption = False) -> None:
    """Remove old backups now. The schedule does it after each backup.

    Backups older than `keep` in haop.toml are removed, unless a newer backup needs them.

    \b
    Examples:
      haop backup prune --yes
    """
    from haop.backup import commands
    from haop.backup.service import BackupService
    from haop.cli.output.console import OUT, warn

    def ask(expired: "Sequence[str]") -> None:
        confirm(f"Remove the backups {', '.join(expired)}?", assume=yes)

    cluster = open_cluster(ctx)
    services = BackupService.all_of(cluster)
    if findings := commands.keep_findings(cluster.project.spec):
        warn(findings[0].message, findings[0].hint)
        return
    removed = commands.prune(services, ask)
    OUT.print(f"removed {', '.join(removed)}" if removed else "all backups are needed", soft_wrap=True)


def restore_point(
    ctx: typer.Context,
    name: Annotated[str, typer.Argument(metavar="NAME", help="Letters, digits, dots, dashes, underscores.")],
) -> None:
    """Name this moment, to restore it later: before a migration, for example.

    \b
    Examples:
      haop restore-point before-migration-42
      haop restore --to-name before-migration-42
    """
    from haop.backup import commands
    from haop.cli.output.console import OUT
    from haop.errors import Refused

    if not _POINT.fullmatch(name):
        raise Refused(f"a restore point cannot be called {name!r}", hint="letters, digits, dots, dashes, underscores")
    OUT.print(f"restore point {name}: {commands.restore_point(open_cluster(ctx), name)}")
