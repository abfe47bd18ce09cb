"""The backups of a protected container on a machine whose disk is slow, and whose clock is corrected."""

import re
import time
from datetime import UTC, datetime
from pathlib import Path

import pytest

from haop.system.waiting import wait_until
from tests.conftest import require_compose
from tests.core.compose.stacks import docker
from tests.monitoring.receiver import Receiver
from tests.steps.protect.stack import HAOP, protected
from tests.steps.protect.wal_receiver import signal_receiver

pytestmark = pytest.mark.timeout(600)
_IMAGE = "haop-test-shifted-clock"
_MEMORY = "/dev/shm"  # noqa: S108 - in a container
_SETTINGS = ["max_wal_size=32MB", "min_wal_size=32MB", "wal_keep_size=32MB", "track_commit_timestamp=on"]


@pytest.fixture(scope="module")
def receiver():
    with Receiver().running() as running:
        yield running


@pytest.fixture(scope="module")
def shop(receiver):
    require_compose()
    docker("build", "--quiet", "--force-rm", "--tag", _IMAGE, str(Path(__file__).parents[2] / "images/shifted-clock"))
    with protected(image=_IMAGE, command=["postgres", *(f"-c{each}" for each in _SETTINGS)]) as stack:
        with (stack.project / "haop.toml").open("a") as file:
            file.write("\n[notify]\n")
        with (stack.project / ".env").open("a") as file:
            file.write(f"NOTIFY_URLS={receiver.url}\n")
        stack.haop("up", "--yes")
        yield stack


def restored_orders(shop, *target):
    schema = re.search(r"restored_[0-9_]+", shop.haop("restore", "table", "--sql-only", "orders", *target, "--yes"))[0]
    return int(shop.sql(f"SELECT count(*) FROM {schema}.orders", f"DROP SCHEMA {schema} CASCADE"))


def test_gap_is_announced_and_closed_and_the_period_before_it_ends_with_its_last_commit(shop, receiver):
    archived = shop.write()
    last_commit = datetime.fromisoformat(shop.sql("SELECT timestamp FROM pg_last_committed_xact()"))
    time.sleep(2)  # the segment's file gets a later time than its last commit has
    shop.sql("SELECT pg_logical_emit_message(false, 'test', ''), pg_switch_wal()")
    shop.await_archive()
    shop.sql("ALTER SYSTEM SET max_slot_wal_keep_size = '32MB'", "SELECT pg_reload_conf()")
    signal_receiver(shop, "STOP")
    gone = "SELECT count(*) = 0 FROM pg_stat_replication WHERE application_name = 'haop_archive'"
    wait_until(lambda: shop.sql(gone) == "t", deadline=30, waiting_for="the receiver's timeout")
    shop.sql(*("INSERT INTO orders DEFAULT VALUES", "SELECT pg_switch_wal()") * 12)
    shop.sql("CHECKPOINT", "CHECKPOINT", "ALTER SYSTEM RESET max_slot_wal_keep_size", "SELECT pg_reload_conf()")
    shop.docker("exec", "-upostgres", "--detach", shop.backup, "flock", str(shop.repository), "sh", "-c",
                f"until [ -e {_MEMORY}/go-on ]; do sleep 0.2; done")  # fmt: skip
    signal_receiver(shop, "CONT")
    shop.await_archive()
    assert shop.problems(code=3).count("backup-none") == 1, "no backup reaches the present while the lock is held"

    shop.docker("exec", shop.backup, "touch", f"{_MEMORY}/go-on")
    wait_until(lambda: len([*shop.repository.glob("backups/*.info")]) == 2, deadline=50, waiting_for="a new backup")
    before, _ = shop.haop("backup", "list", "--json")["ranges"]
    end = datetime.fromisoformat(before["end"])
    assert end >= last_commit  # haop commits, too
    since = f"from {end.astimezone(UTC):%F %T} UTC"
    wait_until(
        lambda: any(since in each["message"] for each in receiver.messages), deadline=60, waiting_for="a message"
    )
    assert len(re.findall(f"archive gap.*{since}", shop.haop("events"))) == 1
    printed_end = re.search("can be restored: .* to (.*)", shop.haop("backup", "list"))[1]
    assert restored_orders(shop, "--to-time", printed_end) == archived
    assert restored_orders(shop, "--latest") == shop.orders()
    assert "backup-none" not in shop.problems(code=None)


def test_receiver_that_waits_for_its_disk_is_not_cut_off_again_and_again(shop):
    def cuts():
        return shop.run("docker", "logs", shop.container).stderr.count("due to replication timeout")

    before = cuts()
    for _ in range(4):
        shop.write()
        shop.await_archive()
        signal_receiver(shop, "STOP")
        time.sleep(4)  # the usual timeout is 3 s
        signal_receiver(shop, "CONT")
    assert 1 <= cuts() - before <= 2
    shop.await_archive()


def test_corrected_clock_stops_no_backup_and_time_target_names_the_candidates(shop):
    def set_clock(seconds_ahead):
        for container in (shop.container, shop.backup):
            shop.docker("exec", container, "truncate", f"--size={seconds_ahead}", f"{_MEMORY}/seconds-ahead")

    early = shop.write()
    shop.haop("backup")
    before_step = datetime.now(UTC).isoformat()
    time.sleep(0.1)
    at_step = shop.write()
    set_clock(7200)
    shop.sql("DELETE FROM orders WHERE id <= 100")
    shop.await_archive()
    time.sleep(2)  # for a report of the receiver with that time
    set_clock(0)
    in_time = shop.write()
    target = datetime.now(UTC).isoformat()
    shop.sql("DELETE FROM orders WHERE id <= 300")
    until = datetime.now(UTC).isoformat()
    latest = shop.write()

    shop.await_archive()
    refusal = shop.haop("restore", "table", "--sql-only", "orders", "--to-time", target, "--yes", code=2)
    assert "clock was set back" in refusal
    options = re.findall(r"--to-lsn\s+([0-9A-F/]+)", refusal)
    assert [restored_orders(shop, "--to-lsn", lsn) for lsn in options] == [at_step, in_time]
    assert restored_orders(shop, "--to-time", before_step) == early
    assert restored_orders(shop, "--latest") == latest
    listed = shop.haop("backup", "changes", "--table", "orders", "--since", before_step, "--until", until, "--json")[
        "changes"
    ]
    assert [each["rows"] for each in listed if each["kind"] == "deleted"] == [200]

    shop.haop("backup")  # a restore from this one does not read the WAL with the step
    assert "clock was set back" in shop.haop(
        "restore", "table", "--sql-only", "orders", "--to-time", datetime.now(UTC).isoformat(), "--yes", code=2
    )


def test_status_of_a_database_that_hangs_ends_with_its_verdict(shop):
    shop.docker("kill", "--signal", "STOP", shop.container)
    try:
        assert "has no usable server" in shop.run("timeout", "60", *HAOP, "status", code=4).stdout
    finally:
        shop.docker("kill", "--signal", "CONT", shop.container)
