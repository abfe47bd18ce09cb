"""undo, restore, copy: each command builds a request, which `carry_out` takes to its restore."""

from pathlib import Path
from typing import TYPE_CHECKING, Annotated, assert_never

import typer

from haop.cli import habits
from haop.cli.commands.cluster import up
from haop.cli.commands.restore_help import RestoreCommand
from haop.cli.commands.restore_options import (
    AcceptLossOption,
    BeforeOption,
    LatestOption,
    LineOption,
    LsnOption,
    NameOption,
    StoreTimeOption,
    TimeOption,
    given_options,
    has_target,
    listing_command,
    parse_commits,
    parse_source,
    parse_target,
)
from haop.cli.dialogue import Terminal
from haop.cli.help import HabitGroup, Task, listed
from haop.cli.options import DryRunOption, JsonOption, YesOption, folder
from haop.cli.policy import Policy, When
from haop.errors import Refused
from haop.model.hint import Hint

if TYPE_CHECKING:
    from haop.restore.request import Request

DatabaseOption = Annotated[
    str | None, typer.Option("--database", "-d", metavar="NAME", help="Default: the application's database.")
]
SqlOnlyOption = Annotated[bool, typer.Option("--sql-only", help="Stop at the SQL file that would do it.")]

_RESTORES = Policy(
    also_on=("protected container",),
    lock="needs etcd",
    destroys=When(unless=("dry_run",)),
    in_copied_folder="runs",
    traits=(),
)
_WHICH = Hint("for the command that gets each thing back: haop restore --help", "restore")
_OF_EVERY_RESTORE = {"dry_run", "yes", "as_json"}
_OFFSITE = "Read the offsite store; default: the repository, if it is on this machine."

app = typer.Typer(cls=HabitGroup, rich_markup_mode=None)


def register(root: typer.Typer) -> None:
    from haop.cli.commands.backup import restore_point

    root.command(cls=RestoreCommand)(undo)
    root.add_typer(app, name="restore")
    root.command()(copy)
    root.command("restore-point")(restore_point)


def carry_out(ctx: typer.Context, request: Request, *, yes: bool, as_json: bool) -> None:
    """Run the restore that a request asks for, and print its plan or its outcome."""
    from haop.cli.restore import partial
    from haop.restore import request as requests

    match request:
        case requests.UndoRequest():
            partial.undo(ctx, request, yes=yes, as_json=as_json)
        case requests.RowsRequest():
            from haop.cli.restore.rows import rows

            rows(ctx, request, yes=yes, as_json=as_json)
        case requests.TableRequest():
            partial.table(ctx, request, yes=yes, as_json=as_json)
        case requests.FileRequest():
            partial.file(ctx, request, yes=yes, as_json=as_json)
        case requests.ClusterRequest():
            from haop.cli.commands import restore_cluster

            restore_cluster.cluster(ctx, request, Policy.of(up), yes=yes, as_json=as_json)
        case requests.DeploymentRequest():
            from haop.cli.restore.deployment import deployment as take_back

            take_back(ctx, request, yes=yes, as_json=as_json)
        case requests.MachineRequest():
            from haop.cli.commands import restore_machine

            restore_machine.machine(ctx, request, yes=yes, as_json=as_json)
        case requests.ProductionRequest():
            from haop.cli.commands import restore_machine

            restore_machine.confirm_production(ctx, request, Policy.of(up), yes=yes, as_json=as_json)
        case _:
            assert_never(request)


@_RESTORES
@listed(Task.BACKUP, 2)
def undo(
    ctx: typer.Context,
    commits: Annotated[str, typer.Argument(metavar="COMMIT", help="Of haop backup changes; or FIRST..LAST.")],
    tables: Annotated[
        list[str] | None, typer.Option("--table", metavar="NAME", help="Only this table; may be repeated.")
    ] = None,
    database: Annotated[
        str | None, typer.Option("--database", "-d", metavar="NAME", help="Default: the commit's database.")
    ] = None,
    with_other_commits: Annotated[
        bool, typer.Option("--with-other-commits", help="Also undo the other commits of the range.")
    ] = False,
    only_deletes: Annotated[
        bool, typer.Option("--only-deletes", help="Undo every commit of the range that deleted rows, and no other.")
    ] = False,
    skip_conflicts: Annotated[
        bool, typer.Option("--skip-conflicts", help="Keep the rows and values of later work, and undo the rest.")
    ] = False,
    sql_only: SqlOnlyOption = False,
    dry_run: DryRunOption = False,
    yes: YesOption = False,
    as_json: JsonOption = False,
) -> None:
    """Take back a commit's changes of rows, and keep all later work.

    haop shows what would change, asks, and changes it in one transaction.

    Exit codes: 0 done, 1 failed, 2 refused, 3 incomplete, 4 no primary.

    \b
    Examples:
      haop undo 0/7B90D48
      haop undo 0/7B90D48..0/7B93A10 --table public.orders
      haop undo 0/7B90D48..0/7B93A10 --only-deletes
    """
    from haop.backup.identifiers import parse_table_name
    from haop.restore.request import UndoRequest

    if skip_conflicts and sql_only:
        raise _skipping_in_file()
    if only_deletes and with_other_commits:
        raise Refused("--only-deletes leaves the other commits as they are", hint="leave out one of the two options")
    request = UndoRequest(
        commits=parse_commits(commits),
        tables=[*map(parse_table_name, tables or ())],
        database=database,
        with_other_commits=with_other_commits,
        only_deletes=only_deletes,
        applies=not sql_only,
        skips_conflicts=skip_conflicts,
        dry_run=dry_run,
    )
    carry_out(ctx, request, yes=yes, as_json=as_json)


@app.callback(invoke_without_command=True)
@Policy(also_on=(), lock=None, destroys=False, in_copied_folder="runs", traits=())  # It opens no project.
@listed(Task.BACKUP, 2)
@habits.hints(
    {
        "": _WHICH,
        "--undo": "haop undo COMMIT; it applies the change, unless you give --sql-only",
        "--table --schema": "haop restore table NAME; it applies the change, unless you give --sql-only",
        "--from": "haop restore machine FILE",
        habits.ANY_OPTION: _WHICH,
    }
)  # Recovery files of earlier releases name options that are gone.
def restore(ctx: typer.Context) -> None:
    """Get a table, a file, a deployment, the cluster or a lost machine back.

    To find a mistake and the command that mends it: haop backup changes. For changed or deleted rows: haop undo. Each
    restore ends with what came back, and with what is missing or unknown.

    Exit codes: 0 done, 1 failed, 2 refused, 3 incomplete, 4 no primary.

    \b
    Examples:
      haop restore table public.orders --before 0/7A3F120
      haop restore file ./uploads/logo.png --to-time "yesterday 14:00"
      haop restore deployment
      haop restore cluster --to-time "2026-01-31 12:00"
      haop restore machine shop-recovery.env
    """
    if not ctx.invoked_subcommand:
        raise Refused("restore what?", hint=_WHICH)


@app.command(cls=RestoreCommand)
@_RESTORES
def rows(
    ctx: typer.Context,
    table: Annotated[str, typer.Argument(metavar="TABLE", help="As customers or app.customers.")],
    where: Annotated[
        str | None, typer.Option("--where", metavar="CONDITION", help="SQL, for the rows as they were.")
    ] = None,
    columns: Annotated[
        list[str] | None, typer.Option("--column", metavar="NAME", help="Only this one, also if dropped; repeatable.")
    ] = None,
    before: BeforeOption = None,
    to_time: TimeOption = None,
    to_name: NameOption = None,
    to_lsn: LsnOption = None,
    database: DatabaseOption = None,
    with_other_deletes: Annotated[
        bool, typer.Option("--with-other-deletes", help="Also dependents deleted at another time.")
    ] = False,
    with_parents: Annotated[bool, typer.Option("--with-parents", help="Also the parents that are missing.")] = False,
    with_nearby_deletes: Annotated[
        bool, typer.Option("--with-nearby-deletes", help="Also those seconds' deletes without foreign keys.")
    ] = False,
    skip_conflicts: Annotated[
        bool, typer.Option("--skip-conflicts", help="Leave out what conflicts with later work.")
    ] = False,
    sql_only: SqlOnlyOption = False,
    dry_run: DryRunOption = False,
    yes: YesOption = False,
    as_json: JsonOption = False,
) -> None:
    """Bring deleted or overwritten rows back, with their dependent rows.

    Without a target, haop finds their change or delete; several are listed.
    Exit codes: 0 done, 1 failed, 2 refused, 3 incomplete, 4 no primary.

    \b
    Examples:
      haop restore rows customers --where "name = 'Ana Ruiz'"
      haop restore rows customers --where "id = 7" --column address --before 0/7C01A90
      haop restore rows orders --column price
    """
    from haop.restore.request import Consent, RowsRequest

    if where is None and not columns:
        raise Refused("restore which rows?", hint='give a condition, as: --where "id = 7"')
    if skip_conflicts and sql_only:
        raise _skipping_in_file()
    request = RowsRequest(
        table=table,
        condition=where,
        columns=columns or [],
        database=database,
        target=parse_target(to_time, to_name, to_lsn, before, latest=False) if has_target(ctx.params) else None,
        consent=Consent(other_deletes=with_other_deletes, parents=with_parents, nearby_deletes=with_nearby_deletes),
        applies=not sql_only,
        skips_conflicts=skip_conflicts,
        dry_run=dry_run,
    )
    carry_out(ctx, request, yes=yes, as_json=as_json)


def _skipping_in_file() -> Refused:
    hint = "leave it out, and run the file with: -v skip_conflicts=on"
    return Refused("--skip-conflicts has no effect with --sql-only", hint=hint)


@app.command(cls=RestoreCommand)
@_RESTORES
def table(
    ctx: typer.Context,
    names: Annotated[list[str] | None, typer.Argument(metavar="[NAME]...", help="As orders or app.orders.")] = None,
    schemas: Annotated[
        list[str] | None, typer.Option("--schema", metavar="NAME", help="A whole schema; may be repeated.")
    ] = None,
    before: BeforeOption = None,
    to_time: TimeOption = None,
    to_name: NameOption = None,
    to_lsn: LsnOption = None,
    latest: LatestOption = False,
    database: DatabaseOption = None,
    username: Annotated[
        str | None, typer.Option("--username", "-U", metavar="ROLE", help="Who gets them; default: the owner.")
    ] = None,
    accept_loss: AcceptLossOption = False,
    sql_only: SqlOnlyOption = False,
    dry_run: DryRunOption = False,
    yes: YesOption = False,
    as_json: JsonOption = False,
) -> None:
    """Bring dropped tables back, or put their earlier state beside them.

    A table that exists is never replaced. Without a target, a terminal lists the table's last changes, and asks which
    one was the mistake.

    Exit codes: 0 done, 1 failed, 2 refused, 3 incomplete, 4 no primary.

    \b
    Examples:
      haop restore table public.orders
      haop restore table --schema app --before 0/7A3F120
    """
    from haop.restore.request import TableRequest

    if not (names or schemas):
        raise Refused("restore which table?", hint="name it, or give --schema; to find it: haop backup changes")
    target, listing = None, listing_command(names or (), database)
    if has_target(ctx.params) or yes or not (names and Terminal().can_answer):
        target = parse_target(to_time, to_name, to_lsn, before, latest=latest, listing=listing)
    request = TableRequest(
        tables=names or [],
        schemas=schemas or [],
        database=database,
        role=username,
        target=target,
        accept_loss=accept_loss,
        applies=not sql_only,
        dry_run=dry_run,
    )
    carry_out(ctx, request, yes=yes, as_json=as_json)


@app.command(cls=RestoreCommand)
@_RESTORES
def file(
    ctx: typer.Context,
    path: Annotated[str, typer.Argument(metavar="PATH", help="On this machine; in a volume: VOLUME/PATH.")],
    before: BeforeOption = None,
    to_time: TimeOption = None,
    to_name: NameOption = None,
    to_lsn: LsnOption = None,
    latest: LatestOption = False,
    replaces: Annotated[bool, typer.Option("--replace", help="Put it in place of the present one.")] = False,
    dry_run: DryRunOption = False,
    yes: YesOption = False,
    as_json: JsonOption = False,
) -> None:
    """Bring a file, folder or volume of the application back.

    The default target is --latest. What is missing or empty returns to its place; else the earlier state appears beside
    the present one. With --replace, haop stops the containers that use the path, puts the earlier state into place,
    keeps the present one, and starts them again.

    Exit codes: 0 done, 1 failed, 2 refused, 3 incomplete.

    \b
    Examples:
      haop restore file ./uploads/logo.png --to-time "yesterday 14:00"
      haop restore file media
      haop restore file state/app.db --to-name before-migration --replace
    """
    from haop.restore.request import FileRequest

    target = parse_target(to_time, to_name, to_lsn, before, latest=latest or not has_target(ctx.params))
    request = FileRequest(path=path, target=target, replaces=replaces, dry_run=dry_run)
    carry_out(ctx, request, yes=yes, as_json=as_json)


@app.command(cls=RestoreCommand)
@_RESTORES
@habits.hints({"--table --schema": Hint("to leave the other tables as they are: haop restore table NAME", "restore")})
def cluster(
    ctx: typer.Context,
    before: BeforeOption = None,
    to_time: TimeOption = None,
    to_name: NameOption = None,
    to_lsn: LsnOption = None,
    latest: LatestOption = False,
    keep_sequences: Annotated[
        bool | None,
        typer.Option(
            "--keep-sequences/--no-keep-sequences", help="Issue no id twice; default: yes.", show_default=False
        ),
    ] = None,
    line: LineOption = None,
    store_as_of: StoreTimeOption = None,
    accept_loss: AcceptLossOption = False,
    dry_run: DryRunOption = False,
    yes: YesOption = False,
    as_json: JsonOption = False,
) -> None:
    """Take all databases back to a target, or restore nodes that lost their data.

    Later writes are gone; the old data are kept until you delete them. Only if haop sees that no node has data, the
    default target is --latest.

    Exit codes: 0 done, 1 failed, 2 refused, 3 incomplete, 4 no primary.

    \b
    Examples:
      haop restore cluster --to-time "2026-01-31 12:00" --dry-run
      haop restore cluster --before 0/7A3F120
    """
    from haop.restore.request import ClusterRequest

    request = ClusterRequest(
        source=parse_source(ctx.params),
        has_target=has_target(ctx.params),
        keeps_sequences=keep_sequences,
        dry_run=dry_run,
    )
    carry_out(ctx, request, yes=yes, as_json=as_json)


@app.command(cls=RestoreCommand)
@_RESTORES
def deployment(
    ctx: typer.Context,
    before: BeforeOption = None,
    to_time: TimeOption = None,
    to_name: NameOption = None,
    keep_data: Annotated[
        bool, typer.Option("--keep-data", help="Only the images and the folder; every row stays.")
    ] = False,
    accept_loss: AcceptLossOption = False,
    dry_run: DryRunOption = False,
    yes: YesOption = False,
    as_json: JsonOption = False,
) -> None:
    """Take the application back to just before its last deployment.

    The images, the Compose folder, the mounts and the database go back together. --yes discards later commits only
    with a target, which the plan prints. For an earlier deployment: haop backup deployments.

    Exit codes: 0 done, 1 failed, 2 refused, 3 incomplete, 4 no primary.

    \b
    Examples:
      haop restore deployment
      haop restore deployment --keep-data --yes
      haop restore deployment --to-name before-release-42
    """
    from haop.restore.request import DeploymentRequest

    target = parse_target(to_time, to_name, None, before, latest=False) if has_target(ctx.params) else None
    request = DeploymentRequest(target=target, keeps_data=keep_data, accept_loss=accept_loss, dry_run=dry_run)
    carry_out(ctx, request, yes=yes, as_json=as_json)


@app.command(cls=RestoreCommand)
@_RESTORES
def machine(
    ctx: typer.Context,
    store: Annotated[
        str | None, typer.Argument(metavar="[FILE|URL]", help="The recovery file, or the offsite store.")
    ] = None,
    production: Annotated[
        bool, typer.Option("--production", help="Replace production; alone, end a rehearsal.")
    ] = False,
    only: Annotated[
        list[str] | None, typer.Option(metavar="NAME", help="Of a whole machine, only this stack; repeatable.")
    ] = None,
    skip_ids: Annotated[
        bool | None,
        typer.Option("--skip-ids/--no-skip-ids", help="Issue no lost id again; default: yes.", show_default=False),
    ] = None,
    before: BeforeOption = None,
    to_time: TimeOption = None,
    to_name: NameOption = None,
    to_lsn: LsnOption = None,
    latest: LatestOption = False,
    backup: Annotated[str | None, typer.Option(metavar="DIR", help="Folder for backups on this machine.")] = None,
    no_files: Annotated[bool, typer.Option("--no-files", help="Only the database.")] = False,
    line: LineOption = None,
    store_as_of: StoreTimeOption = None,
    image: Annotated[str | None, typer.Option(metavar="NAME", help="Another image for the database.")] = None,
    postgres: Annotated[int | None, typer.Option(metavar="MAJOR", help="The version, if haop asks for it.")] = None,
    accept_loss: AcceptLossOption = False,
    dry_run: DryRunOption = False,
    yes: YesOption = False,
    as_json: JsonOption = False,
) -> None:
    """Bring back the databases, files and images of a lost machine or stack.

    Exit codes: 0 done, 1 failed, 2 refused, 3 incomplete, 4 no primary.

    \b
    Examples:
      haop restore machine machine-recovery.env --production
    """
    from haop.restore.request import MachineRequest, ProductionRequest

    request: MachineRequest | ProductionRequest
    if store is not None:
        request = MachineRequest(
            store=store,
            source=parse_source(ctx.params),
            only=only or (),
            is_production=production,
            with_files=not no_files,
            skips_ids=skip_ids,
            backup=backup,
            postgres=postgres,
            image=image,
            dry_run=dry_run,
        )
    elif given_options(ctx.params) - _OF_EVERY_RESTORE == {"production"}:
        request = ProductionRequest(dry_run=dry_run)
    else:
        hint = Hint(
            "name its recovery file or its URL: haop restore machine shop-recovery.env; to end a rehearsal, give only "
            "--production",
            "restore",
        )
        raise Refused("restore from which offsite store?", hint=hint)
    carry_out(ctx, request, yes=yes, as_json=as_json)


@Policy(also_on=("protected container",), lock=None, destroys=False, in_copied_folder="runs", traits=())
@listed(Task.BACKUP, 4)
def copy(
    ctx: typer.Context,
    directory: Annotated[Path, typer.Argument(metavar="FOLDER", help="Folder of the new project; empty or missing.")],
    name: Annotated[
        str | None, typer.Option("--name", help="Name of the new cluster; default: the folder's name.")
    ] = None,
    first_port: Annotated[
        int | None, typer.Option("--first-port", min=1, max=65535, help="Port of the first node; default: a free one.")
    ] = None,
    before: BeforeOption = None,
    to_time: TimeOption = None,
    to_name: NameOption = None,
    to_lsn: LsnOption = None,
    offsite: Annotated[bool, typer.Option("--offsite", help=_OFFSITE)] = False,
    line: LineOption = None,
    store_as_of: StoreTimeOption = None,
    postgres: Annotated[
        int | None, typer.Option(help="Major version, for backups from before an upgrade; default: this cluster's.")
    ] = None,
    image: Annotated[str | None, typer.Option(help="Image of that version; default: the official one.")] = None,
    pg_bindir: Annotated[
        Path | None, typer.Option(help="Folder of that version's binaries; default: detected.")
    ] = None,
    accept_loss: AcceptLossOption = False,
    yes: YesOption = False,
    as_json: JsonOption = False,
) -> None:
    """Start a copy from the backups, for staging or to rehearse a disaster.

    The copy is a new project on this machine, with its own name, ports and passwords, and the data of the latest state
    or of a target. It has no backups, no offsite store and no notifications, runs no jobs, and reaches no foreign
    server. This cluster need not run.

    \b
    Exit codes: 0 done, 1 failed, 2 refused, 3 done, but the status of the copy has warnings.

    \b
    Examples:
      haop copy ../staging
      haop copy ../rehearsal --offsite --to-time "2026-01-31 12:00"
      haop copy ../postgres15 --line 7461234567890123456 --postgres 15
    """
    from haop.cli.commands import restore_cluster
    from haop.restore.request import CopyRequest

    request = CopyRequest(
        source=parse_source(ctx.params),
        folder=folder(ctx) / directory,
        offsite=offsite,
        name=name,
        first_port=first_port,
        postgres=postgres,
        bindir=str(pg_bindir.resolve()) if pg_bindir else None,
        image=image,
    )
    restore_cluster.copy(ctx, request, yes=yes, as_json=as_json)
