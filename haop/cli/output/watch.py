"""`haop status --watch`: the live status screen."""

import math
import os
import select
import sys
import termios
import time
import tty
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from itertools import islice, pairwise
from typing import TYPE_CHECKING

from rich.console import Group, RenderableType
from rich.text import Text

from haop.cli.output import show_live, status
from haop.cli.output.console import OUT
from haop.core.operations.status import Assessment
from haop.core.project import guard_hold
from haop.errors import Refused
from haop.guard import process
from haop.model.service import LogLine
from haop.model.status import NodeStatus, Reachable
from haop.model.text import elapsed, one_line, size, sparkline
from haop.model.wrapping import wrap
from haop.monitoring.snapshot import Sampler, Snapshot
from haop.system.clock import SYSTEM_CLOCK

if TYPE_CHECKING:
    from haop.core.cluster import Cluster

_REFRESH_SECONDS = 1.0
_SAMPLES = 60  # in each sparkline
_LABEL_COLUMNS = 28  # for the name and the value next to a sparkline
_OTHER_LINES = 4  # the headings of the log and of the keys


class Screen:
    """The status, with the last minute of writes and lag, and one node's log on request."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._names = [node.name for node in cluster.project.spec.nodes]
        self._positions = deque[tuple[float, int]](maxlen=_SAMPLES + 1)  # (time, the primary's LSN)
        self._lags = {name: deque[int](maxlen=_SAMPLES) for name in self._names}
        self._opened: str | None = None  # the node whose log is shown
        self._sorted = False  # whether the nodes are sorted by lag

    def press(self, key: str) -> bool:
        """Act on a key. Returns whether the screen stays open."""
        if key.isdecimal() and 0 < int(key) <= len(self._names):
            name = self._names[int(key) - 1]
            self._opened = None if self._opened == name else name
        elif key == "\x1b" and self._opened:
            self._opened = None
            return True
        self._sorted ^= key == "s"
        return key not in {"q", "\x1b"}

    def draw(self, snapshot: Snapshot) -> RenderableType:
        """Return the whole screen."""
        self._add_samples(snapshot)
        shown, hold_reason = self._ordered(snapshot), guard_hold.idle_reason(self._cluster.project)
        parts = [
            status.status(snapshot.spec, shown),
            *(() if self._opened else self._charts()),
            self._footer(snapshot, hold_reason),
        ]
        if hold_reason:
            parts.insert(0, Text(hold_reason, "yellow"))  # explains a missing primary, as in a switchover
        if self._opened:
            left = OUT.height - sum(len(OUT.render_lines(part)) for part in parts) - _OTHER_LINES
            parts.append(Text(f"\nlog of {self._opened}", "bold"))
            parts += _log_rows(self._log(self._opened, max(left, 1)))[-max(left, 1) :]
        keys = " · ".join(f"{number} {name}" for number, name in enumerate(self._names, start=1))
        order = "as in haop.toml" if self._sorted else "sorts by lag"
        keys += f" · s {order}" if len(self._names) > 1 else ""
        return Group(*parts, Text(f"\nlog: {keys} · q quits", "dim"))

    def _ordered(self, snapshot: Snapshot) -> Assessment:
        """Return the nodes in the order of `haop.toml`; if sorted, unreachable nodes first, then by descending lag."""
        if not self._sorted:
            return snapshot.assessment

        def lag(node: NodeStatus) -> float:
            return (snapshot.status.lag_bytes(node) or 0) if isinstance(node, Reachable) else math.inf

        nodes = tuple(sorted(snapshot.status.nodes, key=lag, reverse=True))
        return replace(snapshot.assessment, status=replace(snapshot.status, nodes=nodes))

    def _add_samples(self, snapshot: Snapshot) -> None:
        if primary := snapshot.status.primary:
            self._positions.append((time.monotonic(), primary.server.lsn.position))
        for node in snapshot.status.reachable:
            self._lags[node.name].append(snapshot.status.lag_bytes(node) or 0)

    def _charts(self) -> Iterator[Text]:
        rates = [
            max(0, int((end - begin) / (later - earlier)))
            for (earlier, begin), (later, end) in pairwise(self._positions)
        ]
        last = slice(-max(OUT.width - _LABEL_COLUMNS, 1), None)
        if rates:
            yield Text.assemble("\nwrites  ", (sparkline(tuple(rates)[last]), "green"), f"  {size(rates[-1])}/s of WAL")
        for name, lags in self._lags.items():
            if any(shown := tuple(lags)[last]):
                yield Text.assemble(f"lag {name:4}", (sparkline(shown), "yellow"), f"  at most {size(max(shown))}")

    def _footer(self, snapshot: Snapshot, hold_reason: str | None) -> Text:
        """Return the guard, the backups and the last drill, in one line."""
        now, guard = SYSTEM_CLOCK.now(), process.running_guard(self._cluster.project)
        state = "paused" if snapshot.paused else "not running" if not guard else "waits" if hold_reason else "watches"
        parts = [f"guard {state}"] if self._cluster.deployment.has_guard else []
        if snapshot.slow and (backups := snapshot.slow.backups):
            parts.append(f"last backup {elapsed(backups.newest, now)} ago" if backups.newest else "no backup yet")
        parts.append(f"last drill {elapsed(snapshot.drilled_at, now)} ago" if snapshot.drilled_at else "never drilled")
        return Text(" · ".join(parts), "dim")

    def _log(self, name: str, count: int) -> Sequence[LogLine]:
        return [*islice(self._cluster.runtime.logs([name], newest_first=True), count)][::-1]


def watch(cluster: Cluster) -> None:
    """Draw the screen each second, until q or Ctrl-C.

    Raises:
        Refused: there is no terminal.
    """
    if not OUT.is_terminal:
        raise Refused("--watch needs a terminal", hint="for programs: haop status --json, or haop metrics")
    screen, sampler = Screen(cluster), Sampler(cluster)

    def frames(read_keys: Callable[[float], str]) -> Iterator[RenderableType]:
        yield screen.draw(sampler.snapshot())
        while all(map(screen.press, read_keys(_REFRESH_SECONDS))):
            yield screen.draw(sampler.snapshot())

    try:
        with _keyboard() as read_keys:
            show_live(frames(read_keys))
    finally:
        sampler.close()


def _log_rows(lines: Sequence[LogLine]) -> list[Text]:
    """Return the entries as rows of the screen, so that the caller can count them."""
    text = "\n".join(f"{line.at.astimezone():%H:%M:%S} {line.level:7} {one_line(line.message)}" for line in lines)
    return [*Text(wrap(text, OUT.width)).wrap(OUT, OUT.width, overflow="fold")]


@contextmanager
def _keyboard() -> Iterator[Callable[[float], str]]:
    """Put the terminal, if any, in cbreak mode. Yields a function that returns the pressed keys within a timeout."""
    if not sys.stdin.isatty():
        yield _sleep
        return
    before = termios.tcgetattr(sys.stdin)
    try:
        tty.setcbreak(sys.stdin)
        yield _read_keys
    finally:
        with suppress(termios.error):
            termios.tcsetattr(sys.stdin, termios.TCSADRAIN, before)


def _sleep(seconds: float) -> str:
    time.sleep(seconds)
    return ""


def _read_keys(seconds: float) -> str:
    ready, _, _ = select.select([sys.stdin], [], [], seconds)
    keys = os.read(sys.stdin.fileno(), 64).decode(errors="replace") if ready else ""  # sys.stdin would buffer keys
    return "" if keys.startswith("\x1b[") else keys  # ignore arrow keys
