"""What clients see of each failure of a cluster over three hosts: with haop's watcher, and with Patroni alone.

Hosts are namespaces, each with a Docker engine, an ssh server and a network of its own. Each result is appended to
hosts.jsonl, so that the table can be made in pieces:

    python -m benchmarks.hosts RUNS [FAULT ...]    run so many drills of each on both sides, then print the table
    python -m benchmarks.hosts RUNS async          with durability async, where a cut off primary loses writes
    python -m benchmarks.hosts RUNS fast [FAULT]   host-down and partition with fast_failover, beside plain Patroni
    python -m benchmarks.hosts MINUTES saturated   count false failovers with fast_failover on a saturated machine
    python -m benchmarks.hosts 0                   print it
"""

import json
import re
import statistics
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from benchmarks import lost_host
from benchmarks.figures import TABLES, record
from benchmarks.timing import HAOP
from haop.cluster import Cluster
from haop.engines.base import SETTLED_SECONDS
from haop.engines.patroni.services import ETCD_IMAGE
from haop.operations.up import up
from haop.project import load_folder
from tests import support
from tests.hosts.lab import hosts
from tests.hosts.support import image

RESULTS = Path(__file__).with_suffix(".jsonl")
FAULTS = (
    "switchover", "stop", "kill", "crash", "pause", "host-down", "partition", "partition-peers", "standby",
    "etcd-member", "etcd-majority",
)  # fmt: skip
SIDES = {"with the watcher": True, "Patroni alone": False}
ASYNC, CUT = "async", "partition-peers"


def main(runs: int, faults: Sequence[str]) -> None:
    """Run drills of each fault, on both sides in turn."""
    if runs:
        with support.folder() as folder, hosts(3, [image(folder / "alone"), ETCD_IMAGE]) as machines:
            cluster = support.make_project(
                folder / "shop", runtime="hosts", hosts=[host.option for host in machines], durability="sync", nodes=3
            )
            for _ in range(runs):
                for side, watch in SIDES.items() if ASYNC not in faults else ():
                    cluster = changed(cluster, watch=watch)
                    for fault in faults or FAULTS:
                        measure(cluster, side, fault)
                if ASYNC in faults:
                    cluster = changed(cluster, watch=True, durability=ASYNC)
                    measure(cluster, ASYNC, CUT)
    table([json.loads(line) for line in RESULTS.read_text(encoding="utf-8").splitlines()])


def changed(cluster: Cluster, *, watch: bool, durability: str = "sync") -> Cluster:
    """Reconfigure the watcher and the durability, and run `up`."""
    config = cluster.project.root / "haop.toml"
    wanted = f"watch = {str(watch).lower()}"
    text = re.sub(r"^(# )?watch = \w+", wanted, config.read_text(), flags=re.MULTILINE)
    config.write_text(re.sub(r'^durability = "\w+"', f'durability = "{durability}"', text, flags=re.MULTILINE))
    cluster = Cluster.of(load_folder(cluster.project.root))
    up(cluster, support.Quiet(), lambda _plan: True)
    return cluster


def measure(cluster: Cluster, side: str, fault: str) -> None:
    """Run one drill and append its result."""
    support.await_health(cluster)
    time.sleep(SETTLED_SECONDS)  # as between the drills of a suite
    argv = (HAOP, "-C", str(cluster.project.root), "drill", "run", fault, "--yes", "--json")
    done = subprocess.run(argv, stdout=subprocess.PIPE, text=True, check=False)
    assert done.returncode in {0, 3}, "3: it missed its objective, such as no lost write"
    report = json.loads(done.stdout)
    result = {
        "side": side,
        "fault": fault,
        "at": report["id"],
        "writes": report["longest_write_gap_seconds"],
        "redundancy": report["redundancy_seconds"] or 0.0,
        "lost": len(report["lost"]),
        "acknowledged": report["acknowledged_writes"],
    }
    with RESULTS.open("a", encoding="utf-8") as file:
        file.write(json.dumps(result) + "\n")
    print(f"  {fault}, {side}: writes failed for {result['writes']:.1f} s, {result['lost']} lost", flush=True)


def table(results: Sequence[dict[str, Any]]) -> None:
    """Print the median and the range for each fault and side."""
    cells: dict[tuple[str, str], list[dict[str, Any]]] = defaultdict(list)
    for result in results:
        cells[result["fault"], result["side"]].append(result)
    print("| what fails | " + " | ".join(f"writes fail for, {side}" for side in SIDES) + " | redundancy back | lost |")
    print("|---|" + "---|" * (len(SIDES) + 2))
    for fault in FAULTS:
        both = [cells[fault, side] for side in SIDES]
        if all(both):
            spans = " | ".join(span([each["writes"] for each in side]) for side in both)
            lost = sum(each["lost"] for side in both for each in side)
            print(f"| `{fault}` | {spans} | {span([each['redundancy'] for each in both[0]])} | {lost} |")
            if fault in TABLES["hosts"].rows:
                record_figures(fault, *both)
    for each in cells[CUT, ASYNC]:
        print(f"\n`{CUT}` with durability async: {each['lost']} of {each['acknowledged']} acknowledged writes lost")


def record_figures(fault: str, watched: Sequence[dict[str, Any]], alone: Sequence[dict[str, Any]]) -> None:
    """Record a row of README.md."""
    columns = {"watcher": (watched, "writes"), "alone": (alone, "writes"), "redundancy": (watched, "redundancy")}
    for column, (results, key) in columns.items():
        seconds = [each[key] for each in results]
        record("hosts", column, {fault: (statistics.median(seconds), min(seconds), max(seconds))})


def span(figures: Sequence[float]) -> str:
    """The median, and the range."""
    return f"{statistics.median(figures):.1f} s ({min(figures):.1f} to {max(figures):.1f}, {len(figures)} runs)"


if __name__ == "__main__":
    match sys.argv[1:]:
        case [runs, "fast", *faults] if {*faults} <= {*lost_host.FAULTS}:
            lost_host.compare(int(runs), faults)
        case [minutes, "saturated"]:
            lost_host.saturate(float(minutes))
        case _:
            main(int(sys.argv[1]), sys.argv[2:])
