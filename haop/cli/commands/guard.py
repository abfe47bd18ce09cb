"""guard: automatic failover on one machine."""

from dataclasses import asdict
from typing import TYPE_CHECKING, Annotated

import typer

from haop.cli.help import HabitGroup
from haop.cli.options import JsonOption, load_project, open_cluster
from haop.model.config import limits

if TYPE_CHECKING:
    from haop.guard.boot import Installed

_NOT_RUNNING = "guard not running: no automatic failover"

app = typer.Typer(
    no_args_is_help=True,
    rich_markup_mode=None,
    help="Manage automatic failover.\n\nThe guard replaces a failed primary, and rejoins it as a standby.",
    epilog="\b\nExamples:\n  haop guard status\n  haop guard pause --for 30m --why 'kernel update'\n",
)


def register(root: typer.Typer) -> None:
    root.add_typer(app, name="guard", cls=HabitGroup)


@app.command()
def run(ctx: typer.Context) -> None:
    """Run the guard in the foreground, until Ctrl-C or SIGTERM. `haop up` starts it in the background.

    \b
    Exit codes: 0 stopped, 2 a guard for this cluster is already running.

    \b
    Examples:
      haop guard run
    """
    from haop.cli.guard_process import watch

    watch(load_project(ctx, applied=True))


@app.command()
def status(ctx: typer.Context, as_json: JsonOption = False) -> None:
    """Show the guard's state, problems and last actions.

    \b
    Exit codes: 0 running, or disabled in haop.toml; 3 not running, stalled, or without access to the nodes.

    \b
    Examples:
      haop guard status --json
    """
    from itertools import islice

    from haop.cli.output.console import OUT, print_json
    from haop.cli.output.status import findings_document
    from haop.errors import Refused
    from haop.guard import boot, cron, process
    from haop.model.service import State
    from haop.model.text import one_line
    from haop.operations.status import observe
    from haop.project import guard_hold

    cluster = open_cluster(ctx)
    project = cluster.project
    if not cluster.deployment.has_guard:
        raise Refused(limits.GUARD.reason, hint=limits.GUARD.instead)
    guard, idle_reason = process.running_guard(project), guard_hold.reason(project)
    newest = (event for event in project.newest_events() if event.action.startswith("guard"))
    events = [*islice(newest, 5)][::-1]
    state, stalled = (process.status_of(project, guard), process.stalled(project, guard)) if guard else ({}, None)
    cron.verify(project)
    starter, remedy = boot.starter(project), "haop guard install"
    if starter == "docker" and cluster.runtime.state("guard").state is not State.RUNNING:
        starter, remedy = None, "haop up"  # Docker does not start a container that was stopped
    if as_json:
        print_json(
            {
                "schema": "haop.guard/1",
                "enabled": project.spec.guard.enabled,
                "pid": guard.pid if guard else None,
                "since": guard.since if guard else None,
                "service": guard.is_service if guard else project.spec.guard_is_service,
                "at_boot": starter,
                "stalled": stalled,
                "waits": idle_reason,
                "sees": state,
                "priority": asdict(guard.priority) if guard else None,
                "last": [
                    {"at": e.at.isoformat(), "action": e.action, "outcome": e.outcome, "detail": e.detail}
                    for e in events
                ],
                "findings": findings_document(observe(cluster).findings),
            }
        )
    else:
        runtime_problem = process.runtime_problem(project, guard) if guard else None
        problems = [] if runtime_problem else state.get("trouble", [])  # each of them would repeat that reason
        form = "a service, " if guard and guard.is_service else ""
        lines = [
            f"guard running since {guard.since} ({form}process {guard.pid})" if guard else _NOT_RUNNING,
            f"priority: {guard.priority}" if guard else None,
            f"at boot: started by {starter}" if starter else f"at boot: not started; to change that: {remedy}",
            stalled and f"stalled: {stalled}; start a new guard: haop up",
            idle_reason and f"idle: {idle_reason}",
            runtime_problem and f"cannot fail over: {runtime_problem}; start a new guard: haop up",
            *(f"problem: {line}" for line in problems),
            *(f"{e.at.astimezone():%Y-%m-%d %H:%M:%S} {e.action} {e.outcome}: {e.detail}" for e in events),
        ]
        for line in filter(None, lines):
            OUT.print(one_line(line), soft_wrap=True)
    if project.spec.guard.enabled and not (guard and process.works(project, guard)):
        raise typer.Exit(3)


@app.command()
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

    While it is paused, the guard fences and promotes no node.

    \b
    Examples:
      haop guard pause --for 30m --why "kernel update"
    """
    from haop.cli import values
    from haop.cli.output.console import OUT
    from haop.errors import Refused
    from haop.project import guard_hold

    cluster = open_cluster(ctx)
    project = cluster.project
    seconds = values.duration("--for", duration) if duration else None
    if not cluster.deployment.has_guard:
        cluster.engine.pause(on=True, seconds=seconds)
        end = f"for {duration}" if duration else "until haop guard resume"
        OUT.print(f"Patroni is paused: no automatic failover {end}")
        return
    try:
        paused = guard_hold.pause(project, seconds, why)
    except OverflowError as error:
        raise Refused(f"--for {duration} is too long", hint="omit --for to pause until haop guard resume") from error
    OUT.print(f"paused {paused.summary}", soft_wrap=True)


@app.command()
def resume(ctx: typer.Context) -> None:
    """Resume automatic failover after a pause.

    \b
    Examples:
      haop guard resume
    """
    from haop.cli.output.console import OUT
    from haop.project import guard_hold

    cluster = open_cluster(ctx)
    if not cluster.deployment.has_guard:
        cluster.engine.pause(on=False)
        OUT.print("Patroni fails over again")
        return
    was_paused = guard_hold.resume(cluster.project)
    OUT.print("guard resumed" if was_paused else "the guard was not paused")


@app.command()
def stop(
    ctx: typer.Context,
    yes: Annotated[bool, typer.Option("--yes", "-y", hidden=True)] = False,  # noqa: ARG001 - older scripts pass it
) -> None:
    """Stop automatic failover until the next `haop up`. Does not ask.

    \b
    Examples:
      haop guard stop
    """
    from haop.cli.output.console import OUT
    from haop.guard import process

    project = open_cluster(ctx).project
    stopped = process.stop(project)
    OUT.print(
        f"guard stopped (process {stopped.pid}); start it again: haop up" if stopped else "the guard was not running"
    )


@app.command()
def install(
    ctx: typer.Context,
    show: Annotated[bool, typer.Option("--print", help="Print the systemd unit, change nothing.")] = False,
) -> None:
    """Let systemd or cron start the guard at boot. A guard that is a service of the stack needs neither.

    Run as root, it installs a system unit in /etc/systemd/system. Run as another user, it installs a user unit in
    ~/.config/systemd/user, and runs `loginctl enable-linger`, so that the unit runs without a login. systemd also
    restarts a guard that was killed. Without systemd, or if lingering is not allowed, it adds an @reboot line to the
    crontab of the project's owner.

    The guard gets this command's variables for Docker, PostgreSQL's programs and proxies, from a file that only its
    owner can read. After they change: haop guard uninstall, then this command again.

    \b
    Exit codes: 0 installed, 2 neither systemd nor cron, or a unit of that name exists that haop did not write.

    \b
    Examples:
      sudo haop guard install
      haop guard install --print
    """
    from haop.cli.output.console import OUT
    from haop.guard import boot, systemd

    project = load_project(ctx, as_root=True)
    if show:
        OUT.print(systemd.text(project), end="", soft_wrap=True, highlight=False)
        return
    if project.spec.guard_is_service:
        OUT.print("nothing to install: the guard is a service, which Docker starts at boot unless it was stopped")
        return
    _print_installed(boot.install(project))


@app.command()
def uninstall(ctx: typer.Context) -> None:
    """Remove the guard's systemd unit or crontab line.

    The guard of a unit stops; `haop up` starts one in the background. With cron the guard keeps running.

    \b
    Examples:
      sudo haop guard uninstall
    """
    from haop.cli.output.console import OUT
    from haop.guard import boot

    if removed := boot.uninstall(load_project(ctx, as_root=True)):
        OUT.print(f"removed {removed}; haop up starts a guard if none is running", soft_wrap=True)
    else:
        OUT.print("no systemd unit and no crontab line is installed")


def offer_install(ctx: typer.Context) -> None:
    """Ask at a terminal, once, whether the guard should start at boot. A failure is only a warning."""
    import sys

    from haop.cli.output.console import OUT, warn
    from haop.errors import HaopError
    from haop.guard import boot, process

    if not (sys.stdin.isatty() and sys.stderr.isatty()):
        return
    cluster = open_cluster(ctx)  # again: `haop up` may have chosen another place for the guard
    project = cluster.project
    if not (cluster.guarded and boot.should_offer(project)):
        return
    ctx.close()  # releases the command's locks: the guard is idle under them, and the answer may take hours
    question = "\nAfter a reboot there is no failover and no alert until the guard runs. Start the guard at boot?"
    try:
        agreed = typer.confirm(question, default=True, err=True)
    except typer.Abort as error:  # Ctrl-D is no answer
        if isinstance(error.__context__, KeyboardInterrupt):
            raise
        typer.echo(err=True)
        return
    boot.remember_answer(project)
    if not agreed:
        OUT.print("haop up will not ask again; to do it later: haop guard install")
        return
    try:
        _print_installed(boot.install(project, only_lasting=True))
    except (HaopError, OSError) as error:
        hint = error.hint if isinstance(error, HaopError) else None
        warn(f"the guard will not start at boot: {error}", hint or "sudo haop guard install")
        process.ensure(project)  # it was stopped for the unit's guard


def _print_installed(installed: "Installed") -> None:
    from haop.cli.output.console import OUT, warn

    OUT.print(f"installed {installed.what}{'' if installed.problem else ': the guard starts at boot'}", soft_wrap=True)
    if installed.problem:
        warn(*installed.problem)
