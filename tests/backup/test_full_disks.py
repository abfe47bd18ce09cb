"""The repository's disk is full, or a node's disk has no space for a restore."""

import subprocess

import pytest

from haop.backup import commands as backup
from haop.backup.choice import Target
from haop.backup.service import BackupService
from haop.core.cluster import Cluster
from haop.core.operations import status
from haop.core.operations.up import up
from haop.errors import Refused
from haop.system.waiting import wait_until
from tests import support
from tests.backup.support import (
    await_archived,
    repository,
    restored_rows,
    rows,
    switch_wal,
    take_backup,
    time_between_commits,
    with_repository,
    write,
)
from tests.conftest import Haop
from tests.disks import fill, fill_folder, remove_filler, skip_reason, small_disks, small_folder
from tests.support import Quiet


@pytest.fixture(autouse=True)
def _disks() -> None:
    if problem := skip_reason():
        pytest.skip(problem)


def test_full_repository_blocks_no_write_and_loses_no_backup(runtime: str) -> None:
    with support.folder() as folder, small_folder(folder / "backups"):
        made = support.make_project(folder / "shop", runtime=runtime)
        with support.running(with_repository(made, folder / "backups")) as cluster:
            write(cluster, 1, 10)
            first = take_backup(cluster)
            BackupService.of(cluster).run("drilled", first)
            before = time_between_commits()
            write(cluster, 11, 11)
            await_archived(cluster)
            fillers = fill_folder(repository(cluster))
            for number in range(3):
                write(cluster, 100 + number, 100 + number)
                support.sql(cluster, support.primary_of(cluster), "SELECT pg_switch_wal()")
            wait_until(
                lambda: "backup-disk-full" in {finding.code for finding in status.observe(cluster).findings},
                deadline=60,
                pause=0.5,
                waiting_for="the finding",
            )
            done = backup.prune([BackupService.of(cluster)], lambda _: None)
            assert not done
            assert restored_rows(cluster, Target(time=before)) == {*range(1, 11)}
            with pytest.raises(Refused, match="the archive has not received the primary's WAL"):
                restored_rows(cluster, Target())
            for filler in fillers:
                filler.unlink()
            await_archived(cluster)
            assert [each.id for each in BackupService.of(cluster).read().backups] == [first]
            assert restored_rows(cluster, Target()) == {*range(1, 12), 100, 101, 102}


def test_a_restore_needs_no_write_to_the_repository(runtime, haop):
    with support.folder() as folder, small_folder(folder / "backups"):
        made = support.make_project(folder / "shop", runtime=runtime)
        with support.running(with_repository(made, folder / "backups")) as cluster:
            where, home = ("-C", str(cluster.project.root)), repository(cluster)
            write(cluster, 1, 10)
            take_backup(cluster)
            write(cluster, 11, 20)
            await_archived(cluster)
            small = {path: path.read_bytes() for path in (home / "segment_size", home / "README.txt")}
            fill_folder(home)
            switch_wal(cluster)
            cluster.runtime.stop("backup")
            cluster.runtime.start(cluster.services()["backup"])
            wait_until(
                lambda: any("No space" in line.message for line in cluster.runtime.logs(["backup"])),
                deadline=60,
                pause=0.2,
                waiting_for="the service to find the disk full",
            )
            assert haop(*where, "down", "--volumes", "--yes").code == 0
            assert {path: path.read_bytes() for path in small} == small
            (home / "segment_size").write_bytes(b"")  # a full disk left the file empty in format 2
            subprocess.run(("mount", "-o", "remount,ro", home), check=True)
            done = haop(*where, "restore", "cluster", "--yes")
            assert (done.code, rows(Cluster.of(cluster.project))) == (3, {*range(1, 21)}), done


def test_restore_without_disk_space_is_refused_before_any_change(runtime: str, haop: Haop) -> None:
    with support.folder() as folder:
        cluster = with_repository(support.make_project(folder / "shop", runtime=runtime), folder / "backups")
        with small_disks(cluster, ["db1"], folder):
            up(cluster, Quiet())
            assert support.primary_of(cluster) == "db1"
            write(cluster, 1, 10)
            take_backup(cluster)
            fill(cluster, "db1")
            done = haop("-C", str(cluster.project.root), "restore", "cluster", "--latest", "--yes")
            assert (done.code, "free some space" in done.err) == (2, True), done.err
            remove_filler(cluster, "db1")
            up(cluster, Quiet())  # the primary exits if it needed a new segment meanwhile
            write(cluster, 11, 12)
            assert rows(cluster) == {*range(1, 13)}
