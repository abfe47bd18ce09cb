"""Whether anything grows with the number of failovers: 50 kills of one empty cluster, as `failover.py` makes them."""

import argparse
import statistics

from benchmarks import failover
from benchmarks.figures import record
from benchmarks.side import Side
from haop.postgres.connection import connected
from tests import support

KILLS, AT_EACH_END = 50, 5
SIDES = ("local", "compose")


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("kills", nargs="?", type=int, default=KILLS, help=f"only {KILLS} are recorded")
    parser.add_argument("--sides", nargs="+", choices=SIDES, default=SIDES)
    options = parser.parse_args()
    if options.kills < 1:
        parser.error("at least one kill")
    failover.install()
    for name in options.sides:
        with support.folder() as folder:
            (folder / "cluster").mkdir(mode=0o755)
            with failover.sides(real=False)[name](folder / "cluster") as one:
                seconds, megabytes = zip(*(kill(one, number) for number in range(options.kills)), strict=True)
        first, last = statistics.median(seconds[:AT_EACH_END]), statistics.median(seconds[-AT_EACH_END:])
        wal = megabytes[:AT_EACH_END][-1], megabytes[-1]
        print(
            f"{one.name}: redundancy {first:.1f} s, then {last:.1f} s; pg_wal {wal[0]:.0f} MiB, then {wal[1]:.0f} MiB"
        )
        if options.kills == KILLS:
            record("series", one.name, {"redundancy": (first, last), "wal": wal})


def kill(one: Side, number: int) -> tuple[float, float]:
    """Kill the primary. Returns the seconds until redundancy is back, and the MiB of the larger pg_wal then."""
    run = failover.repeat(one, "kill", first=0, real=False)
    if run.redundant is None:
        raise SystemExit(f"kill {number + 1}:{run.line}")
    sizes = []
    for endpoint in one.nodes.values():
        with connected(endpoint, one.admin) as connection:
            sizes += [float(size) for (size,) in connection.execute("SELECT sum(size) / 2^20 FROM pg_ls_waldir()")]
    print(f"{number + 1:3}{run.line}, pg_wal {max(sizes):.0f} MiB", flush=True)
    return run.redundant, max(sizes)


if __name__ == "__main__":
    main()
