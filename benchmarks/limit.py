"""Compares the write recovery of `haop drill failover --fault kill` with the machine's lower bound, in turn.

The lower bound: SIGKILL to every process of the primary, `pg_promote` at once on an open connection, then new
connections to the standby until an INSERT is acknowledged. It has no detection, candidate selection, fencing or
verification, and none of haop's code. Both sides run under client load with haop's defaults: fsync on, durability
"async".

A single early `pg_promote` may arrive while the standby sleeps for `wal_retrieve_retry_interval`. Such a run takes 100
ms more, and if most runs do, the median is no lower bound. So repeated requests are measured too.
"""

import json
import statistics
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import psutil
import psycopg

from benchmarks.timing import HAOP, ratio, show
from haop.cluster import Cluster
from haop.engines.base import ignore_event
from haop.operations.init import InitOptions, initialise
from haop.postgres.connection import Login, open_connection
from haop.system.progress import NO_PROGRESS
from tests import support

WARM_UP_SECONDS = 1.0


def main(runs: int) -> None:
    print(f"failover after SIGKILL, {runs} runs of each in turn; haop's defaults: fsync on, durability async")
    drills: list[float] = []
    once: list[float] = []
    again: list[float] = []
    lost = 0
    with support.folder() as folder:
        init_options = InitOptions(name="shop", runtime="local", database="shop", first_port=support.free_ports(2))
        made = Cluster.of(initialise(folder / "shop", init_options).project)
        with support.running(made) as cluster:
            for _ in range(runs):
                report = drill(cluster.project.root)
                drills.append(float(report["write_recovery_seconds"]))
                lost += int(report["lost_writes"])
                once.append(limit(cluster, again=False))
                again.append(limit(cluster, again=True))
    show("haop drill failover: write recovery", drills)
    show("the limit, promotion asked for once", once)
    show("the limit, asked for until it is done", again)
    ratio("write recovery / limit, once", statistics.median(drills), statistics.median(once), 3)
    ratio("write recovery / limit, until done", statistics.median(drills), statistics.median(again), 3)
    print(f"  slowest of {runs}: {max(drills):.2f} s (under 1 s: {'met' if max(drills) < 1 else 'MISSED'})")
    print(f"  acknowledged writes lost in all drills: {lost} (durability async promises none)")


def drill(root: Path, fault: str = "kill") -> dict[str, Any]:
    """Run one drill and return its report. Exit code 3, a missed objective, is a valid measurement."""
    argv = (HAOP, "-C", str(root), "drill", "failover", "--fault", fault, "--yes", "--json")
    done = subprocess.run(argv, capture_output=True, text=True, check=False)
    if done.returncode not in {0, 3}:
        raise SystemExit(f"the drill ended with code {done.returncode}: {done.stderr[-500:]}")
    return dict(json.loads(done.stdout))


def limit(cluster: Cluster, *, again: bool) -> float:
    """Seconds from SIGKILL to the first acknowledged write; the old primary is rejoined afterwards.

    With `again`, `pg_promote` is repeated before every write attempt: a single request may have to wait for the
    standby's whole `wal_retrieve_retry_interval`.
    """
    old, new = support.primary_of(cluster), support.standby_of(cluster)
    support.sql(cluster, old, "CREATE TABLE IF NOT EXISTS bench (id int)", database="shop")
    support.sql(cluster, old, "GRANT ALL ON bench TO shop", database="shop")
    with client(cluster, old), open_connection(cluster.runtime.endpoint(new), cluster.accounts.admin) as ready:
        time.sleep(WARM_UP_SECONDS)
        family = processes(cluster, old)
        begun = time.perf_counter()
        for process in family:
            with suppress(psutil.NoSuchProcess):
                process.kill()
        ready.execute("SELECT pg_promote(wait => false)")
        while not writes(cluster, new, cluster.accounts.application):
            with suppress(psycopg.errors.ObjectNotInPrerequisiteState):  # already promoted
                if again:
                    ready.execute("SELECT pg_promote(wait => false)")
            time.sleep(0.001)
        seconds = time.perf_counter() - begun
    support.streaming(cluster).data.fence(old)
    cluster.engine.rejoin(old).run(NO_PROGRESS, ignore_event)
    return seconds


def processes(cluster: Cluster, node: str) -> list[psutil.Process]:
    """The node's processes; the postmaster comes first, so that it cannot restart killed children."""
    [(folder,)] = support.sql(cluster, node, "SHOW data_directory")
    postmaster = psutil.Process(int((Path(str(folder)) / "postmaster.pid").read_text().split()[0]))
    return [postmaster, *postmaster.children(recursive=True)]


@contextmanager
def client(cluster: Cluster, node: str) -> Iterator[None]:
    """A client that inserts in a loop, every 5 ms, until its server is gone."""

    def insert() -> None:
        with (
            suppress(psycopg.Error),
            open_connection(cluster.runtime.endpoint(node), cluster.accounts.application) as link,
        ):
            while not done.wait(0.005):
                link.execute("INSERT INTO bench VALUES (0)")

    done, thread = threading.Event(), threading.Thread(target=insert)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()


def writes(cluster: Cluster, node: str, login: Login) -> bool:
    """Whether a fresh connection gets a write acknowledged."""
    try:
        with open_connection(cluster.runtime.endpoint(node), login) as connection:
            connection.execute("INSERT INTO bench VALUES (1)")
    except psycopg.Error:
        return False
    return True


if __name__ == "__main__":
    main(int(sys.argv[1]) if len(sys.argv) > 1 else 20)
