"""With zero_loss the archive has every acknowledged write, even if all nodes are lost."""

import random
import re
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from haop.clients.postgres import replication
from haop.clients.postgres.connection import connected
from haop.core.cluster import Cluster
from haop.core.engines.streaming import unconfirmed_standbys
from haop.core.engines.streaming.sync_standbys import DEGRADE_SECONDS, STEADY_SECONDS, SyncStandbys
from haop.core.operations import failover, status
from haop.core.operations.up import up
from haop.errors import HaopError
from haop.model.lsn import Lsn
from haop.model.settings import ARCHIVE
from haop.system.waiting import wait_until
from tests import support
from tests.backup.support import archived, await_archived, repository, take_backup, write
from tests.conftest import SEED, Haop
from tests.findings import assert_outcome, backup_disk
from tests.guard.clients import clients
from tests.support import Quiet

ZERO_LOSS = "times = []\nzero_loss = true"


@pytest.fixture(scope="module")
def shared(runtime: str) -> Iterator[Cluster]:
    with archived(runtime, more=ZERO_LOSS) as cluster:
        yield cluster


def synchronous_standby_names(cluster: Cluster) -> str:
    return str(support.sql(cluster, support.primary_of(cluster), "SHOW synchronous_standby_names")[0][0])


def test_failover_salvages_wal_that_only_the_archive_has(shared: Cluster) -> None:
    """The standby has stopped receiving WAL, and the primary's disk is lost."""
    up(shared, Quiet())
    assert synchronous_standby_names(shared) == f'ANY 1 ("{ARCHIVE}")'
    old, standby = support.primary_of(shared), support.standby_of(shared)
    write(shared, 1, 10)
    support.cut_stream(shared, standby)
    for segment in range(2):
        write(shared, 100 * segment + 11, 100 * segment + 30)
        support.sql(shared, old, "SELECT pg_switch_wal()")
    write(shared, 500, 500)
    shared.runtime.kill(old)
    support.delete_data(shared, old)
    done = failover.execute(shared, None, lambda *_: None)
    assert done.node == standby
    assert done.complete
    assert "bytes of WAL of the archive" in done.salvaged[-1].summary
    rows = "SELECT count(*), max(id) FROM ledger"
    assert support.sql(shared, standby, rows, database="shop") == [(51, 500)]
    up(shared, Quiet())
    await_archived(shared)


@pytest.mark.parametrize("switched", [False, True])
def test_standby_caught_up_with_the_archive_is_promoted(shared: Cluster, switched: bool) -> None:
    up(shared, Quiet())
    old, standby = support.primary_of(shared), support.standby_of(shared)
    write(shared, 600 + switched, 600 + switched)
    if switched:  # the archive has nothing of the next segment
        support.sql(shared, old, "SELECT pg_switch_wal()")
        await_archived(shared)
    support.streaming(shared).await_replay(_flushed(shared, old))
    shared.runtime.kill(old)
    support.delete_data(shared, old)
    # Simulate a failover that was killed before the promotion, then repeat it.
    unconfirmed_standbys.promoting(shared.project, standby, [ARCHIVE])
    done = failover.execute(shared, None, lambda *_: None)
    assert done.complete
    assert support.sql(shared, standby, f"SELECT 1 FROM ledger WHERE id = {600 + switched}", database="shop")
    assert synchronous_standby_names(shared) == f'ANY 1 ("{ARCHIVE}")'


def _flushed(cluster: Cluster, node: str) -> Lsn:
    with connected(cluster.runtime.endpoint(node), cluster.accounts.admin) as link:
        return replication.flush_lsn(link)


def test_a_commit_waits_for_the_archive(shared: Cluster) -> None:
    up(shared, Quiet())
    primary = support.primary_of(shared)
    write(shared, 700, 700)
    shared.runtime.kill("backup")
    with ThreadPoolExecutor(1) as pool:
        writing = pool.submit(write, shared, 701, 701)
        waiting = "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
        wait_until(lambda: support.sql(shared, primary, waiting), deadline=30, waiting_for="the write to wait")
        assert "zero-loss-off" in {finding.code for finding in status.observe(shared).findings}
        assert not writing.done()
        up(shared, Quiet())
        writing.result(30)
    assert "zero-loss-off" not in {finding.code for finding in status.observe(shared).findings}


def test_failover_is_refused_without_primary_disk_and_archive(shared: Cluster) -> None:
    """The primary acknowledged commits after the archive had stopped."""
    up(shared, Quiet())
    old, standby = support.primary_of(shared), support.standby_of(shared)
    shared.runtime.kill("backup")
    waiting = SyncStandbys(support.streaming(shared))
    for now in (0.0, DEGRADE_SECONDS):
        waiting.reconcile(shared.engine.observe(), now)
    wait_until(
        lambda: synchronous_standby_names(shared) == "",
        deadline=10,
        waiting_for="synchronous_standby_names to be cleared",
    )
    assert "zero-loss-off" in {finding.code for finding in status.observe(shared).findings}
    write(shared, 1000, 1001)
    shared.runtime.kill(old)
    support.run_shell_on_node(shared, old, 'mv "$PGDATA" "$PGDATA.away"')
    with pytest.raises(HaopError, match=f"{standby} may lack acknowledged writes"):
        failover.execute(shared, None, lambda *_: None)
    operations = shared.engine.guard_operations
    assert operations
    with pytest.raises(HaopError, match=f"{standby} may lack acknowledged writes"):
        operations.fail_over(lambda *_: None, silent=frozenset(), certain=False)
    support.run_shell_on_node(shared, old, 'mv "$PGDATA.away" "$PGDATA"')
    failover.execute(shared, None, lambda *_: None)
    assert support.sql(shared, standby, "SELECT 1 FROM ledger WHERE id = 1001", database="shop")
    up(shared, Quiet())


def test_failover_is_refused_if_archived_wal_is_missing(shared: Cluster) -> None:
    """The archive's disk is lost together with the primary's."""
    up(shared, Quiet())
    old, standby = support.primary_of(shared), support.standby_of(shared)
    write(shared, 2000, 2000)
    shared.runtime.kill("backup")
    wal, away = repository(shared) / "wal", repository(shared) / "away"
    wal.rename(away)
    shared.runtime.kill(old)
    support.run_shell_on_node(shared, old, 'mv "$PGDATA" "$PGDATA.away"')
    with pytest.raises(HaopError, match=f"{standby} may lack acknowledged writes"):
        failover.execute(shared, None, lambda *_: None)
    away.rename(wal)
    done = failover.execute(shared, None, lambda *_: None)
    assert done.complete
    assert support.sql(shared, standby, "SELECT 1 FROM ledger WHERE id = 2000", database="shop")
    support.run_shell_on_node(shared, old, 'rm -rf "$PGDATA.away" "$PGDATA.fence"')
    up(shared, Quiet())


def test_loss_of_all_nodes_loses_no_acknowledged_write(runtime: str, haop: Haop) -> None:
    with archived(runtime, more=ZERO_LOSS) as cluster:
        take_backup(cluster)
        assert synchronous_standby_names(cluster) == f'ANY 1 ("{ARCHIVE}")'
        with clients(cluster) as at_work:
            at_work.await_writes()
            every = ["backup", *(node.name for node in cluster.project.spec.nodes)]
            random.Random(SEED).shuffle(every)
            for name in every:
                cluster.runtime.kill(name)
        where = ("-C", str(cluster.project.root))
        assert haop(*where, "down", "--volumes", "--yes").code == 0
        done = haop(*where, "restore", "cluster", "--yes")
        assert_outcome(done, Cluster.of(cluster.project), backup_disk(cluster))
        assert len(at_work.acknowledged()) > 10
        assert not at_work.lost()


def test_synchronous_standby_names_follow_available_standbys_and_archive(runtime: str) -> None:
    """The test passes the time to `reconcile`, so it waits for no real timeout."""
    with archived(runtime, more=ZERO_LOSS, nodes=3, durability="sync") as cluster:
        up(cluster, Quiet())
        primary, standbys = support.primary_of(cluster), {node.name for node in cluster.engine.observe().standbys}
        (first,) = standbys & {
            *re.findall(r"db\d", synchronous_standby_names(cluster))
        }  # the standby that streamed first
        (second,) = standbys - {first}
        waiting = SyncStandbys(support.streaming(cluster))

        def reconcile(now: float) -> tuple[str, ...]:
            return waiting.reconcile(cluster.engine.observe(), now)

        def await_names(wanted: str) -> None:
            wait_until(lambda: synchronous_standby_names(cluster) == wanted, deadline=10, waiting_for=wanted)

        await_names(f'ANY 2 ("{first}", "{ARCHIVE}")')
        assert unconfirmed_standbys.names(cluster.project) == {second}
        reconcile(100.0)
        assert not reconcile(100.0 + STEADY_SECONDS)
        cluster.runtime.kill(first)
        assert reconcile(101.0 + STEADY_SECONDS) == (f"{second} is streaming; {primary} waits for it",)  # without delay
        await_names(f'ANY 2 ("{second}", "{ARCHIVE}")')
        write(cluster, 1, 1)
        cluster.runtime.start(cluster.services()[first])
        cluster.runtime.kill("backup")
        wait_until(lambda: cluster.engine.observe().streams(first), deadline=60, waiting_for=f"{first} to stream")
        assert not reconcile(200.0)
        (degraded, back) = reconcile(200.0 + DEGRADE_SECONDS)
        assert (
            degraded == f"no confirmation from the archive for {DEGRADE_SECONDS:g} s; {primary} no longer waits for it"
        )
        assert back == f"{first} is streaming; {primary} waits for it"
        await_names('ANY 1 ("{}", "{}")'.format(*sorted(standbys)))
        write(cluster, 2, 2)
        cluster.runtime.start(cluster.services()["backup"])
        await_archived(cluster)
        up(cluster, Quiet())
        assert ARCHIVE in synchronous_standby_names(cluster)
        assert ARCHIVE not in unconfirmed_standbys.names(cluster.project)
