"""Pauses the replay on a standby."""

from collections.abc import Iterator
from contextlib import contextmanager

from haop.core.cluster import Cluster
from haop.system.waiting import wait_until
from tests import support


@contextmanager
def replay_paused(cluster: Cluster, standby: str) -> Iterator[None]:
    support.sql(cluster, standby, "SELECT pg_wal_replay_pause()")
    paused = "SELECT 1 WHERE pg_get_wal_replay_pause_state() = 'paused'"
    wait_until(lambda: support.sql(cluster, standby, paused), deadline=20, waiting_for="replay to pause")
    try:
        yield
    finally:
        support.sql(cluster, standby, "SELECT pg_wal_replay_resume()")
