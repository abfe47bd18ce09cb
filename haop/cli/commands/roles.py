"""switchover, failover, rejoin, rebuild: change the roles of nodes by hand."""

from typing import Annotated

import typer

from haop.cli import defer_collection
from haop.cli.dialogue import Terminal
from haop.cli.help import Task, listed
from haop.cli.opening import load_project, open_cluster, open_file_stack
from haop.cli.options import DryRunOption, JsonOption, ToOption, YesOption, node_argument
from haop.cli.output import Result, show
from haop.cli.policy import Policy, When
from haop.errors import Refused

_StandbyArgument = Annotated[str | None, node_argument("The same as --to.", optional=True)]


def register(app: typer.Typer) -> None:
    app.command()(switchover)
    app.command()(failover)
    app.command()(rejoin)
    app.command()(rebuild)
    app.command()(acknowledge)


@Policy(also_on=(), lock="needs etcd", destroys=False, in_copied_folder=When(unless=("dry_run",)), traits=())
@listed(Task.MAINTAIN, 3)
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

    While clients still work, the standby loads the primary's cached pages, with pg_buffercache and pg_prewarm. haop
    skips that with --force, and below 64 MB of data or shared buffers.

    \b
    Exit codes: 0 done; 1 failed (the old primary is primary again); 2 refused, or blocked by a transaction or a
    standby that does not catch up; 4 the cluster is not healthy enough.

    \b
    Examples:
      haop switchover --dry-run
      haop switchover db2 --yes
    """
    defer_collection()
    from haop.cli.output import roles as results
    from haop.core.operations import switchover as operation

    to, terminal = _standby(node, to), Terminal(yes)
    cluster = open_cluster(ctx, changing=None if dry_run else "switchover")
    ctx.with_resource(cluster.accounts.sessions.reusing())
    plan = operation.plan(cluster, to)
    warnings = operation.warnings(cluster, plan)
    waiting: tuple[str, ...] = ()
    if not dry_run:
        for finding in warnings:
            terminal.warn(finding.message, finding.hint)
        terminal.confirm(f"{_sentence(results.switchover_summary(plan))}?")
        if not yes:
            cluster.accounts.sessions.close_idle()
        waiting = operation.execute(cluster, plan, terminal, lambda *_: None, force=force)
    show(results.switchover(plan, warnings, waiting, done=not dry_run), as_json)


@Policy(also_on=(), lock="etcd may be down", destroys=False, in_copied_folder=When(unless=("dry_run",)), traits=())
@listed(Task.FAILURE, 1)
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
    shows what each node has. After a promotion that may have lost writes, haop status reports commits-lost, and
    the sequences skip ahead before clients can log in, unless haop.toml has skip_ids = false under [guard].

    \b
    Exit codes: 0 promoted; 1 fenced, but no standby promoted, or promoted, but ids not skipped; 2 refused: a primary
    answers, or writes may be lost; 3 promoted, but acknowledged writes may be lost; 4 no standby answers.

    \b
    Examples:
      haop failover --dry-run
      haop failover db2 --yes
    """
    from haop.cli.output import roles as results
    from haop.core.operations import failover as operation

    to, terminal = _standby(node, to), Terminal(yes)
    cluster = open_cluster(ctx, changing=None if dry_run else "failover")
    ctx.with_resource(cluster.accounts.sessions.reusing())
    plan = operation.plan(cluster, to, accept_loss=accept_loss)
    for name, has in plan.candidates.items():
        terminal.remark(f"{name}: {has}")
    if plan.risk:
        terminal.warn(plan.risk)
    if not dry_run:
        question = f"{_sentence(results.failover_summary(plan))}?"
        if lost := " or ".join(plan.without):
            terminal.confirm_in_person(
                f"If {lost} runs, or ever starts with its data, two nodes accept writes. {question}"
            )
        else:
            terminal.confirm(question)
        if not yes:
            cluster.accounts.sessions.close_idle()
        plan = operation.execute(cluster, to, results.event_printer(), accept_loss=accept_loss, without=plan.without)
    show(results.failover(plan, done=not dry_run), as_json)
    if plan.skip_failure:
        raise plan.skip_failure


@Policy(also_on=(), lock="needs etcd", destroys=When(unless=("dry_run",)), in_copied_folder="runs", traits=())
@listed(Task.FAILURE, 2)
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
    from haop.cli.output import roles as results
    from haop.core.operations import rejoin as operation

    cluster, terminal = open_cluster(ctx, changing=None if dry_run else f"rejoin {node}"), Terminal(yes)
    plan, decision = operation.plan_rejoin(cluster, node), None
    if not dry_run:
        if plan.rewinds:
            terminal.confirm(f"{plan}. Continue?")
        with terminal.step(f"rejoin {node}"):
            decision = operation.rejoin(cluster, node, results.event_printer())
    show(results.standby("haop.rejoin/1", node, str(plan), decision, done=not dry_run), as_json)


@Policy(
    also_on=("follower",), lock="needs etcd", destroys=When(unless=("dry_run",)), in_copied_folder="runs", traits=()
)
@listed(Task.FAILURE, 3)
def rebuild(
    ctx: typer.Context,
    node: Annotated[str, node_argument("A standby or a former primary, not the current primary.")],
    from_backup: Annotated[
        bool, typer.Option("--from-backup", help="Copy the newest backup; the primary sends only what is newer.")
    ] = False,
    accept_loss: Annotated[
        bool, typer.Option("--accept-loss", help="Do not read the tables first; the only good copy of one may be lost.")
    ] = False,
    dry_run: DryRunOption = False,
    yes: YesOption = False,
    as_json: JsonOption = False,
) -> None:
    """Replace a node's data with a fresh clone of the primary. Asks first.

    For a standby that needs WAL which the primary has removed, or whose data are unusable after an interrupted rewind
    or a disk error. The old data are deleted only after the clone is complete, so the disk needs space for both. If the
    clone fails, the node keeps its old data. WAL that only this node has is kept in .haop/salvage/.

    If the node has data, haop first reads all tables of the primary, and compares them with the node if it streams.
    It refuses to delete what may be the only good copy of a table. A follower checks its source, and also
    refuses if a table there cannot be checked.

    \b
    Exit codes: 0 the node is streaming; 1 failed; 2 refused: the node is the primary, may have the only good copy,
    or you did not confirm; 4 no primary.

    \b
    Examples:
      haop rebuild db2 --dry-run
      haop rebuild db2 --yes
      haop rebuild db2 --from-backup   if a copy of the primary would cost too much
    """
    from haop.cli.output import roles as results
    from haop.diagnostics.check import damage, source_damage
    from haop.restore import standby
    from haop.steps.follow import request as follower

    cluster = open_cluster(ctx, changing=None if dry_run else f"rebuild {node}")
    follows = cluster.project.spec.follows
    plan_rebuild = follower.plan_rebuild if follows else standby.plan_rebuild
    plan, decision, terminal = plan_rebuild(cluster, node, with_backup=from_backup), None, Terminal(yes)
    if reads := not accept_loss and damage.has_data(cluster, node):
        plan += "; first read all tables of the primary to find damage (--accept-loss skips that)"
        if not cluster.engine.observe().streams(node, from_elsewhere=bool(follows)):
            plan += f"; {node} does not stream, so rows that only it has, as after a page of zeros, are not noticed"
    if not dry_run:
        terminal.confirm(f"{_sentence(plan)}. Continue?")
        if follows:
            check = source_damage.check_for(f"haop rebuild {node}", terminal, accept_loss=accept_loss)
            decision = follower.rebuild(cluster, node, terminal, check)
        else:
            if reads:
                damage.require_other_copy(cluster, node, terminal)
            decision = standby.rebuild(cluster, node, terminal, with_backup=from_backup)
    show(results.standby("haop.rebuild/1", node, plan, decision, done=not dry_run), as_json)


def _standby(node: str | None, to: str | None) -> str | None:
    if None not in {node, to} and node != to:
        raise Refused(f"two standbys are named: {node} and {to}", hint="name only the one to promote")
    return to if node is None else node


@Policy(also_on=("protected container",), lock=None, destroys=False, in_copied_folder="refused", traits=())
@listed(Task.FAILURE, 6)
def acknowledge(ctx: typer.Context) -> None:
    """Acknowledge a loss of commits, logical slots or files.

    haop status reports them as commits-lost, commits-discarded, logical-slot-lost, files-deletion-held and
    application-stale, and an emptied mount as file-backup-failed, until you run this. If commits or slots were lost,
    the others need a second run. A follower then deletes the files that its source has deleted, and an emptied mount's
    last full snapshot may expire; no other data change. haop events keeps what was lost, and who acknowledged it.

    \b
    Examples:
      haop acknowledge
    """
    from haop.core.cluster.feature import features
    from haop.core.project import losses, migration

    if stack := open_file_stack(ctx):
        from haop.cli.machine import stack as commands

        commands.acknowledge(stack)
        return
    project = load_project(ctx)
    migration.migrate_if_needed(project)
    lost = [*map(str, losses.acknowledge(project))]
    lost += [each for feature in features(project.spec.deployment) for each in feature.acknowledge(project)]
    lost = lost or [
        each for feature in features(project.spec.deployment) for each in feature.acknowledge_alone(project)
    ]
    show(Result([f"acknowledged the loss of {each}" for each in lost] or ["no loss to acknowledge"]))


def _sentence(text: str) -> str:
    return text[0].upper() + text[1:]
