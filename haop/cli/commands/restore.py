"""restore, copy: the cluster, a table or a new project from the backups."""

import shlex
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from haop.cli.commands import restore_options
from haop.cli.commands.restore_options import (
    AcceptLossOption,
    BeforeOption,
    LineOption,
    LsnOption,
    NameOption,
    StoreTimeOption,
    TimeOption,
    parse_target,
)
from haop.cli.dialogue import Terminal
from haop.cli.help import Task, listed
from haop.cli.opening import Reads, open_cluster
from haop.cli.options import DryRunOption, JsonOption, YesOption, folder
from haop.cli.output import show
from haop.cli.policy import Policy, When
from haop.errors import Refused

if TYPE_CHECKING:
    from haop.backup.choice import Target
    from haop.core.cluster import Cluster

TablesOption = Annotated[
    list[str] | None,
    typer.Option("--table", metavar="SCHEMA.TABLE", help="Only this table, into a new schema; may be repeated."),
]
SchemasOption = Annotated[
    list[str] | None,
    typer.Option("--schema", metavar="SCHEMA", help="Only this schema, into a new one; may be repeated."),
]
DatabaseOption = Annotated[
    str | None,
    typer.Option(
        "--database", "-d", metavar="NAME", help="Database of --table and --schema; default: the application's."
    ),
]
UsernameOption = Annotated[
    str | None,
    typer.Option(
        "--username", "-U", metavar="ROLE", help="Role of haop.toml that gets these tables; default: the owner."
    ),
]


_UNDO = "Take back the changes of rows of this commit, or of FIRST..LAST, and keep later work."
_OTHERS = "With --undo FIRST..LAST: also undo the other commits to those tables in that range."
_SEQUENCES = "For the whole cluster: keep each sequence at its highest value; default: ask, and no with --yes."
_PATH = "Only this file or folder of the application, beside the present one; in a volume: VOLUME/PATH."
_FROM = "After a lost machine: the offsite store (s3:// or sftp://), or its recovery file."
_PRODUCTION = "With or after --from: this machine replaces production, and is no rehearsal."
_BACKUP = "With --from: folder for backups on this machine; default: the former one, or a new one."
_OFFSITE = "Read the offsite store; default: the repository, if it is on this machine."


def register(app: typer.Typer) -> None:
    from haop.cli.commands.backup import restore_point

    app.command()(restore)
    app.command()(copy)
    app.command("restore-point")(restore_point)


@Policy(
    also_on=("protected container",),
    lock="needs etcd",
    destroys=When(unless=("dry_run",)),
    in_copied_folder="runs",
    traits=(),
)
@listed(Task.BACKUP, 2)
def restore(
    ctx: typer.Context,
    undo: Annotated[str | None, typer.Option("--undo", metavar="COMMIT", help=_UNDO)] = None,
    with_other_commits: Annotated[bool, typer.Option("--with-other-commits", help=_OTHERS)] = False,
    before: BeforeOption = None,
    to_time: TimeOption = None,
    to_name: NameOption = None,
    to_lsn: LsnOption = None,
    latest: Annotated[bool, typer.Option("--latest", help="To the last transaction that is archived.")] = False,
    table: TablesOption = None,
    schema: SchemasOption = None,
    database: DatabaseOption = None,
    username: UsernameOption = None,
    path: Annotated[str | None, typer.Option("--path", metavar="PATH", help=_PATH)] = None,
    source: Annotated[str | None, typer.Option("--from", metavar="URL", help=_FROM)] = None,
    production: Annotated[bool, typer.Option("--production", help=_PRODUCTION)] = False,
    backup: Annotated[str | None, typer.Option(metavar="DIR", help=_BACKUP)] = None,
    no_files: Annotated[bool, typer.Option("--no-files", help="With --from: only the database.")] = False,
    line: LineOption = None,
    store_as_of: StoreTimeOption = None,
    image: Annotated[str | None, typer.Option(help="With --from: another image for the database.")] = None,
    postgres: Annotated[int | None, typer.Option(help="With --from: the major version, if haop asks for it.")] = None,
    keep_sequences: Annotated[
        bool | None, typer.Option("--keep-sequences/--no-keep-sequences", help=_SEQUENCES, show_default=False)
    ] = None,
    accept_loss: AcceptLossOption = False,
    dry_run: DryRunOption = False,
    yes: YesOption = False,
) -> None:
    """Undo a mistake, or restore a table, a file or the whole cluster as it was at a point in time.

    --undo takes back deletes, updates, inserts and truncations. It compares the tables before and after the commits,
    and prints the command that makes the changes in one transaction. With --table, it leaves other tables as they are.

    With a target and --table or --schema, current data do not change: the tables appear in a new schema to copy from.
    Otherwise the whole cluster goes back, and what was written since then is gone from the database. The old data of
    the primary are kept beside the new ones until you delete them; the applications connect as before.
    The application's files stay as they are; --path brings one back. haop offers to keep the sequences, so that no id
    is issued twice; in a script, give --keep-sequences.

    To find the commit for --undo or --before: haop backup changes. In a terminal and without --yes, --table needs no
    target: haop shows the table's last changes, and asks which one was the mistake.

    After a lost machine, run --from in your application's folder, or in an empty one. haop writes its project again,
    and starts the database; by default in its latest state. The store's key and OFFSITE_PASSWORD come from the
    environment, from the recovery file in this folder, or from questions. Until you confirm that it replaces
    production, which --yes does not do, the project sends no heartbeat and deletes nothing in the store.
    If the store has the application's files, they come back too, with its images. haop starts the application only
    as production, or if you agree at a terminal.

    The backup and the WAL are verified first. If the target cannot be reached, haop says what is missing and changes
    nothing.

    \b
    Exit codes: 0 done, 1 failed, 2 refused (the target cannot be restored; not confirmed), 3 done, but the status has
    warnings or a table lacks rows, 4 no primary.

    \b
    Examples:
      haop restore --undo 0/7B90D48
      haop restore --undo 0/7B90D48..0/7B93A10 --with-other-commits
      haop restore --table public.orders
      haop restore --table public.orders --before 0/7A3F120
      haop restore --table public.orders --to-time "2026-01-31 12:00"
      haop restore --table pages --database wiki --latest
      haop restore --to-name before-migration-42 --dry-run
      haop restore --latest
      haop restore --before 0/7A3F120 --keep-sequences --yes
      haop restore --path ./uploads/logo.png --to-time "2026-01-31 12:00"
      haop restore --from s3://backups/shop
      haop restore --from shop-recovery.env --production --yes
    """
    from haop.cli.restore import partial as parts
    from haop.restore.request import FileRequest, TableRequest, UndoRequest

    has_target = latest or {to_time, to_name, to_lsn, before} != {None}
    partial = bool(table or schema) or database is not None or username is not None
    restore_options.require_fitting(ctx.params)
    if undo is not None:
        from haop.backup.identifiers import parse_table_name

        names = [*map(parse_table_name, table or [])]
        commits = restore_options.parse_commits(undo)
        parts.undo(
            ctx,
            UndoRequest(
                commits=commits,
                tables=names,
                database=database,
                with_other_commits=with_other_commits,
                applies=False,
                dry_run=dry_run,
                is_former_spelling=True,
            ),
            yes=yes,
            as_json=False,
        )
        return
    if path is not None and (partial or production or accept_loss or source is not None):
        raise Refused("--path takes only a target, such as --latest", hint="leave out the other options")
    if source is not None:
        from haop.cli.commands.restore_from import from_store
        from haop.restore.machine.plan import Options

        if partial:
            raise Refused("--from restores the whole project", hint="restore single tables afterwards, without --from")
        if latest:  # it refuses a second target
            parse_target(to_time, to_name, to_lsn, before, latest=True)
        request = restore_options.parse_source(
            to_time, to_name, to_lsn, before, line, accept_loss=accept_loss, store_time=store_as_of
        )
        options = Options(
            backup=backup, postgres=postgres, image=image, is_production=production, with_files=not no_files
        )
        from_store(ctx, source, request, options, dry_run=dry_run, yes=yes)
        return
    if production:
        from haop.cli.commands.restore_from import confirm_production

        if has_target or partial or accept_loss or dry_run:
            raise Refused("without --from, --production only ends a rehearsal", hint="give no other option with it")
        confirm_production(ctx, yes=yes)
        return
    if path is not None:
        if not has_target:
            raise Refused("--path needs a target", hint="add --to-time TIME, --to-name NAME or --latest")
        at = parse_target(to_time, to_name, to_lsn, before, latest=latest)
        parts.file(
            ctx, FileRequest(path=path, target=at, dry_run=dry_run, is_former_spelling=True), yes=yes, as_json=False
        )
        return
    target = None
    if has_target or not table or yes or not Terminal().can_answer:
        listing = _listing_command(table or [], database)
        target = parse_target(to_time, to_name, to_lsn, before, latest=latest, listing=listing)
    if target and not partial:
        cluster = open_cluster(ctx, changing=None if dry_run else "restore")
        _restore_cluster(cluster, target, keep_sequences, accept_loss=accept_loss, dry_run=dry_run, yes=yes)
        return
    tables = TableRequest(
        tables=table or [],
        schemas=schema or [],
        database=database,
        role=username,
        target=target,
        accept_loss=accept_loss,
        applies=False,
        dry_run=dry_run,
        is_former_spelling=True,
    )
    parts.table(ctx, tables, yes=yes, as_json=False)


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
    or of a target. It has no backups, no offsite store and no notifications. This cluster need not run.

    \b
    Exit codes: 0 done, 1 failed, 2 refused, 3 done, but the status of the copy has warnings.

    \b
    Examples:
      haop copy ../staging
      haop copy ../rehearsal --offsite --to-time "2026-01-31 12:00"
      haop copy ../postgres15 --line 7461234567890123456 --postgres 15
    """
    from haop.addons.unreplicated import unlogged
    from haop.backup import vacuum
    from haop.cli.output import restore as results
    from haop.restore import copy as staging_cluster
    from haop.restore.request import CopyRequest

    request = restore_options.parse_source(
        to_time, to_name, to_lsn, before, line, accept_loss=accept_loss, store_time=store_as_of
    )
    bindir = str(pg_bindir.resolve()) if pg_bindir else None
    wanted = CopyRequest(
        source=request,
        folder=folder(ctx) / directory,
        offsite=offsite,
        name=name,
        first_port=first_port,
        postgres=postgres,
        bindir=bindir,
        image=image,
    )
    source = open_cluster(ctx, reads=Reads.FOLDER_IF_LOST)
    cluster, recovery = staging_cluster.create(source, wanted, Terminal(yes))
    assessment = staging_cluster.start(source, cluster, Terminal())
    vacuum.rebuild_visibility_maps(cluster, Terminal())
    _warn([finding.message for finding in unlogged.warnings(cluster, "in the copy")])
    if servers := staging_cluster.foreign_servers(cluster):
        Terminal().warn(
            f"the copy's foreign tables read and write the same remote data as production's: {', '.join(servers)}",
            "before you use the copy, give these servers another address there, with ALTER SERVER",
        )
    show(results.recovered(recovery, err=as_json))
    show(results.staging_cluster_started(cluster, assessment), as_json)


def _listing_command(tables: Sequence[str], database: str | None) -> str:
    words = ["haop", "backup", "changes"]
    for name in tables:
        words += ["--table", name]
    if database:
        words += ["--database", database]
    return shlex.join(words)


def _restore_cluster(
    cluster: "Cluster", target: "Target", keep_sequences: bool | None, *, accept_loss: bool, dry_run: bool, yes: bool
) -> None:
    from haop.addons.unreplicated import unlogged
    from haop.cli.output import restore as results
    from haop.restore import cluster as restore

    plan = restore.plan(cluster, target, Terminal(), accept_loss=accept_loss)
    shown = _warn(plan.recovery.remarks)
    _warn([finding.message for finding in unlogged.warnings(cluster, "after a restore")])
    plan = restore.with_sequences(cluster, plan, Terminal(yes or dry_run), keep=keep_sequences)
    if dry_run:
        show(f"plan: {plan}")
        return
    assessment, old_data = restore.restore_cluster(cluster, plan, Terminal(yes))
    show(results.recovered(plan.recovery, shown=shown))
    show(results.replaced(cluster, assessment, old_data))


def _warn(remarks: Sequence[str]) -> Sequence[str]:
    for remark in remarks:
        Terminal().warn(remark)
    return remarks
