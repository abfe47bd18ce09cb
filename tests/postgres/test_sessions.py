"""Sessions that the steps of one operation share."""

import pytest

from haop.errors import ConnectionFailed
from haop.operations.cluster import Cluster
from tests import support


def backend(cluster: Cluster) -> int:
    with support.streaming(cluster).connected("db1") as session:
        ((pid,),) = session.execute("SELECT pg_backend_pid()").fetchall()
    return int(pid)


def test_one_is_used_again_only_within_an_operation_and_by_one_step_at_a_time(shared: Cluster) -> None:
    members = support.streaming(shared)
    assert backend(shared) != backend(shared)
    with members.sessions.kept():
        with members.sessions.kept():
            first = backend(shared)
        assert backend(shared) == first
        with members.connected("db1"):
            assert backend(shared) != first
        with members.connected("db1") as last:
            pass
    assert last.closed


def test_one_that_has_ended_or_failed_is_replaced(shared: Cluster) -> None:
    members = support.streaming(shared)
    with members.sessions.kept():
        first = backend(shared)
        support.sql(shared, "db1", f"SELECT pg_terminate_backend({first}, 30000)")
        assert (second := backend(shared)) != first
        with pytest.raises(ConnectionFailed, match="division by zero"), members.connected("db1") as session:
            session.execute("BEGIN; SELECT 1 / 0")
        assert backend(shared) != second
