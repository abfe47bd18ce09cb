"""`--before COMMIT` restores everything up to that commit, and not that commit."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import replace

import pytest

from haop.backup.choice import Target
from haop.backup.commit import Commit
from haop.backup.recovery import Recovery
from haop.backup.service import BackupService
from haop.core.project import applied
from haop.errors import Refused
from haop.model.lsn import Lsn
from haop.system.waiting import wait_until
from tests import support
from tests.backup.support import (
    await_archived,
    record_of,
    restored_rows,
    rows,
    rows_of,
    switch_wal,
    take_backup,
    with_repository,
    write,
)
from tests.conftest import MAJORS, require
from tests.support import Quiet
from tests.tiers.versions import NEWEST

PARAMETERS = {"max_prepared_transactions": "5", "autovacuum": "off"}
# For cases that parse no further kind of WAL record. test_random_changes.py recovers before commits on each version.
on_newest = pytest.mark.parametrize("shared", [NEWEST], ids="pg{}".format, indirect=True, scope="module")


@pytest.fixture(scope="module", params=MAJORS, ids="pg{}".format)
def shared(runtime, request):
    major = require(request.param, runtime)
    with support.folder() as folder:
        made = support.make_project(folder / "shop", runtime=runtime, postgres=major, parameters=PARAMETERS)
        with support.running(
            with_repository(made, folder / "backups", "times = []\naccept_same_disk = true")
        ) as cluster:
            write(cluster, 1, 10)
            take_backup(cluster)
            yield cluster


def query(cluster, statement, database="shop"):
    return support.sql(cluster, support.primary_of(cluster), statement, database=database)


def insert(cluster, row):
    return record_of(cluster, f"INSERT INTO ledger VALUES ({row})")


def run(haop, cluster, *arguments):
    return haop("-C", str(cluster.project.root), *map(str, arguments), "--yes")


@contextmanager
def checkpoints_blocked(cluster):
    ((pid,),) = query(cluster, "SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'")
    node = support.primary_of(cluster)
    support.run_shell_on_node(cluster, node, f"kill -STOP {pid}")
    try:
        yield
    finally:
        support.run_shell_on_node(cluster, node, f"kill -CONT {pid}")


@on_newest
def test_commits_on_both_sides_of_a_backup(shared):
    expected, earlier = rows(shared), insert(shared, 20)
    backup = take_backup(shared)
    last = insert(shared, 21)
    recovery = Recovery.plan_for_running(shared, Target(before=last), Quiet())
    assert (recovery.choice.backup.id, recovery.remarks, rows_of(recovery)) == (backup, [], expected | {20})
    assert restored_rows(shared, Target(before=earlier)) == expected


@on_newest
def test_temporary_recovery_waits_for_the_archive_only_if_that_lacks_the_commit(shared, monkeypatch):
    expected, commit = rows(shared), insert(shared, 22)
    await_archived(shared)
    waits, read = [], BackupService.read

    def spy(service, *, nowait=False):
        waits.append(not nowait)
        return read(service, nowait=nowait)

    monkeypatch.setattr(BackupService, "read", spy)
    recovery = Recovery.plan_temporary(shared, Target(before=commit), Quiet())
    assert (waits, rows_of(recovery)) == ([False], expected)

    unwritten = Commit(Lsn(commit.lsn.position + 2**20), commit.timeline)
    with pytest.raises(Refused, match=f"WAL at {unwritten.lsn}"):
        Recovery.plan_temporary(shared, Target(before=unwritten), Quiet())
    assert waits == [False, False, True]


@on_newest
def test_position_without_a_commit_is_refused(shared, haop):
    prepare = record_of(shared, "BEGIN; INSERT INTO ledger VALUES (30); PREPARE TRANSACTION 'COMMIT é'", "PREPARE")
    abort = record_of(shared, "ROLLBACK PREPARED 'COMMIT é'", "ABORT_PREPARED")
    commit = insert(shared, 31)
    just_before, unwritten = (Commit(Lsn(commit.lsn.position + by), commit.timeline) for by in (-8, 2**20))
    for position, problem in (
        (prepare, "no commit begins at"),
        (abort, "no commit begins at"),
        (just_before, "no commit begins at"),
        (unwritten, f"WAL at {unwritten.lsn}"),
        ("FF/0", "the archive has no WAL at FF/0"),
        ("FF/0", "list the commits"),
        ("yesterday", "cannot read 'yesterday'"),
    ):
        done = run(haop, shared, "restore", "cluster", "--before", position, "--accept-loss")
        assert (done.code, problem in done.err) == (2, True), done
    assert 31 in rows(shared)


@pytest.mark.parametrize(("owner", "row"), [("postgres", 40), ("tenant", 45)])
def test_database_that_was_dropped_among_other_commits_is_whole(shared, owner, row):
    """The record that marks a database of postgres as invalid has no transaction ID."""
    if owner != "postgres":
        query(shared, f"CREATE ROLE {owner}")
    query(shared, f"CREATE DATABASE busy OWNER {owner}")
    for each in range(row * 100, row * 100 + 9):  # more segments than the script reads at once
        write(shared, each, each)
        switch_wal(shared)
    query(shared, f"CREATE TABLE kept AS SELECT {row} AS id", "busy")
    waiting = "SELECT pid FROM pg_stat_activity WHERE wait_event ~ '^Checkpoint(Start|Done)'"
    query(shared, "SELECT pg_create_physical_replication_slot('inspected', true)")
    with ThreadPoolExecutor() as pool, checkpoints_blocked(shared):
        drop = pool.submit(record_of, shared, "DROP DATABASE busy", text="; sync")
        wait_until(lambda: query(shared, waiting), deadline=30, waiting_for="DROP DATABASE to wait")
        write(shared, row, row)
    query(shared, "SELECT pg_drop_replication_slot('inspected')")
    recovery = Recovery.plan_for_running(shared, Target(before=drop.result()), Quiet())
    assert recovery.audit("busy", "TABLE public.kept", print).lines == (str(row),)
    assert "also leaves out the transactions that committed while" in recovery.remarks[0]

    found, usable = recovery.repository, recovery.choice.backup
    during = replace(usable, id="20990101T000000Z", end=drop.result().lsn)
    again = Recovery(recovery.service, replace(found, backups=(usable, during)), Target(before=drop.result()))
    assert again.choice == recovery.choice
    assert "it ended while the database was being dropped" in again.remarks[0]


@on_newest
def test_table_that_a_prepared_transaction_dropped(shared, haop):
    query(shared, "CREATE TABLE orders AS SELECT generate_series(1, 7) AS id")
    query(shared, "BEGIN; ALTER DATABASE shop CONNECTION LIMIT 90; PREPARE TRANSACTION 'limit'", "postgres")
    query(shared, "BEGIN; DROP TABLE orders; PREPARE TRANSACTION 'it''s two-phase'")
    commit = record_of(shared, "COMMIT PREPARED 'it''s two-phase'", "COMMIT_PREPARED")
    query(shared, "ROLLBACK PREPARED 'limit'", "postgres")
    done = run(haop, shared, "restore", "table", "--sql-only", "public.orders", "--before", commit)
    assert (done.code, ".orders has 7 rows" in done.out) == (0, True), done


@on_newest
def test_commits_on_both_sides_of_a_promotion(shared, haop):
    expected, last = rows(shared), insert(shared, 60)
    assert run(haop, shared, "switchover").code == 0
    await_archived(shared)
    fork = BackupService.of(shared).read().history.forks[-1].at
    commits = f"pg_get_wal_records_info('{fork}', pg_current_wal_flush_lsn()) WHERE record_type = 'COMMIT'"
    timeline = insert(shared, 61).timeline
    ((first,),) = query(shared, f"SELECT min(start_lsn)::text FROM {commits}", "postgres")
    assert restored_rows(shared, Target(before=last)) == expected
    assert restored_rows(shared, Target(before=Commit(Lsn.parse(first), timeline))) == expected | {60}


@on_newest
def test_commit_that_a_restore_has_undone(shared, haop):
    switch_wal(shared)
    write(shared, 70, 70)
    expected, first, second = rows(shared), insert(shared, 71), insert(shared, 72)
    done = run(haop, shared, "restore", "cluster", "--before", first.lsn)
    assert (done.code, rows(shared)) == (0, expected), done
    done = run(haop, shared, "restore", "cluster", "--before", second.lsn)
    assert (done.code, f"--before {second} (undone by the restore of" in done.err) == (2, True), done
    assert restored_rows(shared, Target(before=second)) == expected | {71}


@on_newest
def test_restore_brings_its_script_if_another_haop_has_applied_the_configuration(shared, haop):
    files = applied.read_folder(shared.project.stack)
    older = files["backup.sh"].replace(b"| records |", b"|")
    applied.publish(shared.project.dot_haop / "applied/stack", {**files, "backup.sh": older})
    arguments = ("restore", "cluster", "--dry-run", "--before", insert(shared, 80))
    done = run(haop, shared, *arguments)
    assert (done.code, "script of an older haop" in done.err, "haop up" in done.err) == (2, True, True), done
    (shared.project.applied / applied.PACKAGE).write_text("another")
    assert run(haop, shared, *arguments).code == 0
