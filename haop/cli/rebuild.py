"""rebuild: replace a node's data with a fresh clone of the primary."""

from typing import Annotated

import typer

from haop.cli.options import DryRunOption, JsonOption, YesOption, confirm, node_argument, open_cluster


def register(app: typer.Typer) -> None:
    """Add the command."""
    app.command()(rebuild)


def rebuild(
    ctx: typer.Context,
    node: Annotated[str, node_argument("A standby or a former primary, not the current primary.")],
    from_backup: Annotated[
        bool, typer.Option("--from-backup", help="Copy the newest backup; the primary sends only what is newer.")
    ] = False,
    dry_run: DryRunOption = False,
    yes: YesOption = False,
    as_json: JsonOption = False,
) -> None:
    """Replace a node's data with a fresh clone of the primary. Asks first.

    For a standby that needs WAL which the primary has removed, or whose data are unusable after an interrupted rewind
    or a disk error. The old data are deleted only after the clone is complete, so the disk needs space for both. If the
    clone fails, the node keeps its old data. WAL that only this node has is kept in .haop/salvage/.

    \b
    Exit codes: 0 the node is streaming, 1 failed, 2 refused (the node is the primary; not confirmed), 4 no primary.

    \b
    Examples:
      haop rebuild db2 --dry-run
      haop rebuild db2 --yes
      haop rebuild db2 --from-backup   if a copy of the primary would cost too much
    """
    from haop.cli.console import ERR, OUT, print_json
    from haop.cli.steps import Steps
    from haop.operations import rebuild as operation

    cluster = open_cluster(ctx, changing=None if dry_run else f"rebuild {node}", guarded=True)
    plan = operation.plan(cluster, node, from_backup=from_backup)
    decision = None
    if not dry_run:
        confirm(f"{plan[0].upper()}{plan[1:]}. Continue?", assume=yes)
        try:
            decision = operation.execute(cluster, node, Steps(), from_backup=from_backup)
        except KeyboardInterrupt:
            ERR.print(f"\nunless it is a standby again, {node} has the data of before: haop status", style="yellow")
            raise
    if as_json:
        print_json(
            {
                "schema": "haop.rebuild/1",
                "done": not dry_run,
                "node": node,
                "plan": plan,
                "decision": decision,
            }
        )
    else:
        OUT.print(f"plan: {plan}" if dry_run else f"{node}: {decision}", soft_wrap=True)
