"""backup: take, list, verify, keep and remove backups; restore-point."""

import re
from typing import TYPE_CHECKING, Annotated

import typer

from haop.cli.options import JsonOption, YesOption, confirm, open_cluster

if TYPE_CHECKING:
    from collections.abc import Sequence

    from haop.model.backups import Repository

_POINT = re.compile(r"[A-Za-z0-9._-]{1,60}")
IdArgument = Annotated[str, typer.Argument(metavar="BACKUP", help="As haop backup list shows it.")]

app = typer.Typer(
    rich_markup_mode=None,
    help="Take a backup now; list, verify, keep or remove backups. To restore one: haop restore.",
    epilog="\b\nExamples:\n  haop backup\n  haop backup --full\n  haop backup list\n",
)


@app.callback(invoke_without_command=True)
def take(
    ctx: typer.Context,
    full: Annotated[bool, typer.Option("--full", help="Copy everything, also what has not changed.")] = False,
) -> None:
    """Take a backup now, beside the scheduled ones; or list, verify, keep or remove backups.

    From PostgreSQL 17 on a backup has only what has changed since the last one. To restore one: haop restore.

    \b
    Exit codes: 0 done, 1 failed, 2 refused.
    """
    if ctx.invoked_subcommand:
        return
    from haop.cli.console import OUT
    from haop.cli.steps import Steps
    from haop.operations import backup

    made = backup.take(open_cluster(ctx), Steps(), full=full)
    kind = f"changes since {made.parent}" if made.parent else "full"
    OUT.print(f"backup {made.id}: {made.kibibytes / 1024:.0f} MiB, {kind}", soft_wrap=True)


@app.command("list")
def list_backups(ctx: typer.Context, as_json: JsonOption = False) -> None:
    """List the backups, and the time for which the cluster can be restored.

    \b
    Examples:
      haop backup list
    """
    from haop.cli.console import print_json, warn
    from haop.operations.backup import Store, keep_findings

    cluster = open_cluster(ctx)
    found = Store.of(cluster).read()
    for finding in keep_findings(cluster.project.spec):
        warn(finding.message, finding.hint)
    if as_json:
        print_json({
            "schema": "haop.backups/1",
            "backups": [{
                "id": each.id, "at": each.at.isoformat(), "parent": each.parent, "bytes": each.kibibytes * 1024,
                "kept": each.kept, "usable": each.usable,
            } for each in found.backups],
            "ranges": [{"begin": each.begin.isoformat(), "end": each.end.isoformat()} for each in found.ranges],
            "restore_points": [{
                "name": each.name, "at": each.at.isoformat(), "lsn": str(each.lsn),
            } for each in found.points],
        })  # fmt: skip
    else:
        _print_table(found)


def _print_table(found: "Repository") -> None:
    from rich.table import Table

    from haop.cli.console import OUT

    table = Table("Backup", "Began", "Kind", "MiB", "State", box=None)
    for each in found.backups:
        kind = f"changes since {each.parent}" if each.parent else "full"
        state = ("kept" if each.kept else "") if each.usable else "unusable"
        table.add_row(each.id, each.at.astimezone().isoformat(" "), kind, f"{each.kibibytes / 1024:.0f}", state)
    if found.backups:
        OUT.print(table)
    for period in found.ranges:
        OUT.print(f"can be restored: {period}", soft_wrap=True)
    if not found.ranges:
        OUT.print("nothing can be restored yet; to take a backup now: haop backup", soft_wrap=True)
    if found.copied:
        newest = f"backups until {found.elsewhere}" if found.elsewhere else "no backup yet"
        OUT.print(f"in the other store: {newest}, WAL until {found.copied.astimezone().isoformat(' ')}", soft_wrap=True)
    for point in found.points:
        OUT.print(f"restore point {point.name}: {point.at.astimezone().isoformat(' ')}", soft_wrap=True)


@app.command()
def verify(
    ctx: typer.Context,
    ids: Annotated[list[str] | None, typer.Argument(metavar="[BACKUP]...", help="Default: all.")] = None,
) -> None:
    """Read every byte of backups and every record of the WAL, and report what is damaged.

    This shows that nothing has changed on the disk. Whether a backup can be restored shows only a restore:
    haop drill restore.

    \b
    Exit codes: 0 all is whole, 3 something is damaged.

    \b
    Examples:
      haop backup verify
    """
    from haop.cli.console import ERR, OUT
    from haop.cli.steps import Steps
    from haop.operations import backup

    store = backup.Store.of(open_cluster(ctx))
    wanted = ids or [each.id for each in store.read().backups]
    problems = backup.verify(store, wanted, Steps())
    for problem in problems:
        ERR.print(problem, style="red", soft_wrap=True)
    if problems:
        ERR.print("take a new backup: haop backup --full", soft_wrap=True)
        raise typer.Exit(3)
    OUT.print(f"{', '.join(wanted) or 'no backup'}, and the WAL: all is whole", soft_wrap=True)


@app.command()
def keep(ctx: typer.Context, backup: IdArgument) -> None:
    """Never remove a backup, however old it is.

    \b
    Examples:
      haop backup keep 20260131T030000Z
    """
    from haop.operations import backup as operation

    operation.mark(operation.Store.of(open_cluster(ctx)), backup, kept=True)


@app.command()
def unkeep(ctx: typer.Context, backup: IdArgument) -> None:
    """Undo haop backup keep.

    \b
    Examples:
      haop backup unkeep 20260131T030000Z
    """
    from haop.operations import backup as operation

    operation.mark(operation.Store.of(open_cluster(ctx)), backup, kept=False)


@app.command()
def prune(ctx: typer.Context, yes: YesOption = False) -> None:
    """Remove old backups now. The schedule does it after each backup.

    What is older than `keep` in haop.toml goes, unless a younger backup needs it.

    \b
    Examples:
      haop backup prune --yes
    """
    from haop.cli.console import OUT, warn
    from haop.operations import backup

    def ask(doomed: "Sequence[str]") -> None:
        confirm(f"Remove the backups {', '.join(doomed)}?", assume=yes)

    cluster = open_cluster(ctx)
    store = backup.Store.of(cluster)
    if found := backup.keep_findings(cluster.project.spec):
        warn(found[0].message, found[0].hint)
        return
    removed = backup.prune(store, ask)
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
    from haop.cli.console import OUT
    from haop.errors import Refused
    from haop.operations import backup

    if not _POINT.fullmatch(name):
        raise Refused(f"a restore point cannot be called {name!r}", hint="letters, digits, dots, dashes, underscores")
    OUT.print(f"restore point {name}: {backup.restore_point(open_cluster(ctx), name)}")
