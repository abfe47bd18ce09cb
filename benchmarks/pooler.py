"""Planned switchovers, as 20 clients see them with and without the pooler.

All clients write in transactions of two statements, and reconnect after an error.
"Defaults" is a second PgBouncer that is never paused and lacks haop's `server_login_retry`; it gets five runs. The
runtime is local; the argument `compose` selects Compose, without pgbench and "defaults". pgbench aborts a client at its
first error, so its exit code shows whether there was one.
"""

import os
import shutil
import signal
import statistics
import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path

import psutil

from benchmarks.figures import record
from benchmarks.pgbench import pgbench
from benchmarks.timing import HAOP, RUNS, succeeds
from haop.cluster import Cluster
from haop.connect import dsn
from haop.errors import HaopError
from haop.model.service import Endpoint
from haop.system.programs import spawn
from haop.system.waiting import wait_until
from tests import support
from tests.guard.conftest import await_healthy, await_watching
from tests.pooler.support import answers, await_writes, clients, pooled, pooler_dsn

_CLIENTS = 20
_DEFAULTS = "defaults"


def main(runtime: str) -> None:
    print(f"{RUNS} runs of each in turn, {_CLIENTS} clients, runtime {runtime}")
    with pooled(runtime, guard=True) as shop, ExitStack() as until:
        await_watching(shop)
        direct = dsn.libpq(dsn.target(shop, read=False, network=False, show_password=True))
        sides = {"pooler": pooler_dsn(shop), "direct": direct}
        if runtime == "local":
            sides[_DEFAULTS] = until.enter_context(defaults(shop))
        compare(shop, sides)
        if runtime == "local":
            with_pgbench(shop)


def compare(shop: Cluster, sides: Mapping[str, str]) -> None:
    """Measure a switchover on each side in turn."""
    found: Mapping[str, list[tuple[int, float]]] = {name: [] for name in sides}
    for run in range(RUNS):
        for name, conninfo in sides.items():
            if name == _DEFAULTS and run >= 5:
                continue
            await_healthy(shop)
            with clients(conninfo, _CLIENTS) as writers:
                succeeds((HAOP, "-C", str(shop.project.root), "switchover", "--yes"))
                await_writes(writers)
            found[name].append((sum(len(c.errors) for c in writers), max(c.longest for c in writers)))
    print("\nerrors of all clients, and the longest time until a transaction succeeded")
    for name, runs in found.items():
        errors, longest = [each for each, _ in runs], [each for _, each in runs]
        print(
            f"  {name:24} {statistics.median(errors):5.0f} errors [{min(errors)} to {max(errors)}], "
            f"{statistics.median(longest):.2f} s [{min(longest):.2f} to {max(longest):.2f}]",
            flush=True,
        )
        cell = (statistics.median(errors), statistics.median(longest), max(longest))
        record("pooler", name, {f"switchover-{shop.project.spec.runtime}": cell})


def with_pgbench(shop: Cluster) -> None:
    """Count the switchovers that pgbench survives without an error."""
    endpoint, login = Endpoint("127.0.0.1", shop.project.spec.sidecars["pooler"].port), shop.accounts.application
    pgbench(endpoint, login, "-i", "-q", major=shop.project.spec.postgres)
    clean_runs = 0
    for _ in range(RUNS):
        await_healthy(shop)
        with subprocess.Popen((HAOP, "-C", str(shop.project.root), "switchover", "--yes"), stdout=subprocess.DEVNULL):
            try:
                pgbench(endpoint, login, "-n", "-c", str(_CLIENTS), "-T", "6", major=shop.project.spec.postgres)
                clean_runs += 1
            except HaopError as error:
                print(f"  {error.message}")
    print(f"\npgbench through the pooler: {clean_runs} of {RUNS} switchovers without an error")


@contextmanager
def defaults(shop: Cluster) -> Iterator[str]:
    """Run a second PgBouncer with the default `server_login_retry`, and yield its conninfo."""
    run_as, home = support.local(shop).run_as, shop.project.state / "local" / "pooler"
    other, port = home.with_name("defaults"), support.free_ports(1)
    shutil.copytree(home / "secrets", other / "secrets")
    script = other / "pooler.sh"
    script.write_text((shop.project.stack / "pooler.sh").read_text().replace("server_login_retry = 0.1", ""))
    for path in (other, *other.rglob("*")):
        shutil.chown(path, run_as.uid, run_as.gid)
    first = next(
        each for each in psutil.process_iter() if each.name() == "pgbouncer" and str(home) in each.cmdline()[-1]
    )
    environment = {**first.environ(), "HAOP_PORT": str(port), "HAOP_SECRETS": str(other / "secrets")}
    pid = spawn(("sh", str(script)), log=other / "log", run_as=run_as, environment=environment, cwd=Path("/"))
    conninfo = pooler_dsn(shop).replace(f":{shop.project.spec.sidecars['pooler'].port}/", f":{port}/")
    try:
        wait_until(lambda: answers(conninfo), deadline=30, waiting_for="the second pooler")
        yield conninfo
    finally:
        os.killpg(pid, signal.SIGKILL)


if __name__ == "__main__":
    main(*(sys.argv[1:] or ["local"]))
