"""A protected server keeps the WAL that a living backup service lacks, within a quarter of its free space."""

import re
import shutil
import time

import pytest

from haop.system.waiting import wait_until
from tests import disks
from tests.steps.protect.stack import DATA, plain, protected
from tests.steps.protect.wal_receiver import signal_receiver

pytestmark = pytest.mark.timeout(600)
_SMALL_WAL = ["postgres", "-cmax_wal_size=32MB", "-cmin_wal_size=32MB", "-cwal_keep_size=32MB"]
_SEGMENT = ("SET synchronous_commit = local", "INSERT INTO orders DEFAULT VALUES", "SELECT pg_switch_wal()")
_SLOTS = "SELECT slot_name FROM pg_replication_slots"
_WAL_BYTES = "SELECT sum(size) FROM pg_ls_waldir()"


@pytest.fixture(scope="module")
def shop():
    with protected(command=_SMALL_WAL) as stack:
        yield stack


def await_slots(shop, names):
    wait_until(lambda: shop.sql(_SLOTS) == names, deadline=60, pause=0.5, waiting_for=f"the slots {names!r}")


def assert_no_gap(shop):
    """A restore of the first backup, if there were two, would not tell."""
    shop.await_archive()
    listed = shop.haop("backup", "list", "--json")
    assert (len(listed["backups"]), len(listed["ranges"])) == (1, 1)
    schema = re.search(r"restored_[0-9_]+", shop.haop("restore", "table", "orders", "--latest", "--yes"))[0]
    assert int(shop.sql(f"SELECT count(*) FROM {schema}.orders", f"DROP SCHEMA {schema} CASCADE")) == shop.orders()


def test_starved_service_misses_no_wal(shop):
    await_slots(shop, "haop_hold")
    shop.docker("update", "--cpus", "0.05", shop.backup)
    try:
        shop.sql(*(*_SEGMENT * 10, "CHECKPOINT") * 6)
    finally:
        shop.docker("update", "--cpus", "2", shop.backup)
    assert_no_gap(shop)


def test_receiver_that_waits_for_its_disk_misses_no_wal_and_no_commit_waits_for_the_hold(shop):
    await_slots(shop, "haop_hold")
    signal_receiver(shop, "STOP")
    shop.sql("ALTER SYSTEM SET synchronous_standby_names = '*'", "SELECT pg_reload_conf()")
    try:
        shop.sql(*_SEGMENT * 12, "CHECKPOINT", "CHECKPOINT")
        time.sleep(20)  # This is longer than the timeout of the hold's session.
        shop.sql(*_SEGMENT, "CHECKPOINT")
        assert shop.sql("SELECT FROM pg_stat_replication WHERE sync_state <> 'async' OR sync_priority > 0") == ""
    finally:
        shop.sql("ALTER SYSTEM RESET synchronous_standby_names", "SELECT pg_reload_conf()")
        signal_receiver(shop, "CONT")
    assert_no_gap(shop)
    wait_until(
        lambda: int(shop.sql(*_SEGMENT, "CHECKPOINT", _WAL_BYTES).split()[-1]) <= 6 * 2**24,
        deadline=60,
        pause=2,
        waiting_for="the server to remove the archived WAL",
    )
    assert shop.sql("SELECT source FROM pg_settings WHERE name = 'max_slot_wal_keep_size'") == "default"


@pytest.mark.parametrize(("begin", "end"), [("pause", "unpause"), ("kill", "start")])
def test_frozen_or_dead_service_holds_nothing_and_holds_again_afterwards(shop, begin, end):
    await_slots(shop, "haop_hold")
    shop.docker(begin, shop.backup)
    try:
        await_slots(shop, "")
    finally:
        shop.docker(end, shop.backup)
    await_slots(shop, "haop_hold")


def test_server_without_spare_senders_keeps_them_for_the_backups():
    with protected(command=["postgres", "-cmax_wal_senders=3"]) as shop:
        wait_until(lambda: "4 free WAL senders" in shop.docker("logs", shop.backup), deadline=60, waiting_for="the log")
        shop.haop("backup")
        assert shop.sql(_SLOTS) == ""


def test_server_lets_go_at_a_quarter_of_the_space_that_is_free_now(folder):
    if reason := disks.skip_reason():
        pytest.skip(reason)
    disk = folder / "disk"
    with disks.small_folder(disk, 2**30), plain(volumes=[f"{disk}/data:{DATA}"], command=_SMALL_WAL) as shop:
        shop.protect()
        await_slots(shop, "haop_hold")
        shop.run("fallocate", "--length", "400M", str(disk / "other"))
        quarter = shutil.disk_usage(disk).free // 4 // 2**24
        signal_receiver(shop, "STOP")
        written = 0
        while shop.sql(_SLOTS):
            shop.sql(*_SEGMENT, "CHECKPOINT")
            written += 1
            time.sleep(1.5)
        assert quarter - 1 <= written <= quarter + 3
        shop.sql(*_SEGMENT, "CHECKPOINT", "CHECKPOINT")
        assert int(shop.sql(_WAL_BYTES)) <= 5 * 2**24
        signal_receiver(shop, "CONT")
        wait_until(lambda: "archive gap" in shop.haop("events"), deadline=120, pause=2, waiting_for="the gap's event")
        assert "over a quarter of the free space" in shop.docker("logs", shop.backup)
        await_slots(shop, "haop_hold")
