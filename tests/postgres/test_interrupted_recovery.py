"""A primary that is stopped during crash recovery has the state of a standby: "shut down in recovery". It is none."""

from collections.abc import Iterator

import pytest

from haop.engines.streaming.stopping import shutdown_checkpoint
from haop.model.health import Health
from haop.operations import failover, rejoin
from haop.operations.cluster import Cluster
from haop.operations.up import up
from haop.waiting import wait_until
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


def silent(event: str, node: str) -> None:
    """A rejoin's and a failover's events."""


def crash_and_stop(cluster: Cluster, node: str) -> None:
    support.sql(cluster, node, f"CREATE TABLE paid AS SELECT generate_series(1, {ROWS}) AS id")
    cluster.runtime.kill(node)
    assert "shut down in recovery" in support.by_hand(cluster, node, STOP_DURING_RECOVERY)


@pytest.mark.parametrize("promoted", [False, True], ids=["after a checkpoint", "just promoted"])
def test_it_starts_as_the_primary_again(shop: Cluster, promoted: bool) -> None:
    node = support.primary_of(shop)
    if promoted:  # by hand, because haop asks for a checkpoint; PostgreSQL spreads its own over minutes
        support.sql(shop, node, f"CREATE TABLE paid AS SELECT generate_series(1, {ROWS}) AS id")
        old, node = node, support.standby_of(shop)
        shop.runtime.stop(old)
        support.sql(shop, node, "SELECT pg_promote()")
        support.sql(shop, node, "ALTER TABLE paid RENAME TO unflushed")
    else:
        support.sql(shop, node, "CHECKPOINT")
    crash_and_stop(shop, node)
    shop.runtime.start(shop.engine.services()[node])
    wait_until(lambda: node in {each.name for each in shop.engine.observe().reachable}, deadline=60, waiting_for=node)
    assert support.primary_of(shop) == node
    assert support.sql(shop, node, "SELECT count(*) FROM paid") == [(ROWS,)]
    support.sql(shop, node, "DROP TABLE IF EXISTS unflushed")


def test_it_is_recovered_and_rewound_after_a_failover(shop: Cluster) -> None:
    """Before its recovery pg_rewind would see nothing after its last checkpoint, and find that nothing is to do."""
    old = support.primary_of(shop)
    support.sql(shop, old, "CHECKPOINT")
    support.cut_stream(shop, support.standby_of(shop))
    crash_and_stop(shop, old)
    assert shutdown_checkpoint(support.streaming(shop), old) is None
    assert failover.execute(shop, None, silent).complete
    assert "rewind: diverged at" in rejoin.execute(shop, old, silent)
    assert support.sql(shop, old, "SELECT count(*) FROM paid") == [(ROWS,)]
