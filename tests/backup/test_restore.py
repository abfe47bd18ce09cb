"""`haop restore cluster`: of a cluster that runs, and after the loss of all nodes."""

import re
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager

import pytest

from haop.backup.choice import Target
from haop.cli.dialogue import Terminal
from haop.core.cluster import Cluster
from haop.core.operations import status
from haop.core.operations.up import up
from haop.restore.cluster import ClusterRestore, plan
from haop.restore.nodes import WRITABLE
from haop.restore.outcome import Kind
from haop.restore.preflight import Preflight
from haop.restore.request import ClusterRequest, Source
from haop.system.waiting import wait_until
from tests import support
from tests.backup.support import archived, await_archived, restored_rows, take_backup, write
from tests.conftest import Haop
from tests.findings import assert_outcome, backup_disk
from tests.support import Quiet


@pytest.fixture(scope="module")
def shared(runtime: str) -> Iterator[Cluster]:
    with archived(runtime) as cluster:
        write(cluster, 1, 10)
        take_backup(cluster)
        yield cluster


def query(cluster: Cluster, statement: str) -> list[tuple[object, ...]]:
    return support.sql(cluster, support.primary_of(cluster), statement, database="shop")


def test_invalid_arguments_are_explained_and_change_nothing(shared: Cluster, haop: Haop) -> None:
    where = ("-C", str(shared.project.root))
    before = query(shared, "SELECT nspname FROM pg_namespace ORDER BY 1")
    for arguments, code, message in (
        (("restore", "cluster", "--yes"), 2, "restore to which moment?"),
        (("restore", "cluster", "--latest", "--line", "original"), 2, "only for a cluster whose nodes have lost"),
        (("restore", "cluster", "--latest", "--to-lsn", "0/1"), 2, "restore to which moment?"),
        (("restore", "cluster", "--to-time", "some day"), 2, "--to-time: expected a moment"),
        (("restore", "cluster", "--to-time", "2001-01-01"), 2, "possible: 20"),
        (("restore", "cluster", "--to-lsn", "0/1000"), 2, "possible: 20"),
        (("restore", "cluster", "--to-lsn", "FF/0"), 2, "possible: 20"),
        (("restore", "cluster", "--to-name", "unknown"), 2, "there is no restore point 'unknown'"),
        (("restore", "cluster", "--latest"), 2, "not a terminal"),
        (("restore", "cluster", "--to-time", ""), 2, "restore to which moment?"),
        (("restore-point", "a b"), 2, "letters, digits"),
        (("backup", "keep", "20010101T000000Z"), 1, "there is no backup 20010101T000000Z"),
    ):
        done = haop(*where, *arguments)
        assert (done.code, message in done.err) == (code, True), (arguments, done)
        assert "Traceback" not in done.err
    assert query(shared, "SELECT nspname FROM pg_namespace ORDER BY 1") == before


@pytest.mark.runtimes("compose")  # test_targets.py restores processes
def test_cluster_is_restored_and_archiving_continues(shared: Cluster, haop: Haop) -> None:
    where = ("-C", str(shared.project.root))
    assert haop(*where, "restore-point", "good").code == 0
    write(shared, 50, 60)
    plan = haop(*where, "restore", "cluster", "--to-name", "good", "--dry-run")
    assert (plan.code, "clone the other nodes again" in plan.out) == (0, True)
    assert (50,) in query(shared, "SELECT id FROM ledger")
    done = haop(*where, "restore", "cluster", "--to-name", "good", "--yes")
    assert_outcome(done, shared, backup_disk(shared))
    assert query(shared, "SELECT count(*) FROM ledger") == [(10,)]
    write(shared, 70, 70)
    await_archived(shared)
    assert restored_rows(shared, Target()) == {*range(1, 11), 70}
    (kept,) = support.run_shell_on_node(shared, support.primary_of(shared), 'ls -d "$PGDATA".before-*').split()
    assert f"rm -rf {kept}" in done.out
    assert not [f for f in status.observe(shared).findings if f.node in {"db1", "db2"}]


class InterruptAfterStart(Quiet):
    """Raises KeyboardInterrupt when the cluster has started on the restored data."""

    def step(self, title: str) -> AbstractContextManager[Callable[[str], None]]:
        if title.startswith("set up"):
            raise KeyboardInterrupt
        return super().step(title)


def test_interrupted_restore_reports_which_data_are_in_place(shared: Cluster) -> None:
    terminal = Terminal(assumes_yes=True)
    checks, request = Preflight(Kind.CLUSTER, terminal), ClusterRequest(source=Source(), keeps_sequences=False)
    restoring = ClusterRestore(shared, plan(shared, request, checks, terminal), checks, InterruptAfterStart())
    assert restoring.interrupted == "nothing was changed"
    with restoring.staged():
        restoring.activate()
        with pytest.raises(KeyboardInterrupt):
            restoring.start(lambda _: True)
    assert restoring.interrupted.startswith("the restored data are in place")
    up(shared, Quiet())
    await_archived(shared)


def test_restore_to_later_target_after_an_earlier_one(shared: Cluster, haop: Haop) -> None:
    """Also for a single table, and across a switchover. Archiving continues after each restore."""
    where = ("-C", str(shared.project.root))

    def now() -> str:
        (row,) = query(shared, "SELECT clock_timestamp()::text")
        return str(row[0])

    def segment() -> None:
        support.sql(shared, support.primary_of(shared), "SELECT pg_switch_wal()")

    write(shared, 1001, 1001)
    early = now()
    segment()
    shared.engine.switchover(None).run(Quiet(), lambda *_: None)
    write(shared, 1002, 1002)
    late = now()
    assert haop(*where, "restore-point", "late").code == 0
    segment()
    write(shared, 1003, 1003)
    assert_outcome(haop(*where, "restore", "cluster", "--to-time", early, "--yes"), shared, backup_disk(shared))
    write(shared, 1004, 1004)
    await_archived(shared)
    assert {1001, 1004} == {row for row in restored_rows(shared, Target()) if row > 1000}
    assert query(shared, "SELECT id FROM ledger WHERE id > 1000 ORDER BY 1") == [(1001,), (1004,)]
    done = haop(*where, "restore", "table", "--sql-only", "ledger", "--to-time", late)
    assert done.code == 0, done.err
    schema = done.out.split(".")[0]
    assert query(shared, f"SELECT id FROM {schema}.ledger WHERE id > 1000 ORDER BY 1") == [(1001,), (1002,)]
    done = haop(*where, "restore", "cluster", "--to-name", "late", "--yes")
    assert_outcome(done, shared, backup_disk(shared))
    assert query(shared, "SELECT id FROM ledger WHERE id > 1000 ORDER BY 1") == [(1001,), (1002,)]
    write(shared, 1005, 1005)
    await_archived(shared)
    assert {1001, 1002, 1005} == {row for row in restored_rows(shared, Target()) if row > 1000}
    take_backup(shared)


@pytest.mark.runtimes("compose")  # the node's container reads the repository
def test_standby_is_rebuilt_from_backup(shared: Cluster, haop: Haop) -> None:
    up(shared, Quiet())
    take_backup(shared)
    write(shared, 3000, 3000)
    standby = support.standby_of(shared)
    done = haop("-C", str(shared.project.root), "rebuild", standby, "--from-backup", "--yes")
    assert done.code == 0, done.err
    log = [line.message for line in shared.runtime.logs([standby])]
    assert any("clone: from backup" in message for message in log)
    write(shared, 3001, 3001)
    assert shared.engine.observe().streams(standby)
    seen = "SELECT count(*) FROM ledger WHERE id IN (3000, 3001)"
    wait_until(
        lambda: support.sql(shared, standby, seen, database="shop") == [(2,)], deadline=30, waiting_for="both rows"
    )


def test_restore_after_loss_of_all_nodes(runtime: str, haop: Haop) -> None:
    with archived(runtime) as cluster:
        write(cluster, 1, 10)
        take_backup(cluster)
        write(cluster, 11, 20)
        await_archived(cluster)
        where = ("-C", str(cluster.project.root))
        refused = haop(*where, "restore", "cluster")
        assert (refused.code, "restore to which moment?" in refused.err) == (2, True)
        assert haop(*where, "down", "--volumes", "--yes").code == 0
        plain_up = haop(*where, "up", "--yes")
        assert (plain_up.code, "haop restore cluster" in plain_up.err) == (2, True)
        env = cluster.project.root / ".env"
        env.write_text(re.sub(r"(?m)^POSTGRES_PASSWORD=.*$", "POSTGRES_PASSWORD=another", env.read_text()))
        done = haop(*where, "restore", "cluster", "--yes")
        assert done.err.index(WRITABLE) < done.err.index("clone db2")
        again = Cluster.of(cluster.project)
        assert_outcome(done, again, backup_disk(again))
        assert support.sql(again, support.primary_of(again), "SELECT count(*) FROM ledger", database="shop") == [(20,)]
        up(again, Quiet())


@pytest.mark.quick
def test_backup_without_repository_explains_the_setup(haop: Haop) -> None:
    assert haop("init", "plain", "--runtime", "local", "--no-backup").code == 0
    done = haop("-C", "plain", "backup")
    assert done.code == 2
    assert "this cluster has no backups" in done.err
    assert "[backup]" in done.err


def test_restore_point_without_a_backup_says_so(runtime, haop):
    with archived(runtime) as cluster:
        where = ("-C", str(cluster.project.root))
        assert "cannot be restored" in haop(*where, "restore-point", "early").err
        assert haop(*where, "backup").code == 0
        done = haop(*where, "restore-point", "early")
        assert (done.code, done.err) == (0, "")
