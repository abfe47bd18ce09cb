"""move, export: take the cluster to several hosts and back, or describe it for another tool."""

import sys
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from haop.cli.commands.setup import ALLOW_REMARK, HostOption
from haop.cli.help import HabitGroup
from haop.cli.options import YesOption, confirm, confirm_in_person, folder, open_cluster

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from haop.cluster import Cluster
    from haop.move.successor import Successor

export_app = typer.Typer(
    no_args_is_help=True,
    rich_markup_mode=None,
    help="Describe this cluster for another tool.",
    epilog="\b\nExamples:\n  haop export cnpg > shop.yaml\n",
)


def register(app: typer.Typer) -> None:
    app.command()(move)
    app.add_typer(export_app, name="export", cls=HabitGroup)


def move(
    ctx: typer.Context,
    to: Annotated[
        Path | None, typer.Argument(metavar="[DIR]", help="Folder of the new cluster; made if missing.")
    ] = None,
    nodes: Annotated[int | None, typer.Option(min=2, max=9, help="Number of nodes; default: 3.")] = None,
    host: HostOption = None,
    back: Annotated[bool, typer.Option("--back", help="Move back to this cluster, which is stopped.")] = False,
    accept_loss: Annotated[
        bool, typer.Option("--accept-loss", help="With --back: without what the other cluster has written.")
    ] = False,
    yes: YesOption = False,
) -> None:
    """Move this cluster to several hosts, without losing a write; or back.

    The new cluster begins as a copy. Then writes stop for some seconds: the old primary shuts down, and the new
    cluster is promoted with all of its data. The old one is kept. An adopted application keeps its service and its
    settings; other applications need the new addresses.

    The new project gets this one's configuration, with backups and alerts. Each difference is printed
    before writes stop.

    \b
    Exit codes: 0 done, 1 failed (the message says what is running), 2 refused, 4 no primary.

    \b
    Examples:
      haop move ../shop-hosts --host h1=ssh://ops@h1,10.0.0.1 --host h2=ssh://ops@h2,10.0.0.2 \\
          --host h3=ssh://ops@h3,10.0.0.3
      haop move on-hosts --host ...   in the folder of an adopted application
      haop move --back
    """
    from haop.cluster import Cluster
    from haop.errors import Refused

    if accept_loss and not back:
        raise Refused("--accept-loss is an option of --back", hint="haop move --back --accept-loss")
    if back and (to or nodes or host):
        raise Refused("--back takes no folder, nodes or hosts: it returns to this cluster", hint="haop move --back")
    _choose_source(ctx, to, back=back)
    cluster = open_cluster(ctx, changing="move")
    if not (back or to):
        hint = "name a folder for the new cluster: haop move ../shop-hosts --host h1=ssh://ops@h1,10.0.0.1"
        raise Refused("no target folder was given", hint=hint)
    if accept_loss:
        _abandon_successor(cluster, assume=yes)
        return
    ask = partial(
        _confirm, f"Stop writes, and move {f'back to {cluster.project.root}' if back else f'to {to}'}?", assume=yes
    )
    if not sys.stdin.isatty():
        ask()  # before anything is copied
    if back:
        _move(_counterpart(cluster), cluster, cluster, ask, {})
    else:
        successor = _open_successor(cluster, to or Path(), nodes, host or ())
        _move(cluster, Cluster.of(successor.project), cluster, ask, successor.reasons)


@export_app.callback()
def root() -> None:
    """Describe this cluster for another tool."""


@export_app.command()
def cnpg(
    ctx: typer.Context,
    physical: Annotated[
        bool, typer.Option("--physical", help="Copy the data directory instead of an import with pg_dump.")
    ] = False,
) -> None:
    """Print a manifest for CloudNativePG on Kubernetes, whose new cluster copies this one.

    Its comments say what to do before. It has no passwords. haop does not talk to Kubernetes.

    \b
    Examples:
      haop export cnpg > shop.yaml
    """
    from haop.operations import export

    typer.echo(export.cnpg(open_cluster(ctx), physical=physical), nl=False)


def _choose_source(ctx: typer.Context, to: Path | None, *, back: bool) -> None:
    """An application's folder stands for the new cluster once its service leads there; the move is the old one's."""
    from haop import project
    from haop.project import moved

    start = folder(ctx).resolve()
    current = project.find(start)
    if start.is_relative_to(current) or not (back or (to and to.resolve() == current)):
        return
    if not (new := project.load(current)).spec.hosts:
        return
    arrival = moved.arrival(new)
    for other in (root for root in project.adopted_projects(start) if root != current):
        departure = moved.departure(project.load(other))
        if (departure and departure.to == str(current)) or (arrival and arrival.origin == str(other)):
            ctx.find_root().obj = other


def _move(
    old: "Cluster", new: "Cluster", locked: "Cluster", ask: "Callable[[], None]", reasons: "Mapping[str, str]"
) -> None:
    """Run the move; the command already holds the lock of the cluster `locked`."""
    from haop.cli.commands.cluster import show_started
    from haop.cli.output.console import ERR, Steps, warn
    from haop.move import hand_over as operation
    from haop.move import services
    from haop.project import locks

    _print_differences(old, new, reasons)
    for slot in operation.uncopied_slots(old):
        ERR.print(f"the replication slot {slot} is not copied: create it again afterwards", style="yellow")
    if (hosts := new.project.spec.hosts) and hosts.allow == () and not new.project.spec.adopted_service:
        ERR.print(f"in {new.project.root} {ALLOW_REMARK}", style="yellow", soft_wrap=True)
    elif hosts and hosts.allow and not new.project.spec.adopted_service:
        admits = f"{new.project.root} admits clients only from its hosts and {', '.join(hosts.allow)}"
        ERR.print(f"{admits}; for others, add to allow under [patroni] there", style="yellow", soft_wrap=True)
    other, tolerated = (new, services.NEW_REPOSITORY_FINDINGS) if locked is old else (old, ())
    try:
        with locks.held(other.project, "move"), other.engine.cluster_lock("move"):
            assessment = operation.move(old, new, Steps(), ask)
            for name in services.dropped(old.project.spec, new.project.spec):
                warn(f"{new.project.root} has no {name}", f"add the table that {old.project.root} has, then: haop up")
            show_started(new, assessment, as_json=False, tolerated=tolerated)
    except KeyboardInterrupt:
        ERR.print(f"\n{operation.interruption_message(old, new)}", style="yellow", soft_wrap=True)
        raise


def _print_differences(old: "Cluster", new: "Cluster", reasons: "Mapping[str, str]") -> None:
    from haop.model.text import one_line
    from haop.move import services
    from haop.project import differences

    # With -q too: the question makes no sense without them.
    typer.echo(f"{new.project.root} differs from {old.project.root}:", err=True)
    for line in (*differences.between(old.project, new.project, reasons), *services.remarks(old, new)):
        typer.echo(f"  {one_line(line)}", err=True)


def _open_successor(cluster: "Cluster", to: Path, nodes: int | None, hosts: "Sequence[str]") -> "Successor":
    """The new project, with its hosts prepared; it is created if it is missing."""
    from haop.cli.output.console import Steps
    from haop.errors import Refused
    from haop.move import successor
    from haop.operations.init import InitOptions

    new = successor.create(cluster, to.resolve(), InitOptions(nodes=nodes or 3, hosts=tuple(hosts)))
    if nodes and nodes != (count := len(new.project.spec.nodes)):
        raise Refused(f"{new.project.root} has {count} nodes, not {nodes}", hint="omit --nodes, or edit its haop.toml")
    return successor.prepare(cluster, new, Steps())


def _abandon_successor(cluster: "Cluster", *, assume: bool) -> None:
    """Start this cluster again, without the writes of its successor."""
    from haop.cli.commands.cluster import show_started
    from haop.cli.output.console import Steps
    from haop.move import hand_over as operation
    from haop.project import locks, moved

    departure = moved.departure(cluster.project)
    other_cluster = _counterpart(cluster) if departure is None or Path(departure.to).exists() else None
    question = "Start this cluster again, without what was written since it moved?"
    with ExitStack() as stack:
        if other_cluster:
            stack.enter_context(locks.held(other_cluster.project, "move"))
            stack.enter_context(other_cluster.engine.cluster_lock("move"))
            _print_differences(other_cluster, cluster, {})
        problem = (
            operation.unfenceable_reason(other_cluster)
            if other_cluster
            else f"{departure.to if departure else 'its folder'} is gone"
        )
        if problem:
            confirm_in_person(
                f"{problem}. If the other cluster runs, or ever starts again, two accept writes. {question}"
            )
        else:
            confirm(question, assume=assume)
        show_started(
            cluster, operation.reinstate(cluster, other_cluster, Steps(), assume_fenced=bool(problem)), as_json=False
        )


def _confirm(question: str, *, assume: bool) -> None:
    from haop.errors import Refused

    try:
        confirm(question, assume=assume)
    except Refused as error:
        hint = "nothing has changed for clients; to move: repeat it, or --yes; to give up, in the new folder: haop down"
        raise Refused(error.message, hint=hint) from error


def _counterpart(cluster: "Cluster") -> "Cluster":
    """The successor of this cluster, or the source cluster that this one is a copy of."""
    from haop import project
    from haop.cluster import Cluster
    from haop.errors import Refused
    from haop.project import moved

    departure, arrival = moved.departure(cluster.project), moved.arrival(cluster.project)
    if not (departure or arrival):
        hint = "run it in the folder of the cluster to return to" if cluster.project.spec.hosts else "haop up"
        raise Refused("this cluster has not moved", hint=hint)
    return Cluster.of(project.load(Path(departure.to if departure else arrival.origin if arrival else "")))
