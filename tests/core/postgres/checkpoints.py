"""Gives a primary the WAL and the checkpoints of a busy server, with a few segments."""

import psycopg
import pytest

from haop.system.waiting import wait_until
from tests import support

# No checkpoint starts by itself, and none keeps more than one old segment.
SETTINGS = {"wal_keep_size": "16MB", "max_wal_size": "1GB", "checkpoint_timeout": "1h"}


def write_under_load(cluster, primary, standby):
    """Leave the primary in the middle of a checkpoint, three segments after the last one, which took three segments.

    Both nodes have six rows in the table busy.
    """
    support.sql(cluster, primary, "CREATE TABLE busy (pad text)")
    _begin_checkpoint(cluster, primary, "first")
    write_segments(cluster, primary, 3)
    _set(cluster, primary, "SET checkpoint_completion_target = 0")
    complete = "SELECT 1 FROM pg_control_checkpoint() WHERE checkpoint_lsn - redo_lsn > 2 * 2 ^ 24"
    wait_until(lambda: support.sql(cluster, primary, complete), deadline=60, waiting_for="the end of the checkpoint")
    _set(cluster, primary, "RESET checkpoint_completion_target")
    write_segments(cluster, primary, 3)
    await_rows(cluster, standby, 6)
    _begin_checkpoint(cluster, primary, "second")  # saves the slots, which then retain nothing older


def write_segments(cluster, node, count):
    """Fill `count` WAL segments with one row each."""
    for _ in range(count):
        support.sql(cluster, node, "INSERT INTO busy VALUES ('row')")
        support.sql(cluster, node, "SELECT pg_switch_wal()")


def await_rows(cluster, node, count):
    def replayed():
        exists = support.sql(cluster, node, "SELECT 1 FROM pg_class WHERE relname = 'busy'")
        return exists and support.sql(cluster, node, "SELECT count(*) FROM busy") == [(count,)]

    wait_until(replayed, deadline=60, waiting_for=f"{count} rows on {node}")


def _begin_checkpoint(cluster, node, table):
    """A spread checkpoint with so many dirty pages that it takes minutes."""
    support.sql(cluster, node, f"CREATE TABLE {table} (pad text) WITH (fillfactor = 10)")
    support.sql(cluster, node, f"INSERT INTO {table} SELECT repeat('x', 500) FROM generate_series(1, 1200)")
    with support.connect(cluster, node, cluster.accounts.admin) as link:
        link.execute("SET statement_timeout = '1s'")
        with pytest.raises(psycopg.errors.QueryCanceled):  # the checkpoint continues
            link.execute("SELECT pg_backup_start('spread', fast => false)")
    writing = "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'CheckpointWriteDelay'"
    wait_until(lambda: support.sql(cluster, node, writing), deadline=60, waiting_for="the checkpoint to begin")


def _set(cluster, node, change):
    support.sql(cluster, node, f"ALTER SYSTEM {change}")
    support.sql(cluster, node, "SELECT pg_reload_conf()")
