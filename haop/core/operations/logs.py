"""`haop logs` and `haop events`: the logs of the nodes and the audit trail, ordered by time."""

import heapq
from collections.abc import Callable, Iterable, Iterator, Sequence
from datetime import datetime
from itertools import chain, groupby, islice, takewhile

from haop.clients.postgres.log import LEVELS
from haop.core.cluster import Cluster
from haop.core.project import Event, Project, audit, guard_exit
from haop.errors import ConnectionFailed, HaopError, Refused
from haop.model.config.hosts import TUNNEL, WATCHER
from haop.model.config.sidecar_roles import RunsGuard
from haop.model.config.spec import ClusterSpec
from haop.model.config.table import did_you_mean
from haop.model.service import LogLine
from haop.system.clock import SYSTEM_CLOCK


def merged(
    cluster: Cluster,
    nodes: Sequence[str],
    *,
    follow: bool,
    since: datetime | None,
    level: str | None,
    until: datetime | None = None,
    last: int | None = None,
) -> Iterator[LogLine]:
    """Return the log entries of the named nodes, oldest first; without names, of all nodes, with haop's own events.

    `last` counts the entries of all nodes together, that exist now and pass the filters.

    Raises:
        Refused: a name is not that of a node, or of a service whose log haop reads.
    """
    names, now = _log_names(cluster, nodes), SYSTEM_CLOCK.now()
    follow = follow and (until is None or until > now)
    floor = LEVELS.index(level) if level else 0

    def wanted(line: LogLine) -> bool:
        return LEVELS.index(line.level) >= floor and not (level and line.level == "log")

    # With `follow` there are no events: the command that causes them prints them.
    event_lines = iter(()) if nodes or follow else _events_as_log(cluster.project, since)
    if last is None:
        entries = cluster.runtime.logs(names, follow=follow, since=since)
        lines: Iterator[LogLine] = heapq.merge(entries, event_lines, key=_at)
    else:
        logs = (cluster.runtime.logs([name], newest_first=True) for name in names)
        newest = heapq.merge(*logs, reversed([*event_lines]), key=_at, reverse=True)
        recent = takewhile(lambda line: since is None or line.at >= since, newest)
        end = now if follow else until  # what comes after `now` is followed, and must not be shown twice
        lines = reversed([*islice((line for line in recent if wanted(line) and (not end or line.at < end)), last)])
        if follow:
            lines = chain(lines, cluster.runtime.logs(names, follow=True, since=max(now, since or now)))
    return filter(wanted, takewhile(lambda line: until is None or line.at <= until, lines))


def collapse_repeats(lines: Iterable[LogLine]) -> Iterator[tuple[LogLine, int]]:
    """Yield each log entry once with its number of consecutive repeats, as clients that retry cause them."""
    for _, equal in groupby(lines, lambda line: (line.node, line.level, line.client, line.message)):
        yield next(equal), 1 + sum(1 for _ in equal)  # noqa: B031 - the first, then those after it


def events(
    project: Project,
    *,
    since: datetime | None = None,
    until: datetime | None = None,
    last: int | None = None,
    warn: Callable[[str], None] = lambda _: None,
) -> Iterator[Event]:
    """Return the audit trail, merged with the unexpected exits of services and, over hosts, the events in etcd.

    Args:
        project: the project.
        since: omit older events.
        until: omit newer events.
        last: only that many, the newest ones.
        warn: called with a message if some events cannot be read.
    """
    more = _exit_events(project)
    try:
        more += audit.remote_events(project)
    except ConnectionFailed:
        warn("etcd does not answer: Patroni's failovers and the commands of other operators are missing")
    more = sorted((event for event in more if since is None or event.at >= since), key=_at)
    if last is None:
        oldest = heapq.merge(project.events(since), more, key=_at)
        return (event for event in oldest if until is None or event.at <= until)
    everything = heapq.merge(project.newest_events(), reversed(more), key=_at, reverse=True)
    newest = (event for event in everything if until is None or event.at <= until)
    selected = [*takewhile(lambda event: since is None or event.at >= since, islice(newest, last))]
    return reversed(selected)


def format_event(event: Event) -> str:
    """Return an event in one line."""
    is_named_twice = event.action.startswith(f"{event.actor} ")  # the guard's user in its container is "guard"
    parts = ["" if is_named_twice else event.actor, event.action, event.node or "", event.outcome]
    duration = "" if event.duration_seconds is None else f" in {event.duration_seconds:.1f} s"
    return " ".join(part for part in parts if part) + duration + (f": {event.detail}" if event.detail else "")


def with_logs(spec: ClusterSpec) -> list[str]:
    """Return the names of the nodes, and of the other services whose logs haop can read."""
    known = [*(node.name for node in spec.nodes), *(name for name, each in spec.sidecars.items() if each.logs_as_node)]
    if spec.hosts:
        known += [*spec.voters, *(f"{WATCHER}{host.name}" for host in spec.hosts.machines)]
        known += [f"{TUNNEL}{host}" for host in spec.tunnel_hosts]
    return known


def _log_names(cluster: Cluster, asked: Sequence[str]) -> list[str]:
    spec = cluster.project.spec
    nodes, known = [node.name for node in spec.nodes], with_logs(spec)
    others = [name for name in known if name not in nodes]
    for name in asked:
        if name in spec.sidecars and name not in known:
            raise Refused(f"haop does not read the log of {name}", hint=f"docker logs {spec.name}-{name}-1")
        if name not in known:
            services = f"; services: {', '.join(others)}" if others else ""
            hint = f"nodes: {', '.join(nodes)}{services}; for the actions of the guard: haop events"
            raise Refused(f"there is no node '{name}'{did_you_mean(name, known)}", hint=hint)
    return [*dict.fromkeys(asked)] or known


def _at(entry: Event | LogLine) -> datetime:
    return entry.at


def _exit_events(project: Project) -> list[Event]:
    try:
        runtime = Cluster.of(project).runtime
        exits = runtime.unexpected_exits()
    except HaopError:  # without Docker or .env, the audit trail is still readable
        return []
    guards = {*RunsGuard.among(project.spec.sidecars)}
    return [
        Event(at=e.at, actor="docker", action="container", node=e.service, outcome="exited", detail=e.how)
        for e in exits
        if not (e.service in guards and guard_exit.was_planned(project, e.at))
    ]


def _events_as_log(project: Project, since: datetime | None) -> Iterator[LogLine]:
    return (
        LogLine(event.at, "haop", "log" if event.outcome == "done" else "error", format_event(event))
        for event in events(project, since=since)
    )
