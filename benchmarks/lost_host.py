"""The write gap when the primary's host loses its power, with `fast_failover`. Needs root and an ssh server.

One client has the string of `haop dsn`, the other that of the endpoint on a standby's host. The fault is that of the
drill `host-down`: the network is cut first, so no client receives a reset.
"""

import itertools
import os
import statistics
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress

import psycopg
from psycopg.conninfo import make_conninfo

from benchmarks.figures import record
from benchmarks.timing import HAOP
from haop.core.cluster import Cluster
from haop.core.engines.patroni import survey
from haop.core.engines.patroni.services import ETCD_IMAGE, PROXY_IMAGE
from haop.core.operations.up import up
from haop.core.project import load_folder
from haop.model.config.hosts import PACES
from haop.system.programs import run
from haop.system.waiting import wait_until
from tests import support
from tests.core.hosts.lab import hosts
from tests.core.hosts.support import endpoint_images, image, set_fast_failover

RUNS = 3


class Writer(threading.Thread):
    """Inserts a number every 20 ms, and connects again after an error. It has no time limit but its string's."""

    numbers = itertools.count()

    def __init__(self, target: str) -> None:
        super().__init__(daemon=True)
        self._target = target
        self.acknowledged: list[tuple[int, float]] = []
        self.done = threading.Event()

    def run(self) -> None:
        while not self.done.wait(0.05):
            with suppress(psycopg.Error), psycopg.connect(self._target, autocommit=True) as link:
                while not self.done.wait(0.02):
                    link.execute("INSERT INTO numbers VALUES (%s)", [number := next(self.numbers)])
                    self.acknowledged.append((number, time.monotonic()))

    def await_writes(self) -> None:
        wanted = len(self.acknowledged) + 50
        wait_until(lambda: len(self.acknowledged) >= wanted, deadline=55, pause=0.1, waiting_for="writes")

    @property
    def longest_gap(self) -> float:
        return max(later - earlier for (_, earlier), (_, later) in itertools.pairwise(self.acknowledged))


def main() -> None:
    results = []
    with running() as cluster:
        for _ in range(RUNS):
            results.append(measure(cluster))
            print(results[-1], flush=True)
    for route in ("direct", "endpoint"):
        gaps = [each[route] for each in results]
        record("lost", "fast", {route: (statistics.median(gaps), min(gaps), max(gaps))})
    record("lost", "fast", {"lost": sum(each["lost"] for each in results)})


@contextmanager
def running() -> Iterator[Cluster]:
    """A running cluster over three hosts, whose endpoints serve this machine."""
    with (
        support.folder() as folder,
        hosts(3, [image(folder / "alone"), ETCD_IMAGE, PROXY_IMAGE, *endpoint_images()]) as machines,
    ):
        options = [host.option for host in machines]
        root = support.make_project(
            folder / "shop", runtime="hosts", hosts=options, durability="sync", nodes=3
        ).project.root
        network = f"{machines[0].address.rpartition('.')[0]}.0/24"
        with (root / "haop.toml").open("a", encoding="utf-8") as config:
            config.write(f'\n[endpoint]\nport = 5450\nlisten = "0.0.0.0"\nallow = ["{network}"]\n')
        set_fast_failover(root)
        cluster = Cluster.of(load_folder(root))
        up(cluster, support.Quiet(), lambda _plan: True)
        with psycopg.connect(patient(cluster)) as link:
            link.execute("CREATE TABLE numbers (n int PRIMARY KEY)")
        yield cluster


def dsn(cluster: Cluster, route: str) -> str:
    argv = (HAOP, "-C", str(cluster.project.root), "dsn", "--route", route, "--show-password")
    return run(argv, environment=os.environ).stdout.strip()


def patient(cluster: Cluster) -> str:
    """The string of `haop dsn` for what is not timed: on a busy machine a login may take longer than its 2 s."""
    return make_conninfo(dsn(cluster, "direct"), connect_timeout=20, tcp_user_timeout=60_000)


def settle(cluster: Cluster) -> None:
    """Wait for health and both voters, and until the watchers have seen the leader for a lease."""
    support.await_health(cluster, 180)

    def has_both_voters() -> bool:
        last = survey.read(cluster.engine).last_leader
        return bool(last and len(last.synchronous) == 2)

    wait_until(has_both_voters, deadline=60, pause=0.5, waiting_for="both standbys to be synchronous")
    time.sleep(PACES["lan"].ttl + 2)


def measure(cluster: Cluster) -> dict[str, float]:
    """The write gap of each route, and the number of acknowledged writes that are lost."""
    settle(cluster)
    primary, machines = survey.read(cluster.engine).leader, cluster.runtime.machines
    assert primary
    assert machines
    survivor = next(
        cluster.runtime.endpoint(node.name).host for node in cluster.project.spec.nodes if node.name != primary
    )
    writers = {
        "direct": Writer(dsn(cluster, "direct")),
        "endpoint": Writer(make_conninfo(dsn(cluster, "endpoint"), host=survivor)),
    }
    for writer in writers.values():
        writer.start()
        writer.await_writes()
    machines.power_off(primary)
    for writer in writers.values():
        writer.await_writes()
    for writer in writers.values():
        writer.done.set()
        writer.join()
    with psycopg.connect(patient(cluster)) as link:
        stored = {number for (number,) in link.execute("SELECT n FROM numbers")}
    machines.clear_faults()
    lost = {number for writer in writers.values() for number, _ in writer.acknowledged} - stored
    return {**{route: round(writer.longest_gap, 2) for route, writer in writers.items()}, "lost": len(lost)}


if __name__ == "__main__":
    main()
