"""No state of haop harms a protected database: stopped, frozen, out of disk, or deleted for good."""

import re
import shutil
from contextlib import contextmanager

import pytest

from haop.system.waiting import wait_until
from tests import disks
from tests.steps.protect.stack import DATA, plain, protected

pytestmark = pytest.mark.timeout(600)
_KEPT_SEGMENTS = 2
_SMALL_WAL = ["postgres", "-cmax_wal_size=32MB", "-cmin_wal_size=32MB"]


@pytest.fixture(scope="module")
def shop():
    """With SIGTERM, the server waits for every session to end."""
    with protected(command=[*_SMALL_WAL, f"-cwal_keep_size={16 * _KEPT_SEGMENTS}MB"], stop_signal="SIGTERM") as stack:
        yield stack


@contextmanager
def in_state(shop, begin, end):
    shop.await_archive()
    shop.docker(begin, shop.guard, shop.backup)
    try:
        yield
    finally:
        shop.docker(end, shop.guard, shop.backup)


def backups(shop):
    return {*shop.repository.glob("backups/*.info")}


def await_new_backup(shop, before):
    """Until then no restore gets past a gap in the archive."""
    wait_until(lambda: backups(shop) - before, deadline=180, pause=1, waiting_for="a backup")


def assert_wal_is_removed(shop):
    assert shop.sql("TABLE pg_replication_slots") == ""
    shop.sql(*("INSERT INTO orders DEFAULT VALUES", "SELECT pg_switch_wal()") * 12)
    old = "SELECT count(*) FROM pg_ls_waldir() WHERE name ~ '^.{24}$' AND name < pg_walfile_name(pg_current_wal_lsn())"
    wait_until(lambda: int(shop.sql("CHECKPOINT", old)) <= _KEPT_SEGMENTS, deadline=60, waiting_for="less WAL")


def assert_goes_down_cleanly(shop):
    shop.docker("compose", "stop")
    assert (
        shop.docker("inspect", "--format", "{{.State.ExitCode}}", shop.container) == "0"
    )  # not killed after its timeout
    shop.docker("compose", "down")
    assert not shop.docker("network", "ls", "--quiet", "--filter", f"name={shop.name}_default")
    assert not shop.docker("ps", "--all", "--quiet", "--filter", f"volume={shop.name}_data")
    shop.up()


def test_running_services_hold_nothing_and_find_a_recreated_container(shop):
    for service in (shop.guard, shop.backup):
        assert (
            shop.docker("inspect", "--format", "{{range $n, $_ := .NetworkSettings.Networks}}{{$n}}{{end}}", service)
            == "host"
        )
    assert_goes_down_cleanly(shop)
    shop.write()
    shop.await_archive()


def test_backup_service_forgets_the_address_of_a_removed_network(shop):
    shop.await_archive()
    shop.docker("stop", shop.guard)
    try:
        shop.docker("compose", "down")
        attempt = shop.run("docker", "exec", "-upostgres", shop.backup, "sh", "/etc/haop/backup.sh", "take", code=78)
        assert "the container does not run" in attempt.stderr
    finally:
        shop.docker("start", shop.guard)
        shop.up()


def test_status_gives_the_backup_service_a_missed_address_and_blames_no_role(shop):
    shop.await_archive()
    shop.docker("stop", shop.guard)
    try:
        shop.docker("exec", "-upostgres", shop.backup, "sh", "/etc/haop/backup.sh", "server")
        shop.sql("SELECT pg_terminate_backend(pid, 30000) FROM pg_stat_replication")
        assert "backup-disconnected" not in shop.problems(3)
    finally:
        shop.docker("start", shop.guard)


def test_receiver_is_no_synchronous_standby(shop):
    shop.await_archive()
    shop.sql("ALTER SYSTEM SET synchronous_standby_names = '*'", "SELECT pg_reload_conf()")
    try:
        shop.sql("SET synchronous_commit = local", "INSERT INTO orders DEFAULT VALUES", "SELECT pg_switch_wal()")
        shop.await_archive()
        state = "SELECT sync_state, flush_lsn IS NULL FROM pg_stat_replication WHERE application_name = '{}'"
        assert shop.sql(state.format("haop_archive")) == "async|t"
        assert wait_until(lambda: shop.sql(state.format("haop_hold")), deadline=30, waiting_for="the hold") == "async|t"
    finally:
        shop.sql("ALTER SYSTEM RESET synchronous_standby_names", "SELECT pg_reload_conf()")


def test_frozen_services_hold_no_commit_shutdown_or_wal(shop):
    with in_state(shop, "pause", "unpause"):
        before = backups(shop)
        shop.write()
        assert_goes_down_cleanly(shop)
        assert_wal_is_removed(shop)
    shop.await_archive()
    await_new_backup(shop, before)


def test_stopped_services_hold_no_wal_and_close_the_gap_with_a_backup(shop):
    archived = shop.write()
    with in_state(shop, "stop", "start"):
        before = backups(shop)
        assert_wal_is_removed(shop)
        assert_goes_down_cleanly(shop)
    await_new_backup(shop, before)
    orders = shop.write()
    shop.haop("restore", "cluster", "--latest", "--yes")
    assert shop.orders() == orders
    target = re.findall(r"archive gap.* haop copy FOLDER (--to-lsn \S+ --accept-loss)", shop.haop("events"))[-1]
    shop.haop("restore", "cluster", *target.split(), "--yes")
    assert shop.orders() == archived


def test_down_with_volumes_leaves_the_users_container_alone(shop):
    started, orders = shop.sql("SELECT pg_postmaster_start_time()"), shop.orders()
    shop.haop("down", "--volumes", "--yes")
    assert shop.docker("ps", "--all", "--format", "{{.Names}}", "--filter", f"name={shop.name}") == shop.container
    shop.haop("up")
    assert (shop.sql("SELECT pg_postmaster_start_time()"), shop.orders()) == (started, orders)


def test_database_outlives_haop_that_is_deleted_for_good(shop):  # the last one on this stack
    shop.remove("-ha")
    for folder in (shop.project, shop.repository):
        shutil.rmtree(folder)
    assert_wal_is_removed(shop)
    assert_goes_down_cleanly(shop)
    assert shop.write() > 1000


def test_repository_on_the_disk_of_the_database_leaves_a_reserve(folder):
    if reason := disks.skip_reason():
        pytest.skip(reason)
    disk = folder / "disk"
    with disks.small_folder(disk), plain(volumes=[f"{disk}/data:{DATA}"], command=_SMALL_WAL) as shop:
        shop.repository = disk / "backups"
        shop.protect()
        total = shutil.disk_usage(disk).total
        # WAL that cannot be compressed, of twice the disk's size; the database itself does not grow.
        noise = "SELECT pg_logical_emit_message(true, 'noise', pg_read_binary_file('/dev/urandom', 0, 8000000))"
        for _ in range(2 * total // 16_000_000):
            shop.sql(noise, noise, "CHECKPOINT")
        assert "kept free for the database" in shop.docker("logs", shop.backup)
        assert "kept free for the database" in shop.haop("backup", "--full", code=1)
        # A tenth stays free, of which the WAL that waits may take a quarter, in whole segments.
        assert shutil.disk_usage(disk).free > total // 10 * 3 // 4 - 16 * 2**20
        assert shop.write() == 1001
        assert "backup-disk-full" in shop.problems(3)
