"""logs, events: server logs and the audit trail."""

import re
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Annotated, Literal

import typer

from haop.cli import habits, values
from haop.cli.help import Task, listed
from haop.cli.opening import load_project, open_cluster
from haop.cli.options import JsonOption, node_argument, node_option
from haop.cli.policy import Policy
from haop.errors import HaopError, Refused

if TYPE_CHECKING:
    from datetime import datetime

    from haop.core.project import Project

SinceOption = Annotated[
    str | None, typer.Option(metavar="TIME", help='Only entries since then: 10m, 1h30m, 14:00, "yesterday 14:00".')
]
UntilOption = Annotated[
    str | None, typer.Option(metavar="TIME", help="Only entries up to then; written as for --since.")
]


def register(app: typer.Typer) -> None:
    app.command()(logs)
    app.command()(events)


@Policy(
    also_on=("follower", "protected container"),
    lock=None,
    destroys=False,
    in_copied_folder="runs",
    traits=("ignores unfinished work",),
)
@listed(Task.START, 5)
@habits.hints(
    {
        "--no-log-prefix": "for the messages alone: haop logs --json | jq -r .message",
        "--index": "name the node: haop logs NODE",
    }
)
def logs(
    ctx: typer.Context,
    names: Annotated[list[str] | None, node_argument("Only these nodes or services.", many=True)] = None,
    follow: Annotated[
        bool, typer.Option("--follow", "-f", help="Show new entries as they are written, until Ctrl-C.")
    ] = False,
    node: Annotated[list[str] | None, node_option("Only this node, or a service such as etcd-h1; repeatable.")] = None,
    since: SinceOption = None,
    until: UntilOption = None,
    tail: Annotated[
        str, typer.Option("--tail", "-n", "--last", metavar="N", help="Only the last N entries, of all nodes together.")
    ] = "all",
    timestamps: Annotated[bool, typer.Option("--timestamps", "-t", help="Also show date and time zone.")] = False,
    level: Annotated[
        Literal["info", "notice", "warning", "error", "fatal", "panic"] | None,
        typer.Option(help="Only entries of this severity or higher."),
    ] = None,
    as_json: JsonOption = False,
) -> None:
    """Show the logs of all nodes and haop's events, by time.

    Equal entries in a row are shown once, with their number; not with --follow or --json. Over several hosts it also
    shows the logs of etcd and of the watchers.

    \b
    Examples:
      haop logs --since 10m --level warning
      haop logs -f --tail 20 db1
      haop logs --since 2h --until 1h
    """
    from haop.cli.output.logs import show_logs
    from haop.core.operations.logs import merged

    cluster = open_cluster(ctx)
    start, end = _period(since, until)
    last, services = _count(tail), (names or []) + (node or [])
    lines = merged(cluster, services, follow=follow, since=start, until=end, last=last, level=level)
    show_logs(cluster.project.spec, lines, as_json, follow=follow, dated=timestamps)


@Policy(
    also_on=("follower", "protected container"),
    lock=None,
    destroys=False,
    in_copied_folder="runs",
    traits=("ignores unfinished work",),
)
@listed(Task.DIAGNOSE, 3)
@habits.hints({"": "for one node's log: haop logs NODE", "-f --follow": "to watch the cluster: haop status --watch"})
def events(
    ctx: typer.Context,
    since: SinceOption = None,
    until: UntilOption = None,
    last: Annotated[
        int | None, typer.Option("--last", "--tail", "-n", metavar="N", min=1, help="Only the last N events.")
    ] = None,
    as_json: JsonOption = False,
) -> None:
    """Show the audit trail: who ran which command, and its result.

    It also lists services that ended unexpectedly. The trail is stored in .haop/events.jsonl. Routine events (up,
    restart, changes of the synchronous standbys) are removed after 4 to 8 MB of newer events. Failovers, switchovers,
    rebuilds, adoptions and drills are kept forever.

    Over several hosts it also lists Patroni's failovers, and other operators' commands of the last 90 days.

    \b
    Examples:
      haop events --last 20
      haop events --since 24h --json | jq 'select(.outcome != "done")'
    """
    from haop.cli.output.logs import show_events
    from haop.core.operations import logs

    project, warn = load_project(ctx), partial(typer.secho, fg="yellow", err=True)
    start, end = _period(since, until)
    _record_archive_gaps(project)
    show_events(logs.events(project, since=start, until=end, last=last, warn=warn), as_json)


def _record_archive_gaps(project: Project) -> None:
    """Complete the audit trail. Without alerts, nothing may have asked the backup service since it found a gap."""
    from haop.backup.config import archives

    if archives(project.spec.sidecars):
        from haop.backup import commands
        from haop.core.cluster import Cluster

        with suppress(HaopError, OSError):  # the audit trail must be readable while nothing runs
            commands.record_gaps(Cluster.of(project))


def _period(since: str | None, until: str | None) -> tuple[datetime | None, datetime | None]:
    start, end = _moment("--since", since), _moment("--until", until)
    if start and end and end < start:
        raise Refused(f"--until {until} is before --since {since}", hint="swap them")
    return start, end


def _count(tail: str) -> int | None:
    """Parse the value of --tail. Return None for all entries, which docker compose also writes as -1."""
    if tail in {"all", "-1"}:
        return None
    if not re.fullmatch("[0-9]{1,18}", tail):
        raise Refused(f"--tail: {tail!r} is not a number of entries", hint="for example --tail 100, or --tail all")
    return int(tail)


def _moment(option: str, text: str | None) -> datetime | None:
    return values.moment(option, text, ages=True) if text else None
