"""switchover, failover, rejoin, rebuild: change the roles of nodes by hand."""

import time
from typing import TYPE_CHECKING, Annotated

import typer

from haop.cli import defer_collection
from haop.cli.options import (
    DryRunOption,
    JsonOption,
    ToOption,
    YesOption,
    confirm,
    confirm_in_person,
    load_project,
    node_argument,
    open_cluster,
)
from haop.errors import HaopError, Refused

if TYPE_CHECKING:
    from haop.cluster import Cluster
    from haop.engines.base import EventCallback, Promotion, Salvage

_StandbyArgument = Annotated[str | None, node_argument("The same as --to.", optional=True)]


def register(app: typer.Typer) -> None:
    app.command()(switchover)
    app.command()(failover)
    app.command()(rejoin)
    app.command()(rebuild)
    app.command()(acknowledge)


def switchover(
    ctx: typer.Context,
    node: _StandbyArgument = None,
    to: ToOption = None,
    force: Annotated[
        bool,
        typer.Option(
            "--force",
            help="End transactions that outlast a pooler's pause_timeout; do not wait for logical slots, "
            "nor warm the standby's cache.",
        ),
    ] = False,
    dry_run: DryRunOption = False,
    yes: YesOption = False,
    as_json: JsonOption = False,
) -> None:
    """Move the primary role to a standby, without data loss.

    The standby catches up, then the primary shuts down cleanly and becomes a standby. Clients are disconnected, and
    writes fail for about as long as the shutdown takes; those of a pooler only wait. If the standby cannot take over,
    the old primary is started as primary again.

    \b
    Exit codes: 0 done; 1 failed (the old primary is primary again); 2 refused, or blocked by a transaction or a
    standby that does not catch up; 4 the cluster is not healthy enough.

    \b
    Examples:
      haop switchover --dry-run
      haop switchover db2 --yes
    """
    defer_collection()
    from haop.cli.output.console import OUT, Steps, print_json, warn
    from haop.cli.output.status import finding_text, findings_document
    from haop.operations import switchover as operation

    to = _standby(node, to)
    cluster = open_cluster(ctx, changing=None if dry_run else "switchover")
    ctx.with_resource(cluster.accounts.sessions.reusing())
    plan = operation.plan(cluster, to)
    summary = f"stop {plan.old}, promote {plan.new}, make {plan.old} its standby"
    warnings = operation.warnings(cluster, plan)
    waiting: tuple[str, ...] = ()
    if not dry_run:
        for finding in warnings:
            warn(finding.message, finding.hint)
        confirm(f"{summary[0].upper()}{summary[1:]}?", assume=yes)
        if not yes:
            cluster.accounts.sessions.close_idle()
        waiting = operation.execute(cluster, plan, Steps(), lambda *_: None, force=force)
    if as_json:
        print_json(
            {
                "schema": "haop.switchover/1",
                "done": not dry_run,
                "old_primary": plan.old,
                "new_primary": plan.new,
                "findings": findings_document(warnings),
            }
        )
    elif dry_run:
        OUT.print(f"plan: {summary}", *map(finding_text, warnings), sep="\n", soft_wrap=True)
    else:
        for line in (f"{plan.new} is primary, {plan.old} is its standby", *waiting):
            OUT.print(line, soft_wrap=True)


def failover(
    ctx: typer.Context,
    node: _StandbyArgument = None,
    to: ToOption = None,
    accept_loss: Annotated[
        bool, typer.Option("--accept-loss", help="Promote even if acknowledged writes may be lost.")
    ] = False,
    dry_run: DryRunOption = False,
    yes: YesOption = False,
    as_json: JsonOption = False,
) -> None:
    """Replace a failed primary with the most advanced standby.

    Refused while a primary answers. haop fences the failed primary, then promotes the standby. If the disk of the
    failed primary is readable, the standby first replays the WAL that it lacks. Another standby that then has the same
    WAL is promoted instead if it is ready much sooner. A fenced node does not start until you run haop rejoin NODE, or
    make it primary again with --to NODE.

    With durability sync, a node that may lack acknowledged writes needs --accept-loss, also if you name it. haop then
    shows what each node has. After a promotion that may have lost writes, haop status reports commits-lost.

    \b
    Exit codes: 0 promoted; 1 fenced, but no standby promoted; 2 refused: a primary answers, or writes may be lost;
    3 promoted, but acknowledged writes may be lost; 4 no standby answers.

    \b
    Examples:
      haop failover --dry-run
      haop failover db2 --yes
    """
    from haop.cli.output.console import ERR, OUT, print_json, warn
    from haop.operations import failover as operation

    to = _standby(node, to)
    cluster = open_cluster(ctx, changing=None if dry_run else "failover")
    ctx.with_resource(cluster.accounts.sessions.reusing())
    plan = operation.plan(cluster, to, accept_loss=accept_loss)
    summary = _summary(plan)
    if plan.candidates:
        ERR.print(*(f"{node}: {has}" for node, has in plan.candidates.items()), sep="\n", soft_wrap=True)
    if plan.risk:
        warn(plan.risk, None)
    if not dry_run:
        _confirm_failover(plan, f"{summary[0].upper()}{summary[1:]}?", assume=yes)
        if not yes:
            cluster.accounts.sessions.close_idle()
        plan = operation.execute(cluster, to, _event_printer(), accept_loss=accept_loss, without=plan.without)
    if as_json:
        print_json(
            {
                "schema": "haop.failover/1",
                "done": not dry_run,
                "new_primary": plan.node,
                "fence": plan.fence,
                "old_primary": plan.fence[0] if len(plan.fence) == 1 else None,
                "risk": plan.risk,
                "salvaged": [_salvage_document(each) for each in plan.salvaged],
            }
        )
    else:
        for line in [f"plan: {summary}"] if dry_run else [f"{plan.node} is primary", *_next_steps(plan)]:
            OUT.print(line, soft_wrap=True)
    if not (dry_run or plan.confirmed):
        raise typer.Exit(3)


def rejoin(
    ctx: typer.Context,
    node: Annotated[str, node_argument("A former primary, or a standby that cannot follow the primary.")],
    dry_run: DryRunOption = False,
    yes: YesOption = False,
    as_json: JsonOption = False,
) -> None:
    """Make a former primary a standby; rewind its data if needed.

    The WAL that a rewind discards is kept in .haop/salvage/. If the node cannot be rewound, clone it again:
    haop rebuild NODE.

    \b
    Exit codes: 0 the node is streaming, 2 it is the primary, 4 there is no primary to follow.

    \b
    Examples:
      haop rejoin db1
    """
    from haop.cli.output.console import OUT, Steps, print_json
    from haop.operations import rejoin as operation

    cluster = open_cluster(ctx, changing=None if dry_run else f"rejoin {node}")
    plan = operation.plan_rejoin(cluster, node)
    decision = None
    if not dry_run:
        if plan.rewinds:
            confirm(f"{plan}. Continue?", assume=yes)
        with Steps().step(f"rejoin {node}"):
            decision = operation.rejoin(cluster, node, _event_printer())
    if as_json:
        print_json(
            {
                "schema": "haop.rejoin/1",
                "done": not dry_run,
                "node": node,
                "plan": str(plan),
                "decision": decision,
            }
        )
    else:
        OUT.print(f"plan: {plan}" if dry_run else f"{node}: {decision}", soft_wrap=True)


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
    from haop.backup.restore import plan_seed, seed_standby
    from haop.cli.output.console import ERR, Steps
    from haop.operations import rejoin as operation

    cluster = open_cluster(ctx, changing=None if dry_run else f"rebuild {node}", guarded=True)
    if cluster.project.spec.follows:
        _rebuild_follower(cluster, node, from_backup=from_backup, dry_run=dry_run, yes=yes, as_json=as_json)
        return
    plan = operation.plan_rebuild(cluster, node)
    if from_backup:
        plan += f"; {plan_seed(cluster)}"
    decision = None
    if not dry_run:
        confirm(f"{plan[0].upper()}{plan[1:]}. Continue?", assume=yes)
        try:
            decision = operation.rebuild(cluster, node, Steps(), seed=seed_standby if from_backup else None)
        except KeyboardInterrupt:
            ERR.print(f"\nunless it is a standby again, {node} still has its old data: haop status", style="yellow")
            raise
    _print_rebuild(node, plan, decision, as_json=as_json)


def _rebuild_follower(
    cluster: "Cluster", node: str, *, from_backup: bool, dry_run: bool, yes: bool, as_json: bool
) -> None:
    from haop.cli.output.console import Steps
    from haop.follow import follower
    from haop.project import guard_hold

    if from_backup:
        raise Refused("a follower has no backups", hint=f"haop rebuild {node}")
    plan = follower.plan_rebuild(cluster, node)
    if not dry_run:
        confirm(f"{plan[0].upper()}{plan[1:]}. Continue?", assume=yes)
        with guard_hold.hold(cluster.project, "rebuild"):
            found = follower.up(cluster, Steps(), rebuild=True)
        if not found.status.streams(node, from_elsewhere=True):
            raise HaopError(f"{node} was cloned, but does not stream", hint="see why: haop status")
    _print_rebuild(node, plan, None if dry_run else "the clone has replaced the old data, and streams", as_json=as_json)


def _print_rebuild(node: str, plan: str, decision: str | None, *, as_json: bool) -> None:
    from haop.cli.output.console import OUT, print_json

    if as_json:
        done = decision is not None
        print_json({"schema": "haop.rebuild/1", "done": done, "node": node, "plan": plan, "decision": decision})
    else:
        OUT.print(f"plan: {plan}" if decision is None else f"{node}: {decision}", soft_wrap=True)


def _standby(node: str | None, to: str | None) -> str | None:
    if None not in {node, to} and node != to:
        raise Refused(f"two standbys are named: {node} and {to}", hint="name only the one to promote")
    return to if node is None else node


def _confirm_failover(plan: "Promotion", question: str, *, assume: bool) -> None:
    if plan.without:
        lost = " or ".join(plan.without)
        confirm_in_person(f"If {lost} runs, or ever starts with its data, two nodes accept writes. {question}")
    else:
        confirm(question, assume=assume)


def acknowledge(ctx: typer.Context) -> None:
    """Acknowledge a loss of commits or of logical slots.

    haop status reports them as commits-lost and logical-slot-lost until you run this. It changes no data. haop events
    keeps what was lost, and who acknowledged it.

    \b
    Examples:
      haop acknowledge
    """
    from haop.cluster.feature import features
    from haop.project import losses

    project = load_project(ctx)
    lost = [*map(str, losses.acknowledge(project))]
    lost += [each for feature in features() for each in feature.acknowledge(project)]
    for line in [f"acknowledged the loss of {each}" for each in lost] or ["no loss to acknowledge"]:
        typer.echo(line)


def _next_steps(plan: "Promotion") -> list[str]:
    """The result of the salvage, and the command that makes each fenced node a standby."""
    damaged = {each.node for each in plan.salvaged if each.damaged}
    commands = {node: "rebuild" if node in damaged else "rejoin" for node in plan.fence}
    lost = [] if plan.confirmed else [f"lost: {plan.loss}; see haop status"]
    return [*plan.salvage_summaries, *lost] + [
        f"make {node} a standby: haop {command} {node}" for node, command in commands.items()
    ]


def _summary(plan: "Promotion") -> str:
    if plan.reinstated:
        return f"make {plan.node} primary again{'' if plan.confirmed else ', without the writes of later primaries'}"
    if plan.without:
        return f"give up {' and '.join(plan.without)}, then promote {plan.node}"
    standby, sooner = plan.node, plan.ready_sooner
    if sooner:
        standby = f"{sooner}, or {plan.node} if {sooner} lacks WAL after salvage"
    return f"fence {', '.join(plan.fence)}, then promote {standby}" if plan.fence else f"promote {standby}"


def _salvage_document(salvage: "Salvage") -> dict[str, object]:
    return {
        "node": salvage.node,
        "from_lsn": str(salvage.begin),
        "to_lsn": str(salvage.reached),
        "bytes": salvage.bytes,
        "seconds": salvage.seconds,
        "complete": salvage.complete,
        "missing_bytes": salvage.missing_bytes,
        "missing_from_lsn": None if salvage.complete else str(salvage.reached),
        "missing_to_lsn": None if salvage.complete or not salvage.end else str(salvage.end),
        "trouble": salvage.trouble,
    }


def _event_printer() -> "EventCallback":
    """Prints each event on standard error, with the seconds since the start of the command."""
    from rich.text import Text

    from haop.cli.output.console import ERR

    started = time.monotonic()

    def print_event(event: str, node: str) -> None:
        ERR.print(Text.assemble((f"+{time.monotonic() - started:.2f}", "dim"), f" {node} {event}"))

    return print_event
