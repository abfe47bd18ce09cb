"""From PostgreSQL 17 on, consumers read every acknowledged row through a switchover and a kill."""

import threading
from contextlib import contextmanager

import pytest

from haop.core.cluster import Cluster
from haop.core.project import load
from tests import support
from tests.addons.logical.support import (
    Ledger,
    await_copies,
    eventually,
    findings,
    on_primary,
    pg_recvlogical,
    subscription,
)
from tests.conftest import require


@contextmanager
def writing(ledger):
    stop = threading.Event()
    writer = threading.Thread(target=ledger.write_until, args=(stop,))
    writer.start()
    try:
        yield
    finally:
        stop.set()
        writer.join()


@pytest.mark.runtimes("local", "hosts")  # Patroni copies the slots by itself
def test_consumers_miss_no_row(haop, folder, runtime):
    require(18)
    nodes = 3 if runtime == "hosts" else 2
    project = support.make_project(
        folder / "shop",
        runtime=runtime,
        postgres=18 if runtime == "local" else 17,
        nodes=nodes,
        durability="sync",
        guard=runtime != "hosts",
    )
    with support.running(project):
        config = project.project.root / "haop.toml"
        config.write_text(config.read_text().replace('# wal_level = "logical"', 'wal_level = "logical"'))
        done = haop("-C", "shop", "up", "--yes")
        assert done.code == 0, done.out + done.err
        shop = Cluster.of(load(config.parent))
        ledger = Ledger(shop)
        with pg_recvlogical(shop, "events", folder) as received, subscription(shop, folder) as subscribed:
            with writing(ledger):
                for _ in range(2):  # and back, to the node that had the slots before
                    done = haop("-C", "shop", "switchover", "--yes")
                    assert done.code == 0, done.out + done.err
                await_copies(shop)
                old = support.primary_of(shop)
                shop.runtime.kill(old)
                eventually(lambda: support.primary_of(shop) != old, "a failover")
                before = len(ledger.acknowledged)
                eventually(lambda: len(ledger.acknowledged) > before + 20, "writes")
            eventually(lambda: ledger.acknowledged <= received(), "pg_recvlogical to have every row")
            eventually(lambda: ledger.acknowledged <= subscribed(), "the subscriber to have every row")
            assert "logical-slot-lost" not in findings(shop)
            if runtime == "hosts":
                assert haop("-C", "shop", "up").code == 0
            await_copies(shop)  # also on the former primary
            support.await_health(shop)
            done = haop("-C", "shop", "check")
            assert done.code == 0, done.out
            assert "belongs to no node" not in haop("-C", "shop", "doctor").out
            assert on_primary(shop, "SELECT slot_name FROM pg_replication_slots WHERE failover ORDER BY 1") == [
                ("events",),
                ("sub",),
            ]
