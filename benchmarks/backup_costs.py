"""The parts of `benchmarks.backup` that measure what backups cost the application."""

import os
import re
import statistics
import threading
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial

from benchmarks.backup_sides import Barman
from haop.backup.service import BackupService
from haop.cluster import Cluster
from haop.system.waiting import wait_until
from tests import support


def latency(cluster: Cluster, run: Callable[[], str], runs: int) -> None:
    """Compare the write latency of a steady workload with and without continuous test restores."""
    print("\naverage latency of 200 transactions a second", flush=True)
    latencies: Mapping[str, list[float]] = {"alone": [], "beside restores": []}
    store, until = BackupService.of(cluster), threading.Event()

    def restore() -> None:
        while not until.is_set():
            store.run("try")

    for _ in range(runs):
        for name, found in latencies.items():
            until.clear()
            os.sync()  # or commits would wait for the benchmark's earlier writes
            with ThreadPoolExecutor(1) as pool:
                restoring = pool.submit(restore) if name != "alone" else None
                match = re.search(r"latency average = ([\d.]+)", run())
                until.set()
                if restoring:
                    restoring.result()
            assert match
            found.append(float(match[1]))
    alone, with_restores = (statistics.median(found) for found in latencies.values())
    print(f"  {alone:.2f} ms and {with_restores:.2f} ms: {100 * (with_restores / alone - 1):.0f} % more (aim: 10 %)")


def archiving(cluster: Cluster, barman: Barman, run: Callable[[], str], runs: int) -> dict[str, float]:
    """The throughput, in per cent, that a saturating pgbench loses to haop's and to Barman's WAL receiver."""
    print("\ntransactions per second, without an archive and with one", flush=True)
    rates: Mapping[str, list[float]] = {"without": [], "haop": [], "Barman": []}
    cluster.runtime.stop("backup")
    for turn in range(runs):
        for name in (*rates, *rates)[turn % 3 : turn % 3 + 3]:  # rotate, or checkpoints may always hit one side
            with ExitStack() as receivers:
                if name == "haop":
                    cluster.runtime.start(cluster.services()["backup"])
                    receivers.callback(cluster.runtime.stop, "backup")
                elif name == "Barman":
                    receivers.enter_context(barman.receiving())
                # Let the receiver catch up first.
                wait_until(partial(_caught_up, cluster, 1 + (name != "without")), deadline=120, waiting_for="receivers")
                match = re.search(r"tps = ([\d.]+)", run())
                assert match
                rates[name].append(float(match[1]))
    medians = {name: statistics.median(found) for name, found in rates.items()}
    less = {name: 100 * (1 - median / medians["without"]) for name, median in medians.items()}
    for name, found in rates.items():
        print(f"  {name}: {medians[name]:.0f} [{min(found):.0f} to {max(found):.0f}], {less[name]:.1f} % less")
    print("  aim: at most 3 % less")
    return {name: share for name, share in less.items() if name != "without"}


def _caught_up(cluster: Cluster, receivers: int) -> bool:
    """Whether that many WAL receivers lag by less than 1 MiB."""
    near = "SELECT count(*) FROM pg_stat_replication WHERE pg_current_wal_lsn() - sent_lsn < 2^20"
    return support.sql(cluster, support.primary_of(cluster), near) == [(receivers,)]
