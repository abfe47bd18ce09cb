"""up, restart, down: the cluster as a whole."""

from functools import partial
from typing import TYPE_CHECKING, Annotated

import typer

from haop.cli import defer_collection, habits
from haop.cli.dialogue import Terminal, warn_of_variables
from haop.cli.help import Task, listed
from haop.cli.opening import Reads, open_cluster, open_file_stack
from haop.cli.options import JsonOption, YesOption, node_argument
from haop.cli.output import show
from haop.cli.policy import Policy, When
from haop.errors import Refused
from haop.model.hint import Hint, only_up

if TYPE_CHECKING:
    from haop.core.cluster import Cluster
    from haop.core.operations.status import Assessment

_CARRY_EDITS = (
    "Write into haop.toml what was changed by ALTER SYSTEM, or in the Compose service of an adopted database. "
    "A terminal asks; --yes alone carries the settings that need no restart."
)
_ACCEPT_LOSS = "Over several hosts, or with --all after a move: start although another one may have later data."


def register(app: typer.Typer) -> None:
    app.command()(up)
    app.command()(restart)
    app.command()(down)


@Policy(
    also_on=("follower", "protected container"),
    lock="etcd may be down",
    destroys=False,
    in_copied_folder="refused",
    traits=("creates state directory", "ends with status"),
)
@listed(Task.START, 2)
@habits.hints(
    {
        "": f"haop up starts the whole cluster, and changes only what differs; {habits.ONE_NODE}",
        "--build --no-build --pull --quiet-pull": f"omit it: {habits.IMAGES}",
        "--force-recreate": "haop up recreates what has changed; to restart all nodes: haop restart --rolling",
        "--no-recreate --no-deps": "omit it: haop up changes only what differs, and asks before a restart",
        "-V --renew-anon-volumes": "to replace the data of a standby: haop rebuild NODE",
        "--from-backup": Hint("to restore the data from backups: haop restore cluster", "restore"),
        "--remove-orphans": habits.PRUNE,
        "--scale": "add or remove a [[nodes]] table in haop.toml, then: haop up --prune",
        "--no-start --dry-run": "to see what would change in stack/: haop render --check",
        "--attach --abort-on-container-exit -w --watch": "haop up, then: haop logs -f",
        "-t --timeout --wait-timeout": habits.TIMEOUT,
    }
)
def up(
    ctx: typer.Context,
    prune: Annotated[
        bool,
        typer.Option(
            "--prune", help="Remove nodes and services that haop.toml no longer lists, with their data. Asks first."
        ),
    ] = False,
    accept_loss: Annotated[bool, typer.Option("--accept-loss", help=_ACCEPT_LOSS)] = False,
    carry_edits: Annotated[bool, typer.Option("--carry-edits", help=_CARRY_EDITS)] = False,
    all_stacks: Annotated[
        bool, typer.Option("--all", help="Each stack of haop protect --all, and their guard.")
    ] = False,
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

    If the guard is a process, it lets systemd or cron start the guard at boot; haop guard uninstall declines that.

    \b
    Exit codes: 0 healthy, 1 failed partway, 2 refused, 3 degraded, 4 no primary or two primaries.

    \b
    Examples:
      haop up
      haop up --yes           also restart nodes, one after the other, if a setting requires it
      haop up --carry-edits --yes
                              also apply ALTER SYSTEM, and the edits of an adopted service, on all nodes
      haop up --prune         after removing a node or a host from haop.toml
      haop up --all           after an update of haop, for a whole machine
    """
    defer_collection()
    stack = None if all_stacks else open_file_stack(ctx)
    if all_stacks or stack:
        from haop.cli.commands import protect_machine as machine

        if prune or carry_edits or (accept_loss and stack):
            raise Refused("that option is for the nodes of one cluster", hint="give it in that cluster's folder")
        machine.up(stack, Terminal(yes), accepts_loss=accept_loss, as_json=as_json)
        return
    from haop.cli.output import cluster as results
    from haop.cli.output import status
    from haop.core.operations import heal

    terminal = Terminal(yes)
    cluster = open_cluster(ctx, changing="up", reads=Reads.FOLDER)
    if accept_loss and not cluster.project.spec.hosts:
        hint = Hint("to restore the data from backups: haop restore cluster", "restore")
        raise Refused("on one machine --accept-loss is an option of a restore", hint=hint)
    show(results.before_first_up(cluster.project))
    warn_of_variables(cluster.project)
    heal.confirm_repair(cluster, terminal)
    show(results.before_up(cluster))
    if cluster.project.spec.follows:
        from haop.steps.drift import rollback
        from haop.steps.follow import follower

        if prune:
            raise Refused("a follower takes no --prune", hint=only_up())
        if carry_edits:
            terminal.warn("a follower carries no edits: it gets its configuration from the other machine")
        start = partial(follower.up, progress=terminal)
        show(status.result(cluster.project.spec, rollback.guarded(cluster, terminal, start, recover=start)), as_json)
        return
    start_cluster = partial(_start, terminal=terminal, prune=prune, accept_loss=accept_loss, carry_edits=carry_edits)
    if "backup" in cluster.project.spec.sidecars:
        from haop.cli.commands import new_defaults
        from haop.cli.commands.files_option import FilesSetup

        files = FilesSetup(may_ask=not (yes or as_json), as_json=as_json)
        is_new = new_defaults.needs_first_backup(cluster.project)
        cluster, assessment = start_cluster(new_defaults.choose(cluster, files))
        if is_new:
            assessment = new_defaults.with_first_backup(cluster, assessment)
        assessment = new_defaults.with_first_snapshot(cluster, files, assessment)
    else:
        cluster, assessment = start_cluster(cluster)
    show(results.started(cluster, assessment), as_json)


def _start(
    cluster: Cluster, terminal: Terminal, *, prune: bool, accept_loss: bool, carry_edits: bool
) -> tuple[Cluster, Assessment]:
    """Start a cluster that has its data, with the edits that the operator agrees to."""
    from haop.core.operations import images
    from haop.core.operations.up import up as operation
    from haop.steps.adoption.lone_volume import MayLackCommits
    from haop.steps.drift import carry, rollback

    images.before_plan(cluster, terminal)
    up = partial(operation, progress=terminal, consent=terminal.consent, prune=prune, accept_loss=accept_loss)
    start = partial(rollback.guarded, operator=terminal, start=up)
    try:
        return carry.up_with_edits(cluster, terminal, start, is_agreed=carry_edits)
    except MayLackCommits as doubt:
        from haop.steps.adoption.request import use_lone_volume

        return cluster, use_lone_volume(cluster, doubt, terminal)


@Policy(also_on=(), lock="needs etcd", destroys=False, in_copied_folder="refused", traits=())
@listed(Task.MAINTAIN, 2)
@habits.hints(
    {
        "": "name one node, or none for all: haop restart --rolling",
        "--no-deps": "omit it: haop restart NODE restarts only that node",
        "-t --timeout": habits.TIMEOUT,
    }
)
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
    from haop.cli.output.status import result
    from haop.core.operations import images
    from haop.core.operations.restart_request import run
    from haop.steps.drift import rollback

    cluster = open_cluster(ctx, changing="restart", reads=Reads.FOLDER)
    if rolling and not node:  # a restart in place keeps the containers
        images.before_plan(cluster, Terminal())
    terminal = Terminal(yes)
    start = partial(run, node=node, operator=terminal, rolling=rolling)
    show(result(cluster.project.spec, rollback.guarded(cluster, terminal, start, reaches_all=not node)), as_json)


@Policy(
    also_on=("follower", "protected container"),
    lock="etcd may be full",
    destroys=When(given=("volumes",)),
    in_copied_folder="refused",
    traits=("ignores unfinished work", "stops cluster"),
)
@listed(Task.MAINTAIN, 1)
@habits.hints(
    {
        "": f"haop down stops the whole cluster; {habits.ONE_NODE}; {habits.DRILL}",
        "--remove-orphans": habits.PRUNE,
        "--rmi": "haop down keeps the images; to remove one: docker image rm",
        "-t --timeout": habits.TIMEOUT,
    }
)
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
    from haop.addons.unreplicated import unlogged
    from haop.cli.output.cluster import stopped
    from haop.core.operations import down as operation

    cluster, terminal = open_cluster(ctx, changing="down"), Terminal(yes)
    if volumes:
        from haop.steps.move.services import remaining_services

        if names := remaining_services(cluster.project):
            message = f"this also deletes the services that have not moved, with their data: {', '.join(names)}"
            terminal.warn(message, "if your application uses them, first move them into a Compose file of your own")
        terminal.confirm(operation.deletion_question(cluster.project))
    elif cluster.project.spec.hosts:  # Patroni starts each server in recovery
        for finding in unlogged.warnings(cluster, "after the next start"):
            terminal.warn(finding.message)
    services = operation.down(
        cluster, terminal, volumes=volumes, report=lambda path: terminal.remark(f"deleting {path}", "dim")
    )
    show(stopped(cluster.project, services, volumes=volumes))
