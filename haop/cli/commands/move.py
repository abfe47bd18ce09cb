"""move, export: take the cluster to several hosts and back, or describe it for another tool."""

from pathlib import Path
from typing import Annotated

import typer

from haop.cli.commands.setup import DurabilityOption, HostOption
from haop.cli.dialogue import Terminal
from haop.cli.help import HabitGroup, Task, listed
from haop.cli.opening import Reads, open_cluster
from haop.cli.options import DryRunOption, JsonOption, YesOption, folder
from haop.cli.output import Result, show, verbatim
from haop.cli.policy import Policy
from haop.errors import Refused

export_app = typer.Typer(
    no_args_is_help=True,
    rich_markup_mode=None,
    help="Describe this cluster for another tool.",
    epilog="\b\nExamples:\n  haop export cnpg > shop.yaml\n",
)


def register(app: typer.Typer) -> None:
    app.command()(move)
    app.add_typer(export_app, name="export", cls=HabitGroup)


@Policy(
    also_on=(),
    lock="etcd may be down",
    destroys=True,  # also with --dry-run: the plan would name the copy, from which no move is possible
    in_copied_folder="runs",
    traits=(),
)
@listed(Task.STEPS, 4)
def move(
    ctx: typer.Context,
    to: Annotated[
        Path | None, typer.Argument(metavar="[DIR]", help="Folder and name of the new cluster; made if missing.")
    ] = None,
    nodes: Annotated[int | None, typer.Option(min=2, max=9, help="Number of nodes; default: 3.")] = None,
    host: HostOption = None,
    durability: DurabilityOption = None,
    back: Annotated[bool, typer.Option("--back", help="Move back to this cluster, which is stopped.")] = False,
    accept_loss: Annotated[
        bool, typer.Option("--accept-loss", help="With --back: without what the other cluster has written.")
    ] = False,
    dry_run: DryRunOption = False,
    yes: YesOption = False,
    as_json: JsonOption = False,
) -> None:
    """Move this cluster to several hosts, without losing a write; or back.

    The new cluster begins as a copy. Then writes stop for some seconds: the old primary shuts down, and the new
    cluster is promoted with all of its data. The old one is kept. An adopted application keeps its service and its
    settings; other applications need the new addresses.

    The new project gets this one's configuration, with backups and alerts, but its commits wait for a standby. Each
    difference is printed before writes stop. More: haop explain move.

    \b
    Exit codes: 0 done, 1 failed (the message says what is running), 2 refused, 4 no primary.

    \b
    Examples:
      haop move ../shop-hosts --host h1=ssh://ops@h1,10.0.0.1 --host h2=ssh://ops@h2,10.0.0.2 \\
          --host h3=ssh://ops@h3,10.0.0.3
      haop move shop-hosts --host ...   in the folder of an adopted application
      haop move shop-hosts --host ... --dry-run
      haop move --back
    """
    from haop.cli.output.move import result
    from haop.steps.move import request

    if accept_loss and not back:
        raise Refused("--accept-loss is an option of --back", hint="haop move --back --accept-loss")
    if back and (to or nodes or host or durability):
        message = "--back takes no folder, nodes, hosts or durability: it returns to this cluster"
        raise Refused(message, hint="haop move --back")
    ctx.find_root().obj = request.source_folder(folder(ctx), to, back=back)
    # A cluster that has moved refuses `haop up`, so only its return can apply a correction.
    cluster = open_cluster(ctx, changing="move", reads=Reads.FOLDER_IF_VALID if back else Reads.APPLIED)
    if not (back or to):
        hint = "name a folder for the new cluster, and its three hosts; see the examples with --help"
        raise Refused("no target folder was given", hint=hint)
    if accept_loss:
        outcome = request.abandon_successor(cluster, Terminal(yes), is_dry_run=dry_run)
    else:
        run = request.dry_run if dry_run else request.move
        outcome = run(cluster, to, request.TargetOptions(nodes, tuple(host or ()), durability), Terminal(yes))
    show(result(outcome), as_json)


@export_app.callback()
@listed(Task.MAINTAIN, 6)
def root() -> None:
    """Describe this cluster for another tool."""


@export_app.command()
@Policy(also_on=(), lock=None, destroys=False, in_copied_folder="runs", traits=())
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
    from haop.core.operations import export

    show(Result([verbatim(export.cnpg(open_cluster(ctx), physical=physical), end="")]))
