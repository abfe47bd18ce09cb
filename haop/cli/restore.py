"""restore: the cluster, or a table, as it was."""

from datetime import datetime
from typing import TYPE_CHECKING, Annotated

import typer

from haop.cli.options import DryRunOption, YesOption, confirm_name, open_cluster
from haop.cli.restore_table import DatabaseOption, SchemasOption, TablesOption, parse_wish, restore_tables

if TYPE_CHECKING:
    from haop.model.backups import Target
    from haop.operations.cluster import Cluster

TimeOption = Annotated[
    str | None, typer.Option("--to-time", metavar="TIME", help="As 2026-01-31 12:00:00, in this machine's time zone.")
]
_NAMED = "Of a haop restore-point; the newest of that name."
NameOption = Annotated[str | None, typer.Option("--to-name", metavar="NAME", help=_NAMED)]
LsnOption = Annotated[str | None, typer.Option("--to-lsn", metavar="LSN", help="Position in the WAL, as 0/3000148.")]


def register(app: typer.Typer) -> None:
    """Add the commands."""
    from haop.cli.backup import restore_point

    app.command()(restore)
    app.command("restore-point")(restore_point)


def restore(
    ctx: typer.Context,
    to_time: TimeOption = None,
    to_name: NameOption = None,
    to_lsn: LsnOption = None,
    latest: Annotated[bool, typer.Option("--latest", help="To the last transaction that is archived.")] = False,
    table: TablesOption = None,
    schema: SchemasOption = None,
    database: DatabaseOption = None,
    dry_run: DryRunOption = False,
    yes: YesOption = False,
) -> None:
    """Restore a table, or the whole cluster, as it was at a moment.

    With --table or --schema, nothing of today changes: the tables appear in a new schema, and you copy from there.
    Otherwise the whole cluster goes back, and what was written since then is gone from the database. The old data of
    the primary are kept beside the new ones until you delete them; the applications connect as before.

    \b
    Exit codes: 0 done, 1 failed, 2 refused (the moment cannot be restored; not confirmed), 3 done, but the status has
    warnings, 4 no primary.

    \b
    Examples:
      haop restore --table public.orders --to-time "2026-01-31 12:00"
      haop restore --to-name before-migration-42 --dry-run
      haop restore --latest
    """
    target = parse_target(to_time, to_name, to_lsn, latest=latest)
    partial = bool(table or schema) or database is not None
    cluster = open_cluster(ctx, changing=None if dry_run or partial else "restore", guarded=True)
    if partial:
        wish = parse_wish(table or [], schema or [], database, cluster.project.spec.database)
        restore_tables(cluster, target, wish, dry_run=dry_run)
    else:
        _restore_cluster(cluster, target, dry_run=dry_run, yes=yes)


def _restore_cluster(cluster: "Cluster", target: "Target", *, dry_run: bool, yes: bool) -> None:
    from haop.cli.cluster import consent, show_started
    from haop.cli.console import ERR, OUT
    from haop.cli.steps import Steps
    from haop.operations import restore as operation

    plan = operation.plan(cluster, target)
    if dry_run:
        OUT.print(f"plan: {plan}", soft_wrap=True)
        return
    if not yes:
        ERR.print(f"{str(plan)[0].upper()}{str(plan)[1:]}.", soft_wrap=True)
        confirm_name("This replaces the data of the whole cluster.", cluster.project.spec.name)
    restoring = operation.Restoring(cluster, plan)
    try:
        assessment = restoring.run(Steps(), consent(yes=yes))
    except KeyboardInterrupt:
        ERR.print(f"\n{restoring.interrupted}", style="yellow", soft_wrap=True)
        raise
    if old := restoring.old_data:
        OUT.print(old, soft_wrap=True)
    show_started(cluster, assessment, as_json=False)  # its exit code is that of the status


def parse_time(text: str) -> datetime:
    """A time as people write it and as haop prints it; without a zone, that of this machine.

    Raises:
        ValueError: it is none.
    """
    rest, _, zone = text.strip().rpartition(" ")
    if zone in {"UTC", "GMT", "Z"}:
        return datetime.fromisoformat(f"{rest}+00:00")
    return datetime.fromisoformat(text.strip()).astimezone()


def parse_target(time: str | None, name: str | None, lsn: str | None, *, latest: bool) -> "Target":
    """The target of these options.

    Raises:
        Refused: not exactly one was given, or it cannot be read.
    """
    from haop.errors import Refused
    from haop.model.backups import Target
    from haop.model.lsn import Lsn

    given = [each for each in (time, name, lsn) if each is not None]
    if len(given) + latest != 1 or "" in given:
        hint = "one of --to-time, --to-name, --to-lsn and --latest; what is possible: haop backup list"
        raise Refused("restore to which moment?", hint=hint)
    try:
        return Target(parse_time(time) if time else None, Lsn.parse(lsn) if lsn else None, name)
    except ValueError as error:
        hint = '--to-time "2026-01-31 12:00:00", or with a zone: 2026-01-31T12:00:00+00:00; --to-lsn 0/3000148'
        raise Refused(f"cannot read {time or lsn!r}", hint=hint) from error
