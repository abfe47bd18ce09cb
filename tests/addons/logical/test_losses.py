"""What cannot follow is told; and a stopped standby does not hold up the consumers."""

import pytest

from haop.addons.logical import feature
from tests import support
from tests.addons.logical.support import LOGICAL, Ledger, await_copies, eventually, findings, on_primary, pg_recvlogical
from tests.conftest import require

CREATE = "SELECT pg_create_logical_replication_slot('{}', 'pgoutput')"
LOGICAL_SLOTS = "SELECT slot_name FROM pg_replication_slots WHERE slot_type = 'logical'"


def cluster(folder, major, **options):
    return support.running(
        support.make_project(folder / "shop", postgres=require(major), parameters=LOGICAL, **options)
    )


def test_before_17_the_loss_is_told_before_and_after(haop, folder):
    with cluster(folder, 15) as shop:
        on_primary(shop, CREATE.format("events"))
        assert haop("-C", "shop", "status").code == 0
        config = shop.project.root / "haop.toml"
        text = config.read_text()
        config.write_text(text.replace('\nwal_level = "logical"', "\n"))
        done = haop("-C", "shop", "up", "--yes")
        assert (done.code, "db1 has logical slots" in done.err) == (2, True)
        config.write_text(text)

        done = haop("-C", "shop", "switchover", "--yes")
        assert done.code == 0, done.err
        assert "the logical slot events would be lost if db2 were promoted" in done.err
        assert support.sql(shop, "db1", LOGICAL_SLOTS) == [], "it would retain WAL for ever"
        on_primary(shop, CREATE.format("events"))  # as some consumers do by themselves
        assert "events stayed behind" in findings(shop)["logical-slot-lost"].message
        assert "the logical slot events" in haop("-C", "shop", "acknowledge").out
        assert haop("-C", "shop", "status").code == 0

        assert haop("-C", "shop", "up").code == 0
        shop.runtime.kill("db2")
        assert haop("-C", "shop", "failover", "--yes").code == 0
        assert "events stayed behind" in findings(shop)["logical-slot-lost"].message


def test_switchover_is_refused_while_a_slot_has_no_copy(haop, folder, monkeypatch):
    monkeypatch.setattr(feature, "_COPY_SECONDS", 2.0)
    with cluster(folder, 18) as shop:
        ledger = Ledger(shop)
        on_primary(shop, CREATE.format("unread"))
        ledger.write(10)
        done = haop("-C", "shop", "switchover", "--yes")
        assert (done.code, "unread would be lost" in done.err) == (2, True)
        assert support.primary_of(shop) == "db1"
        assert haop("-C", "shop", "switchover", "--yes", "--force").code == 0
        assert "unread stayed behind" in findings(shop)["logical-slot-lost"].message


@pytest.mark.parametrize("guard", [True, False])
def test_stopped_standby_does_not_hold_up_consumers_unnoticed(haop, folder, guard):
    with cluster(folder, 18, guard=guard, salvage=False) as shop:
        ledger = Ledger(shop)
        with pg_recvlogical(shop, "events", folder) as received:
            eventually(lambda: haop("-C", "shop", "up").code == 0 and not findings(shop), "the copy")
            await_copies(shop)
            assert on_primary(shop, "SHOW synchronized_standby_slots") == [("db2",)]
            if guard:
                assert haop("-C", "shop", "guard", "pause").code == 0
            shop.runtime.stop("db2")
            ledger.write(3)
            if not guard:
                assert "they wait for db2" in findings(shop)["logical-consumers-wait"].message
                assert received() == set()
                assert haop("-C", "shop", "up").code == 0
            eventually(lambda: received() == ledger.acknowledged, "the rows")
        if guard:  # the consumer has rows that db2 lacks
            shop.runtime.kill("db1")
            shop.runtime.start(shop.services()["db2"])
            eventually(lambda: shop.engine.observe().standbys, "db2 to answer")
            support.promote_without_salvage(shop)
            lost = eventually(lambda: findings(shop).get("logical-slot-lost"), "the finding")
            assert "events may have sent changes that the promoted standby never had" in lost.message
