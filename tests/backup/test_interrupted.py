"""`haop restore` and `haop drill restore` are interrupted: the cluster and its disks are as before."""

import signal
from collections.abc import Iterator
from pathlib import PurePosixPath

import pytest

from haop.core.cluster import Cluster
from haop.core.operations.down import down
from haop.system.waiting import wait_until
from tests import support
from tests.backup.support import archived, await_archived, cleaned_up, take_backup, write
from tests.backup.support import rows as rows_of
from tests.failure_points import interrupt, when_unlocked
from tests.findings import assert_outcome, backup_disk
from tests.hints import follow_hints


@pytest.fixture(scope="module")
def shared(runtime: str) -> Iterator[Cluster]:
    with archived(runtime) as cluster:
        write(cluster, 1, 10)
        take_backup(cluster)
        yield cluster


def restore_leftovers(cluster: Cluster) -> str:
    """The processes and data directories that a restore has left behind."""
    home = 'cd "$(dirname "$PGDATA")"; ls -d *.restored || true'
    left = "".join(support.run_shell_on_node(cluster, node.name, home) for node in cluster.project.spec.nodes)
    return left + "".join(line for line in support.processes_in(cluster.project.root) if ".restored" in line)


RESTORE, DRILL = ("restore", "cluster", "--latest"), ("drill", "restore")
POINTS = {
    "restore_recovering": (RESTORE, "during haop.backup.service.BackupService.run_isolated", signal.SIGKILL),
    "restore_history_ended": (RESTORE, "before stop all nodes", signal.SIGKILL),
    "drill_recovering_ctrl_c": (DRILL, "during haop.backup.service.BackupService.run_isolated", signal.SIGINT),
}


@pytest.mark.parametrize("point", POINTS)
def test_up_after_an_interrupted_restore_finds_all_rows(shared, haop, point):
    command, at, number = POINTS[point]
    interrupt_and_recover(shared, haop, command, at, number=number)


def test_up_completes_a_restore_that_was_killed_while_the_old_primary_still_ran(shared, haop):
    primary, standby = support.primary_of(shared), support.standby_of(shared)

    def rejoin():
        assert haop("-C", str(shared.project.root), "rejoin", standby, "--yes").code == 0

    support.run_shell_on_node(shared, primary, 'touch "$PGDATA/of-the-old-data"')
    at = "before haop.core.engines.streaming.promotions.Promotions.settle"
    assert interrupt_and_recover(shared, haop, RESTORE, at, meanwhile=rejoin) == ["up"]
    assert not support.streaming(shared).data.has_file(primary, PurePosixPath("of-the-old-data"))


def test_hints_create_no_empty_cluster_after_a_killed_restore_of_lost_nodes(shared):
    where = ("-C", str(shared.project.root))
    await_archived(shared)
    before = rows_of(shared)
    down(shared, support.Quiet(), volumes=True, report=lambda _: None)
    interrupt((*where, "restore", "cluster", "--yes"), "after haop.core.state.records.replacement.begin")
    assert follow_hints(shared.project.root)[-1] == "restore cluster --yes"
    assert rows_of(shared) == before


@pytest.mark.parametrize(
    "point",
    [
        "after haop.restore.install.stage",
        "after haop.core.state.records.replacement.begin",
        "after haop.restore.install.activate",
        "before haop.core.operations.post_restore.complete",
    ],
)
def test_repeated_restore_goes_on_after_a_kill(shared, haop, point):
    where, name = ("-C", str(shared.project.root)), point.rpartition(".")[2]
    before = rows_of(shared)
    assert haop(*where, "restore-point", name).code == 0
    write(shared, 9000, 9001)
    command = (*where, "restore", "cluster", "--to-name", name, "--yes")
    interrupt(command, point)
    done = when_unlocked(haop, *command)
    assert_outcome(done, shared, backup_disk(shared))
    assert (f"the point '{name}'" in done.out, "old data are kept" in done.out, "unknown:" in done.out) == (
        True,
        True,
        False,
    ), done
    assert rows_of(shared) == before
    await_archived(shared)


@pytest.mark.parametrize("point", ["before haop.restore.install.activate", "after haop.restore.install.activate"])
def test_repeated_copy_goes_on_after_a_kill(shared, haop, folder, point):
    await_archived(shared)
    command = ("-C", str(shared.project.root), "copy", str(folder / "staging"), f"--first-port={support.free_ports(2)}")
    interrupt(command, point)
    with cleaned_up(folder / "staging") as staging:
        done = haop(*command)
        assert (done.code, rows_of(staging)) == (0, rows_of(shared)), done
        assert "is not an empty folder" in haop(*command).err


def interrupt_and_recover(cluster, haop, command, at, *, meanwhile=lambda: None, **how):
    """Returns the commands to which the hints have led."""

    def rows():
        return support.sql(cluster, support.primary_of(cluster), "SELECT id FROM ledger ORDER BY 1", database="shop")

    ((last,),) = rows()[-1:]
    write(cluster, last + 1, last + 10)
    await_archived(cluster)
    before, where = rows(), ("-C", str(cluster.project.root))
    interrupt((*where, *command, "--yes"), at, **how)
    meanwhile()
    commands = follow_hints(cluster.project.root)
    assert_outcome(when_unlocked(haop, *where, "up", "--yes"), cluster, backup_disk(cluster))
    assert rows() == before
    wait_until(lambda: not restore_leftovers(cluster), deadline=30, pause=0.5, waiting_for="the copy to be gone")
    return commands
