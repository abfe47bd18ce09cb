"""Whether load alone causes a failover: each one is false, because nothing fails."""

import argparse
import time

from benchmarks.figures import record
from benchmarks.haop_side import FAILOVER, MAJOR, RUNTIMES, HaopSide, haop_side
from benchmarks.pgbench import pgbench
from haop.guard import process as guarding
from tests import support

SCALE, CLIENTS, THREADS = 10, 16, 2


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("minutes", nargs="?", type=float, default=10)
    parser.add_argument("--runtimes", nargs="+", choices=RUNTIMES, default=list(RUNTIMES))
    parser.add_argument("--idle", action="store_true", help="no pgbench: the load may come from benchmarks.load")
    options = parser.parse_args()
    for runtime in options.runtimes:
        with support.folder() as folder:
            (folder / "cluster").mkdir(mode=0o755)
            with haop_side(runtime, folder / "cluster") as side:
                found = failovers(side, options.minutes * 60, is_idle=options.idle)
        print(f"{side.name}: {found} failovers in {options.minutes:g} minutes")
        record("footprint", runtime, {"false-saturated" if options.idle else "false": found}, saturated=options.idle)


def failovers(side: HaopSide, seconds: float, *, is_idle: bool) -> int:
    project, primary = side.cluster.project, side.nodes[side.await_ready()]
    guard = guarding.running_guard(project)
    if is_idle:
        time.sleep(seconds)
    else:
        pgbench(primary, side.application, "--initialize", "--quiet", "--scale", str(SCALE), major=MAJOR)
        load = ("--client", str(CLIENTS), "--jobs", str(THREADS), "--time", f"{seconds:.0f}")
        pgbench(primary, side.application, *load, major=MAJOR, seconds=seconds)
    if guard is None or guarding.running_guard(project) != guard:
        raise SystemExit("the guard has not run all the time")
    return sum(event.action == FAILOVER for event in project.events())


if __name__ == "__main__":
    main()
