"""The guard reports a primary that recovers with less WAL than it had flushed, even if no standby had that WAL."""

import os
import signal

from haop.core.cluster import Cluster
from haop.core.project import guard_hold, losses
from haop.guard import process
from haop.model.lsn import Lsn
from haop.model.server import Role
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import Haop
from tests.core.postgres.diverging import damage
from tests.guard.events import await_event, events
from tests.soak import invariants


def test_guard_reports_wal_lost_in_crash_recovery(shop: Cluster, haop: Haop) -> None:
    primary, standby = support.primary_of(shop), support.standby_of(shop)
    guard_hold.pause(shop.project, None, "a test")
    shop.runtime.stop(standby)
    timeline, begin = _position(shop, primary)
    support.sql(shop, primary, "CREATE TABLE lost AS SELECT generate_series(1, 20000) AS i")
    _, end = _position(shop, primary)
    wait_until(lambda: _recorded_lsn(shop) >= end, deadline=30, waiting_for="the guard to record the flush LSN")
    there = process.running_guard(shop.project)
    assert there
    os.kill(there.pid, signal.SIGKILL)  # power loss: the next guard reads the LSN that this one recorded
    shop.runtime.kill(primary)
    damage(shop, primary, timeline, Lsn(begin.position + 40))
    shop.runtime.start(shop.engine.services()[primary])
    assert shop.engine.role_on_disk(primary) is Role.PRIMARY
    wait_until(lambda: shop.engine.observe().primary, deadline=60, waiting_for="the primary")
    process.ensure(shop.project)
    detail = await_event(shop, "guard lost WAL")
    assert detail.startswith("flushed up to 0/"), detail
    assert detail.endswith("bytes of WAL and their commits are lost")
    # The status shows the loss at the end of that cycle, shortly after the event.
    wait_until(
        lambda: f"WAL of {primary}: flushed up to 0/" in haop("-C", str(shop.project.root), "guard", "status").out,
        deadline=30,
        waiting_for="guard status to show it",
    )
    assert support.sql(shop, primary, "SELECT FROM pg_class WHERE relname = 'lost'") == []
    guard_hold.resume(shop.project)  # the guard then restarts the standby
    wait_until(lambda: shop.engine.observe().streams(standby), deadline=120, waiting_for="the standby")
    assert len(events(shop, "guard lost WAL")) == 1
    [missing] = invariants.reported_gaps(await_event(shop, "guard kept WAL"))
    assert begin <= missing.begin < end <= (missing.end or end)
    assert len(losses.acknowledge(shop.project)) == 1


def _position(cluster: Cluster, node: str) -> tuple[int, Lsn]:
    ((timeline, lsn),) = support.sql(
        cluster, node, "SELECT timeline_id, pg_current_wal_flush_lsn()::text FROM pg_control_checkpoint()"
    )
    return int(str(timeline)), Lsn.parse(str(lsn))


def _recorded_lsn(cluster: Cluster) -> Lsn:
    written = process.last_status(cluster.project).get("written") or {}
    return Lsn.parse(str(written.get("lsn", "0/0")))
