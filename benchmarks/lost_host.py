"""The side of `benchmarks.hosts` with `fast_failover`: a lost host beside plain Patroni, and a saturated machine.

Both sides have strict synchronous commits. One client has the string of `haop dsn`, the other that of the endpoint on a
standby's host. The faults are those of the drills: the network is cut first, so nobody receives a reset.
"""

import itertools
import os
import statistics
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

import psycopg
from psycopg.conninfo import make_conninfo

from benchmarks import load as machine_load
from benchmarks.figures import record
from benchmarks.timing import HAOP
from haop.cluster import Cluster
from haop.engines.patroni import survey
from haop.engines.patroni.services import ETCD_IMAGE, PROXY_IMAGE
from haop.errors import CommandFailed
from haop.model.config.hosts import PACES
from haop.operations.up import up
from haop.postgres.binaries import installation
from haop.project import load_folder
from haop.system.programs import run
from haop.system.waiting import wait_until
from tests import support
from tests.hosts.lab import hosts
from tests.hosts.support import image, set_fast_failover

FAULTS, ROUTES, SIDES = ("host-down", "partition"), ("direct", "endpoint"), {"fast": True, "plain": False}
GOAL = 0.3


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


def compare(runs: int, faults: Sequence[str]) -> None:
    """Inject each fault on both sides in turn; then print and record the figures of this run."""
    results = []
    with project() as root:
        for _, (side, on) in itertools.product(range(runs), SIDES.items()):
            cluster = configured(root, on=on)
            for fault in faults or FAULTS:
                results.append({"side": side, "fault": fault, **measure(cluster, fault, on=on)})
                print(f"  {results[-1]}", flush=True)
    for fault, route in itertools.product(faults or FAULTS, ROUTES):
        gaps = {side: [one[route] for one in results if (one["fault"], one["side"]) == (fault, side)] for side in SIDES}
        cells = {side: (statistics.median(each), min(each), max(each)) for side, each in gaps.items()}
        fast, plain = cells["fast"][0], cells["plain"][0]
        print(f"{fault}, {route}: {fast:.1f} s of {plain:.1f} s = {fast / plain:.2f} (goal: {GOAL})")
        for side, cell in cells.items():
            record("lost", side, {f"{fault}-{route}": cell})
    print(f"acknowledged writes lost: {sum(each['lost'] for each in results)}")


def saturate(minutes: float) -> None:
    """Count votes and failovers while pgbench and `benchmarks.load` saturate the machine."""
    with project() as root:
        cluster = configured(root, on=True)
        environment = {"PATH": os.environ["PATH"], "PGDATABASE": patient(cluster)}
        pgbench = str(installation(15).bindir / "pgbench")
        run((pgbench, "--initialize", "--scale=10", "--quiet"), environment=environment, timeout=600)
        settle(cluster, on=True)
        before, seconds = survey.read(cluster.engine).last_leader, round(60 * minutes)
        with machine_load.saturated():
            end = time.monotonic() + seconds
            while (left := round(end - time.monotonic())) > 0:
                argv = (pgbench, "--client=8", "--jobs=2", f"--time={left}")
                try:
                    print(run(argv, environment=environment, timeout=left + 300).stdout, flush=True)
                except CommandFailed as error:  # a client could not connect: the load must go on
                    print(error.message, flush=True)
            average = os.getloadavg()[0]
        after = survey.read(cluster.engine).last_leader
        assert before
        assert after
        logs = "".join(watcher_log(cluster, host.name) for host in cluster.project.spec.hosts.machines)
    print(f"{minutes:g} minutes, load {average:.0f}: {after.timeline - before.timeline} failovers,", end=" ")
    print(f"{logs.count('its key is deleted')} leases ended early, {logs.count('is silent')} votes")


@contextmanager
def project() -> Iterator[Path]:
    """A running cluster over three hosts, whose endpoints serve this machine."""
    with support.folder() as folder, hosts(3, [image(folder / "alone"), ETCD_IMAGE, PROXY_IMAGE]) as machines:
        options = [host.option for host in machines]
        root = support.make_project(
            folder / "shop", runtime="hosts", hosts=options, durability="sync", nodes=3
        ).project.root
        network = f"{machines[0].address.rpartition('.')[0]}.0/24"
        with (root / "haop.toml").open("a", encoding="utf-8") as config:
            config.write(f'\n[endpoint]\nport = 5450\nlisten = "0.0.0.0"\nallow = ["{network}"]\n')
        with psycopg.connect(patient(configured(root, on=True))) as link:
            link.execute("CREATE TABLE numbers (n int PRIMARY KEY)")
        yield root


def configured(root: Path, *, on: bool) -> Cluster:
    """Turn the option on or off, and run `up`."""
    set_fast_failover(root, on=on)
    cluster = Cluster.of(load_folder(root))
    up(cluster, support.Quiet(), lambda _plan: True)
    return cluster


def dsn(cluster: Cluster, route: str) -> str:
    argv = (HAOP, "-C", str(cluster.project.root), "dsn", "--route", route, "--show-password")
    return run(argv, environment=os.environ).stdout.strip()


def patient(cluster: Cluster) -> str:
    """The string of `haop dsn` for what is not timed: on a busy machine a login may take longer than its 2 s."""
    return make_conninfo(dsn(cluster, "direct"), connect_timeout=20, tcp_user_timeout=60_000)


def settle(cluster: Cluster, *, on: bool) -> None:
    """Wait for health and both voters; with the option also until the watchers have seen the leader for a lease."""
    support.await_health(cluster, 180)

    def has_both_voters() -> bool:
        last = survey.read(cluster.engine).last_leader
        return bool(last and len(last.synchronous) == 2)

    wait_until(has_both_voters, deadline=60, pause=0.5, waiting_for="both standbys to be synchronous")
    time.sleep(PACES["lan"].ttl + 2 if on else 5)


def measure(cluster: Cluster, fault: str, *, on: bool) -> dict[str, float]:
    """The write gap of each route, and the number of acknowledged writes that are lost."""
    settle(cluster, on=on)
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
    if fault == "host-down":
        machines.power_off(primary)
    else:
        cluster.runtime.cut(primary)
    for writer in writers.values():
        writer.await_writes()
    for writer in writers.values():
        writer.done.set()
        writer.join()
    with psycopg.connect(patient(cluster)) as link:
        stored = {number for (number,) in link.execute("SELECT n FROM numbers")}
    machines.clear_faults()
    support.await_health(cluster, 180)
    lost = {number for writer in writers.values() for number, _ in writer.acknowledged} - stored
    return {**{route: round(writer.longest_gap, 2) for route, writer in writers.items()}, "lost": len(lost)}


def watcher_log(cluster: Cluster, host: str) -> str:
    argv = (HAOP, "-C", str(cluster.project.root), "logs", "--node", f"watch-{host}", "--tail", "10000", "--json")
    return run(argv, environment=os.environ).stdout
