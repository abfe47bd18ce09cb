"""What haop costs when nothing fails: pgbench on four clusters, and on a single PostgreSQL of the same settings.

All run at once as local processes, with TLS and fsync, and get pgbench in turn. Each cluster has a standby and a guard.
The single server is such a cluster's primary without either. About five minutes; `HAOP_BENCH_RUNS` makes it a trial.
"""

import os
import re
import statistics
from collections import defaultdict
from contextlib import ExitStack
from pathlib import Path

from benchmarks.figures import TABLES, record
from benchmarks.haop_side import MAJOR
from benchmarks.pgbench import pgbench
from haop.cluster import Cluster
from haop.endpoint.config import address
from tests import support
from tests.backup.support import with_repository

ROUNDS = int(os.environ.get("HAOP_BENCH_RUNS", "5"))
SIDES = list(TABLES["overhead"].columns)
_LOADS = {
    "write-1": ("-c", "1", "-T", "2"),
    "write-8": ("-c", "8", "-j", "2", "-T", "4"),
    "read-8": ("-S", "-c", "8", "-j", "2", "-T", "2"),
}
# In place of the tests' small values. No checkpoint is due, which would slow down the side whose turn it is.
_SETTINGS = {"fsync": "on", "shared_buffers": "256MB", "max_wal_size": "2GB", "checkpoint_timeout": "30min"}


def main() -> None:
    rates: dict[tuple[str, str], list[float]] = defaultdict(list)
    with support.folder() as folder, ExitStack() as stack:
        clusters = {side: started(side, folder, stack) for side in SIDES}
        os.sync()
        for turn in range(ROUNDS):
            for load, words in _LOADS.items():
                first = turn % len(SIDES)  # rotate: what a side leaves to do must not always hit the same other one
                for side in (*SIDES[first:], *SIDES[:first]):
                    rates[load, side].append(rate(clusters[side], "-n", *words))
    for (load, side), found in rates.items():
        median = statistics.median(found)
        share = 100 * median / statistics.median(rates[load, "single"])
        print(f"{load:8}{side:9}{median:7.0f} a second [{min(found):.0f} to {max(found):.0f}], {share:.0f} %")
        if "HAOP_BENCH_RUNS" not in os.environ:
            record("overhead", side, {load: (median, share)})


def started(side: str, folder: Path, stack: ExitStack) -> Cluster:
    """That side's cluster, with pgbench's tables in its cache; it runs until the stack is closed."""
    cluster = support.make_project(
        folder / side,
        postgres=MAJOR,
        durability="sync" if side == "sync" else "async",
        guard=side != "single",
        endpoint=side == "endpoint",
        parameters=_SETTINGS,
    )
    if side == "backups":
        cluster = with_repository(cluster, folder / "repository")
    stack.enter_context(support.running(cluster))
    if side == "single":
        cluster.runtime.stop("db2")
    pgbench(cluster.runtime.endpoint("db1"), cluster.accounts.application, "-i", "-q", "-s", "10", major=MAJOR)
    if side == "single":
        support.sql(cluster, "db1", "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots")
    rate(cluster, "-n", "-S", "-c", "8", "-T", "2")
    return cluster


def rate(cluster: Cluster, *words: str) -> float:
    """Transactions a second of pgbench, through the endpoint if there is one."""
    spec = cluster.project.spec
    route = address(spec, read=False, network=False) if spec.endpoint else cluster.runtime.endpoint("db1")
    found = re.search(r"tps = ([\d.]+)", pgbench(route, cluster.accounts.application, *words, major=MAJOR))
    assert found
    return float(found[1])


if __name__ == "__main__":
    main()
