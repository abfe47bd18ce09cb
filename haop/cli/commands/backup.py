"""backup: take, list, verify, keep and remove backups; restore-point."""

import re
from typing import TYPE_CHECKING, Annotated

import typer

from haop.backup.config import Offsite
from haop.cli.commands.changes import changes
from haop.cli.commands.restore_options import StoreTimeOption, parse_store_time
from haop.cli.dialogue import Terminal
from haop.cli.help import HabitGroup, Task, listed
from haop.cli.opening import Reads, open_cluster, open_file_stack
from haop.cli.options import JsonOption, YesOption
from haop.cli.output import show
from haop.cli.policy import Policy
from haop.errors import Refused
from haop.model.text import size

if TYPE_CHECKING:
    from collections.abc import Sequence

    from haop.core.cluster import Cluster


_POINT = re.compile(r"[A-Za-z0-9._-]{1,60}")
IdArgument = Annotated[str, typer.Argument(metavar="BACKUP", help="As haop backup list shows it.")]

app = typer.Typer(
    rich_markup_mode=None,
    help="Take a backup now; list, verify, keep or remove backups. To restore one: haop restore.",
    epilog="\b\nExamples:\n  haop backup\n  haop backup --full\n  haop backup --all --stop-applications\n"
    "  haop backup list\n  haop backup changes\n",
)


def register(root: typer.Typer) -> None:
    root.add_typer(app, name="backup", cls=HabitGroup)


@app.callback(invoke_without_command=True)
@Policy(also_on=("protected container",), lock=None, destroys=False, in_copied_folder="refused", traits=())
@listed(Task.BACKUP, 1)
def take(
    ctx: typer.Context,
    full: Annotated[bool, typer.Option("--full", help="Read each of the application's files again.")] = False,
    all_stacks: Annotated[bool, typer.Option("--all", help="Each stack of haop protect --all.")] = False,
    stop_applications: Annotated[
        bool, typer.Option("--stop-applications", help="With --all: stop them first, to move to another machine.")
    ] = False,
    yes: YesOption = False,
    as_json: Annotated[bool, typer.Option("--json", help="With --all: print only JSON on standard output.")] = False,
) -> None:
    """Take a backup now, in addition to the scheduled ones; or list, verify, keep or remove backups.

    If haop backs up the application's files, a snapshot of them follows. With an offsite store, the command
    ends when the store has the backup. To restore a backup: haop restore.

    With --all --stop-applications it asks, stops the applications for good, and returns when the store has all of
    each stack. If a backup fails, they start again.

    \b
    Exit codes: 0 done, 1 failed, 2 refused, 3 the database is backed up, but not the files, or not offsite.
    """
    if ctx.invoked_subcommand:
        return
    if any((stop_applications, as_json)) and not all_stacks:
        raise Refused(
            f"{'--stop-applications' if stop_applications else '--json'} needs --all, which means every stack"
        )
    if all_stacks:
        from haop.cli.machine import backup as machine

        machine.back_up(Terminal(yes), full=full, stops_applications=stop_applications, as_json=as_json)
        return
    if stack := open_file_stack(ctx):
        from haop.cli.machine.stack import take_snapshot

        take_snapshot(stack, "", full=full)
        return
    from haop.backup import commands
    from haop.system.dialogue import on_interrupt

    cluster = open_cluster(ctx)
    backup = commands.take(cluster, Terminal())
    show(f"backup {backup.id}: {size(backup.kibibytes * 1024)}, full")
    _take_snapshot(cluster, backup.id, full=full)
    if Offsite.name in cluster.project.spec.sidecars:
        from haop.backup.store import hooks

        with on_interrupt(Terminal().caution, lambda: "the backup is taken, and its upload goes on"):
            hooks.await_backup(cluster, backup, Terminal())
        show(f"backup {backup.id} is in the offsite store")


def _take_snapshot(cluster: Cluster, name: str, *, full: bool = False) -> None:
    from haop.backup.files import feature as files

    if summary := files.take_snapshot(cluster, name, Terminal(), full=full):
        show(summary)


@app.command("list")
@Policy(also_on=("protected container",), lock=None, destroys=False, in_copied_folder="runs", traits=())
def list_backups(
    ctx: typer.Context,
    offsite: Annotated[bool, typer.Option("--offsite", help="List the backups in the offsite store.")] = False,
    store_as_of: StoreTimeOption = None,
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
    from haop.backup.files import of_project as files
    from haop.cli.output import backup as results
    from haop.system.clock import SYSTEM_CLOCK
    from haop.upgrade import configuration

    store_time = parse_store_time(store_as_of)
    if stack := open_file_stack(ctx):
        from haop.cli.machine.stack import list_snapshots

        list_snapshots(stack, store_time, as_json=as_json)
        return
    cluster = open_cluster(ctx, reads=Reads.FOLDER_IF_LOST)
    for finding in commands.retention_findings(cluster.project.spec):
        Terminal().warn(finding.message, finding.hint)
    images = configuration.former_images(cluster.project)
    if offsite or store_time:
        listed = results.offsite(commands.offsite_contents(cluster, store_time), images)
    else:
        repository = commands.restorable_periods(cluster)
        listed = results.backups(repository, commands.previous_version_backups(cluster, repository), images)
    show(results.with_files(listed, None if store_time else files.status(cluster.project), SYSTEM_CLOCK.now()), as_json)


app.command()(changes)


@app.command()
@Policy(also_on=("protected container",), lock=None, destroys=False, in_copied_folder="runs", traits=())
def deployments(
    ctx: typer.Context,
    last: Annotated[int, typer.Option(min=1, metavar="COUNT", help="How many to list.")] = 10,
    as_json: JsonOption = False,
) -> None:
    """List the application's deployments, with the command that takes each one back.

    A deployment gives a service another image or other settings, or comes from another folder. haop finds them in the
    snapshots of the application's files, and their migrations in the archived WAL.

    \b
    Examples:
      haop backup deployments
      haop backup deployments --last 30 --json
    """
    from haop.cli.output.deployments import result
    from haop.cli.restore.deployment import open_application
    from haop.restore.deployment import overview

    show(result(overview.find(open_application(ctx), last, Terminal())), as_json)


@app.command()
@Policy(also_on=("protected container",), lock=None, destroys=False, in_copied_folder="runs", traits=())
def verify(
    ctx: typer.Context,
    ids: Annotated[list[str] | None, typer.Argument(metavar="[BACKUP]...", help="Default: all.")] = None,
    offsite: Annotated[bool, typer.Option("--offsite", help="Read what a lost machine needs of the store.")] = False,
) -> None:
    """Read every byte of backups and every record of the WAL, and report what is damaged.

    This shows that nothing has changed on the disk. Only a restore proves that a backup can be restored:
    haop drill restore. Without BACKUP, it also reads all snapshots of the application's files, wherever they are.
    With --offsite it reads the newest backup, its WAL and the files from the offsite store, and needs no disk space.

    \b
    Exit codes: 0 no damage, 3 something is damaged.

    \b
    Examples:
      haop backup verify
      haop backup verify --offsite
    """
    if not ids and (stack := open_file_stack(ctx)):
        from haop.cli.machine.stack import verify_snapshots

        verify_snapshots(stack)
        return
    if offsite:
        from haop.backup.store import recovery_file
        from haop.cli.output.offsite_drill import verified as result
        from haop.restore.drill import run

        if ids:
            raise Refused("--offsite reads the backup that a lost machine needs", hint="name no backup")
        cluster = open_cluster(ctx)
        show(result(run.verify(cluster, recovery_file.stored(cluster.project), Terminal())))
        return
    from haop.backup import commands
    from haop.backup.files import feature as files

    cluster = open_cluster(ctx)
    verified, problems = commands.verify(cluster, ids or (), Terminal())
    if not ids and (former := commands.contents(cluster).former):
        hint = "to test them, restore a copy; the command is at the end of: haop backup list"
        Terminal().warn(f"the backups from before an upgrade were not read: {', '.join(former)}", hint)
    of_files = [] if ids else files.verify(cluster, Terminal())
    for problem in (*problems, *of_files):
        Terminal().remark(problem, "red")
    if problems or of_files:
        advice = "take a new backup: haop backup --full"
        if not of_files and commands.contents(cluster).health.restorable:
            advice = "a sound backup leads to the present; the damage is reported until it is older than backup.keep"
        Terminal().remark(f"{advice}. What can be restored: haop backup list")
        raise typer.Exit(3)
    show(f"{', '.join(verified) or 'no backup'}, and the WAL: no damage found")


@app.command()
@Policy(also_on=("protected container",), lock=None, destroys=False, in_copied_folder="refused", traits=())
def keep(ctx: typer.Context, backup: IdArgument) -> None:
    """Never remove a backup, however old it is.

    Once it is older than `keep`, the WAL after it is removed: --to-name BACKUP then restores it alone.

    \b
    Examples:
      haop backup keep 20260131T030000Z
    """
    from haop.backup import commands
    from haop.backup.files import feature as files

    cluster = open_cluster(ctx)
    commands.set_kept(cluster, backup, kept=True)
    files.set_kept(cluster, backup, kept=True)


@app.command()
@Policy(also_on=("protected container",), lock=None, destroys=True, in_copied_folder="runs", traits=())
def unkeep(ctx: typer.Context, backup: IdArgument) -> None:
    """Undo haop backup keep.

    \b
    Examples:
      haop backup unkeep 20260131T030000Z
    """
    from haop.backup import commands
    from haop.backup.files import feature as files

    cluster = open_cluster(ctx)
    commands.set_kept(cluster, backup, kept=False)
    files.set_kept(cluster, backup, kept=False)


@app.command()
@Policy(also_on=("protected container",), lock=None, destroys=True, in_copied_folder="runs", traits=())
def prune(ctx: typer.Context, yes: YesOption = False) -> None:
    """Remove old backups now. The schedule does it after each backup.

    Backups older than `keep` in haop.toml are removed, unless a newer backup needs them. The snapshots of the
    application's files go with them.

    \b
    Examples:
      haop backup prune --yes
    """
    from haop.backup import commands
    from haop.backup.files import feature as files
    from haop.backup.service import BackupService

    def ask(expired: Sequence[str]) -> None:
        Terminal(yes).confirm(f"Remove the backups {', '.join(expired)}?")

    if stack := open_file_stack(ctx):
        from haop.cli.machine.stack import prune_snapshots

        prune_snapshots(stack, Terminal(yes))
        return
    cluster = open_cluster(ctx)
    services = BackupService.all_of(cluster)
    if findings := commands.retention_findings(cluster.project.spec):
        Terminal().warn(findings[0].message, findings[0].hint)
        return
    removed = commands.prune(services, ask)
    show(f"removed {', '.join(removed)}" if removed else "all backups are needed")
    if snapshots := files.prune(cluster, Terminal()):
        show(f"removed {snapshots} of the files' snapshots")


@Policy(also_on=("protected container",), lock=None, destroys=False, in_copied_folder="refused", traits=())
@listed(Task.BACKUP, 3)
def restore_point(
    ctx: typer.Context,
    name: Annotated[str, typer.Argument(metavar="NAME", help="Letters, digits, dots, dashes, underscores.")],
) -> None:
    """Name this point in time, to restore it later: before a migration, for example.

    If haop backs up the application's files, it also takes a snapshot; if that fails, the exit code is 3.

    \b
    Examples:
      haop restore-point before-migration-42
      haop restore cluster --to-name before-migration-42
    """
    from haop.backup import commands

    if not _POINT.fullmatch(name):
        raise Refused(f"a restore point cannot be called {name!r}", hint="letters, digits, dots, dashes, underscores")
    if stack := open_file_stack(ctx):
        from haop.cli.machine.stack import take_snapshot

        take_snapshot(stack, name, full=False)
        return
    cluster = open_cluster(ctx)
    lsn = commands.create_restore_point(cluster, name)
    if not commands.contents(cluster).health.restorable:
        hint = "take a backup: haop backup; then repeat this command"
        Terminal().warn("this point cannot be restored: no usable backup is older", hint)
    show(f"restore point {name}: {lsn}")
    _take_snapshot(cluster, name)
