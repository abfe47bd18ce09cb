"""The lifecycle of a stack, with and without haop: reboots, health checks, init scripts."""

import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import pytest

from haop.core.cluster import Cluster
from haop.model.health import Health
from haop.model.status import Reachable
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import Haop
from tests.core.compose import stacks
from tests.core.compose.init_scripts import SCRIPTS, await_health, health, with_scripts

ROWS = [(42,)]


@pytest.fixture(scope="module")
def pair() -> Iterator[Cluster]:
    """db2 streams from db1 before and after each test."""
    with support.folder() as folder, stacks.up_and_running(folder / "shop") as cluster:
        insert_rows(cluster)
        yield cluster


def insert_rows(cluster: Cluster, primary: str = "db1") -> None:
    support.sql(cluster, primary, "CREATE TABLE kept AS SELECT 42 AS answer")


def assert_rows_kept(cluster: Cluster) -> None:
    for node in cluster.engine.observe().reachable:
        assert support.sql(cluster, node.name, "SELECT answer FROM kept") == ROWS, node.name


@contextmanager
def assert_sole_primary(cluster: Cluster, name: str) -> Iterator[None]:
    """Poll every node's role during the block; no other node may be primary at any time."""
    own, over, seen = Cluster.of(cluster.project), threading.Event(), list[tuple[str, ...]]()

    def watch() -> None:
        while not over.is_set():
            seen.append(tuple(node.name for node in own.engine.observe().primaries))

    with ThreadPoolExecutor(1) as pool:
        watching = pool.submit(watch)
        try:
            yield
            # The block may have seen the primary before the polling thread did.
            wait_until(
                lambda: (name,) in seen or watching.done(), deadline=60, waiting_for=f"{name} to be seen as primary"
            )
        finally:
            over.set()
        watching.result()
    assert set(seen) <= {(), (name,)}


def settled(cluster: Cluster, name: str) -> bool:
    """Whether a started node accepts connections or has exited."""
    return isinstance(cluster.engine.observe().node(name), Reachable) or not stacks.running(cluster, name)


def cut_power(cluster: Cluster) -> None:
    containers = [stacks.container(cluster, name) for name in stacks.services(cluster)]
    alive = [name for name in containers if name in stacks.docker("ps", "--format", "{{.Names}}").split()]
    stacks.docker("kill", *alive)


# --- Reboots


def test_a_pair_survives_a_power_cut_if_the_standby_starts_first(pair: Cluster) -> None:
    cut_power(pair)
    with assert_sole_primary(pair, "db1"):
        for name in ("db2", "db1"):
            stacks.docker("start", stacks.container(pair, name))
            wait_until(partial(settled, pair, name), deadline=60, waiting_for=name)
        stacks.await_streaming(pair, "db1", "db2")
    assert_rows_kept(pair)


def test_up_waits_for_a_stack_that_is_already_starting(pair: Cluster) -> None:
    """An operator logs in after a power cut, and types `haop up` at once."""
    cut_power(pair)
    stacks.compose(pair, "up", "--detach")
    assert stacks.up(pair).health is Health.HEALTHY


# --- Health checks


def assert_killed_health_check_is_harmless(cluster: Cluster) -> None:
    """Docker kills only the check's shell. The exit of its children is no crash."""
    slow = """mkdir /tmp/slow; real=$(command -v psql)
        printf '#!/bin/sh\\nsleep 1\\nexec %s "$@"\\n' "$real" >/tmp/slow/psql
        chmod +x /tmp/slow/psql; PG_MAJOR= PATH=/tmp/slow:$PATH sh /etc/haop/health.sh & sleep 0.5; kill -9 $!; wait"""
    with support.connect(cluster, "db1", cluster.accounts.admin) as connection:
        stacks.execute(cluster, "db1", slow, user="postgres")
        wait_until(
            lambda: "health.sh" not in stacks.docker("top", stacks.container(cluster, "db1")),
            deadline=stacks.SECONDS,
            waiting_for="the end of what is left of the check",
        )
        assert connection.execute("SELECT 1").fetchone() == (1,)


def test_health_check_reports_role_and_fails_without_streaming(pair: Cluster) -> None:
    await_health(pair, "db1", "healthy", "primary")
    await_health(pair, "db2", "healthy", "standby, streaming")
    assert_killed_health_check_is_harmless(pair)
    support.containers(pair).cut("db2", clients=False)
    await_health(pair, "db2", "unhealthy", "standby, not streaming")
    assert health(pair, "db1") == ("healthy", "primary")
    support.containers(pair).reconnect("db2")
    stacks.await_streaming(pair, "db1", "db2")


# --- Init scripts


# A server that is killed with its container leaves a lock file, whose PID exists again at the next start.
STALE = b"echo 1 >/var/run/postgresql/.s.PGSQL.5432.lock"


def test_failed_init_script_is_reported_and_up_completes_after_fix(folder: Path, haop: Haop) -> None:
    script, bad, good = "7.sql", b"\\! " + STALE + b"\nSELECT 1 FROM nowhere;", b"CREATE TABLE done ();"
    cluster = with_scripts(support.make_project(folder / "shop", runtime="compose"), {**SCRIPTS, script: bad})
    with stacks.cleaned_up(cluster):
        failed = haop("-C", "shop", "up")
        assert failed.code == 1
        assert f"the init script /docker-entrypoint-initdb.d/{script} failed" in failed.err
        (cluster.project.root / "initdb.d" / script).write_bytes(good)
        done = haop("-C", "shop", "up")
        assert done.code == 0, done.err
        ran = [("gz", "shop", ""), ("sh", "shop", "db1"), ("sql", "shop", "")]
        assert support.sql(cluster, "db2", "SELECT * FROM ran ORDER BY script", database="shop") == ran
        assert support.sql(cluster, "db2", "SELECT count(*) FROM done", database="shop") == [(0,)]


# --- Stops


def commands(cluster: Cluster, node: str) -> str:
    return stacks.docker("top", stacks.container(cluster, node), "-eo", "pid,args")


def assert_stops_without_sigkill(cluster: Cluster, node: str) -> None:
    """Expect the exit code of the script's trap; SIGKILL after the grace period would give 137."""
    stacks.docker("stop", "--time", "60", stacks.container(cluster, node))
    assert stacks.inspect(cluster, node)["State"]["ExitCode"] == 143


def test_node_waiting_for_primary_stops_without_sigkill(folder: Path) -> None:
    with stacks.cleaned_up(support.make_project(folder / "shop", runtime="compose")) as cluster:
        stacks.compose(cluster, "up", "--detach", "db2")
        wait_until(lambda: "sleep 1" in commands(cluster, "db2"), deadline=60, waiting_for="db2 to wait")
        assert_stops_without_sigkill(cluster, "db2")


def test_stop_right_after_start_needs_no_sigkill(pair: Cluster) -> None:
    """PID 1 ignores signals until it installs a handler; a stop would then end in SIGKILL after two minutes."""
    for _ in range(5):
        pair.runtime.stop("db2")
        pair.runtime.start(pair.services()["db2"])
        pair.runtime.stop("db2", seconds=30)
        ended = stacks.inspect(pair, "db2")["State"]["ExitCode"]
        assert ended in {0, 130, 143}, "it was killed"  # 130: the signal hit a program that had no handler yet
    assert stacks.up(pair).health is Health.HEALTHY
