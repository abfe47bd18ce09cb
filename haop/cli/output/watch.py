"""`haop status --watch`: the screen that stays open."""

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
from rich.live import Live
from rich.text import Text

from haop.cli.output import status
from haop.cli.output.console import OUT
from haop.errors import Refused
from haop.guard import process
from haop.model.service import LogLine
from haop.model.status import NodeStatus, Reachable
from haop.model.text import elapsed, one_line, size, sparkline
from haop.monitoring.snapshot import Snapshot, Watcher
from haop.operations.status import Assessment
from haop.project import guard_hold
from haop.system.clock import SYSTEM_CLOCK

if TYPE_CHECKING:
    from haop.cluster import Cluster

_PAUSE_SECONDS = 1.0
_MOMENTS = 60  # of the small charts
_BESIDE_CHART = 28  # columns for its name and its figure
_OTHER_LINES = 4  # the headings of the log and of the keys


class Screen:
    """The status, with the last minute of writes and lag, and one node's log on request."""

    def __init__(self, cluster: "Cluster") -> None:
        self._cluster = cluster
        self._names = [node.name for node in cluster.project.spec.nodes]
        self._positions = deque[tuple[float, int]](maxlen=_MOMENTS + 1)  # the primary's WAL: when, and its end
        self._lags = {name: deque[int](maxlen=_MOMENTS) for name in self._names}
        self._opened: str | None = None  # the node whose log is shown
        self._sorted = False  # whether those that lag most come first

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

    def draw(self, seen: Snapshot) -> RenderableType:
        """The whole screen."""
        self._remember(seen)
        shown, busy = self._in_order(seen), guard_hold.reason(self._cluster.project)
        if busy and not seen.paused:  # its command still runs
            shown = replace(shown, findings=tuple(each for each in shown.findings if each.code != "interrupted"))
        parts = [status.status(seen.spec, shown), *(() if self._opened else self._charts()), self._around(seen, busy)]
        if busy:
            parts.insert(0, Text(busy, "yellow"))  # a switchover, say: that is why there is no primary
        if self._opened:
            left = OUT.height - sum(len(OUT.render_lines(part)) for part in parts) - _OTHER_LINES
            parts.append(Text(f"\nlog of {self._opened}", "bold"))
            parts += map(_log_line, self._log(self._opened, max(left, 1)))
        keys = " · ".join(f"{number} {name}" for number, name in enumerate(self._names, start=1))
        order = "as in haop.toml" if self._sorted else "sorts by lag"
        return Group(*parts, Text(f"\nlog: {keys} · s {order} · q quits", "dim"))

    def _in_order(self, seen: Snapshot) -> Assessment:
        """As `haop.toml` has the nodes; or those that do not answer first, then those that lag most."""
        if not self._sorted:
            return seen.assessment

        def lag(node: NodeStatus) -> float:
            return (seen.status.lag_bytes(node) or 0) if isinstance(node, Reachable) else math.inf

        nodes = tuple(sorted(seen.status.nodes, key=lag, reverse=True))
        return replace(seen.assessment, status=replace(seen.status, nodes=nodes))

    def _remember(self, seen: Snapshot) -> None:
        if primary := seen.status.primary:
            self._positions.append((time.monotonic(), primary.server.lsn.position))
        for node in seen.status.reachable:
            self._lags[node.name].append(seen.status.lag_bytes(node) or 0)

    def _charts(self) -> Iterator[Text]:
        rates = [
            max(0, int((end - begin) / (later - earlier)))
            for (earlier, begin), (later, end) in pairwise(self._positions)
        ]
        last = slice(-max(OUT.width - _BESIDE_CHART, 1), None)
        if rates:
            yield Text.assemble("\nwrites  ", (sparkline(tuple(rates)[last]), "green"), f"  {size(rates[-1])}/s of WAL")
        for name, lags in self._lags.items():
            if any(shown := tuple(lags)[last]):
                yield Text.assemble(f"lag {name:4}", (sparkline(shown), "yellow"), f"  at most {size(max(shown))}")

    def _around(self, seen: Snapshot, busy: str | None) -> Text:
        """The guard, the backups and the last drill, in one line."""
        now, guard = SYSTEM_CLOCK.now(), process.running_guard(self._cluster.project)
        doing = "paused" if seen.paused else "not running" if not guard else "waits" if busy else "watches"
        words = [f"guard {doing}"] if self._cluster.deployment.has_guard else []
        if seen.closer and (backups := seen.closer.backups):
            words.append(f"last backup {elapsed(backups.newest, now)} ago" if backups.newest else "no backup yet")
        words.append(f"last drill {elapsed(seen.drilled_at, now)} ago" if seen.drilled_at else "never drilled")
        return Text(" · ".join(words), "dim")

    def _log(self, name: str, count: int) -> Sequence[LogLine]:
        return [*islice(self._cluster.runtime.logs([name], newest_first=True), count)][::-1]


def watch(cluster: "Cluster") -> None:
    """Draw the screen each second, until q or Ctrl-C.

    Raises:
        Refused: there is no terminal.
    """
    if not OUT.is_terminal:
        raise Refused("--watch needs a terminal", hint="for programs: haop status --json, or haop metrics")
    screen, watcher = Screen(cluster), Watcher(cluster)
    try:
        with _keys() as pressed, Live(console=OUT, auto_refresh=False, screen=True) as live:
            while True:
                live.update(screen.draw(watcher.look()), refresh=True)
                if not all(map(screen.press, pressed(_PAUSE_SECONDS))):
                    return
    finally:
        watcher.close()


def _log_line(line: LogLine) -> Text:
    return Text(
        f"{line.at.astimezone():%H:%M:%S} {line.level:7} {one_line(line.message)}", overflow="ellipsis", no_wrap=True
    )


@contextmanager
def _keys() -> Iterator[Callable[[float], str]]:
    """Read keys without Enter, if there is a terminal: those that were pressed, after so many seconds at most."""
    if not sys.stdin.isatty():
        yield _nothing
        return
    before = termios.tcgetattr(sys.stdin)
    try:
        tty.setcbreak(sys.stdin)
        yield _pressed
    finally:
        with suppress(termios.error):
            termios.tcsetattr(sys.stdin, termios.TCSADRAIN, before)


def _nothing(seconds: float) -> str:
    time.sleep(seconds)
    return ""


def _pressed(seconds: float) -> str:
    ready, _, _ = select.select([sys.stdin], [], [], seconds)
    keys = os.read(sys.stdin.fileno(), 64).decode(errors="replace") if ready else ""  # Python's buffer would keep some
    return "" if keys.startswith("\x1b[") else keys  # an arrow
