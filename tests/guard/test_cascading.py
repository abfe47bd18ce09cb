"""The guard repoints a standby to the primary if its primary_conninfo names another standby."""

from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from haop.core.cluster import Cluster
from haop.core.operations.up import up
from haop.guard import process
from haop.system.waiting import wait_until
from tests import support
from tests.support import Quiet

_QUICK = {"autovacuum": "off", "checkpoint_timeout": "1h"}  # only the test triggers checkpoints


@contextmanager
def three_nodes(runtime: str, durability: str) -> Iterator[Cluster]:
    with support.folder() as folder:
        made = support.make_project(
            folder / "shop", runtime=runtime, durability=durability, nodes=3, parameters=_QUICK, guard=True
        )
        with support.running(made) as cluster:
            yield cluster


@pytest.fixture(scope="module")
def three(runtime: str) -> Iterator[Cluster]:
    with three_nodes(runtime, "sync") as cluster:
        yield cluster


@pytest.fixture
def shop(three: Cluster) -> Cluster:
    return without_guard(three)


def without_guard(cluster: Cluster) -> Cluster:
    """Make the cluster healthy and stop its guard."""
    up(cluster, Quiet())
    process.stop(cluster.project)
    return cluster


def test_running_guard_repoints_cascading_standby(shop: Cluster) -> None:
    """A guard that starts repoints all standbys, as after a promotion. One that runs has to notice it."""
    primary, near, far = node_names(shop)
    process.ensure(shop.project)
    wait_until(
        lambda: process.status_of(shop.project, process.running_guard(shop.project)).get("primary"),
        deadline=30,
        waiting_for="the guard to see the primary",
    )
    follow(shop, far, near)

    def is_repaired() -> bool:
        repairs = (each.detail for each in shop.project.events() if (each.action, each.node) == ("guard repair", far))
        return any(detail.endswith(f"repointed to {primary}") for detail in repairs)

    wait_until(is_repaired, deadline=60, waiting_for="the repair")
    wait_until(lambda: shop.engine.observe().streams(far), deadline=60, waiting_for="the standby to stream")


def test_guard_repoints_inconsistent_standby(shop: Cluster) -> None:
    _, near, far = node_names(shop)
    make_inconsistent(shop, far, near)
    process.ensure(shop.project)
    wait_until(lambda: shop.engine.observe().streams(far), deadline=90, waiting_for="the standby to stream")


def node_names(cluster: Cluster) -> tuple[str, str, str]:
    """The primary, and two standbys."""
    primary = support.primary_of(cluster)
    near, far = (node.name for node in cluster.project.spec.nodes if node.name != primary)
    return primary, near, far


def follow(cluster: Cluster, far: str, near: str) -> None:
    """Point the running standby `far` at the standby `near`, which has no slot for it."""
    support.streaming(cluster).repoint(far, near)
    wait_until(lambda: not cluster.engine.observe().streams(far), deadline=30, waiting_for="the stream to stop")


def make_inconsistent(cluster: Cluster, far: str, near: str) -> None:
    """Leave `far` without the WAL to reach consistency, pointed at `near`, which has no slot for it."""
    primary = support.primary_of(cluster)
    support.sql(cluster, primary, "CHECKPOINT")
    await_replay(cluster, far)
    stop_without_wal(cluster, far, near)
    support.sql(cluster, near, "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots")
    start_inconsistent(cluster, far, primary)


def start_inconsistent(cluster: Cluster, far: str, primary: str) -> None:
    """Start `far`, which refuses connections. The primary is frozen, so the node script keeps primary_conninfo."""
    cluster.runtime.pause(primary)
    try:
        cluster.runtime.start(cluster.services()[far])
        consistent = "in recovery, not yet consistent"
        wait_until(
            lambda: unreachable_reason(cluster, far) == consistent, deadline=60, waiting_for="an inconsistent standby"
        )
    finally:
        cluster.runtime.resume(primary)
    wait_until(lambda: cluster.engine.observe().primary, deadline=30, waiting_for="the primary to resume")


def stop_without_wal(cluster: Cluster, far: str, near: str) -> None:
    """Stop `far`, delete WAL that it needs, and point its primary_conninfo at `near`."""
    primary = support.primary_of(cluster)
    support.sql(cluster, primary, "CREATE TABLE wal (id int)")
    for _ in range(2):
        support.sql(cluster, primary, "SELECT pg_switch_wal()")
        support.sql(cluster, primary, "INSERT INTO wal VALUES (1)")
    # Delete segments only after the control file records that recovery needs them.
    support.sql(cluster, primary, "DROP TABLE wal")
    await_replay(cluster, far)
    cluster.runtime.stop(far)
    place, mine = cluster.runtime.endpoint(near, peers=True), cluster.runtime.endpoint(primary, peers=True)
    support.run_shell_on_node(
        cluster,
        far,
        f"sed -i 's/host={mine.host} port={mine.port}/host={place.host} port={place.port}/' "
        '"$PGDATA/postgresql.auto.conf"; cd "$PGDATA/pg_wal"; '
        """first=$(pg_controldata -D "$PGDATA" | sed -n "s/^Latest checkpoint's REDO WAL file: *//p"); """
        'for file in ????????????????????????; do if [ "$file" \\> "$first" ]; then rm "$file"; fi; done',
    )


def unreachable_reason(cluster: Cluster, node: str) -> str:
    return str(getattr(cluster.engine.observe().node(node), "reason", ""))


def await_replay(cluster: Cluster, node: str) -> None:
    end = support.sql(cluster, support.primary_of(cluster), "SELECT pg_current_wal_flush_lsn()::text")[0][0]
    wait_until(
        lambda: support.sql(cluster, node, f"SELECT pg_last_wal_replay_lsn() >= '{end}'") == [(True,)],
        deadline=60,
        waiting_for="the standby to replay all WAL",
    )
