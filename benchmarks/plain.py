"""One Compose stack twice, as it is and after `haop adopt`: what the application gains, and what it pays.

The sides take turns. Needs root, Docker on this machine's kernel, and 25 GB of disk.

    throughput  pgbench with 150 MB, in the application's container
    faults      a kill, a hang and a lost volume, as one client of the published port sees them
    large       a kill at 5 GB under load
    ten         ten adopted stacks, idle
"""

import argparse
import os
import re
import signal
import statistics
import subprocess
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from datetime import datetime
from itertools import count
from pathlib import Path
from typing import Any

import psycopg

from benchmarks import gaps, stack
from benchmarks.figures import Cell, record
from benchmarks.side import TABLE
from benchmarks.stack import Stack
from benchmarks.timing import HAOP
from haop.errors import DeadlineExceeded
from haop.system.waiting import wait_until
from tests import support

PARTS = ("throughput", "faults", "large", "ten")
_SETTLE_SECONDS, _IDLE_SECONDS = 20, 60
_LOAD_SECONDS = 3
# Arguments of pgbench, sslmode, and whether an adopted application connects to the primary itself.
_LOADS = {
    "read-1": ("-S -c1", "disable", False),
    "read-8": ("-S -c8", "disable", False),
    "write-8": ("-c8", "disable", False),
    "read-8-tls": ("-S -c8", "prefer", False),
    "write-8-tls": ("-c8", "prefer", False),
    "read-8-direct": ("-S -c8", "disable", True),
    "write-8-direct": ("-c8", "disable", True),
}
_WATCH_SECONDS = 30
_CALM_SECONDS = 10  # Docker delays the restart of a container that has run for less
_LARGE_SCALE, _LARGE_RUNS, _LARGE_LOAD_SECONDS = 51, 3, 15  # with accounts of 1 kB, which load faster: 5 GB
_FIRST_ROWS = count(0, 1_000_000)

Sides = Mapping[str, Stack]
Fault = Callable[[Stack, dict[str, Any]], object]


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("runs", nargs="?", type=int, default=5)
    parser.add_argument("--parts", nargs="+", choices=PARTS, default=PARTS)
    options = parser.parse_args()
    with support.folder() as folder:
        with stack.running(_new(folder, "plain")) as plain, stack.running(_new(folder, "adopted")) as adopted:
            sides = {"plain": plain, "adopted": adopted}
            adopt(adopted)
            for name, part in (("throughput", throughput), ("faults", faults), ("large", large)):
                if name in options.parts:
                    part(sides, options.runs)
        if "ten" in options.parts:
            ten(folder)


def _new(folder: Path, name: str) -> Path:
    return folder / f"bench{os.getpid()}{name}"


def show(row: str, plain: Cell | None, adopted: Cell) -> None:
    """Print and record a row. The ratio is that of the first numbers."""
    cells = {"plain": plain, "adopted": adopted} if plain is not None else {"adopted": adopted}
    numbers = [each[0] if isinstance(each, Sequence) else each for each in cells.values() if not isinstance(each, str)]
    if len(numbers) == 2 and not row.startswith("lost"):
        cells["ratio"] = f"{numbers[1] / numbers[0]:.2f}"
    print(row, cells, flush=True)
    for column, cell in cells.items():
        record("plain", column, {row: cell})


def adopt(side: Stack) -> None:
    side.sql(TABLE)
    with gaps.running([(gaps.WRITER, "write", side.conninfo, next(_FIRST_ROWS))]) as ledger:
        side.adopt()
    begun, ended = gaps.longest(ledger.acknowledged())
    show("adoption", None, ended - begun)


def idle(stacks: Sequence[Stack]) -> list[tuple[float, float]]:
    """For each stack: per cent of a core, and MiB."""
    time.sleep(_SETTLE_SECONDS)
    groups = [each.groups() for each in stacks]
    before = [sum(map(stack.cpu_seconds, each)) for each in groups]
    time.sleep(_IDLE_SECONDS)
    spent = [sum(map(stack.cpu_seconds, each)) - earlier for each, earlier in zip(groups, before, strict=True)]
    memory = [sum(map(stack.memory_bytes, each)) for each in groups]
    return [(100 * seconds / _IDLE_SECONDS, size / 2**20) for seconds, size in zip(spent, memory, strict=True)]


def throughput(sides: Sides, runs: int) -> None:
    adopted = sides["adopted"]
    adopted.run("docker", "network", "connect", adopted.cluster, f"{adopted.name}-app-1")
    primary = adopted.server()["NetworkSettings"]["Networks"][adopted.cluster]["IPAddress"]
    for side in sides.values():
        side.run(*side.pgbench("-iq", "-s10"))
        side.run(*side.pgbench("-T10", "-c8"))  # the first change of a page after a checkpoint costs more

    def rate(side: Stack, arguments: str, mode: str, is_direct: bool) -> float:  # noqa: FBT001 - a row of _LOADS
        host = primary if is_direct and side.is_adopted else "db"
        output = side.run(*side.pgbench("-n", f"-T{_LOAD_SECONDS}", *arguments.split(), PGSSLMODE=mode, PGHOST=host))
        return float(re.findall(r"tps = ([\d.]+)", output)[0])

    for row, load in _LOADS.items():
        rounds = [[rate(side, *load) for side in sides.values()] for _ in range(runs)]
        show(row, *map(statistics.median, zip(*rounds, strict=True)))


def kill(_: Stack, server: dict[str, Any]) -> None:
    """Not `docker kill`, after which Docker restarts nothing."""
    with suppress(ProcessLookupError):
        os.kill(server["State"]["Pid"], signal.SIGKILL)


def hang(side: Stack, server: dict[str, Any]) -> None:
    side.run("docker", "pause", server["Id"])


def lose_volume(side: Stack, server: dict[str, Any]) -> None:
    stack.empty_volume(server)
    kill(side, server)


def faults(sides: Sides, runs: int) -> None:
    lost: list[tuple[int, int]] = []
    for row, fault in (("kill", kill), ("hang", hang), ("volume", lose_volume)):
        found: dict[str, list[Outage]] = {name: [] for name in sides}
        for _ in range(runs):
            for name, side in sides.items():
                if all(each.gap for each in found[name]):  # a side that does not come back is not tried again
                    found[name].append(Outage(side, fault))
        show(row, *map(_gaps, found.values()))
        lost = [(sum(each.lost for each in side), sum(each.written for each in side)) for side in found.values()]
    show("lost-volume", *lost)


def large(sides: Sides, runs: int) -> None:
    for side in sides.values():
        side.run(*side.pgbench("-iq", "-Idt"))
        side.sql("ALTER TABLE pgbench_accounts ALTER filler TYPE char(960)")
        side.run(*side.pgbench("-iq", "-IGvp", f"-s{_LARGE_SCALE}"))
        side.sql("CHECKPOINT")
    found: dict[str, list[Outage]] = {name: [] for name in sides}
    for _ in range(min(runs, _LARGE_RUNS)):
        for name, side in sides.items():
            side.await_ready()
            load = side.pgbench("-n", "-c8", "-T60")  # it ends with its connections
            with subprocess.Popen(load, stdout=subprocess.DEVNULL, stderr=subprocess.STDOUT):
                found[name].append(Outage(side, kill, after=_LARGE_LOAD_SECONDS))
    show("kill-large", *map(_gaps, found.values()))


class Outage:
    """Injects a fault, and has what one client saw of it. The side is ready again afterwards."""

    def __init__(self, side: Stack, fault: Fault, after: float = 1.0) -> None:
        side.sql(TABLE)
        server = side.server()
        started = datetime.fromisoformat(server["State"]["StartedAt"])
        time.sleep(max(0.0, started.timestamp() + _CALM_SECONDS - time.time()))
        self.gap: float | None = None  # None: writes did not come back
        with gaps.running([(gaps.WRITER, "write", side.conninfo, next(_FIRST_ROWS))]) as ledger:
            time.sleep(after)
            fault(side, server)
            since = time.monotonic() + 1
            with suppress(DeadlineExceeded):
                wait_until(
                    lambda: ledger.acknowledged()[-1].begun > since,
                    deadline=_WATCH_SECONDS,
                    pause=0.2,
                    waiting_for="a write",
                )
                begun, ended = gaps.longest([each for each in ledger.acknowledged() if each.ended > since - 2])
                self.gap = ended - begun
        if fault is hang and not side.is_adopted:
            side.run("docker", "unpause", server["Id"])
        if fault is lose_volume and side.is_adopted:  # haop cannot know whether writes were lost, and says so
            side.run(HAOP, "-C", side.cluster, "acknowledge")
        side.await_ready()
        written, kept = {each.number for each in ledger.acknowledged()}, set()
        with suppress(psycopg.errors.UndefinedTable):
            kept = {number for (number,) in side.sql("SELECT id FROM gaps")}
        self.written, self.lost = len(written), len(written - kept)
        print(f"  {side.name}: {vars(self)}", flush=True)


def _gaps(outages: Sequence[Outage]) -> Cell:
    seconds = [each.gap for each in outages if each.gap]
    return (statistics.median(seconds), max(seconds)) if len(seconds) == len(outages) else f"over {_WATCH_SECONDS}"


def ten(folder: Path) -> None:
    with ExitStack() as running, ThreadPoolExecutor(2) as pool:
        stacks = [running.enter_context(stack.running(_new(folder, f"n{number}"))) for number in range(10)]
        list(pool.map(Stack.adopt, stacks))
        show("idle-ten", None, tuple(map(sum, zip(*idle(stacks), strict=True))))


if __name__ == "__main__":
    main()
