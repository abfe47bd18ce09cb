"""Measures the accuracy of a drill's figures, and the overhead of its workload.

The longest write gap that a drill reports must be within 20 ms or 5 % of what an independent client sees, which writes
every millisecond. A second such client shows the noise: trying both servers takes a client about 20 ms. A pgbench that
saturates the primary must lose at most 5 % of its throughput to the drill's workload.
"""

import json
import re
import statistics
import subprocess
import sys
import time
from collections.abc import Sequence
from functools import partial
from typing import Any

from benchmarks.gaps import conninfo, longest, running
from benchmarks.pgbench import pgbench
from benchmarks.timing import HAOP
from haop.cluster import Cluster
from haop.drills import queries
from haop.drills.ledger import Ledger
from haop.drills.workload import Workload
from haop.engines.base import SETTLED_SECONDS
from tests import support

FAULTS = ("kill", "stop", "pause", "power-cut")
CLIENTS = ("independent", "another")
PGBENCH_SECONDS = 15


def main(runs: int, faults: Sequence[str]) -> None:
    with support.folder() as folder:
        made = support.make_project(folder / "shop", guard=True, durability="sync")
        with support.running(made) as cluster:
            for fault in faults or FAULTS:
                compare(cluster, fault, runs)
    with support.folder() as folder, support.running(support.make_project(folder / "shop")) as cluster:
        load(cluster, runs)


def compare(cluster: Cluster, fault: str, runs: int) -> None:
    """Compare each drill's reported write gap with those of two independent clients."""
    reported, actual = [], []
    for number in range(runs):
        support.await_health(cluster)
        time.sleep(SETTLED_SECONDS)  # as between the drills of a suite
        old, spec = support.primary_of(cluster), cluster.project.spec
        support.sql(cluster, old, "DROP TABLE IF EXISTS gaps; CREATE TABLE gaps (id int)", database=spec.database)
        support.sql(cluster, old, f"GRANT ALL ON gaps TO {spec.owner}", database=spec.database)
        nodes = {node.name: cluster.runtime.endpoint(node.name) for node in spec.nodes}
        order = [nodes[old], *(endpoint for name, endpoint in nodes.items() if name != old)]
        dsn = conninfo(order, cluster.accounts.application, "read-write")
        with running([(name, "often", dsn, number) for name in CLIENTS]) as ledger:
            reported.append(float(drill(cluster, fault)["longest_write_gap_seconds"]))
        spans = [longest(ledger.acknowledged(client)) for client in CLIENTS]
        actual.append([ended - begun for begun, ended in spans])
        print(
            f"  {fault}: reported {reported[-1]:.3f} s, independent {actual[-1][0]:.3f} s and {actual[-1][1]:.3f} s",
            flush=True,
        )
    right = sum(within_tolerance(mine, one) for mine, (one, _) in zip(reported, actual, strict=True))
    agreed, middle = (
        sum(within_tolerance(other, one) for one, other in actual),
        statistics.median(one for one, _ in actual),
    )
    print(f"{fault}: {right} of {runs} within 20 ms or 5 % (two independent clients: {agreed}); median {middle:.3f} s")


def within_tolerance(figure: float, real: float) -> bool:
    """Whether the two differ by at most 20 ms or 5 %."""
    return abs(figure - real) <= max(0.02, 0.05 * real)


def drill(cluster: Cluster, fault: str) -> dict[str, Any]:
    """Run one drill and return its JSON report."""
    argv = (HAOP, "-C", str(cluster.project.root), "drill", "run", fault, "--yes", "--json")
    return dict(json.loads(subprocess.run(argv, stdout=subprocess.PIPE, text=True, check=True).stdout))


def load(cluster: Cluster, runs: int) -> None:
    """Measure pgbench's throughput with and without a drill's workload."""
    rates: dict[bool, list[float]] = {True: [], False: []}
    primary, spec, accounts = support.primary_of(cluster), cluster.project.spec, cluster.accounts
    nodes = {node.name: cluster.runtime.endpoint(node.name) for node in spec.nodes}
    bench = partial(pgbench, nodes[primary], accounts.application, major=spec.postgres)
    bench("--initialize", "--quiet", "--scale", "10")
    for number in range(2 * runs):
        ledger, with_workload = Ledger(old_primary=primary), number % 2 == 0
        cluster.engine.await_replay(queries.make_ledger(nodes[primary], accounts.admin, spec.database, spec.owner))
        words = ("--client", "8", "--jobs", "2", "--time", str(PGBENCH_SECONDS), "--no-vacuum")
        if with_workload:
            with Workload(ledger, nodes, accounts.application).running():
                time.sleep(1)
                output = bench(*words)
        else:
            output = bench(*words)
        found = re.search(r"tps = ([\d.]+)", output)
        assert found, output
        rates[with_workload].append(float(found[1]))
        print(f"  {'with' if with_workload else 'without'} clients: {found[1]} transactions a second", flush=True)
    share = 1 - statistics.median(rates[True]) / statistics.median(rates[False])
    print(f"a drill's clients cost pgbench {share:.1%} (at most 5 %: {'met' if share <= 0.05 else 'MISSED'})")


if __name__ == "__main__":
    main(int(sys.argv[1]) if len(sys.argv) > 1 else 20, sys.argv[2:])
