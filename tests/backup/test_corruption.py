"""A restore avoids a corrupt backup or WAL segment, or reports what is missing; `verify` finds the corruption."""

import os
import re
import shutil
import subprocess
import tarfile
from contextlib import contextmanager

import pytest

from haop.backup.choice import Target
from haop.backup.recovery import Recovery
from haop.backup.service import BackupService
from haop.core.cluster import Cluster
from haop.drills.measure import Result
from haop.drills.run import DrillRun
from haop.drills.scenarios import find
from haop.errors import HaopError, Refused
from haop.model.lsn import Lsn
from tests import support
from tests.backup.support import (
    archived,
    await_archived,
    await_compressed,
    cleaned_up,
    current_lsn,
    decompressed,
    flip_byte,
    repository,
    restored_rows,
    rows,
    rows_of,
    switch_wal,
    take_backup,
    time_between_commits,
    write,
)
from tests.core.postgres.damage import ROWS, file_of, overwrite
from tests.findings import assert_outcome, backup_disk
from tests.support import Quiet


@pytest.fixture(scope="module")
def shared(runtime):
    with archived(runtime) as cluster:
        write(cluster, 1, 2000)
        take_backup(cluster)
        yield cluster


def add_row(cluster):
    row = max(rows(cluster)) + 1
    write(cluster, row, row)
    return row


def run(haop, cluster, *arguments):
    return haop("-C", str(cluster.project.root), *arguments)


@contextmanager
def repaired(path):
    """Restore the file's content and owner afterwards."""
    before, owner = path.read_bytes(), path.stat()
    try:
        yield path
    finally:
        with path.open("r+b" if path.exists() else "wb") as file:
            file.write(before)
        os.chown(path, owner.st_uid, owner.st_gid)


def write_compressed(path, data):
    program = {".zst": "zstd", ".gz": "gzip"}[path.suffix]
    path.write_bytes(subprocess.run((program, "-c"), input=data, capture_output=True, check=True).stdout)


def corrupt_byte(archive):
    flip_byte(archive, archive.stat().st_size // 2)


def truncate_half(archive):
    os.truncate(archive, archive.stat().st_size // 2)


def corrupt_table_file(archive):
    """Corrupt a table file inside a valid tar archive: only the manifest reveals it."""
    plain = archive.parents[3] / "plain.tar"
    plain.write_bytes(decompressed(archive))
    with tarfile.open(plain) as members:
        biggest = max((each for each in members if each.name.startswith("base/")), key=lambda each: each.size)
    flip_byte(plain, biggest.offset_data + biggest.size // 2)
    write_compressed(archive, plain.read_bytes())
    sums = subprocess.check_output(("cksum", archive.name, "backup_manifest"), cwd=archive.parent)
    archive.with_name("checksums").write_bytes(sums)


def test_restore_falls_back_to_an_older_backup_if_the_newest_is_corrupt(shared):
    newest = take_backup(shared)
    add_row(shared)
    home = repository(shared) / "backups" / newest
    corrupt_table_file(next(home.glob("base.tar.*")))
    recovery = Recovery.plan_for_running(shared, Target(), Quiet())
    assert recovery.choice.backup.id == newest
    assert rows_of(recovery) == rows(shared)
    assert recovery.choice.backup.id < newest
    assert [warning.partition(":")[0] for warning in recovery.remarks] == [f"backup {newest} is damaged"]
    shutil.rmtree(home)


@pytest.mark.parametrize("name", ["base.tar.*", "backup_manifest"])
def test_verify_finds_corrupt_backup(shared, haop, name):
    taken = take_backup(shared)
    home = repository(shared) / "backups" / taken
    corrupt_byte(next(home.glob(name)))
    done = run(haop, shared, "backup", "verify")
    assert (done.code, re.findall(r"(?m)^backup (\w+):", done.err)) == (3, [taken]), done
    shutil.rmtree(home)


def test_weekly_restore_and_restore_drill_detect_corrupt_backup(shared):
    service, taken = BackupService.of(shared), take_backup(shared)
    service.run("try")
    report = DrillRun(shared, find("restore"), Quiet()).run()
    assert report.verdict.result is Result.PASSED, report.verdict
    assert report.measured.restoration.backup == taken
    assert report.measured.restoration.expected > 20

    home = repository(shared) / "backups" / taken
    corrupt_table_file(next(home.glob("base.tar.*")))
    with pytest.raises(HaopError):
        service.run("try")
    assert f"backup {taken} is damaged" in service.read().health.test_error
    home.with_suffix(".unusable").unlink()  # otherwise the drill picks another backup
    report = DrillRun(shared, find("restore"), Quiet()).run()
    assert report.verdict.result is Result.MISSED, report
    assert re.search(rf"backup {taken} cannot be restored: \w+", report.verdict.reasons[0]), report.verdict
    shutil.rmtree(home)
    service.run("try")


def corrupt_record(path, at):
    data = bytearray(decompressed(path))
    data[at] ^= 0xFF
    write_compressed(path, data)


def zero_remaining_records(path, at):
    data = decompressed(path)
    write_compressed(path, data[: at - 30] + bytes(len(data) - at + 30))


def test_corrupt_wal_is_reported_and_accept_loss_restores_up_to_it(shared, haop):
    take_backup(shared)
    add_row(shared)
    before = rows(shared)
    switch_wal(shared)
    at = Lsn.parse(current_lsn(shared)).position % 2**24 + 30
    add_row(shared)
    name = switch_wal(shared)
    add_row(shared)
    with repaired(await_compressed(shared, name)) as path:
        zero_remaining_records(path, at)
        with pytest.raises(Refused, match=f"WAL segment {name} is (damaged|missing)") as refused:
            restored_rows(shared, Target())
        assert "--accept-loss" in refused.value.hint
        assert rows_of(Recovery.plan_for_running(shared, Target(), Quiet(), accept_loss=True)) == before
        done = run(haop, shared, "backup", "verify")
        assert (done.code, re.findall(r"(?m)^WAL: segment (\w+)", done.err)) == (3, [name]), done
        assert not BackupService.of(shared).read().health.restorable, "so the schedule takes a new backup"
    assert run(haop, shared, "backup", "verify").code == 0
    assert restored_rows(shared, Target()) == rows(shared)


@pytest.mark.parametrize("zeroed", [False, True], ids=["a-byte", "its-end"])
def test_corrupt_partial_wal_segment_is_reported(shared, haop, zeroed):
    take_backup(shared)
    add_row(shared)
    before, lsn = rows(shared), Lsn.parse(current_lsn(shared))
    add_row(shared)
    assert BackupService.of(shared).read().health.complete
    (path,) = repository(shared).glob(f"wal/????????{lsn.segment(0, 2**24)[8:]}.partial")
    shared.runtime.stop("backup")  # a running archive would receive the segment again
    for node in ("db2", "db1"):
        shared.runtime.stop(node)
    with repaired(path):
        at = lsn.position % 2**24
        if zeroed:
            path.write_bytes(path.read_bytes()[:at].ljust(2**24, b"\0"))
        else:
            flip_byte(path, at + 30)
        done = run(haop, shared, "backup", "verify")
        assert done.code == 3, done
        assert ("the archive had WAL until" if zeroed else f"segment {path.stem} is damaged") in done.err
        place = shared.project.root.with_name(f"copy-{os.getpid()}-{zeroed}".lower())
        copy = ("copy", str(place), f"--first-port={support.free_ports(2)}")
        done = run(haop, shared, *copy)
        assert (done.code, "--accept-loss" in done.err, place.exists()) == (2, True, False), done
        done = run(haop, shared, *copy, "--accept-loss")
        with cleaned_up(place) as made:
            assert (done.code, rows(made)) == (0, before), done
    run(haop, shared, "up", "--yes")
    assert run(haop, shared, "backup", "verify").code == 0


def test_rebuild_from_backup_clones_primary_if_wal_is_corrupt(shared, haop):
    take_backup(shared)
    add_row(shared)
    switch_wal(shared)
    add_row(shared)
    name = switch_wal(shared)
    add_row(shared)
    standby = support.standby_of(shared)
    with repaired(await_compressed(shared, name)) as path:
        corrupt_record(path, 45)
        done = run(haop, shared, "rebuild", standby, "--from-backup", "--yes")
    assert (done.code, "copied the primary, not a backup" in done.out, name in done.out) == (0, True, True), done
    assert shared.engine.observe().streams(standby)


def test_restore_of_lost_nodes_works_around_corrupt_backup_and_wal(runtime, haop):
    with archived(runtime) as cluster:
        write(cluster, 1, 10)
        take_backup(cluster)
        newest = take_backup(cluster)
        write(cluster, 11, 20)
        wanted = time_between_commits()
        switch_wal(cluster)
        write(cluster, 21, 30)
        name = switch_wal(cluster)
        write(cluster, 31, 40)
        segment = await_compressed(cluster, name)
        await_archived(cluster)
        assert run(haop, cluster, "down", "--volumes", "--yes").code == 0
        corrupt_record(segment, 45)
        truncate_half(next(repository(cluster).glob(f"backups/{newest}/base.tar.*")))

        for target in ((), ("--to-time", time_between_commits().isoformat())):
            done = run(haop, cluster, "restore", "cluster", "--yes", *target)
            assert (done.code, f"{name} is damaged" in done.err, "--accept-loss" in done.err) == (2, True, True), done
        done = run(haop, cluster, "restore", "cluster", "--to-time", wanted.isoformat(), "--yes")
        again = Cluster.of(cluster.project)
        assert_outcome(done, again, backup_disk(again))
        assert rows(again) == {*range(1, 21)}
        assert f"backup {newest} is damaged" in done.err
        assert f"{name} is damaged" in done.err


def test_check_in_place_of_a_backup_finds_a_damaged_page_and_stores_nothing(shared):
    service, nodes = BackupService.of(shared), [node.name for node in shared.project.spec.nodes]
    primary, before = support.primary_of(shared), service.read().backups
    support.sql(shared, primary, f"CREATE TABLE pages WITH (autovacuum_enabled = off) AS {ROWS}", database="shop")
    support.sql(shared, primary, "CHECKPOINT")
    await_archived(shared)
    service.run("take", "check")  # its checkpoint writes the pages on the standby, too
    for node in nodes:
        support.run_shell_on_node(shared, node, overwrite(file_of(shared, "pages"), 4096, 64))
    try:
        with pytest.raises(HaopError, match="checksum"):
            service.run("take", "check")
    finally:
        support.sql(shared, primary, "DROP TABLE pages", database="shop")
    assert service.read().backups == before


@pytest.mark.parametrize("part", ["backup", "WAL"])
def test_check_in_place_of_a_backup_finds_damage_in_what_a_restore_would_need(shared, part):
    service, name = BackupService.of(shared), take_backup(shared)
    switch_wal(shared)
    add_row(shared)
    written = switch_wal(shared)
    add_row(shared)
    segment = await_compressed(shared, written)
    archive = next((repository(shared) / "backups" / name).glob("base.tar.*"))
    try:
        with repaired(archive if part == "backup" else segment) as path:
            truncate_half(path)
            with pytest.raises(HaopError, match=f"{name if part == 'backup' else segment.stem} is damaged"):
                service.run("take", "check")
        assert f"restorable {name}" not in service.run("health")
    finally:
        service.run("damaged")
        service.run("verify", name)
