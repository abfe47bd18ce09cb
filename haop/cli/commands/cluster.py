"""up, restart, down, status: the cluster as a whole."""

from typing import TYPE_CHECKING, Annotated

import typer

from haop.cli import defer_collection, options
from haop.cli.commands import restore_options
from haop.cli.commands.restore_options import LineOption, LsnOption, NameOption, TimeOption
from haop.cli.options import JsonOption, YesOption, confirm, node_argument, open_cluster
from haop.errors import Refused

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from haop.cluster import Cluster
    from haop.operations.status import Assessment

_FROM_BACKUP = "If all nodes have lost their data: begin with the backups; by default their latest state."
_ACCEPT_LOSS = (
    "With --from-backup: restore what comes before damaged or missing WAL. Over several hosts: start although a host "
    "that does not answer may have later data."
)


def register(app: typer.Typer) -> None:
    app.command()(up)
    app.command()(restart)
    app.command()(down)
    app.command()(status)


def up(
    ctx: typer.Context,
    prune: Annotated[
        bool,
        typer.Option(
            "--prune", help="Remove nodes and services that haop.toml no longer lists, with their data. Asks first."
        ),
    ] = False,
    from_backup: Annotated[bool, typer.Option("--from-backup", help=_FROM_BACKUP)] = False,
    to_time: TimeOption = None,
    to_name: NameOption = None,
    to_lsn: LsnOption = None,
    line: LineOption = None,
    accept_loss: Annotated[bool, typer.Option("--accept-loss", help=_ACCEPT_LOSS)] = False,
    _detach: Annotated[
        bool, typer.Option("--detach", "-d", "--wait", help="No effect: haop up always waits, then returns.")
    ] = False,
    yes: YesOption = False,
    as_json: JsonOption = False,
) -> None:
    """Start or update the cluster to match haop.toml and .env.

    A new cluster: initialises the first node, creates roles and the database, clones the standbys. A running cluster:
    changes only what differs: settings, passwords, roles, databases, extensions, slots, nodes. Asks before a restart;
    without a terminal and without --yes it only lists what needs one. An interrupted drill or switchover is repaired
    first. At the end, every standby has replayed a token written on the primary. If haop up is killed, run it again to
    finish.

    On a terminal it offers, once, to start the guard at boot (haop guard install). With --yes it neither asks nor
    installs.

    \b
    Exit codes: 0 healthy, 1 failed partway, 2 refused, 3 degraded, 4 no primary or two primaries.

    \b
    Examples:
      haop up
      haop up --yes           also restart nodes, one after the other, if a setting requires it
      haop up --prune         after removing a node or a host from haop.toml
      haop up --from-backup   after the loss of all nodes
      haop up --from-backup --to-time "2026-01-31 12:00"
    """
    from haop.cli.commands.guard import offer_install
    from haop.cli.commands.setup import warn_about_git_clean
    from haop.cli.output.console import ERR, Steps, warn
    from haop.operations import placement, render
    from haop.operations.up import follow_changes
    from haop.operations.up import up as operation

    request = restore_options.request(to_time, to_name, to_lsn, line, accept_loss=accept_loss, yes=yes)
    hint = "after the loss of all nodes: haop up --from-backup; for a cluster that has data: haop restore"
    if not from_backup and (to_time or to_name or to_lsn or line):
        raise Refused("a target and --line are options of --from-backup", hint=hint)
    cluster = open_cluster(ctx, changing="up")
    if accept_loss and not (from_backup or cluster.project.spec.hosts):
        raise Refused("on one machine --accept-loss is an option of --from-backup", hint=hint)
    if cluster.project.repository and not any(event.action == "up" for event in cluster.project.events()):
        warn_about_git_clean(cluster.project)
    options.warn_of_variables(cluster.project)
    if not yes:
        options.confirm_repair(cluster)
    if remark := cluster.runtime.remark:
        ERR.print(remark, style="dim", soft_wrap=True)
    for change in render.changed_programs(cluster.project):
        ERR.print(change, style="yellow", soft_wrap=True)
    if cluster.project.spec.follows:
        from haop.follow import follower

        if from_backup or prune:
            raise Refused("a follower takes neither --from-backup nor --prune", hint="haop up")
        show(cluster, follower.up(cluster, Steps()), as_json=as_json)
        return
    origin = None
    if from_backup:
        from haop.backup.from_backup import begin

        cluster = placement.for_up(follow_changes(cluster, Steps()), Steps())
        recovery, origin = begin(cluster, request, Steps())
        restore_options.print_result(recovery, as_json=as_json)
    assessment = operation(cluster, Steps(), consent(yes=yes), prune=prune, accept_loss=accept_loss)
    if origin and (problem := origin.fetch_rest()):
        warn(problem, "they are still there: haop backup list --offsite")
    try:
        show_started(cluster, assessment, as_json=as_json)
    finally:  # also if the cluster is degraded
        if assessment.status.primary and not (yes or as_json):
            offer_install(ctx)


def restart(
    ctx: typer.Context,
    node: Annotated[str | None, node_argument("Node to restart; default: all.", optional=True)] = None,
    rolling: Annotated[
        bool,
        typer.Option("--rolling", help="Restart the standbys, switch over, restart the old primary."),
    ] = False,
    yes: YesOption = False,
    as_json: JsonOption = False,
) -> None:
    """Restart one node or all nodes.

    Nodes start with the current settings of haop.toml. Without --rolling, clients cannot use the primary while it
    restarts; haop asks first. With --rolling, writes fail only during the switchover, and another node is primary
    afterwards. A setting that must be lowered on the primary first also restarts the primary in place.

    \b
    Exit codes: 0 restarted, 1 a node did not start again, 2 refused, 4 the cluster is not healthy enough.

    \b
    Examples:
      haop restart db2
      haop restart --rolling --yes
    """
    from haop.cli.output.console import Steps, warn
    from haop.operations import restart as operation
    from haop.operations import switchover
    from haop.operations.status import observe

    cluster = open_cluster(ctx, changing="restart")
    if node and rolling:
        raise Refused("--rolling restarts all nodes, not a single one", hint="omit --rolling or the node")
    if rolling:
        for finding in switchover.warnings_of_restart(cluster):
            warn(finding.message, finding.hint)
        confirm("Restart the standbys, switch over, restart the old primary?", assume=yes)
        operation.rolling(cluster, Steps(), operation.prepare(cluster, Steps()))
    elif node:
        if operation.is_primary(cluster, node):
            confirm(f"Restart the primary {node}? Clients are disconnected until it is back.", assume=yes)
        operation.prepare(cluster, Steps())
        operation.restart_node(cluster, node, Steps())
    else:
        confirm("Restart all nodes? Clients are disconnected until they are back.", assume=yes)
        operation.prepare(cluster, Steps())
        operation.restart_all(cluster, Steps())
    show(cluster, observe(cluster), as_json=as_json)


def down(
    ctx: typer.Context,
    volumes: Annotated[bool, typer.Option("--volumes", "-v", help="Also delete all data. Asks first.")] = False,
    yes: YesOption = False,
) -> None:
    """Stop the cluster cleanly.

    The primary stops first, so that the standbys receive its last WAL.

    \b
    Examples:
      haop down
      haop down --volumes --yes
    """
    from haop.cli.output.console import ERR, OUT, Steps
    from haop.operations import salvage
    from haop.operations.down import down as operation

    cluster = open_cluster(ctx, changing="down")
    kept = ", ".join(cluster.project.spec.adopted.values())
    if volumes:
        if cluster.project.is_applied:  # this folder may be a copy, which is about to become another cluster
            raise Refused("data are deleted only with a valid haop.toml and .env", hint="correct them, or: haop join")
        exception = f", except the adopted volume {kept}" if kept else ""
        if backups := [str(each.wal.parent) for each in cluster.project.spec.sidecars.values() if each.wal]:
            exception += f"{' and' if exception else ', except'} the backups in {backups[0]}"
        confirm(f"Delete all data of cluster '{cluster.project.spec.name}'{exception}?", assume=yes)
    stopped = operation(
        cluster, Steps(), volumes=volumes, report=lambda path: ERR.print(f"deleting {path}", style="dim")
    )
    deleted = f"deleted all data of {cluster.project.spec.name}" if volumes else "nothing was running"
    OUT.print(f"stopped {', '.join(stopped)}" if stopped else deleted)
    if volumes and kept:
        OUT.print(f"kept the adopted volume {kept}: haop did not create it", soft_wrap=True)
    if volumes and salvage.list_folders(cluster.project):
        OUT.print("kept the discarded WAL, which has rows of these data: haop salvage list", soft_wrap=True)


def status(
    ctx: typer.Context,
    as_json: JsonOption = False,
    watch: Annotated[
        bool,
        typer.Option("--watch", "-w", help="Keep it on the screen, with the last minute of writes and lag; q quits."),
    ] = False,
    strict: Annotated[
        bool, typer.Option("--strict", help="Exit code 3 also for notes with something to do, as an overdue drill.")
    ] = False,
    _all: Annotated[bool, typer.Option("--all", "-a", help="No effect: stopped nodes are always shown.")] = False,
) -> None:
    """Show the cluster, its nodes and their problems. Also: haop ps.

    \b
    Columns:
      Endpoint  address for clients
      Role      primary or standby, as reported by the server
      State     running, streaming, not streaming, paused, stopped, fenced, fence broken, unreachable, absent
      TL, LSN   timeline; WAL position written (primary) or replayed (standby)
      Lag       WAL not yet replayed, in bytes, and seconds behind; 0 s if all received WAL is replayed
      Sync      async, or quorum: the primary waits for it with durability sync
      Slot      the node's replication slot on the primary, and the WAL that it retains

    \b
    Exit codes: 0 healthy, 3 degraded, 4 no primary or two primaries.

    \b
    Examples:
      haop status --watch
      haop status --json | jq .primary
    """
    if not watch:
        defer_collection()
    from haop.operations.status import observe

    if watch and as_json:
        raise Refused("--watch and --json cannot be combined", hint="omit one of them")
    cluster = open_cluster(ctx)
    if watch:
        from haop.cli.output.watch import watch as keep_watching

        keep_watching(cluster)
        return
    show(cluster, observe(cluster), as_json=as_json, strict=strict)


def show(
    cluster: "Cluster",
    assessment: "Assessment",
    *,
    as_json: bool,
    strict: bool = False,
    tolerated: "Sequence[str]" = (),
) -> None:
    """Print an assessment; exit with the code of its health, without the findings whose codes are `tolerated`."""
    from haop.cli.output import console
    from haop.cli.output import status as tables
    from haop.model.finding import Severity
    from haop.model.health import Health

    spec = cluster.project.spec
    if as_json:
        console.print_json(tables.status_document(spec, assessment))
    else:
        console.OUT.print(tables.status(spec, assessment))
    to_do = strict and any(finding.hint for finding in assessment.findings)
    problems = {finding.code for finding in assessment.findings if finding.severity is not Severity.INFO}
    code = {Health.HEALTHY: 3 if to_do else 0, Health.DEGRADED: 0 if tolerated and problems <= {*tolerated} else 3}.get(
        assessment.health, 4
    )
    if code:
        raise typer.Exit(code)


def show_started(
    cluster: "Cluster", assessment: "Assessment", *, as_json: bool, tolerated: "Sequence[str]" = ()
) -> None:
    """Print the status of a cluster that was started, and how an application connects."""
    from haop.cli.output.console import OUT
    from haop.connect import dsn

    show(cluster, assessment, as_json=as_json, tolerated=tolerated)
    if not as_json:
        is_held = cluster.project.spec.owner in cluster.accounts.held_passwords
        where = "that of your application" if is_held else "DATABASE_PASSWORD in .env"
        OUT.print(f"connect (the password is {where}):", style="dim")
        for target in dsn.offered(cluster):
            OUT.print(f"  {dsn.libpq(target)}", soft_wrap=True)


def consent(*, yes: bool) -> "Callable[[Sequence[str]], bool]":
    """A callback that prints the planned restarts or removals, and asks for consent if there is a terminal."""
    import sys

    from haop.cli.output.console import ERR
    from haop.model.text import one_line

    def ask(plan: "Sequence[str]") -> bool:
        asks = not yes and sys.stdin.isatty()
        for line in plan:
            if asks:  # with -q too: the question makes no sense without the plan
                typer.echo(f"  {one_line(line)}", err=True)
            else:
                ERR.print(f"  {line}", soft_wrap=True)
        return yes or (asks and typer.confirm("Do it now?", err=True))

    return ask
