"""Measures the guard's overhead on a healthy cluster, and whether load alone causes a failover.

On each runtime: the guard's processor time and memory over some idle minutes, then the same while pgbench saturates
the machine for as long. A failover in either is a false one: nothing has failed.
"""

import argparse
import time
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple, TypeVar

import psutil

from benchmarks.figures import record
from benchmarks.haop_side import FAILOVER, MAJOR, RUNTIMES, HaopSide, haop_side
from benchmarks.pgbench import pgbench
from haop.guard import process as guarding
from tests import support

T = TypeVar("T")
CPU_PERCENT, MEMORY_MIB = 0.5, 60
SETTLE_SECONDS = 40.0  # the guard inspects newly started nodes more often
SCALE, CLIENTS, THREADS = 10, 16, 2


class Cost(NamedTuple):
    """The resource use of the guard and its children over an interval."""

    cpu_percent: float  # of one core
    memory_mib: float  # peak since the guard started
    failovers: int


def main() -> None:
    """Measure the idle guard, then the guard under load, on each runtime."""
    parser = argparse.ArgumentParser()
    parser.add_argument("minutes", nargs="?", type=float, default=10)
    parser.add_argument("--runtimes", nargs="+", choices=RUNTIMES, default=list(RUNTIMES))
    parser.add_argument("--idle", action="store_true", help="no pgbench: the load may come from benchmarks.load")
    options = parser.parse_args()
    print(f"the guard, PostgreSQL {MAJOR}, {psutil.cpu_count()} cores, {options.minutes:g} minutes for each row")
    print("| side | while | CPU, of one core | memory, at most | failovers | aim |")
    print("|---|---|---|---|---|---|")
    for runtime in options.runtimes:
        with support.folder() as folder:
            (folder / "cluster").mkdir(mode=0o755)
            with haop_side(runtime, folder / "cluster") as side:
                watch_idle(side, options.minutes * 60)
                if not options.idle:
                    watch_busy(side, options.minutes * 60)


def watch_idle(side: HaopSide, seconds: float) -> None:
    """The guard of a cluster without clients."""
    side.await_ready()
    time.sleep(SETTLE_SECONDS)
    idle, _ = observed(side, lambda: time.sleep(seconds))
    show(side, "idle", idle, met=idle.cpu_percent < CPU_PERCENT)
    runtime = side.cluster.project.spec.runtime
    record("footprint", runtime, {"guard": (idle.cpu_percent, idle.memory_mib)})
    record("footprint", runtime, {"false-saturated": idle.failovers}, saturated=True)


def watch_busy(side: HaopSide, seconds: float) -> None:
    """The guard of a cluster under pgbench."""
    bench(side, "--initialize", "--quiet", "--scale", str(SCALE), seconds=300)
    load = ("--client", str(CLIENTS), "--jobs", str(THREADS), "--time", f"{seconds:.0f}")
    loaded, output = observed(side, lambda: bench(side, *load, seconds=seconds))
    rate = next(float(line.split()[2]) for line in output.splitlines() if line.startswith("tps"))
    show(side, f"pgbench, {rate:.0f} transactions a second", loaded, met=True)
    record("footprint", side.cluster.project.spec.runtime, {"false": loaded.failovers})


def observed(side: HaopSide, meanwhile: Callable[[], T]) -> tuple[Cost, T]:
    """Measure the guard while `meanwhile` runs; return the cost and the function's result."""
    project, begun = side.cluster.project, time.time()
    guard = guarding.running_guard(project)
    if guard is None:
        raise SystemExit("no guard runs")
    process = psutil.Process(guard.pid)
    before, since = sum(process.cpu_times()[:4]), time.monotonic()
    done = meanwhile()
    if guarding.running_guard(project) != guard:
        raise SystemExit("the guard is not the process that it was")
    spent, passed = sum(process.cpu_times()[:4]) - before, time.monotonic() - since
    failovers = sum(event.action == FAILOVER and event.at.timestamp() >= begun for event in project.events())
    return Cost(100 * spent / passed, peak(process), failovers), done


def peak(process: psutil.Process) -> float:
    """The process's peak RSS plus its children's current RSS, in MiB."""
    status = Path(f"/proc/{process.pid}/status").read_text()
    own = next(int(line.split()[1]) for line in status.splitlines() if line.startswith("VmHWM:"))
    return own / 1024 + sum(child.memory_info().rss for child in process.children(recursive=True)) / 2**20


def bench(side: HaopSide, *words: str, seconds: float) -> str:
    """Run pgbench against the primary."""
    return pgbench(side.nodes[side.await_ready()], side.application, *words, major=MAJOR, seconds=seconds)


def show(side: HaopSide, meanwhile: str, cost: Cost, *, met: bool) -> None:
    """Print a row of the table."""
    word = "met" if met and cost.memory_mib < MEMORY_MIB and not cost.failovers else "MISSED"
    cells = (side.name, meanwhile, f"{cost.cpu_percent:.2f} %", f"{cost.memory_mib:.0f} MiB", cost.failovers, word)
    print("| " + " | ".join(map(str, cells)) + " |", flush=True)


if __name__ == "__main__":
    main()
