"""status: the cluster, its nodes and their problems."""

from typing import Annotated

import typer

from haop.cli import defer_collection, habits
from haop.cli.help import Task, listed
from haop.cli.opening import open_cluster, open_file_stack
from haop.cli.options import JsonOption
from haop.cli.output import show
from haop.cli.policy import Policy
from haop.errors import Refused


def register(app: typer.Typer) -> None:
    app.command()(status)


@Policy(
    also_on=("follower", "protected container"),
    lock=None,
    destroys=False,
    in_copied_folder="runs",
    traits=("reports lost state",),
)
@listed(Task.START, 3)
@habits.hints(
    {
        "": "haop status shows all nodes; for a script: haop status --json",
        "--format -q --quiet --services --filter --status --no-trunc": "for a script: haop status --json",
    }
)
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

    The first line is the verdict. It says "healthy" only if there is no problem, and a backup can restore the database.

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
    Exit codes: 0 no problem, 3 degraded, 4 no primary or two primaries.

    \b
    Examples:
      haop status --watch
      haop status --json | jq .primary
    """
    if watch and as_json:
        raise Refused("--watch and --json cannot be combined", hint="omit one of them")
    if stack := open_file_stack(ctx):
        from haop.cli.machine import stack as commands

        commands.status(stack, watch=watch, strict=strict, as_json=as_json)
        return
    if watch:
        from haop.cli.output.watch import watch as keep_watching

        keep_watching(open_cluster(ctx))
        return
    defer_collection()
    from haop.cli.output.status import result
    from haop.core.operations.status import observe
    from haop.core.project import known_folders

    cluster = open_cluster(ctx)
    known_folders.remember(cluster.project)  # also one of an earlier release, or of another operator
    show(result(cluster.project.spec, observe(cluster), strict=strict), as_json)
