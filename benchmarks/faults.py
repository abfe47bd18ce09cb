"""Write and read recovery of each fault on each runtime, as `haop drill failover` reports them.

A drill has recovered if it ends with a report, writes resumed, and a standby streams again, all without an operator.
"""

import argparse
import json
import statistics
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from benchmarks.haop_side import MAJOR, RUNTIMES, haop, haop_side
from benchmarks.timing import HAOP
from tests import support

FAULTS = ("kill", "stop", "pause", "partition")
FIGURES = ("write_recovery_seconds", "read_recovery_seconds", "redundancy_seconds")
Report = dict[str, Any]


def main() -> None:
    """Run drills of each fault with haop's defaults; progress goes to standard error."""
    parser = argparse.ArgumentParser()
    parser.add_argument("runs", nargs="?", type=int, default=10)
    parser.add_argument("--runtimes", nargs="+", choices=RUNTIMES, default=list(RUNTIMES))
    parser.add_argument("--faults", nargs="+", choices=FAULTS, default=list(FAULTS))
    options = parser.parse_args()
    print(f"haop drill failover, PostgreSQL {MAJOR}, with a guard, fsync on, durability async; median (slowest)\n")
    print("| runtime | fault | recovered | writes failed for | reads failed for | redundancy back after | lost |")
    print("|---" * 7 + "|")
    for runtime in options.runtimes:
        with support.folder() as folder:
            (folder / "cluster").mkdir(mode=0o755)
            with haop_side(runtime, folder / "cluster") as side:
                # Processes on loopback have no network that could be cut.
                for fault in (each for each in options.faults if (runtime, each) != ("local", "partition")):
                    reports = [drill(side.cluster.project.root, fault) for _ in range(options.runs)]
                    print(f"| {runtime} | {fault} | " + " | ".join(cells(reports)) + " |", flush=True)


def drill(root: Path, fault: str) -> Report:
    """Run one drill and return its report. Without a report, repair the cluster and return an empty one."""
    argv = (HAOP, "-C", str(root), "drill", "failover", "--fault", fault, "--yes", "--json")
    done = subprocess.run(argv, capture_output=True, text=True, check=False)
    report: Report = json.loads(done.stdout or "{}")
    if "lost_writes" not in report:
        print(f"  {fault}: exit code {done.returncode}: {done.stderr[-500:]}", file=sys.stderr)
        haop(root, "drill", "heal")
        haop(root, "up")
        return {}
    summary = ", ".join(f"{name} {report[name]}" for name in (*FIGURES, "lost_writes", "reasons"))
    print(f"  {fault}: {report['verdict']}, {summary}", file=sys.stderr)
    return report


def cells(reports: Sequence[Report]) -> list[str]:
    """The figures of a row."""
    recovered = [each for each in reports if all(each.get(name) is not None for name in FIGURES)]
    figures = [[each[name] for each in recovered] for name in FIGURES]
    lost, total = (sum(each.get(name, 0) for each in reports) for name in ("lost_writes", "acknowledged_writes"))
    spreads = [f"{statistics.median(each):.2f} s ({max(each):.2f})" if each else "–" for each in figures]
    return [f"{len(recovered)} of {len(reports)}", *spreads, f"{lost} of {total:,}"]


if __name__ == "__main__":
    main()
