"""A standby needs a rebuild if it can reach consistency only with WAL that the primary does not have."""

from collections.abc import Iterator

import pytest

from haop.cluster import Cluster
from haop.engines.streaming import following
from haop.errors import HaopError
from haop.guard import process
from haop.operations import failover, rejoin, status
from haop.operations.up import up
from haop.project import losses
from haop.system.waiting import wait_until
from tests import support
from tests.guard.test_cascading import (
    await_replay,
    node_names,
    start_inconsistent,
    stop_without_wal,
    three_nodes,
    without_guard,
)
from tests.postgres.agreement import assert_all_agree
from tests.support import Quiet


@pytest.fixture(scope="module")
def three(runtime: str) -> Iterator[Cluster]:
    with three_nodes(runtime, "async") as cluster:
        yield cluster


@pytest.fixture
def shop(three: Cluster) -> Cluster:
    return without_guard(three)


@pytest.mark.parametrize("by", ["guard", "up", "rejoin"])
@pytest.mark.slow("compose")
def test_standby_missing_wal_needs_rebuild(shop: Cluster, by: str) -> None:
    """pg_rewind cannot help, because it needs that WAL too."""
    near, far = fail_over_losing_wal(shop)
    if by == "guard":
        process.ensure(shop.project)
    elif by == "up":
        assert far in {found.node for found in up(shop, Quiet()).findings}
    else:
        with pytest.raises(HaopError, match="a fresh clone is needed"):
            rejoin.rejoin(shop, far, lambda _event, _node: None)
    wait_until(lambda: shop.runtime.state(far).needs_rebuild, deadline=60, waiting_for="the missing WAL to be detected")
    assert {code for code, _, node in assert_all_agree(shop) if node == far} == {"fenced", "slot-inactive"}
    hints = [found.hint or "" for found in status.observe(shop).findings if found.node == far]
    assert hints
    assert all(hint.endswith(f"haop rebuild {far}") for hint in hints)
    rejoin.rebuild(shop, far, Quiet())
    support.sql(shop, near, "CREATE TABLE after (id int)")
    await_replay(shop, far)
    assert support.sql(shop, far, "SELECT relname FROM pg_class WHERE relname IN ('lost', 'after')") == [("after",)]
    support.sql(shop, near, "DROP TABLE after")


def fail_over_losing_wal(cluster: Cluster) -> tuple[str, str]:
    """Promote a standby that lacks WAL which the other has replayed. Return the new primary and that other standby."""
    primary, near, far = node_names(cluster)
    support.sql(cluster, primary, "CHECKPOINT")
    await_replay(cluster, near)
    support.cut_stream(cluster, near)
    support.sql(cluster, primary, "CREATE TABLE lost (id int)")
    stop_without_wal(cluster, far, near)
    cluster.runtime.kill(primary)
    support.run_shell_on_node(cluster, primary, 'rm -rf "$PGDATA"/*')
    done = failover.execute(cluster, near, lambda _event, _node: None, accept_loss=True)
    assert done.node == near
    assert losses.acknowledge(cluster.project)
    start_inconsistent(cluster, far, near)
    wait_until(
        lambda: following.needs_lost_wal(support.streaming(cluster), far, near),
        deadline=30,
        waiting_for="the missing WAL to be detected",
    )
    return near, far
