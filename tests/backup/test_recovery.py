"""PITR to a time, a restore point, an LSN and the latest state: before, between and after two failovers."""

from datetime import UTC, datetime

import pytest

from haop.backup import commands as backup
from haop.backup.choice import Target
from haop.backup.recovery import Recovery
from haop.backup.service import BackupService
from haop.cluster import Cluster
from haop.errors import Refused
from haop.model.lsn import Lsn
from haop.operations.up import up
from haop.system.waiting import wait_until
from tests import support
from tests.backup.support import archived, await_archived, current_lsn, restored_rows, switch_wal, take_backup, write
from tests.conftest import both_majors
from tests.support import Quiet


def current_targets(cluster: Cluster, name: str) -> tuple[Target, ...]:
    """The current state as three recovery targets: restore point, LSN and time."""
    backup.restore_point(cluster, name)
    lsn = Lsn.parse(current_lsn(cluster))
    now = datetime.now(UTC)
    wait_until(lambda: datetime.now(UTC) > now, deadline=1, pause=0.001, waiting_for="the next microsecond")
    return Target(name=name), Target(lsn=lsn), Target(time=now)


def fail_over(cluster: Cluster) -> None:
    """Kill the primary, promote a standby, and rejoin the old primary."""
    cluster.runtime.kill(support.primary_of(cluster))
    cluster.engine.failover(None).run(Quiet(), lambda *_, **__: None)
    up(cluster, Quiet())


@pytest.mark.core
@both_majors
def test_pitr_stops_exactly_at_each_kind_of_target(runtime: str, major: int) -> None:
    with archived(runtime, postgres=major) as cluster:
        wanted: list[tuple[Target, int]] = []
        write(cluster, 1, 10)
        take_backup(cluster)
        for turn in range(1, 4):
            write(cluster, 20 * turn, 20 * turn + 9)
            wanted += [(target, turn) for target in current_targets(cluster, f"turn-{turn}")]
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


def test_unreachable_target_is_refused_with_the_possible_range(runtime: str) -> None:
    with archived(runtime) as cluster:
        with pytest.raises(Refused, match="no backup can be restored"):
            Recovery.of_running(cluster, Target(), Quiet())
        take_backup(cluster)
        for target in (
            Target(time=datetime(2020, 1, 1, tzinfo=UTC)),
            Target(time=datetime(2100, 1, 1, tzinfo=UTC)),
            Target(lsn=Lsn.parse("0/1000")),
            Target(lsn=Lsn.parse("FF/0")),
        ):
            with pytest.raises(Refused, match="cannot restore") as refused:
                Recovery.of_running(cluster, target, Quiet())
            assert refused.value.hint
            assert refused.value.hint.startswith("possible: 20")
        with pytest.raises(Refused, match="there is no restore point 'unknown'"):
            Recovery.of_running(cluster, Target(name="unknown"), Quiet())
