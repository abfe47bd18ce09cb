"""Failures of the primary, the standby or both: the guard recovers the cluster and loses no acknowledged write."""

import subprocess
import sys
import time
from collections.abc import Callable

import pytest

from haop.core.cluster import Cluster
from haop.core.operations import status
from haop.core.project import guard_hold, losses
from haop.errors import ConnectionFailed
from haop.guard import process
from haop.model.service import State
from haop.system.waiting import wait_until
from tests import support
from tests.core.compose import stacks
from tests.guard.clients import clients
from tests.guard.conftest import await_healthy, await_primary
from tests.guard.events import events


def kill(cluster: Cluster, node: str) -> None:
    cluster.runtime.kill(node)


def stop_externally(cluster: Cluster, node: str) -> None:
    stacks.docker("stop", stacks.container(cluster, node))


def hang(cluster: Cluster, node: str) -> None:
    cluster.runtime.pause(node)


def delete_data(cluster: Cluster, node: str) -> None:
    support.run_shell_on_node(cluster, node, 'until rm -rf "$PGDATA"/*; do :; done')  # the server is writing there


@pytest.mark.parametrize(
    ("runtime", "fault"),
    [
        *(pytest.param("local", fault, marks=pytest.mark.core) for fault in (kill, hang)),
        ("local", delete_data),
        *(("compose", fault) for fault in (kill, hang, stop_externally)),
    ],
    indirect=["runtime"],
    scope="session",  # otherwise each case would start its own cluster
)
def test_failover_loses_no_acknowledged_write(shop: Cluster, fault: Callable[[Cluster, str], None]) -> None:
    old = support.primary_of(shop)
    with clients(shop) as writers:
        fault(shop, old)
        new = await_primary(shop, but=old)
        promoted = time.monotonic()
        shop.runtime.resume(old)  # resume the frozen primary, if it still exists
        writers.await_writes()
        reported = losses.acknowledge(shop.project)
        await_healthy(shop)
        assert support.primary_of(shop) == new
        late = [number for direct in writers.direct for number in direct.since(promoted)]
    assert not late, "the old primary took writes after another was promoted"
    assert [loss.node for loss in reported] == ([old] if fault is delete_data else []), (
        "unsent commits went with its WAL"
    )
    assert reported or not writers.lost()
    assert "fenced" in events(shop, "guard failover")[-1] or fault is delete_data  # no data directory is left to fence


@pytest.mark.runtimes("compose")  # a process has no container
def test_removed_container_triggers_failover(shop: Cluster) -> None:
    old = support.primary_of(shop)
    with clients(shop) as writers:
        stacks.docker("rm", "--force", stacks.container(shop, old))
        await_primary(shop, but=old)
        writers.await_writes()
        await_healthy(shop)
    assert not writers.lost()


@pytest.mark.ci
@pytest.mark.runtimes("compose")  # local processes cannot be partitioned
def test_partitioned_primary_fails_over_without_split_brain(shop: Cluster) -> None:
    old = support.primary_of(shop)
    with clients(shop) as writers:
        shop.runtime.cut(old)
        await_primary(shop, but=old)
        promoted = time.monotonic()
        shop.runtime.reconnect(old)
        writers.await_writes()
        await_healthy(shop)
        late = [number for direct in writers.direct for number in direct.since(promoted)]
    assert not late
    assert not writers.lost()


def test_failover_only_after_three_crash_restarts_in_a_minute(shop: Cluster) -> None:
    """Simulates the OOM killer: after a child process is killed, PostgreSQL restarts by itself."""
    old = support.primary_of(shop)
    with clients(shop) as writers:
        crash(shop, old)
        writers.await_writes()
        assert support.primary_of(shop) == old, events(shop, "guard failover")
        for _ in range(2):
            time.sleep(1.2)  # a crash is observed twice within a second and counted once
            crash(shop, old)
        await_primary(shop, but=old)
        writers.await_writes()
        await_healthy(shop)
    assert not writers.lost()
    assert "crashed 3 times" in events(shop, "guard failover")[-1]


def crash(cluster: Cluster, node: str) -> None:
    """Kill the WAL writer, and wait until PostgreSQL has restarted or exited."""
    victim = walwriter(cluster, node)
    support.run_shell_on_node(cluster, node, f"kill -9 {victim}")
    wait_until(
        lambda: walwriter(cluster, node) not in {None, victim} or not is_running(cluster, node),
        deadline=30,
        waiting_for="the crash restart",
    )


def is_running(cluster: Cluster, node: str) -> bool:
    return cluster.runtime.state(node).state is State.RUNNING


def walwriter(cluster: Cluster, node: str) -> int | None:
    try:
        rows = support.sql(cluster, node, "SELECT pid FROM pg_stat_activity WHERE backend_type = 'walwriter'")
    except ConnectionFailed:
        return None
    return int(str(rows[0][0])) if rows else None


def test_no_failover_to_standby_that_cannot_start(shop: Cluster) -> None:
    old, standby = support.primary_of(shop), support.standby_of(shop)
    with clients(shop) as writers:
        shop.runtime.kill(standby)
        support.run_shell_on_node(
            shop, standby, 'echo 14 >"$PGDATA/PG_VERSION"'
        )  # wrong major version: it cannot start
        shop.runtime.kill(old)
        writers.await_writes()
        assert support.primary_of(shop) == old
        support.run_shell_on_node(shop, standby, f'echo {shop.project.spec.postgres} >"$PGDATA/PG_VERSION"')
        await_healthy(shop)
    assert not writers.lost()


def test_paused_guard_is_idle_until_resumed(shop: Cluster) -> None:
    old = support.primary_of(shop)
    with clients(shop) as writers:
        guard_hold.pause(shop.project, 3600, "a test")
        before = len(events(shop, "guard failover"))
        time.sleep(1.0)  # the guard checks for a pause four times a second
        shop.runtime.stop(old)
        time.sleep(3.0)  # an active guard would have failed over by then
        assert len(events(shop, "guard failover")) == before
        assert shop.runtime.state(old).state is State.STOPPED
        guard_hold.resume(shop.project)
        writers.await_writes()
        await_healthy(shop)
    assert not writers.lost()


def test_pause_is_reported_while_no_node_answers(shop: Cluster) -> None:
    guard_hold.pause(shop.project, None, "a test")
    with guard_hold.hold(shop.project, "test"):
        for name in (support.primary_of(shop), *(node.name for node in shop.project.spec.nodes)):
            shop.runtime.stop(name)
    assert {"no-primary", "guard-paused"} <= {finding.code for finding in status.observe(shop).findings}
    guard_hold.resume(shop.project)
    await_healthy(shop)


def test_wall_clock_jump_does_not_affect_pause(shop: Cluster) -> None:
    """The guard uses a monotonic clock; only a pause also records wall-clock time."""
    from haop.system.clock import Moment, current_moment

    made, now = guard_hold.pause(shop.project, 60, "a test"), current_moment()
    assert (
        guard_hold.current_pause(shop.project, Moment(now.wall.replace(year=now.wall.year + 1), now.boot, now.seconds))
        == made
    )
    later = Moment(now.wall.replace(year=now.wall.year - 1), now.boot, now.seconds + 61)
    assert guard_hold.current_pause(shop.project, later) is None
    guard_hold.resume(shop.project)


def test_second_guard_refuses_to_start(shop: Cluster) -> None:
    there = process.running_guard(shop.project)
    assert there
    by_hand = (sys.executable, "-m", "haop", "-C", str(shop.project.root), "guard", "run")
    for argv in (by_hand, process.argv(shop.project)):
        done = subprocess.run(argv, capture_output=True, text=True, timeout=60, check=False)
        assert done.returncode == 2
        assert f"process {there.pid}" in done.stderr
