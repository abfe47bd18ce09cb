"""Synchronous replication: how the guard manages synchronous_standby_names and records unconfirmed standbys."""

import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from haop.clients.postgres import replication
from haop.clients.postgres.connection import connected
from haop.core.cluster import Cluster
from haop.core.engines.streaming import unconfirmed_standbys
from haop.core.engines.streaming.sync_standbys import DEGRADE_SECONDS, STEADY_SECONDS, SyncStandbys
from haop.core.operations import status
from haop.core.operations.up import up
from haop.core.project import load
from haop.errors import HaopError
from haop.guard import process
from haop.model.server import Role
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import Haop
from tests.guard.clients import clients
from tests.guard.events import events
from tests.support import Quiet


def sync_standby_names(cluster: Cluster) -> str:
    return str(support.sql(cluster, support.primary_of(cluster), "SHOW synchronous_standby_names")[0][0])


def streams(cluster: Cluster, name: str) -> bool:
    return cluster.engine.observe().streams(name)


def test_sync_standby_is_recorded_as_unconfirmed_until_caught_up(runtime: str, haop: Haop) -> None:
    """The test passes in the time, so it waits for no real deadline."""
    with (
        support.folder() as folder,
        support.running(support.make_project(folder / "shop", runtime=runtime, durability="sync")) as shop,
    ):
        up(shop, Quiet())
        old, standby = support.primary_of(shop), support.standby_of(shop)
        assert not unconfirmed_standbys.names(shop.project)
        sync_standbys, temp_file = SyncStandbys(support.streaming(shop)), shop.project.dot_haop / "guard" / "behind.new"

        def reconcile(now: float) -> tuple[str, ...]:
            return sync_standbys.reconcile(shop.engine.observe(), now)

        reconcile(100.0)
        shop.runtime.kill(standby)
        assert reconcile(101.0) == reconcile(100.0 + DEGRADE_SECONDS) == ()
        assert standby in sync_standby_names(shop)
        temp_file.unlink(missing_ok=True)
        temp_file.mkdir()  # makes writing the record fail
        with pytest.raises(HaopError, match="cannot record which standbys may lack acknowledged writes"):
            reconcile(102.0 + DEGRADE_SECONDS)
        assert standby in sync_standby_names(shop), "commits still wait for the standby"
        temp_file.rmdir()
        [message] = reconcile(102.0 + DEGRADE_SECONDS)
        assert f"{old} no longer waits for it; commits are on {old} only" in message
        wait_until(lambda: sync_standby_names(shop) == "", deadline=10, waiting_for="the names to be gone")
        assert unconfirmed_standbys.names(shop.project) == {standby}
        shown = haop("-C", str(shop.project.root), "status", "--json")
        assert "sync-unsatisfied" in shown.out

        shop.runtime.start(shop.services()[standby])
        wait_until(lambda: streams(shop, standby), deadline=60, waiting_for="the standby to stream")
        assert reconcile(200.0) == reconcile(199.0 + STEADY_SECONDS) == ()
        [message] = reconcile(201.0 + STEADY_SECONDS)
        assert message == f"{standby} is streaming; {old} waits for it"
        assert unconfirmed_standbys.names(shop.project) == {standby}, "until it has confirmed, it may lack writes"
        wait_until(lambda: reconcile(210.0), deadline=30, waiting_for="the standby to catch up")
        assert not unconfirmed_standbys.names(shop.project)

        assert_failover_needs_accept_loss(shop, old, standby, haop)


def assert_failover_needs_accept_loss(shop: Cluster, old: str, standby: str, haop: Haop) -> None:
    """The primary commits without a standby and then loses its disk: the standby's missing WAL is unknown."""
    sync_standbys = SyncStandbys(support.streaming(shop))
    shop.runtime.kill(standby)
    sync_standbys.reconcile(shop.engine.observe(), 0.0)
    sync_standbys.reconcile(shop.engine.observe(), 1.0 + DEGRADE_SECONDS)
    wait_until(lambda: sync_standby_names(shop) == "", deadline=10, waiting_for="the names to be gone")
    support.sql(shop, old, "CREATE TABLE alone AS SELECT 1")
    shop.runtime.kill(old)
    support.delete_data(shop, old)
    shop.runtime.start(shop.services()[standby])
    wait_until(lambda: shop.engine.observe().standbys, deadline=60, waiting_for="the standby to answer")
    root = str(shop.project.root)
    refused = haop("-C", root, "failover", "--yes")
    assert refused.code == 2, refused.out
    assert f"{standby} may lack acknowledged writes" in refused.err
    assert "--accept-loss" in refused.err
    assert shop.engine.observe().standbys[0].server.role is Role.STANDBY
    done = haop("-C", root, "failover", "--to", standby, "--accept-loss", "--yes")
    assert done.code == 3, done.out + done.err  # promoted, but WAL is missing
    assert support.primary_of(shop) == standby


def test_guard_degrades_to_async_and_restores_sync(runtime: str) -> None:
    with (
        support.folder() as folder,
        support.running(support.make_project(folder / "shop", runtime=runtime, durability="sync", guard=True)) as shop,
    ):
        up(shop, Quiet())
        standby = support.standby_of(shop)
        assert process.running_guard(shop.project)
        with clients(shop) as writers:
            shop.runtime.kill(standby)
            support.run_shell_on_node(
                shop, standby, 'echo 14 >"$PGDATA/PG_VERSION"'
            )  # wrong major version: it cannot start
            gone = time.monotonic()
            writers.await_writes()
            assert time.monotonic() - gone > DEGRADE_SECONDS / 2, "writes waited for the standby"
            assert unconfirmed_standbys.names(shop.project) == {standby}
            assert f"no confirmation from {standby} for" in events(shop, "guard sync")[-1]
            assert "sync-unsatisfied" in {finding.code for finding in status.observe(shop).findings}
            support.run_shell_on_node(shop, standby, f'echo {shop.project.spec.postgres} >"$PGDATA/PG_VERSION"')
            wait_until(
                lambda: not unconfirmed_standbys.names(shop.project), deadline=120, waiting_for="the standby to confirm"
            )
            assert standby in sync_standby_names(shop)
            writers.await_writes()
        assert not writers.lost()


def test_sync_strict_never_degrades_to_async(runtime: str, haop: Haop) -> None:
    """Neither after the last standby has failed nor after a failover to it. The test passes in the time."""
    with support.folder() as folder:
        root = support.make_project(folder / "shop", runtime=runtime, durability="sync").project.root
        config = root / "haop.toml"
        config.write_text(config.read_text().replace("# sync_strict", "sync_strict"))
        with support.running(Cluster.of(load(root))) as shop:
            up(shop, Quiet())
            old, new = support.primary_of(shop), support.standby_of(shop)
            shop.runtime.kill(new)
            confirming = SyncStandbys(support.streaming(shop))
            for now in (0.0, 10 * DEGRADE_SECONDS):
                assert confirming.reconcile(shop.engine.observe(), now) == ()
            assert sync_standby_names(shop) == f'ANY 1 ("{new}")'
            with connected(shop.runtime.endpoint(old), shop.accounts.admin) as link:
                replication.create_restore_point(link, "haop's own commits do not wait")
            support.sql(shop, old, "ALTER SYSTEM RESET synchronous_standby_names")  # as in restored data
            support.sql(shop, old, "SELECT pg_reload_conf()")
            wait_until(
                lambda: sync_standby_names(shop) == 'ANY 1 ("db1", "db2")', deadline=10, waiting_for="the default"
            )
            up(shop, Quiet())

            shop.runtime.kill(old)
            assert haop("-C", str(root), "failover", "--yes").code == 0
            assert (support.primary_of(shop), sync_standby_names(shop)) == (new, f'ANY 1 ("{old}")')
            with writing(shop, new) as write:
                write.set()
                waits = "SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
                wait_until(lambda: support.sql(shop, new, waits), deadline=30, waiting_for="the commit to wait")
                assert haop("-C", str(root), "up", "--yes").code == 0
            assert support.sql(shop, new, "SELECT count(*) FROM waits") == [(1,)]


@contextmanager
def writing(cluster: Cluster, node: str) -> Iterator[threading.Event]:
    """A client that writes once when the event is set, and waits for the commit."""
    begin = threading.Event()

    def write() -> None:
        begin.wait()
        support.sql(cluster, node, "CREATE TABLE waits AS SELECT 1")

    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield begin
    finally:
        begin.set()
        thread.join()
