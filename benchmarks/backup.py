"""Backups of haop beside those of Barman: the same server, data and disk, both in turn in one run.

Both stand on pg_receivewal and pg_basebackup, and write plain files: no compression, no encryption, data checksums on.
A restore ends when a server accepts connections at the latest state. Needs Barman with its PostgreSQL driver:

    apt-get install rsync
    python -m venv ~/barman && ~/barman/bin/pip install barman psycopg2-binary
    BARMAN=~/barman/bin/barman python -m benchmarks.backup
"""

import os
import re
import shutil
import statistics
import subprocess
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

import psutil

from benchmarks.figures import record
from benchmarks.pgbench import pgbench
from benchmarks.timing import HAOP, in_turn, ratio, succeeds
from haop.model import backups
from haop.model.backups import Target
from haop.operations import backup
from haop.operations.backup import Store
from haop.operations.cluster import Cluster
from haop.postgres.binaries import installation
from haop.waiting import wait_until
from tests import support
from tests.backup.support import archived

MAJOR = 18
SCALE = int(os.environ.get("HAOP_BENCH_SCALE", "130"))  # of pgbench: 2 GB
RUNS = int(os.environ.get("HAOP_BENCH_RUNS", "5"))
_CONF = """
[barman]
barman_user = {user}
barman_home = {home}
configuration_files_directory = {home}/conf.d
log_file = {home}/log
[shop]
conninfo = host={host} port={port} user=postgres password={password} dbname=postgres
streaming_conninfo = host={host} port={port} user=postgres password={password}
backup_method = postgres
streaming_archiver = on
slot_name = barman
create_slot = auto
immediate_checkpoint = true
path_prefix = {bindir}
"""


def main() -> None:
    """Measure and print."""
    barman = os.environ.get("BARMAN") or shutil.which("barman")
    if not barman:
        raise SystemExit(f"no Barman; {__doc__}")
    print(f"backups of PostgreSQL {MAJOR}, pgbench at scale {SCALE}, {RUNS} runs of each in turn")
    with archived("local", postgres=MAJOR) as cluster, support.folder() as folder:
        primary = support.primary_of(cluster)
        endpoint, login = cluster.runtime.endpoint(primary), cluster.accounts.application
        pgbench(endpoint, login, "-i", "-q", "-s", str(SCALE), major=MAJOR)
        with peer(cluster, barman, folder) as ask:
            sides(cluster, ask, folder)
        run = partial(pgbench, endpoint, login, "-c", "8", "-j", "2", major=MAJOR)
        beside(cluster, partial(run, "-T", "30", "-R", "200"))
        load(cluster, ask, folder / "barman", partial(run, "-T", "12"))


@contextmanager
def peer(cluster: Cluster, barman: str, folder: Path) -> Iterator[tuple[str, ...]]:
    """Barman, with a receiver of its own; the beginning of each command."""
    primary, home = support.primary_of(cluster), folder / "barman"
    home.mkdir()
    endpoint = cluster.runtime.endpoint(primary)
    conf = folder / "barman.conf"
    conf.write_text(_CONF.format(
        user="root", home=home, host=endpoint.host, port=endpoint.port, password=cluster.accounts.admin.password,
        bindir=installation(MAJOR).bindir,
    ))  # fmt: skip
    conf.chmod(0o600)
    ask = (barman, "-c", str(conf))
    for words in (("receive-wal", "--create-slot", "shop"), ("cron",)):
        subprocess.run((*ask, *words), check=True, stdout=subprocess.DEVNULL)
    with receiving(home):
        # Its receiver may begin only after the segment that this waits for.
        switch = (*ask, "switch-wal", "--force", "--archive", "--archive-timeout", "5", "shop")
        wait_until(
            lambda: not subprocess.run(switch, check=False, capture_output=True).returncode,
            deadline=60, waiting_for="Barman to receive WAL",
        )  # fmt: skip
        yield ask


@contextmanager
def receiving(home: Path) -> Iterator[None]:
    """Until the end, Barman's receiver of WAL runs below `home`."""

    def found() -> list[psutil.Process]:
        each = (process for process in psutil.process_iter(["cmdline"]) if process.info["cmdline"])
        return [process for process in each if str(home) in " ".join(process.info["cmdline"])]

    wait_until(found, deadline=30, waiting_for="Barman's receiver")
    try:
        yield
    finally:
        for process in found():
            process.kill()


def sides(cluster: Cluster, ask: tuple[str, ...], folder: Path) -> None:
    """Full and incremental backups, and restores."""
    haop = (HAOP, "-C", str(cluster.project.root), "backup")
    for title, ours, theirs in (
        ("full", (*haop, "--full"), (*ask, "backup", "--wait", "shop")),
        ("incremental", haop, (*ask, "backup", "--wait", "--incremental", "latest", "shop")),
    ):
        print(f"\n{title} backup", flush=True)
        medians = in_turn({"haop": partial(timed, ours), "Barman": partial(timed, theirs)}, RUNS)
        compare(title, medians)
    print("\nrestore, until a server answers", flush=True)
    medians = in_turn(
        {"haop": partial(restored, cluster), "Barman": partial(recovered, cluster, ask, folder / "recovered")}, RUNS
    )
    compare("restore", medians)


def compare(title: str, medians: Mapping[str, float]) -> None:
    """Print the ratio, and record both sides."""
    ratio(title, medians["haop"], medians["Barman"], 1.1)
    for side, seconds in medians.items():
        record("backup", side, {title: seconds})


def timed(argv: tuple[str, ...]) -> float:
    """Seconds of a whole command."""
    begun = time.perf_counter()
    succeeds(argv)
    return time.perf_counter() - begun


def restored(cluster: Cluster) -> float:
    """By haop, to the latest state; the copy is deleted."""
    store = Store.of(cluster)
    chosen, answered = backups.choose(store.read(), Target()), [0.0]

    def say(step: str) -> None:
        if step == "the copy accepts connections":
            answered[0] = time.perf_counter()

    begun = time.perf_counter()
    for _ in backup.recovered(store, chosen, say, "true"):
        pass
    return answered[0] - begun


def recovered(cluster: Cluster, ask: tuple[str, ...], place: Path) -> float:
    """By Barman, to the end of its WAL; the copy is deleted."""
    run_as, bindir = support.local(cluster).run_as, installation(MAJOR).bindir
    shutil.rmtree(place, ignore_errors=True)
    begun = time.perf_counter()
    succeeds((*ask, "recover", "--target-action", "promote", "--target-tli", "latest", "shop", "latest", str(place)))
    for path in (place, *place.rglob("*")):
        os.chown(path, run_as.uid, run_as.gid, follow_symlinks=False)
    port = support.free_ports(1)
    with subprocess.Popen(
        (str(bindir / "postgres"), "-D", str(place), "-p", str(port), "-c", f"unix_socket_directories={place}",
         "-c", "hot_standby=off"),
        user=run_as.uid, group=run_as.gid, extra_groups=[], cwd="/", stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    ) as server:  # fmt: skip
        ready = (str(bindir / "pg_isready"), "-q", "-h", "127.0.0.1", "-p", str(port))
        wait_until(
            lambda: server.poll() is not None or not subprocess.run(ready, check=False).returncode,
            deadline=600, pause=0.1, waiting_for="it",
        )  # fmt: skip
        if server.poll() is not None:
            raise SystemExit("PostgreSQL does not start with what Barman has restored")
        seconds = time.perf_counter() - begun
        server.terminate()
    return seconds


def beside(cluster: Cluster, run: Callable[[], str]) -> None:
    """The write latency of a steady application, without a restore and beside one after the other."""
    print("\naverage latency of 200 transactions a second", flush=True)
    latencies: Mapping[str, list[float]] = {"alone": [], "beside restores": []}
    store, until = Store.of(cluster), threading.Event()

    def restore() -> None:
        while not until.is_set():
            store.run("try")

    for _ in range(RUNS):
        for name, found in latencies.items():
            until.clear()
            os.sync()  # else what the benchmark has written before would be waited for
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


def load(cluster: Cluster, ask: tuple[str, ...], home: Path, run: Callable[[], str]) -> None:
    """What archiving costs a saturating pgbench, beside a receiver of Barman's."""
    print("\ntransactions per second, without an archive and with one", flush=True)
    rates: Mapping[str, list[float]] = {"without": [], "haop": [], "Barman": []}
    cluster.runtime.stop("backup")
    for turn in range(RUNS):
        for name in (*rates, *rates)[turn % 3 : turn % 3 + 3]:  # a checkpoint may come with the same one each time
            with ExitStack() as archiving:
                if name == "haop":
                    cluster.runtime.start(cluster.services()["backup"])
                    archiving.callback(cluster.runtime.stop, "backup")
                elif name == "Barman":
                    archiving.enter_context(subprocess.Popen((*ask, "-q", "receive-wal", "shop")))
                    archiving.enter_context(receiving(home))
                # What was written without a receiver arrives first.
                wait_until(partial(caught_up, cluster, 1 + (name != "without")), deadline=120, waiting_for="receivers")
                match = re.search(r"tps = ([\d.]+)", run())
                assert match
                rates[name].append(float(match[1]))
    medians = {name: statistics.median(found) for name, found in rates.items()}
    for name, found in rates.items():
        less = 100 * (1 - medians[name] / medians["without"])
        print(f"  {name}: {medians[name]:.0f} [{min(found):.0f} to {max(found):.0f}], {less:.1f} % less")
        if name != "without":
            record("backup", name, {"archiving": less})
    print("  aim: at most 3 % less")


def caught_up(cluster: Cluster, receivers: int) -> bool:
    """Whether so many receivers of WAL have almost all of it."""
    near = "SELECT count(*) FROM pg_stat_replication WHERE pg_current_wal_lsn() - sent_lsn < 2^20"
    return support.sql(cluster, support.primary_of(cluster), near) == [(receivers,)]


if __name__ == "__main__":
    main()
