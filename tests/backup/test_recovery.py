"""PITR to a time, a restore point, an LSN and the latest state: before, between and after two failovers."""

from datetime import UTC, datetime

from haop.backup import commands as backup
from haop.backup.choice import Target
from haop.backup.service import BackupService
from haop.core.cluster import Cluster
from haop.core.operations.up import up
from haop.model.lsn import Lsn
from haop.system.waiting import wait_until
from tests import support
from tests.backup.support import archived, await_archived, current_lsn, restored_rows, switch_wal, take_backup, write
from tests.conftest import require
from tests.support import Quiet
from tests.tiers.versions import OLDEST


def current_targets(cluster: Cluster, name: str) -> tuple[Target, ...]:
    """The current state as three recovery targets: restore point, LSN and time."""
    backup.create_restore_point(cluster, name)
    lsn = Lsn.parse(current_lsn(cluster))
    now = datetime.now(UTC)
    wait_until(lambda: datetime.now(UTC) > now, deadline=1, pause=0.001, waiting_for="the next microsecond")
    return Target(name=name), Target(lsn=lsn), Target(time=now)


def fail_over(cluster: Cluster) -> None:
    """Kill the primary, promote a standby, and rejoin the old primary."""
    cluster.runtime.kill(support.primary_of(cluster))
    cluster.engine.failover(None).run(Quiet(), lambda *_, **__: None)
    up(cluster, Quiet())


def test_pitr_stops_exactly_at_each_kind_of_target(runtime: str) -> None:
    """On the oldest version, whose WAL and backups have another format; the other modules restore the newest."""
    with archived(runtime, postgres=require(OLDEST)) as cluster:
        wanted: list[tuple[Target, int]] = []
        write(cluster, 1, 10)
        take_backup(cluster)
        for turn in range(1, 4):
            write(cluster, 20 * turn, 20 * turn + 9)
            wanted.append((current_targets(cluster, f"turn-{turn}")[turn - 1], turn))
            write(cluster, 20 * turn + 10, 20 * turn + 19)
            if turn == 2:
                take_backup(cluster)
            if turn < 3:
                fail_over(cluster)
        await_archived(cluster)
        written = {*range(1, 11), *range(20, 80)}
        for target, turn in wanted:
            assert restored_rows(cluster, target) == {row for row in written if row < 20 * turn + 10}, (target, turn)
        assert restored_rows(cluster, Target()) == written
        now = datetime.now(UTC)  # no commit follows this time
        store = BackupService.of(cluster)
        wait_until(lambda: store.read().ranges[-1].end >= now, deadline=30, waiting_for="the archive to be that far")
        assert restored_rows(cluster, Target(time=now)) == written


def test_pitr_target_just_before_timeline_switch_is_reached(runtime):
    """PostgreSQL reads ahead: if the timeline ends at a segment boundary, the next page is on the new timeline."""
    with archived(runtime) as cluster:
        write(cluster, 1, 10)
        take_backup(cluster)
        write(cluster, 11, 11)
        lsn = Lsn.parse(current_lsn(cluster))
        switch_wal(cluster)
        fail_over(cluster)
        write(cluster, 12, 12)
        assert restored_rows(cluster, Target(lsn=lsn)) == {*range(1, 12)}
