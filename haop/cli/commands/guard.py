"""guard: automatic failover on one machine."""

from dataclasses import asdict
from typing import Annotated

import typer

from haop.cli.options import JsonOption, load_project, open_cluster

_NOT_RUNNING = "guard not running: no automatic failover"

app = typer.Typer(
    no_args_is_help=True,
    rich_markup_mode=None,
    help="Manage automatic failover.\n\nThe guard replaces a failed primary, and rejoins it as a standby.",
    epilog="\b\nExamples:\n  haop guard status\n  haop guard pause --for 30m --why 'kernel update'\n",
)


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

    watch(open_cluster(ctx))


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
    from haop.guard import process
    from haop.model.text import one_line
    from haop.operations.status import observe
    from haop.project import guard_hold

    cluster = open_cluster(ctx)
    project = cluster.project
    if not cluster.deployment.has_guard:
        raise Refused("no guard runs here: Patroni fails over by itself, unless it is paused", hint="haop status")
    guard, idle_reason = process.running_guard(project), guard_hold.reason(project)
    newest = (event for event in project.newest_events() if event.action.startswith("guard"))
    events = [*islice(newest, 5)][::-1]
    state, stalled = (process.status_of(project, guard), process.stalled(project, guard)) if guard else ({}, None)
    if as_json:
        print_json(
            {
                "schema": "haop.guard/1",
                "enabled": project.spec.guard.enabled,
                "pid": guard.pid if guard else None,
                "since": guard.since if guard else None,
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
        lines = [
            f"guard running since {guard.since} (process {guard.pid})" if guard else _NOT_RUNNING,
            f"priority: {guard.priority}" if guard else None,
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
    from haop.cli.output.console import OUT
    from haop.errors import Refused
    from haop.model.config.table import parse_duration
    from haop.project import guard_hold

    cluster = open_cluster(ctx)
    project = cluster.project
    if not cluster.deployment.has_guard:
        if duration:
            raise Refused("Patroni's pause has no end", hint="omit --for; to end it: haop guard resume")
        cluster.engine.pause(on=True)
        OUT.print("Patroni is paused: no automatic failover until haop guard resume")
        return
    try:
        seconds = parse_duration(duration) if duration else None
        paused = guard_hold.pause(project, seconds, why)
    except OverflowError as error:
        raise Refused(f"--for {duration} is too long", hint="omit --for to pause until haop guard resume") from error
    except ValueError as error:
        raise Refused(f"--for {duration}: {error}", hint="for example 90s, 30m or 2h") from error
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
    """Install a systemd unit that starts the guard at boot.

    systemd also restarts the guard if it is killed. Run as root, it installs a system unit in /etc/systemd/system. Run
    as another user, it installs a user unit in ~/.config/systemd/user, which starts at boot only after `loginctl
    enable-linger`.

    The guard gets this command's variables for Docker, PostgreSQL's programs and proxies, from a file beside the unit
    that only its owner can read. After they change: haop guard uninstall, then this command again.

    \b
    Exit codes: 0 running, 2 no systemd, or a unit of that name exists that haop did not write.

    \b
    Examples:
      sudo haop guard install
      haop guard install --print
    """
    import os

    from haop.cli.output.console import OUT
    from haop.guard import systemd

    project = load_project(ctx, as_root=True)
    if show:
        OUT.print(systemd.text(project), end="", soft_wrap=True, highlight=False)
        return
    guard = systemd.install(project)
    OUT.print(f"installed {systemd.path(project)}; guard running (process {guard.pid})", soft_wrap=True)
    if os.geteuid():
        OUT.print("to start it at boot: sudo loginctl enable-linger $USER", soft_wrap=True)


@app.command()
def uninstall(ctx: typer.Context) -> None:
    """Stop the guard and remove its systemd unit.

    `haop up` starts a guard in the background.

    \b
    Examples:
      sudo haop guard uninstall
    """
    from haop.cli.output.console import OUT
    from haop.guard import systemd

    removed = systemd.uninstall(load_project(ctx, as_root=True))
    OUT.print(
        f"removed {removed}; start a guard in the background: haop up" if removed else "no systemd unit is installed",
        soft_wrap=True,
    )
