"""A Patroni cluster with `sync_strict`. Only a standby may confirm commits."""

from concurrent.futures import ThreadPoolExecutor, wait

import pytest

from haop.core.cluster import Cluster
from haop.core.project import load
from haop.model.settings import ARCHIVE
from haop.system.waiting import wait_until
from tests import support
from tests.backup.support import await_archived, take_backup, with_repository
from tests.conftest import require_compose
from tests.findings import problems

pytestmark = pytest.mark.timeout(400)


@pytest.fixture(scope="module")
def shop():
    require_compose()
    with support.folder() as folder:
        root = support.make_project(folder / "shop", runtime="hosts", durability="sync").project.root
        config = root / "haop.toml"
        config.write_text(config.read_text().replace("# sync_strict", "sync_strict"))
        with support.running(with_repository(Cluster.of(load(root)), folder / "backups")) as cluster:
            yield cluster


def await_row(cluster, node, statement):
    wait_until(lambda: support.sql(cluster, node, statement), deadline=60, pause=0.3, waiting_for=statement)


def test_first_up_succeeds_and_commits_then_wait_for_a_standby(shop):
    primary, standby = support.primary_of(shop), support.standby_of(shop)
    assert support.sql(shop, primary, "SHOW synchronous_standby_names") == [(f"ANY 1 ({standby})",)]


def test_the_archive_confirms_no_commit_also_after_a_switchover(haop, shop):
    root = str(shop.project.root)
    assert haop("-C", root, "switchover", "--yes").code == 0
    primary, standby = support.primary_of(shop), support.standby_of(shop)
    support.sql(shop, primary, "CREATE TABLE t (n int)")
    await_archived(shop)
    shop.runtime.kill(standby)
    await_row(shop, primary, "SELECT 1 FROM pg_stat_replication HAVING count(*) FILTER (WHERE sync_priority > 0) = 0")
    with ThreadPoolExecutor(1) as pool:
        commit = pool.submit(support.sql, shop, primary, "INSERT INTO t VALUES (1)")
        try:
            await_row(shop, primary, "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'SyncRep'")
            support.sql(shop, primary, "SELECT pg_switch_wal()")  # the archive flushes a segment when it ends
            assert wait([commit], timeout=3).not_done
            (found,) = (each for each in problems(shop) if each.code == "sync-unsatisfied")
            assert "commits are blocked" in found.message
        finally:
            haop("-C", root, "up")


def test_the_slot_of_the_archive_keeps_only_the_wal_that_is_not_flushed_there(haop, shop):
    primary = support.primary_of(shop)
    take_backup(shop)
    ((switched,),) = support.sql(shop, primary, "SELECT pg_switch_wal()::text")
    slot = f"SELECT 1 FROM pg_replication_slots WHERE slot_name = '{ARCHIVE}' AND "
    await_row(shop, primary, f"{slot} restart_lsn >= '{switched}'")
    assert support.sql(shop, primary, f"{slot} (restart_lsn - '0/0') % (16 * 1024 * 1024) = 0")
    assert haop("-C", str(shop.project.root), "check").code == 0


def test_a_clone_confirms_no_commit(haop, shop):
    """pg_basebackup reports a flush position only if it has a slot."""
    primary, standby = support.primary_of(shop), support.standby_of(shop)
    support.sql(shop, primary, "ALTER SYSTEM SET log_replication_commands = on")
    support.sql(shop, primary, "SELECT pg_reload_conf()")
    haop("-C", str(shop.project.root), "rebuild", standby, "--yes")
    commands = [line.message for line in shop.runtime.logs([primary])]
    assert any("BASE_BACKUP" in each for each in commands)
    assert not [each for each in commands if "pg_basebackup_" in each]
