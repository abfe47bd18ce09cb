"""drill: cause a failure on purpose, and measure its effect on clients."""

from typing import Annotated

import typer

from haop.cli import habits
from haop.cli.commands import follow
from haop.cli.dialogue import Terminal
from haop.cli.drill import alert, history
from haop.cli.drill import offsite as offsite_drill
from haop.cli.drill import run as drill_run
from haop.cli.drill.run import Fault, RunOptions, runs_drills
from haop.cli.help import HabitGroup, Task, listed
from haop.cli.opening import open_cluster
from haop.cli.options import JsonOption, YesOption
from haop.cli.output import show
from haop.cli.policy import Policy
from haop.errors import Refused

app = typer.Typer(
    no_args_is_help=True,
    rich_markup_mode=None,
    help="Cause a failure on purpose, and measure its effect on clients.",
    epilog="\b\nExamples:\n  haop drill failover --yes\n  haop drill suite\n  haop drill show last\n",
)


def register(root: typer.Typer) -> None:
    root.add_typer(app, name="drill", cls=HabitGroup)


@app.callback()
@listed(Task.START, 4)
@habits.hints(
    {"kill stop pause partition switchover": "a drill by its name: haop drill run NAME; all: haop drill list"}
)
def group() -> None:
    """Cause a failure on purpose, and measure its effect on clients."""


@app.command()
@Policy(also_on=(), lock="needs etcd", destroys=True, in_copied_folder="runs", traits=())
@runs_drills
def failover(
    ctx: typer.Context,
    *,
    fault: Annotated[Fault, typer.Option(help="How the primary fails; see haop drill list.")] = "kill",
    options: RunOptions,
) -> None:
    """Make the primary fail under load, and measure the failover.

    Afterwards the old primary rejoins as a standby. Test clients write and read every 5 ms. They connect through the
    endpoint if there is one, else to all nodes; see --route. They use their own schema, haop_drill, which is dropped
    afterwards. Applications lose their connections to the old primary. haop then looks for every acknowledged write on
    the new primary, and compares the results with [objectives].

    With --repeat, the nodes take turns as primary. The series stops if the cluster is not healthy within a minute after
    a drill, and on Ctrl-C; the results so far are shown. The worst verdict decides the exit code.

    A drill that is interrupted before the failure leaves nothing behind. After that, run haop drill heal to repair the
    cluster. A new drill does that first, after asking (with --yes, without asking).

    \b
    Exit codes:
      0  passed
      3  an objective was missed
      4  not run: the cluster is not healthy enough
      5  inconclusive

    \b
    Examples:
      haop drill failover
      haop drill failover --fault pause --yes --json
      haop drill failover --repeat 20 --yes
    """
    from haop.drills.scenarios import find

    drill_run.run(ctx, (find(fault),), options)


@app.command()
@Policy(also_on=(), lock="needs etcd", destroys=True, in_copied_folder="runs", traits=())
@runs_drills
def run(
    ctx: typer.Context,
    names: Annotated[list[str], typer.Argument(metavar="NAME...", help="Drills; see haop drill list.")],
    *,
    options: RunOptions,
) -> None:
    """Run drills from the list, one after the other.

    Clients, measurements and interruptions are the same for every drill: see haop drill failover --help.

    \b
    Exit codes:
      0  passed
      3  an objective was missed
      4  not run: the cluster is not healthy enough
      5  inconclusive

    \b
    Examples:
      haop drill run switchover
      haop drill run kill standby power-cut --repeat 5 --yes
    """
    from haop.drills.scenarios import find

    drill_run.run(ctx, tuple(dict.fromkeys(map(find, names))), options)


@app.command()
@Policy(also_on=("protected container",), lock="needs etcd", destroys=False, in_copied_folder="runs", traits=())
@runs_drills
def restore(
    ctx: typer.Context,
    *,
    offsite: Annotated[
        bool, typer.Option("--offsite", help="Restore from the offsite store, as after a fire.")
    ] = False,
    all_stacks: Annotated[
        bool, typer.Option("--all", help="With --offsite: each stack of haop protect --all, from its one file.")
    ] = False,
    options: RunOptions,
) -> None:
    """Prove that the backups can be restored.

    Restores the newest backup beside the cluster, recovers it to a moment during the drill, and deletes the copy again.
    The drill passes if the backup is whole, all indexes are sound, and the copy has exactly the writes that the test
    clients had made by then. The cluster keeps running; the disk needs space for the copy.

    With --offsite it simulates a lost machine. It reads the offsite store with only the recovery file, restores the
    database without a network, and compares it, the application's files and the images with production. It asks
    nothing, and yields to a real restore or a failover. Without room for a copy it only verifies the objects.

    \b
    Exit codes:
      0  passed
      2  there is no backup; with --offsite, no store or no recovery file
      3  the backup is damaged, or an objective was missed; with --offsite, a lost machine would not come back whole
      4  not run: the cluster is not healthy enough
      5  inconclusive

    \b
    Examples:
      haop drill restore --yes
      haop drill restore --offsite
      haop drill restore --offsite --all
    """
    if offsite:
        offsite_drill.drill(ctx, options, all_stacks=all_stacks)
        return
    if all_stacks:
        raise Refused("--all needs --offsite", hint="add it")
    from haop.drills.scenarios import find

    drill_run.run(ctx, (find("restore"),), options)


@app.command()
@Policy(also_on=(), lock="needs etcd", destroys=True, in_copied_folder="runs", traits=())
@runs_drills
def suite(
    ctx: typer.Context,
    *,
    full: Annotated[bool, typer.Option("--full/--quick", help="Also run variants, such as partition-clients.")] = False,
    options: RunOptions,
) -> None:
    """Run the quick drills that this cluster supports; with --full, all.

    \b
    Exit codes:
      0  passed
      3  an objective was missed
      4  not run: the cluster is not healthy enough
      5  inconclusive

    \b
    Examples:
      haop drill suite --yes
      haop drill suite --full --repeat 5 --seed 7 --yes --json
    """
    from haop.drills.scenarios import drills

    chosen = tuple(drill for drill in drills().values() if full or not drill.variant)
    drill_run.run(ctx, chosen, options, all_possible=True)


@app.command()
@Policy(
    also_on=("protected container",),
    lock="needs etcd",
    destroys=False,
    in_copied_folder="refused",
    traits=(),
)
def heal(ctx: typer.Context, yes: YesOption = False, as_json: JsonOption = False) -> None:
    """Repair the cluster after an interrupted drill.

    It does not matter when and how the drill was interrupted: Ctrl-C, a closed terminal, SIGKILL. Reconnects networks,
    resumes paused processes, makes sure that there is one primary and that every standby is streaming, and drops the
    drill's schema. If no standby was promoted yet, the old primary stays primary, so that no row is lost. haop up does
    the same. If it is interrupted, run it again.

    \b
    Exit codes: 0 repaired, or nothing to repair; 1 failed partway; 2 not confirmed; 4 no node can be primary.

    \b
    Examples:
      haop drill heal
      haop drill heal --yes --json
    """
    from haop.cli.output.drill_results import healed
    from haop.core.operations.heal import repair
    from haop.core.project import intent

    cluster, primary = open_cluster(ctx, changing="drill heal"), None
    if record := intent.read(cluster.project):
        Terminal(yes).confirm(f"Interrupted: {record.summary}. Repair the cluster?")
        primary = repair(cluster, Terminal())
    show(healed(record, primary, has_standbys=cluster.deployment.manages_nodes), as_json)


app.command("follower")(follow.drill)
history.add_to_group(app)
alert.add_to_group(app)
