"""guard: automatic failover on one machine."""

from typing import Annotated

import typer

from haop.cli import habits, values
from haop.cli.dialogue import Terminal
from haop.cli.help import HabitGroup, Task, listed
from haop.cli.opening import enter_project, load_project, open_cluster
from haop.cli.options import JsonOption
from haop.cli.output import Result, show, verbatim
from haop.cli.policy import Policy, When

app = typer.Typer(
    no_args_is_help=True,
    rich_markup_mode=None,
    help="Manage automatic failover.\n\nThe guard replaces a failed primary, and rejoins it as a standby.",
    epilog="\b\nExamples:\n  haop guard status\n  haop guard pause --for 30m --why 'kernel update'\n",
)


def register(root: typer.Typer) -> None:
    root.add_typer(app, name="guard", cls=HabitGroup)


@app.callback()
@listed(Task.WATCH, 1)
@habits.hints(
    {
        "start up restart": "to start the guard: haop up",
        "logs log": "its log: haop logs --node guard, or .haop/guard/log if it is no service; its actions: haop events",
        "ps": "haop guard status",
    }
)
def group() -> None:
    """Manage automatic failover."""


@app.command()
@Policy(also_on=("follower",), lock=None, destroys=False, in_copied_folder="runs", traits=())
def run(ctx: typer.Context) -> None:
    """Run the guard in the foreground, until Ctrl-C or SIGTERM. `haop up` starts it in the background.

    \b
    Exit codes: 0 stopped, 2 a guard for this cluster is already running.

    \b
    Examples:
      haop guard run
    """
    from haop.cli.guard_watch import watch
    from haop.core.project import load_for_guard
    from haop.guard import own_copy, process

    project = load_for_guard(enter_project(ctx))
    process.require_guard(project)
    if not process.running_guard(project):  # Otherwise `watch` refuses.
        own_copy.restart_in_copy(("-P", "-m", "haop", "-C", str(project.root), "guard", "run"))
    watch(project)


@app.command()
@Policy(also_on=("follower", "protected container"), lock=None, destroys=False, in_copied_folder="runs", traits=())
def status(ctx: typer.Context, as_json: JsonOption = False) -> None:
    """Show the guard's state, problems and last actions.

    \b
    Exit codes: 0 running, or disabled in haop.toml; 3 not running, stalled, or without access to the nodes.

    \b
    Examples:
      haop guard status --json
    """
    from haop.cli.output.guard import result
    from haop.guard.control import overview

    cluster = open_cluster(ctx)
    show(result(cluster, overview(cluster)), as_json)


@app.command()
@Policy(also_on=("follower",), lock=None, destroys=False, in_copied_folder="runs", traits=("steers guard",))
def pause(
    ctx: typer.Context,
    why: Annotated[
        str, typer.Option("--why", metavar="TEXT", help="Reason, shown in haop guard status.")
    ] = "no reason given",
    duration: Annotated[
        str | None,
        typer.Option("--for", metavar="TIME", help="Duration: 90s, 30m, 2h; default: until haop guard resume."),
    ] = None,
) -> None:
    """Pause automatic failover.

    While it is paused, the guard fences and promotes no node. Pause it before you do anything to the primary that it
    could mistake for a failure; haop's own commands need no pause. The pause outlasts a stop and a start by Docker, and
    ends with haop guard resume or haop down --volumes. Without --for it also ends with haop down, a major upgrade or a
    move.

    \b
    Examples:
      haop guard pause --for 30m --why "kernel update"
    """
    from haop.guard.control import pause

    show(pause(open_cluster(ctx), values.duration("--for", duration) if duration else None, why, duration))


@app.command()
@Policy(also_on=("follower",), lock=None, destroys=False, in_copied_folder="runs", traits=("steers guard",))
def resume(ctx: typer.Context) -> None:
    """Resume automatic failover after a pause.

    \b
    Examples:
      haop guard resume
    """
    from haop.guard.control import resume

    show(resume(open_cluster(ctx)))


@app.command()
@Policy(
    also_on=("follower", "protected container"),
    lock=None,
    destroys=False,
    in_copied_folder="runs",
    traits=("steers guard",),
)
def stop(ctx: typer.Context) -> None:
    """Stop automatic failover until the next `haop up`. Does not ask.

    \b
    Examples:
      haop guard stop
    """
    from haop.guard import process

    project = open_cluster(ctx).project
    stopped = process.stop(project)
    show(f"guard stopped (process {stopped.pid}); start it again: haop up" if stopped else "the guard was not running")


@app.command()
@Policy(
    also_on=("follower", "protected container"),
    lock=None,
    destroys=False,
    in_copied_folder=When(unless=("only_print",)),
    traits=(),
)
def install(
    ctx: typer.Context,
    only_print: Annotated[bool, typer.Option("--print", help="Print the systemd unit, change nothing.")] = False,
) -> None:
    """Let systemd or cron start the guard at boot. A guard that is a service of the stack needs neither.

    `haop up` does this by itself where it can, and `haop down` takes it back.

    Run as root, it installs a system unit in /etc/systemd/system. Run as another user, it installs a user unit in
    ~/.config/systemd/user, and runs `loginctl enable-linger`, so that the unit runs without a login. systemd also
    restarts a guard that was killed. Without systemd, or if lingering is not allowed, it adds an @reboot line to the
    crontab of the project's owner.

    The guard gets this command's variables for Docker, PostgreSQL's binaries and proxies, from a file that only its
    owner can read. After they change: haop guard uninstall, then this command again.

    \b
    Exit codes: 0 installed, 2 neither systemd nor cron, or a unit of that name exists that haop did not write.

    \b
    Examples:
      sudo haop guard install
      haop guard install --print
    """
    from haop.guard import boot, systemd

    project = load_project(ctx, as_root=True)
    if only_print:
        show(Result([verbatim(systemd.text(project), end="")]))
        return
    if project.spec.guard_is_service:
        show("nothing to install: the guard is a service, which Docker starts at boot unless it was stopped")
        return
    installed = boot.install(project)
    show(f"installed {installed.what}{'' if installed.problem else ': the guard starts at boot'}")
    if installed.problem:
        Terminal().warn(*installed.problem)


@app.command()
@Policy(also_on=("follower", "protected container"), lock=None, destroys=False, in_copied_folder="refused", traits=())
def uninstall(ctx: typer.Context) -> None:
    """Remove the guard's systemd unit or crontab line.

    The guard of a unit stops; `haop up` starts one in the background. With cron the guard keeps running. From then on
    only `haop guard install` lets the guard start at boot.

    \b
    Examples:
      sudo haop guard uninstall
    """
    from haop.guard import boot

    project = load_project(ctx, as_root=True)
    removed = boot.uninstall(project)
    if project.spec.deployment.has_guard and not project.spec.guard_is_service:
        boot.decline(project)
    if removed:
        show(f"removed {removed}; haop up starts a guard if none is running")
    else:
        show("no systemd unit and no crontab line is installed")
