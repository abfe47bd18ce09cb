"""The WAL archive follows the primary through failures of either, and takes scheduled backups."""

import re
import shutil
from collections.abc import Iterator

import psutil
import pytest

from haop.backup import commands as backup
from haop.backup.choice import Target
from haop.backup.service import BackupService, started
from haop.core.cluster import Cluster
from haop.core.operations import status
from haop.core.operations.up import up
from haop.core.project import load_folder
from haop.errors import HaopError, Refused
from haop.model.service import State
from haop.model.settings import ARCHIVE
from haop.system.waiting import wait_until
from tests import support
from tests.backup.support import (
    archived,
    await_archived,
    decompressed,
    repository,
    restored_rows,
    rows,
    take_backup,
    with_repository,
    write,
)
from tests.support import Quiet

FILL = "SELECT pg_logical_emit_message(true, 'test', repeat('x', 2000000)), pg_switch_wal()"


@pytest.fixture(scope="module")
def shared(runtime: str) -> Iterator[Cluster]:
    with archived(runtime) as cluster:
        write(cluster, 1, 10)
        take_backup(cluster)
        yield cluster


@pytest.fixture
def shop(shared: Cluster) -> Iterator[Cluster]:
    """Two nodes with an archive; `up` repairs them after each test."""
    yield shared
    up(shared, Quiet())
    await_archived(shared)


def log(cluster: Cluster) -> str:
    """The log of the backup service."""
    return "\n".join(line.message for line in cluster.runtime.logs(["backup"]))


@pytest.mark.runtimes("local")
def test_archive_is_complete_only_after_the_receiver_has_written_the_last_commit(shop: Cluster) -> None:
    folder = str(repository(shop) / "wal")
    (receiver,) = (
        each for each in psutil.process_iter() if each.name() == "pg_receivewal" and folder in each.cmdline()
    )
    write(shop, 90, 90)
    receiver.suspend()
    try:
        write(shop, 91, 91)
        assert not BackupService.of(shop).read().health.complete
    finally:
        receiver.resume()
    await_archived(shop)
    assert 91 in restored_rows(shop, Target())


@pytest.mark.parametrize("segments", [0, 3])
def test_archive_ahead_of_new_primary_follows_it_and_keeps_diverged_wal(shop: Cluster, segments: int) -> None:
    old, new = support.primary_of(shop), support.standby_of(shop)
    support.cut_stream(shop, new)
    write(shop, 100 + segments, 100 + segments)
    for _ in range(segments):
        support.sql(shop, old, FILL)
    await_archived(shop)
    shop.runtime.kill(old)
    support.promote_without_salvage(shop)
    write(shop, 200 + segments, 200 + segments)
    await_archived(shop)
    assert (100 + segments in rows(shop), 200 + segments in rows(shop)) == (False, True)
    assert restored_rows(shop, Target()) == rows(shop)
    if segments:
        assert [*repository(shop).glob("abandoned/*/0*")]


def test_timeline_switch_at_segment_boundary(shop: Cluster) -> None:
    old, new = support.primary_of(shop), support.standby_of(shop)
    received = (
        "SELECT 1 WHERE pg_last_wal_receive_lsn() - '0/0' = 0 OR (pg_last_wal_receive_lsn() - '0/0') % (2^24)::int = 0"
    )
    for _ in range(20):  # another record may come first
        support.sql(shop, old, "SELECT pg_logical_emit_message(false, 'test', ''), pg_switch_wal()")
        support.cut_stream(shop, new)
        if support.sql(shop, new, received):
            break
        up(shop, Quiet())
    else:
        pytest.fail("the standby never stopped at the end of a segment")
    write(shop, 300, 300)
    await_archived(shop)
    shop.runtime.kill(old)
    support.promote_without_salvage(shop)
    write(shop, 301, 301)
    await_archived(shop)
    assert restored_rows(shop, Target()) == rows(shop)


def test_wal_removed_on_primary_is_reported_as_archive_gap(shop: Cluster) -> None:
    primary = support.primary_of(shop)
    before = BackupService.of(shop).read().ranges[-1]
    shop.runtime.stop("backup")
    for node in (primary, support.standby_of(shop)):
        dropped = (
            "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = 'haop_archive'"
        )
        support.sql(shop, node, dropped)
    support.sql(shop, primary, "ALTER SYSTEM SET wal_keep_size = 0")
    support.sql(shop, primary, "SELECT pg_reload_conf()")
    for _ in range(4):
        support.sql(shop, primary, FILL)
    shop.engine.await_streaming(frozenset({support.standby_of(shop)}), 30)
    support.sql(shop, primary, "CHECKPOINT")
    support.sql(shop, primary, "CHECKPOINT")
    support.sql(shop, primary, "ALTER SYSTEM RESET wal_keep_size")
    support.sql(shop, primary, "SELECT pg_reload_conf()")
    shop.runtime.start(shop.services()["backup"])
    await_archived(shop)
    assert re.search(r"the primary no longer has the WAL from \S+ to \S+", log(shop))
    assert [each.backups for each in BackupService.of(shop).read().ranges] == [before.backups]
    with pytest.raises(Refused, match=r"cannot restore the latest state: WAL segment \w+ is (missing|damaged)"):
        restored_rows(shop, Target())
    take_backup(shop)
    assert len(BackupService.of(shop).read().ranges) == 2
    assert restored_rows(shop, Target()) == rows(shop)


def test_archive_keeps_wal_that_the_primary_lost(shop: Cluster) -> None:
    """Simulates a power cut on a disk that acknowledged fsync without writing."""
    primary, standby = support.primary_of(shop), support.standby_of(shop)
    shop.runtime.kill(standby)  # otherwise the standby has the lost WAL, and the primary refuses to start
    shop.runtime.kill(primary)
    support.run_shell_on_node(shop, primary, 'cp -a "$PGDATA" "$PGDATA.old"')
    shop.runtime.start(shop.services()[primary])
    wait_until(lambda: shop.engine.observe().primary, deadline=60, waiting_for="the primary")
    write(shop, 400, 400)
    support.sql(shop, primary, "SELECT pg_logical_emit_message(true, 'test', 'only the archive has this')")
    await_archived(shop)
    shop.runtime.kill(primary)
    before = {*repository(shop).glob("abandoned/*")}
    support.run_shell_on_node(shop, primary, 'rm -rf "$PGDATA"; mv "$PGDATA.old" "$PGDATA"')
    shop.runtime.start(shop.services()[primary])
    wait_until(lambda: shop.engine.observe().primary, deadline=60, waiting_for="the primary")
    write(shop, 401, 401)
    await_archived(shop)

    def is_kept() -> bool:
        files = (file for file in repository(shop).glob("abandoned/*/*") if file.parent not in before)
        return any(b"only the archive has this" in decompressed(file) for file in files)

    wait_until(is_kept, deadline=60, pause=0.5, waiting_for="the lost WAL to be kept")
    take_backup(shop)
    assert restored_rows(shop, Target()) == rows(shop)
    assert 400 not in rows(shop)


def test_reading_command_stops_the_service_again_unless_the_cluster_was_started_meanwhile(shop: Cluster) -> None:
    shop.runtime.stop("backup")
    backup.contents(shop)
    assert shop.runtime.state("backup").state is not State.RUNNING
    with started(shop, "backup"):
        up(shop, Quiet())
    assert shop.runtime.state("backup").state is State.RUNNING


def test_a_repository_of_another_cluster_is_refused(runtime: str, shop: Cluster) -> None:
    with support.folder() as folder, support.running(support.make_project(folder / "other", runtime=runtime)) as made:
        other = with_repository(made, repository(shop))
        up(other, Quiet())
        wait_until(lambda: "has the backups of another cluster" in log(other), deadline=30, waiting_for="its refusal")
        with pytest.raises(HaopError):
            backup.take(other, Quiet())
    await_archived(shop)


@pytest.mark.runtimes("local", "compose")  # the container starts as root, and could chown
def test_unsuitable_repository_folder_is_refused_without_chown(runtime: str) -> None:
    with support.folder() as folder:
        made = support.make_project(folder / "shop", runtime=runtime)
        photos = folder / "photos"
        photos.mkdir()
        link = folder / "link"
        link.symlink_to(photos)
        (photos / "photo.jpg").write_text("me")
        for where, message in (
            (photos, "has other files, such as photo.jpg"),
            (folder / "nowhere", "there is no folder"),
            (made.project.root / ".haop", "shares a folder with the project"),
            (link, "is a symbolic link"),
        ):
            text = (made.project.root / "haop.toml").read_text()
            (made.project.root / "haop.toml").write_text(f'{text}\n[backup]\nrepository = "{where}"\n')
            before = {path: path.stat().st_uid for path in folder.rglob("*")}
            with pytest.raises(Refused, match=message):
                up(Cluster.of(load_folder(made.project.root)), Quiet())
            assert {path: path.stat().st_uid for path in folder.rglob("*")} == before
            (made.project.root / "haop.toml").write_text(text)


def test_deleted_repository_confirms_no_commit_and_is_reinitialised(runtime: str) -> None:
    with archived(runtime, more="times = []\nzero_loss = true") as cluster:
        write(cluster, 1, 5)
        place = repository(cluster)
        shutil.rmtree(place)
        place.mkdir()
        primary = support.primary_of(cluster)
        stuck = "SELECT 1 WHERE NOT EXISTS (SELECT FROM pg_stat_replication WHERE application_name = 'haop_archive')"
        wait_until(lambda: support.sql(cluster, primary, stuck), deadline=30, waiting_for="the archive to stop")
        ended = {State.STOPPED, State.ABSENT}
        wait_until(
            lambda: cluster.runtime.state("backup").state in ended,
            deadline=30,
            waiting_for="the backup service to exit",
        )
        up(cluster, Quiet())
        write(cluster, 6, 9)
        await_archived(cluster)
        assert "backup-anew" in {finding.code for finding in status.observe(cluster).findings}
        take_backup(cluster)
        assert restored_rows(cluster, Target()) == {*range(1, 10)}


def test_scheduled_backup_is_taken_and_standby_has_archive_slot(runtime: str) -> None:
    with archived(runtime, more="") as cluster:
        write(cluster, 1, 5)
        found = wait_until(
            lambda: BackupService.of(cluster).read().ranges, deadline=120, pause=0.5, waiting_for="the first backup"
        )
        assert found[-1].backups
        tried = repository(cluster) / "tried"
        wait_until(lambda: tried.exists() and tried.read_text(), deadline=120, waiting_for="the test restore")
        assert tried.read_text().strip() == found[-1].backups[-1].id
        await_archived(cluster)
        assert restored_rows(cluster, Target()) == rows(cluster)
        slot = "SELECT restart_lsn IS NOT NULL FROM pg_replication_slots WHERE slot_name = 'haop_archive'"
        wait_until(
            lambda: support.sql(cluster, support.standby_of(cluster), slot) == [(True,)],
            deadline=60,
            waiting_for="the slot on the standby",
        )
        codes = {finding.code for finding in status.observe(cluster).findings}
        assert not codes & {"backup-failed", "backup-behind", "backup-unknown", "backup-untested"}
        assert BackupService.of(cluster).read().health.restorable


@pytest.mark.runtimes("compose")  # the container works with a copy of its passwords
def test_archive_gets_new_passwords_without_a_restart(runtime: str) -> None:
    """Its stream outlives the old password: without the new one, archiving would end only at the next failover."""
    with archived(runtime) as old:
        env = old.project.root / ".env"
        env.write_text(re.sub(r"(?m)^((?:REPLICATION|MONITOR)_PASSWORD)=.*", r"\1=a-new-password", env.read_text()))
        up(cluster := Cluster.of(load_folder(old.project.root)), Quiet())
        end_stream = (
            f"SELECT pg_terminate_backend(active_pid, 10000) FROM pg_replication_slots WHERE slot_name = '{ARCHIVE}'"
        )
        support.sql(cluster, support.primary_of(cluster), end_stream)
        write(cluster, 1, 10)
        await_archived(cluster)
