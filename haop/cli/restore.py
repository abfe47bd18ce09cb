"""restore: the cluster, or a table, as it was."""

from typing import TYPE_CHECKING, Annotated

import typer

from haop.cli.options import DryRunOption, YesOption, confirm_name, open_cluster
from haop.cli.restore_table import DatabaseOption, SchemasOption, TablesOption, parse_wish, restore_tables
from haop.cli.targets import AcceptLossOption, LsnOption, NameOption, TimeOption, parse_target, print_result

if TYPE_CHECKING:
    from haop.backup.choice import Target
    from haop.cluster import Cluster


def register(app: typer.Typer) -> None:
    """Add the commands."""
    from haop.cli.backup import restore_point
    from haop.cli.copy import copy

    app.command()(restore)
    app.command()(copy)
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
    accept_loss: AcceptLossOption = False,
    dry_run: DryRunOption = False,
    yes: YesOption = False,
) -> None:
    """Restore a table, or the whole cluster, as it was at a moment.

    With --table or --schema, nothing of today changes: the tables appear in a new schema, and you copy from there.
    Otherwise the whole cluster goes back, and what was written since then is gone from the database. The old data of
    the primary are kept beside the new ones until you delete them; the applications connect as before.

    The backup and the WAL are verified first. If the target cannot be reached, haop says what is missing and changes
    nothing.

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
        restore_tables(cluster, target, wish, accept_loss=accept_loss, dry_run=dry_run)
    else:
        _restore_cluster(cluster, target, accept_loss=accept_loss, dry_run=dry_run, yes=yes)


def _restore_cluster(cluster: "Cluster", target: "Target", *, accept_loss: bool, dry_run: bool, yes: bool) -> None:
    from haop.backup import restore as operation
    from haop.cli.cluster import consent, show_started
    from haop.cli.console import ERR, OUT, warn
    from haop.cli.steps import Steps

    plan = operation.plan(cluster, target, Steps(), accept_loss=accept_loss)
    shown = plan.recovery.remarks
    for remark in shown:
        warn(remark, None)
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
    print_result(plan.recovery, shown=shown)
    if old := restoring.old_data:
        OUT.print(old, soft_wrap=True)
    show_started(cluster, assessment, as_json=False)  # its exit code is that of the status
