"""`haop logs` and `haop events`: the logs of the nodes and the audit trail, ordered by time."""

import heapq
from collections.abc import Callable, Iterable, Iterator, Sequence
from datetime import datetime
from itertools import groupby, islice, takewhile

from haop.cluster import Cluster
from haop.errors import ConnectionFailed, HaopError
from haop.model.config.hosts import WATCHER
from haop.model.service import LogLine
from haop.postgres.log import LEVELS
from haop.project import Event, Project, audit


def merged(
    cluster: Cluster, nodes: Sequence[str], *, follow: bool, since: datetime | None, level: str | None
) -> Iterator[LogLine]:
    """The log entries of these nodes, oldest first; without names, of all nodes, with haop's own events."""
    spec = cluster.project.spec
    others = [name for name, sidecar in spec.sidecars.items() if sidecar.logs_as_node]
    if spec.hosts:
        others += [*spec.voters, *(f"{WATCHER}{host.name}" for host in spec.hosts.machines)]
    names = [name if name in others else cluster.require_node(name) for name in nodes]
    names = names or [*(node.name for node in spec.nodes), *others]
    entries = cluster.runtime.logs(names, follow=follow, since=since)
    event_lines = iter(()) if nodes else _events_as_log(cluster.project, since)
    # With `follow` there are no events: the command that causes them prints them.
    lines: Iterator[LogLine] = heapq.merge(entries, event_lines, key=lambda line: line.at) if not follow else entries
    floor = LEVELS.index(level) if level else 0
    return (line for line in lines if LEVELS.index(line.level) >= floor and not (level and line.level == "log"))


def collapse_repeats(lines: Iterable[LogLine]) -> Iterator[tuple[LogLine, int]]:
    """Each entry with its number of consecutive repeats: clients that retry fill a log with the same entry."""
    for _, equal in groupby(lines, lambda line: (line.node, line.level, line.client, line.message)):
        yield next(equal), 1 + sum(1 for _ in equal)  # noqa: B031 - the first, then those after it


def events(
    project: Project,
    *,
    since: datetime | None = None,
    last: int | None = None,
    warn: Callable[[str], None] = lambda _: None,
) -> Iterator[Event]:
    """The audit trail, with the unexpected exits of services, and over several hosts with the events in etcd.

    Args:
        project: the project.
        since: omit older events.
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
        return heapq.merge(project.events(since), more, key=_at)
    newest = heapq.merge(project.newest_events(), reversed(more), key=_at, reverse=True)
    selected = [*takewhile(lambda event: since is None or event.at >= since, islice(newest, last))]
    return reversed(selected)


def format_event(event: Event) -> str:
    """An event in one line."""
    parts = [event.actor, event.action, event.node or "", event.outcome]
    duration = "" if event.duration_seconds is None else f" in {event.duration_seconds:.1f} s"
    return " ".join(part for part in parts if part) + duration + (f": {event.detail}" if event.detail else "")


def _at(event: Event) -> datetime:
    return event.at


def _exit_events(project: Project) -> list[Event]:
    try:
        runtime = Cluster.of(project).runtime
        exits = runtime.unexpected_exits()
    except HaopError:  # without Docker or .env, the audit trail is still readable
        return []
    return [
        Event(at=e.at, actor="docker", action="container", node=e.service, outcome="exited", detail=e.how)
        for e in exits
    ]


def _events_as_log(project: Project, since: datetime | None) -> Iterator[LogLine]:
    return (
        LogLine(event.at, "haop", "log" if event.outcome == "done" else "error", format_event(event))
        for event in events(project, since=since)
    )
