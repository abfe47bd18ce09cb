"""A restore ends with the last commit before its target, regardless of later WAL and the current `haop.toml`."""

import re
from datetime import datetime

import pytest

from haop.backup.choice import Target
from haop.backup.recovery import Recovery
from haop.core.cluster import Cluster
from haop.core.operations.up import up
from haop.core.project import load_folder
from haop.model.lsn import Lsn
from tests import support
from tests.backup.by_readme import rows_by_readme
from tests.backup.support import (
    await_archived,
    await_compressed,
    current_lsn,
    repository,
    restored_rows,
    rows,
    switch_wal,
    take_backup,
    time_between_commits,
    with_repository,
    write,
)
from tests.support import Quiet

PARAMETERS = {"max_prepared_transactions": "5", "track_commit_timestamp": "on"}


@pytest.fixture(scope="module")
def shared(runtime):
    with support.folder() as folder:
        made = support.make_project(folder / "shop", runtime=runtime, parameters=PARAMETERS)
        with support.running(
            with_repository(made, folder / "backups", "times = []\naccept_same_disk = true")
        ) as cluster:
            write(cluster, 1, 10)
            take_backup(cluster)
            yield cluster


def query(cluster, statement, database="shop"):
    return support.sql(cluster, support.primary_of(cluster), statement, database=database)


def restore(haop, cluster, *arguments):
    return haop("-C", str(cluster.project.root), "restore", "cluster", *arguments, "--yes")


@pytest.mark.core
def test_drop_database_and_setval_after_the_target_are_not_replayed(shared, haop):
    query(shared, "CREATE DATABASE other")
    query(shared, "CREATE SEQUENCE numbers START 500")
    query(
        shared, "BEGIN; SAVEPOINT a; INSERT INTO ledger VALUES (-1); PREPARE TRANSACTION 'open: 2099-01-01 00:00:00.0'"
    )
    write(shared, 11, 11)
    ((committed,),) = query(shared, "SELECT pg_xact_commit_timestamp(xmin) FROM ledger WHERE id = 11")
    before = time_between_commits()
    query(shared, "DROP DATABASE other")
    done = restore(haop, shared, "--to-time", before.isoformat())
    assert done.code == 0, done  # exit code 0 because of accept_same_disk
    assert query(shared, "SELECT 1", "other") == [(1,)]
    assert datetime.fromisoformat(re.search(r"last commit at (.*?)\)", done.out)[1]) == committed
    assert "the prepared transaction 'open: 2099-01-01 00:00:00.0' in database 'shop' is still open" in done.err
    query(shared, "ROLLBACK PREPARED 'open: 2099-01-01 00:00:00.0'")

    before = time_between_commits()
    query(shared, "SELECT setval('numbers', 1)")
    recovery = Recovery.plan_for_running(shared, Target(time=before), Quiet())
    assert recovery.audit("shop", "SELECT last_value FROM public.numbers", print).lines == ("500",)


def test_restore_with_invalid_database_replaces_nothing(shared, haop):
    """Simulates a target inside DROP DATABASE, while other transactions commit."""
    query(shared, "CREATE DATABASE half")
    query(shared, "UPDATE pg_database SET datconnlimit = -2 WHERE datname = 'half'")
    during = current_lsn(shared)
    query(shared, "DROP DATABASE half")
    write(shared, 100, 100)
    done = restore(haop, shared, "--to-lsn", during)
    assert (done.code, "the database 'half' cannot be opened" in done.err) == (2, True), done
    assert 100 in rows(shared)
    assert not support.run_shell_on_node(shared, support.primary_of(shared), 'ls -d "$PGDATA".restored || true')


def test_very_long_wal_record_is_not_reported_as_corrupt(shared):
    take_backup(shared)
    for row in range(250, 257):
        write(shared, row, row)
        switch_wal(shared)
    query(shared, "SELECT pg_logical_emit_message(true, 'long', repeat('x', 150 * 1024 * 1024))")
    write(shared, 260, 260)
    assert restored_rows(shared, Target()) == rows(shared)


def prepared_and_committed(cluster, row):
    query(cluster, f"BEGIN; INSERT INTO ledger VALUES ({row}); PREPARE TRANSACTION 'two-phase'")
    query(cluster, "COMMIT PREPARED 'two-phase'")


def test_repository_readme_restores_a_backup(shared, folder):
    ids = [take_backup(shared)]
    prepared_and_committed(shared, 300)
    compressed_one = switch_wal(shared)
    write(shared, 301, 301)
    await_compressed(shared, compressed_one)
    await_archived(shared)
    assert rows_by_readme(shared, repository(shared), ids, folder) == rows(shared)


def test_recovery_ignores_current_settings(shared):
    prepared_and_committed(shared, 400)
    lsn, expected = Lsn.parse(current_lsn(shared)), rows(shared)
    config = shared.project.root / "haop.toml"
    config.write_text(config.read_text().replace('max_prepared_transactions = "5"', 'max_prepared_transactions = "0"'))
    changed = Cluster.of(load_folder(config.parent))
    up(changed, Quiet(), lambda _: True)
    assert restored_rows(changed, Target(lsn=lsn)) == expected
