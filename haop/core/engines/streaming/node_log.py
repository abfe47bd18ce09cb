"""Reads from the log of a node how it started, and why it exited."""

from collections.abc import Iterator
from datetime import datetime
from itertools import islice, takewhile

from haop.core.runtimes.base import Runtime
from haop.model.service import LogLine, Problem

_STARTING = "57P03"  # cannot_connect_now
_SCRIPT = "haop: "  # prefix of the node script's messages
_ERRORS = {"fatal", "panic", "error"}
_MAX_LINES = 10_000


def last_decision(runtime: Runtime, name: str, since: datetime | None = None) -> str:
    """Return the node script's decision at the node's last start, if that start was after `since`."""
    lines = takewhile(lambda line: since is None or line.at >= since, runtime.logs([name], newest_first=True))
    decisions = (line.message for line in lines if line.is_decision)
    return next(decisions, f"{_SCRIPT}follows the primary; no restart was needed").removeprefix(_SCRIPT)


def exit_reason(runtime: Runtime, name: str) -> str:
    """Return why a node exited: out of memory according to the runtime, or its last logged error since it started."""
    if runtime.state(name).problem is Problem.OUT_OF_MEMORY:
        return Problem.OUT_OF_MEMORY
    lines = [*_since_start(runtime, name)]
    # Errors sent to clients are not the reason, except a panic; nor are refused connections during start and shutdown.
    lines = [
        line for line in lines if line.code != _STARTING and (line.client is None or line.level == "panic")
    ] or lines
    errors = [line for line in lines if line.level in _ERRORS] or lines
    if not errors:
        return "its log is empty"
    first, *more = errors[0].message.replace(_SCRIPT, "", 1).removeprefix("refuse: ").splitlines() or [""]
    tool_errors = [line for line in more if "error: " in line]  # of programs that do not log as PostgreSQL does
    details = [line for line in more if line.startswith("DETAIL: ")]
    return tool_errors[-1] if tool_errors and errors is lines else " / ".join([first, *details])


def _since_start(runtime: Runtime, name: str) -> Iterator[LogLine]:
    """Yield the log since the node script last decided how to start the node, newest first, at most `_MAX_LINES`."""
    for line in islice(runtime.logs([name], newest_first=True), _MAX_LINES):
        yield line
        if line.level == "log" and line.is_decision:
            return
