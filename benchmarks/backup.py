"""Compares haop's backups with Barman and pgBackRest: the same server, data, disk and compression, interleaved.

HAOP_BENCH_RUNS and HAOP_BENCH_SCALE shorten it; figures are recorded only at the full scale.

Barman needs a pg_basebackup with zstd, and pgBackRest must know PostgreSQL 18, as 2.60 of Debian forky does. The
servers' user runs both, and so must be able to read DIR. On Debian 12, with forky among apt's sources:

    apt-get install rsync patchelf python3-venv
    /usr/bin/python3 -m venv DIR/barman && DIR/barman/bin/pip install barman psycopg2-binary zstandard
    micromamba create -p DIR/postgresql-18 -c conda-forge postgresql=18
    apt-get download pgbackrest/forky && dpkg -x pgbackrest_*.deb unpacked
    install unpacked/usr/bin/pgbackrest DIR/postgresql-18/bin
    patchelf --set-rpath '$ORIGIN/../lib' DIR/postgresql-18/bin/pgbackrest  # its libxml2, and one libzstd for all
    export HAOP_PG_BINDIR=DIR/postgresql-18/bin PATH=DIR/postgresql-18/bin:$PATH:DIR/barman/bin
"""

import os
import statistics
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from pathlib import Path

import psutil

from benchmarks.backup_sides import MAJOR, Barman, Haop, PgBackRest, Side, program, serving
from benchmarks.figures import Cell, record
from benchmarks.pgbench import pgbench
from benchmarks.timing import ratio, show
from haop.core.cluster import Cluster
from tests import support
from tests.backup.support import with_repository

FULL_SCALE = 130  # pgbench scale factor: 2 GB
SCALE = int(os.environ.get("HAOP_BENCH_SCALE", FULL_SCALE))
RUNS = int(os.environ.get("HAOP_BENCH_RUNS", "3"))
_MIB = 2**20
# PostgreSQL's defaults, instead of the tests' quick settings.
DEFAULTS = {"fsync": "on", "max_wal_size": "1GB", "min_wal_size": "80MB", "shared_buffers": "128MB"}

Figures = defaultdict[str, defaultdict[str, list[float]]]  # by step and side
Meter = Callable[[list[float]], AbstractContextManager[None]]  # appends its measurement of a `with` block


def main() -> None:
    """Measure memory at a tenth of the size and at full size, which also warms up; then measure times and bytes."""
    program("barman")
    program("pgbackrest")
    print(f"backups of PostgreSQL {MAJOR}, pgbench at scale {SCALE}, {RUNS} runs of each in turn", flush=True)
    with three_sides(max(SCALE // 10, 1)) as (cluster, sides):
        small = rounds(cluster, sides, memory, 1)
    with three_sides(SCALE) as (cluster, sides):
        large, timed = rounds(cluster, sides, memory, 1), rounds(cluster, sides, seconds, RUNS)
    for step, aim in (("full", 1.1), ("restore", 1.1), ("stored", 1.2)):
        print(f"\n{step}")
        medians = {name: statistics.median(values) for name, values in timed[step].items()}
        for name, values in timed[step].items():
            if step == "stored":
                print(f"  {name:44} {medians[name]:7.1f} MiB")
            else:
                show(name, values)
        ratio("to the best peer", medians["haop"], min(medians["Barman"], medians["pgBackRest"]), aim)
        record_row(step, medians)
    for step in ("full", "restore"):
        print(f"\npeak memory, {step}: at a tenth of the size, and at the whole")
        peaks = {name: (*small[step][name], *values) for name, values in large[step].items()}
        for name, (tenth, whole) in peaks.items():
            print(f"  {name:44} {tenth:7.0f} MiB {whole:7.0f} MiB")
        record_row(f"memory-{step}", peaks)


def record_row(row: str, cells: Mapping[str, Cell]) -> None:
    """Record a table row, but only at full scale."""
    if SCALE == FULL_SCALE:
        for side, cell in cells.items():
            record("backup", side, {row: cell})


@contextmanager
def pgbench_cluster(scale: int, **parameters: str) -> Iterator[tuple[Cluster, Path]]:
    """A running cluster with a repository and pgbench's tables, and a folder on the same disk."""
    with support.folder() as folder:
        made = support.make_project(folder / "shop", postgres=MAJOR, parameters=DEFAULTS | parameters)
        cluster = with_repository(made, folder / "backups")
        with support.running(cluster):
            bench(cluster, "-i", "-q", "-s", str(scale))
            yield cluster, folder


@contextmanager
def three_sides(scale: int) -> Iterator[tuple[Cluster, Mapping[str, Side]]]:
    """All three tools archive WAL from one server. The standby is stopped, or haop would take its backups there."""
    with pgbench_cluster(scale, archive_mode="on", archive_command="true") as (cluster, folder):
        (standby,) = {node.name for node in cluster.project.spec.nodes} - {support.primary_of(cluster)}
        cluster.runtime.stop(standby)
        barman = Barman(cluster, folder)
        with barman.receiving():
            yield cluster, {"haop": Haop(cluster), "Barman": barman, "pgBackRest": PgBackRest(cluster, folder)}


def bench(cluster: Cluster, *words: str) -> str:
    """Run pgbench against the primary."""
    endpoint = cluster.runtime.endpoint(support.primary_of(cluster))
    return pgbench(endpoint, cluster.accounts.application, *words, major=MAJOR)


def rounds(cluster: Cluster, sides: Mapping[str, Side], meter: Meter, runs: int) -> Figures:
    """Measure each tool. It restores its full backup at once, so that it replays no WAL from another tool's turn."""
    found: Figures = defaultdict(lambda: defaultdict(list))
    for _ in range(runs):
        for name, side in sides.items():
            settle(cluster, side)
            with meter(found["full"][name]):
                side.back_up()
            files = (path for path in side.newest().rglob("*") if path.is_file())
            found["stored"][name].append(sum(path.stat().st_size for path in files) / _MIB)
            settle(cluster, side)
            with ExitStack() as server, meter(found["restore"][name]):  # shutdown is not measured
                server.enter_context(serving(cluster, side.restore()))
            side.discard()
    return found


def settle(cluster: Cluster, side: Side) -> None:
    """Flush pending writes, so that the next step does not wait for them."""
    support.sql(cluster, support.primary_of(cluster), "CHECKPOINT")
    side.settle()
    os.sync()


@contextmanager
def seconds(found: list[float]) -> Iterator[None]:
    """Append the duration of the block."""
    begun = time.perf_counter()
    yield
    found.append(time.perf_counter() - begun)


@contextmanager
def memory(found: list[float]) -> Iterator[None]:
    """Append the peak total RSS, in MiB, of the processes that the block starts. Sampling slows the block down."""
    own, done = psutil.Process(), threading.Event()
    before = set(own.children())

    def watch() -> float:
        peak = 0
        while not done.wait(0.01):
            peak = max(peak, sum(resident(child) for child in set(own.children()) - before))
        return peak / _MIB

    with ThreadPoolExecutor(1) as pool:
        watching = pool.submit(watch)
        try:
            yield
        finally:
            done.set()
    found.append(watching.result())


def resident(root: psutil.Process) -> int:
    """The RSS in bytes of a process tree, without PostgreSQL's servers."""
    total = 0
    with suppress(psutil.NoSuchProcess):
        for process in (root, *root.children(recursive=True)):
            with suppress(psutil.NoSuchProcess):
                # Between fork and exec, a child of Python would count its parent's memory once more.
                forked = process.name() != "sh" and process.cmdline() == psutil.Process(process.ppid()).cmdline()
                if not forked and process.name() != "postgres":
                    total += process.memory_info().rss
    return total


if __name__ == "__main__":
    main()
