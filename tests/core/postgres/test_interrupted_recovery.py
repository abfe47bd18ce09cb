"""A primary stopped during crash recovery is "shut down in recovery" like a standby, but is still a primary."""

from collections.abc import Iterator

import pytest

from haop.core.cluster import Cluster
from haop.core.engines.streaming.shutdown import shutdown_checkpoint
from haop.core.operations import failover, rejoin, switchover
from haop.core.operations.up import up
from haop.model.health import Health
from haop.model.server import Role
from haop.system.waiting import wait_until
from tests import support
from tests.support import Quiet

# The signal is pending when the server starts, so it takes effect as soon as recovery has begun.
STOP_DURING_RECOVERY = """
    rm -f "$PGDATA/postmaster.pid"
    perl -MPOSIX -e 'sigprocmask(SIG_BLOCK, POSIX::SigSet->new(SIGINT)); kill INT => $$; exec @ARGV' \
        postgres -D "$PGDATA" -c listen_addresses= -c unix_socket_directories="@haop-$$"
    LC_ALL=C pg_controldata -D "$PGDATA"
"""
ROWS = 300_000  # recovery must outlast the postmaster's start


@pytest.fixture
def shop(shared: Cluster) -> Iterator[Cluster]:
    yield shared
    assert up(shared, Quiet()).health is Health.HEALTHY
    support.sql(shared, support.primary_of(shared), "DROP TABLE IF EXISTS paid")


def ignore_event(event: str, node: str) -> None:
    pass


def crash_and_stop(cluster: Cluster, node: str) -> None:
    support.sql(cluster, node, f"CREATE TABLE paid AS SELECT generate_series(1, {ROWS}) AS id")
    cluster.runtime.kill(node)
    assert "shut down in recovery" in support.run_shell_on_node(cluster, node, STOP_DURING_RECOVERY)
    assert shutdown_checkpoint(support.streaming(cluster), node) is None


def started_as(cluster: Cluster, node: str) -> Role:
    def roles() -> list[Role]:
        return [each.server.role for each in cluster.engine.observe().reachable if each.name == node]

    cluster.runtime.start(cluster.engine.services()[node])
    return wait_until(roles, deadline=60, waiting_for=f"{node} to answer")[0]


@pytest.mark.parametrize("promoted", [False, True], ids=["after a checkpoint", "just promoted"])
def test_primary_stopped_in_crash_recovery_restarts_as_primary(shop: Cluster, promoted: bool) -> None:
    node = support.primary_of(shop)
    if promoted:  # PostgreSQL spreads the first checkpoint over minutes, if there is enough to write
        support.sql(shop, node, f"CREATE TABLE paid AS SELECT generate_series(1, {ROWS}) AS id")
        old, node = node, support.standby_of(shop)
        shop.runtime.stop(old)
        support.sql(shop, node, "SELECT pg_promote()")
        support.sql(shop, node, "ALTER TABLE paid RENAME TO unflushed")
    else:
        support.sql(shop, node, "CHECKPOINT")
    crash_and_stop(shop, node)
    assert started_as(shop, node) is Role.PRIMARY
    assert support.sql(shop, node, "SELECT count(*) FROM paid") == [(ROWS,)]
    support.sql(shop, node, "DROP TABLE IF EXISTS unflushed")


def test_primary_stopped_in_crash_recovery_is_rewound_after_failover(shop: Cluster) -> None:
    """Without crash recovery first, pg_rewind would miss the WAL after the last checkpoint and rewind nothing."""
    old = support.primary_of(shop)
    support.sql(shop, old, "CHECKPOINT")
    support.cut_stream(shop, support.standby_of(shop))
    crash_and_stop(shop, old)
    support.promote_without_salvage(shop)
    assert "rewind: diverged at" in rejoin.rejoin(shop, old, ignore_event)
    assert support.sql(shop, old, "SELECT to_regclass('paid')") == [(None,)]


def test_standby_stopped_during_promotion_stays_standby(shop: Cluster) -> None:
    """Even if, like a newly promoted primary, it has not replayed a checkpoint on its timeline yet."""
    node = support.primary_of(shop)
    support.sql(shop, node, f"CREATE TABLE paid AS SELECT generate_series(1, {ROWS}) AS id")
    switchover.execute(shop, switchover.plan(shop, None), Quiet(), ignore_event)
    primary = support.primary_of(shop)
    support.sql(shop, primary, "DELETE FROM paid WHERE id = 1")
    gone = "SELECT 1 WHERE NOT EXISTS (SELECT FROM paid WHERE id = 1)"
    wait_until(lambda: support.sql(shop, node, gone), deadline=60, waiting_for=f"{node} to replay")
    ((segment,),) = support.sql(shop, primary, "SELECT pg_walfile_name(pg_current_wal_lsn())")
    begun = f"{int(str(segment)[:8], 16) + 1:08X}{str(segment)[8:]}"
    shop.runtime.stop(node)
    support.run_shell_on_node(shop, node, f'cd "$PGDATA"; cp -p pg_wal/{segment} pg_wal/{begun}; rm standby.signal')
    support.streaming(shop).data.fence(primary)
    assert started_as(shop, node) is Role.STANDBY
    assert failover.execute(shop, None, ignore_event).node == node
