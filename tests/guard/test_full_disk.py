"""The guard keeps working when a disk is full: fencing has reserved space, and no write is lost."""

import psycopg
import pytest

from haop.core.cluster import Cluster
from haop.core.operations.up import up
from haop.errors import HaopError
from haop.guard import process
from haop.system.waiting import wait_until
from tests import support
from tests.disks import fill, fill_folder, remove_filler, skip_reason, small_disks, small_project
from tests.guard.clients import clients
from tests.guard.conftest import await_healthy, await_primary, await_watching
from tests.guard.events import await_event
from tests.support import Quiet


def test_full_disk_on_primary_fails_over_without_loss(runtime: str) -> None:
    if problem := skip_reason():
        pytest.skip(problem)
    with support.folder() as folder:
        shop = support.make_project(folder / "shop", runtime=runtime, guard=True)
        with small_disks(shop, ["db1"], folder):
            up(shop, Quiet())
            assert support.primary_of(shop) == "db1"
            with clients(shop) as writers:
                fill(shop, "db1")
                wait_until(
                    lambda: switch_wal_until_down(shop), deadline=60, waiting_for="PostgreSQL to end for want of room"
                )
                new = await_primary(shop, but="db1")
                writers.await_writes()
                assert "fenced db1" in await_event(shop, "guard failover")
                remove_filler(shop, "db1")
                await_healthy(shop)
                assert support.primary_of(shop) == new
            assert not writers.lost()
            process.stop(shop.project)
            shop.runtime.kill("db1")
            fill(shop, "db1")  # PostgreSQL freed some space when it exited
            support.streaming(shop).data.fence("db1")
            assert shop.runtime.state("db1").fenced


def switch_wal_until_down(cluster: Cluster) -> bool:
    """Use up another WAL segment; return True once db1 has failed for lack of space."""
    try:
        support.sql(cluster, "db1", "SELECT pg_switch_wal()")
        support.sql(cluster, "db1", "INSERT INTO ledger VALUES (-1); DELETE FROM ledger WHERE id < 0", database="shop")
    except HaopError, psycopg.Error:
        return cluster.engine.observe().primary is None or support.primary_of(cluster) != "db1"
    return False


def test_guard_fails_over_with_full_project_disk(runtime: str) -> None:
    """The guard fails over, records which standbys may lack writes, and logs the event once there is space."""
    if problem := skip_reason():
        pytest.skip(problem)
    with support.folder() as folder, small_project(runtime, folder) as shop:
        up(shop, Quiet())
        before, old = process.running_guard(shop.project), support.primary_of(shop)
        await_watching(shop)
        with clients(shop) as writers:
            filler = fill_folder(shop.project.dot_haop)
            shop.runtime.kill(old)
            await_primary(shop, but=old)
            writers.await_writes()
            assert process.running_guard(shop.project) == before
            for file in filler:
                file.unlink()
            assert "fenced" in await_event(shop, "guard failover")
            await_healthy(shop)
        assert not writers.lost()
