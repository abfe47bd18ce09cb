"""The logs of containers, merged by time, and the reasons of their exits."""

import queue
import re
import threading
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any

from haop.clients.docker import port_errors
from haop.clients.postgres import log
from haop.core.runtimes.compose import damaged_log
from haop.errors import HaopError, HostUnreachable
from haop.model.config.hosts import VOTER
from haop.model.service import LastExit, LogLine, Problem, ServiceState, State
from haop.system.tolerance import tolerated

if TYPE_CHECKING:
    from haop.clients.docker.containers import Containers

_BATCH_SECONDS = 0.2
_LINES_AT_FIRST = 10_000
_NOT_MOUNTED = 72  # the exit code in templates/backup/common.sh and haop/agent/start.py
# Docker has no codes for a failed start. Only the wording of a message depends on this.
NO_SOURCE = re.compile(r"mount.*(no such file or directory|does not exist)")
_ZERO_TIME = "0001-01-01"


def stopped_state(state: Mapping[str, Any], image: str) -> ServiceState:
    """Return the state of a container that does not run.

    Docker keeps an error only of a failed start, and then gives up.
    """
    has_failed = bool(state["Error"]) and not state["Restarting"]
    return ServiceState(
        State.STOPPED,
        remark=exit_reason(state),
        image=image,
        problem=_problem(state),
        has_failed=has_failed,
        is_restarting=state["Restarting"],
    )


def _problem(state: Mapping[str, Any]) -> Problem | None:
    if state["OOMKilled"]:
        return Problem.OUT_OF_MEMORY
    if (state["Restarting"] and state["ExitCode"] == _NOT_MOUNTED) or NO_SOURCE.search(state["Error"]):
        return Problem.NOT_MOUNTED
    kind = port_errors.classify(state["Error"])
    return kind.problem if kind else None


def exit_reason(state: Mapping[str, Any]) -> str | None:
    """Return why a stopped container exited; None if it never ran."""
    if problem := _problem(state):
        return problem
    if state["FinishedAt"].startswith(_ZERO_TIME):
        return None
    return f"exit code {state['ExitCode']}" + (f": {state['Error']}" if state["Error"] else "")


def has_stopped(container: Mapping[str, Any]) -> bool:
    """Return whether the container has ever stopped; it may be running again."""
    return not container["State"]["FinishedAt"].startswith(_ZERO_TIME)


def unexpected_exit(name: str, container: Mapping[str, Any]) -> LastExit | None:
    """Return the time and reason of a container's last exit if it was unexpected; else None."""
    state = container["State"]
    if not has_stopped(container):
        return None
    if state["OOMKilled"]:
        reason: str = Problem.OUT_OF_MEMORY
    elif not state["Running"] and state["ExitCode"]:
        reason = f"exit code {state['ExitCode']}"
    elif container["RestartCount"]:
        reason = f"unexpected exit; restarted {container['RestartCount']} times"
    else:
        return None
    return LastExit(parse_time(state["FinishedAt"]), name, reason)


def parse_time(text: str) -> datetime:
    """Parse a time of Docker's API: RFC 3339 with nanoseconds, which Python cannot parse.

    >>> parse_time("2026-11-24T16:13:33.123456789Z")
    datetime.datetime(2026, 11, 24, 16, 13, 33, 123000, tzinfo=datetime.timezone.utc)
    """
    whole, _, rest = text.rstrip("Z").partition(".")
    return datetime.fromisoformat(f"{whole}.{rest[:3]:0<3}+00:00")


def merged(
    logs: Mapping[str, Containers], *, follow: bool, since: datetime | None, intact: Collection[str] = ()
) -> Iterator[LogLine]:
    """Yield the log entries of several services in order of time.

    With `follow`, new entries are sorted five times a second.

    Args:
        logs: the `Containers` of each service, by service name.
        follow: whether to wait for new entries.
        since: the time of the oldest entry.
        intact: the services whose logs need no check for damage.
    """

    def past(name: str) -> Iterator[str]:
        if name in intact:
            return logs[name].log(name, since, follow=False)
        return damaged_log.read_lines(logs[name], name, since)

    shown = since
    old = (_parse(past(name), logs[name], name) for name in logs)
    for line in log.merge_by_time(old, since):
        yield line
        shown = line.at
    if follow:
        yield from _follow_logs(logs, shown)


def newest_first(containers: Containers, name: str) -> Iterator[LogLine]:
    """Yield the log entries of a container, the newest first.

    Reads the end of the log, and the whole log only if needed.
    """
    asked, lines = damaged_log.intact_tail(containers, name, _LINES_AT_FIRST)
    entries = [*_parse(lines, containers, name)]
    if len(lines) < asked == _LINES_AT_FIRST:
        yield from reversed(entries)
        return
    yield from reversed(shown := entries[1:])  # the first may be truncated
    entries = [*_parse(damaged_log.read_lines(containers, name, None), containers, name)]
    yield from reversed(entries[: len(entries) - len(shown)])


def _parse(lines: Iterable[str], containers: Containers, name: str) -> Iterator[LogLine]:
    if name.startswith(VOTER):
        from haop.clients.etcd import client  # noqa: PLC0415 - only clusters over hosts need it

        return log.parse(map(client.to_postgres_log_line, lines), name)
    return log.parse(map(log.with_own_prefix, lines) if containers.has_foreign_log(name) else lines, name)


def _follow_logs(logs: Mapping[str, Containers], after: datetime | None) -> Iterator[LogLine]:
    """Yield new log entries as they arrive.

    Each container has its own daemon thread, because each log stream blocks.
    """
    lines: queue.SimpleQueue[tuple[str, str]] = queue.SimpleQueue()

    def read(name: str) -> None:
        since, last = after, 0
        while True:  # the stream ends when the container stops, and the container may restart
            # Other errors mean that the container was removed.
            with suppress(HaopError), tolerated(f"the log of {name} is interrupted", HostUnreachable):
                if last < _LINES_AT_FIRST:
                    last, _ = damaged_log.intact_tail(logs[name], name, _LINES_AT_FIRST)
                for line in logs[name].log(name, since, follow=True, last=last):
                    lines.put((name, line))
                    since = datetime.now(UTC)
            wait.wait(_BATCH_SECONDS)

    wait = threading.Event()
    for name in logs:
        threading.Thread(target=read, args=(name,), name=f"logs of {name}", daemon=True).start()
    while True:
        wait.wait(_BATCH_SECONDS)
        batch: dict[str, list[str]] = {name: [] for name in logs}
        while not lines.empty():
            name, line = lines.get()
            batch[name].append(line)
        entries = log.merge_by_time((_parse(new, logs[name], name) for name, new in batch.items()), after)
        yield from (entry for entry in entries if entry.at != after)
