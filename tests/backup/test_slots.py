"""The archive's replication slots retain little WAL on each node, whichever node is the primary."""

import os
import random
import time

import pytest

from haop.cluster import Cluster
from haop.system.waiting import wait_until
from tests import support
from tests.backup.support import archived, await_archived
from tests.conftest import SEED
from tests.guard.clients import clients
from tests.guard.conftest import await_primary, await_watching

_SECONDS = 3600 if os.environ.get("HAOP_SOAK") else 30
_RENEWED = 300  # seconds: see `tend` in backup_wal.sh
_ALLOWED_BYTES = 2**26  # bytes: four segments
_MESSAGE = "SELECT pg_logical_emit_message(false, 'load', repeat('x', 300000))"
_RETAINED = """
    SELECT (CASE WHEN pg_is_in_recovery() THEN pg_last_wal_receive_lsn() ELSE pg_current_wal_lsn() END
        - restart_lsn)::bigint
    FROM pg_replication_slots WHERE slot_name = 'haop_archive'"""


def retained_bytes(cluster: Cluster, node: str) -> int:
    """Bytes of WAL that the archive's slot retains on this node; 0 without a slot."""
    return max((int(str(row[0] or 0)) for row in support.sql(cluster, node, _RETAINED)), default=0)


def end_of_wal(cluster: Cluster, primary: str) -> int:
    """The primary's current LSN, in bytes."""
    return int(str(support.sql(cluster, primary, "SELECT (pg_current_wal_lsn() - '0/0')::bigint")[0][0]))


def fail_over(cluster: Cluster, primary: str) -> None:
    """Kill the primary; wait until the guard has replaced it and the archive follows the new primary."""
    cluster.runtime.kill(primary)
    new = await_primary(cluster, but=primary)
    await_archived(cluster)
    wait_until(
        lambda: retained_bytes(cluster, new) < _ALLOWED_BYTES,
        deadline=60,
        waiting_for="the slot of the new primary to move",
    )
    wait_until(lambda: cluster.engine.observe().streams(primary), deadline=120, waiting_for="the old primary to stream")


@pytest.mark.timeout(_SECONDS + 600)
def test_archive_slots_retain_little_wal_under_load_and_failovers(runtime: str) -> None:
    rng, written, most = random.Random(SEED), list[tuple[float, int]](), dict[str, int]()
    with archived(runtime, nodes=3, durability="sync", guard=True) as cluster:
        await_watching(cluster)
        begun = time.monotonic()
        with clients(cluster) as at_work:
            next_fault, failovers = begun + _SECONDS / 3, 0
            while (now := time.monotonic()) < begun + _SECONDS:
                primary = support.primary_of(cluster)
                support.sql(cluster, primary, _MESSAGE)
                written.append((now, end := end_of_wal(cluster, primary)))
                before = next(position for at, position in written if at > now - _RENEWED - 60)
                allowed = _ALLOWED_BYTES + end - before
                for node in cluster.engine.observe().reachable:
                    most[node.name] = max(most.get(node.name, 0), found := retained_bytes(cluster, node.name))
                    assert found < allowed, (node.name, found, allowed)
                if now > next_fault:
                    fail_over(cluster, primary)
                    failovers += 1
                    next_fault = time.monotonic() + rng.uniform(60, 240)
                time.sleep(0.2)
            at_work.await_writes()
        lost = at_work.lost()
    print(f"{failovers} failovers, {len(at_work.acknowledged())} acknowledged writes, held back at most: {most} bytes")
    assert failovers
    assert not lost
