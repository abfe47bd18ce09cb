"""Sessions that the steps of one operation share."""

import os
import signal
import threading

import pytest

from haop.clients.postgres import connection
from haop.core.cluster import Cluster
from haop.errors import ConnectionFailed
from haop.model.status import NoAnswer
from tests import support


def backend(cluster: Cluster) -> int:
    with support.streaming(cluster).connected("db1") as session:
        ((pid,),) = session.execute("SELECT pg_backend_pid()").fetchall()
    return int(pid)


def test_session_is_reused_within_one_operation_by_one_step_at_a_time(shared: Cluster) -> None:
    members = support.streaming(shared)
    assert backend(shared) != backend(shared)
    with members.sessions.reusing():
        with members.sessions.reusing():
            first = backend(shared)
        assert backend(shared) == first
        with members.connected("db1"):
            assert backend(shared) != first
        with members.connected("db1") as last:
            pass
    assert last.closed


def test_terminated_or_failed_session_is_replaced(shared: Cluster) -> None:
    members = support.streaming(shared)
    with members.sessions.reusing():
        first = backend(shared)
        support.sql(shared, "db1", f"SELECT pg_terminate_backend({first}, 30000)")
        assert (second := backend(shared)) != first
        with pytest.raises(ConnectionFailed, match="division by zero"), members.connected("db1") as session:
            session.execute("BEGIN; SELECT 1 / 0")
        assert backend(shared) != second


def test_only_a_session_for_long_work_waits_out_a_slow_login(shared: Cluster) -> None:
    ((pid,),) = support.sql(shared, "db1", "SELECT split_part(pg_read_file('postmaster.pid'), chr(10), 1)::int")
    server = shared.runtime.endpoint("db1"), shared.accounts.admin
    os.kill(pid, signal.SIGSTOP)
    try:
        with pytest.raises(ConnectionFailed, match="no answer within 2 s"):
            connection.open_session(*server)
        threading.Timer(connection.CONNECT_SECONDS + 1, os.kill, (pid, signal.SIGCONT)).start()
        with connection.connected(*server, answer_seconds=300) as session:
            assert session.execute("SELECT 1").fetchall() == [(1,)]
    finally:
        os.kill(pid, signal.SIGCONT)


def prepare_spare(cluster: Cluster) -> list[int]:
    """Prepare a spare session; return its backend PID if the session is new."""
    members, new = support.streaming(cluster), []
    endpoint = cluster.runtime.endpoint("db1")
    members.sessions.prepare(endpoint, members.accounts.admin, lambda session: new.append(session.info.backend_pid))
    return new


def test_spare_session_is_kept_for_next_operation(shared: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connection, "_SPARE_SECONDS", 600.0)
    [spare] = prepare_spare(shared)
    assert backend(shared) != spare
    assert prepare_spare(shared) == []
    with support.streaming(shared).sessions.reusing():
        assert backend(shared) == spare


@pytest.mark.parametrize("why", ["ended", "released", "old"])
def test_stale_spare_session_is_not_used(shared: Cluster, monkeypatch: pytest.MonkeyPatch, why: str) -> None:
    members, [spare] = support.streaming(shared), prepare_spare(shared)
    if why == "ended":
        support.sql(shared, "db1", f"SELECT pg_terminate_backend({spare}, 30000)")
    elif why == "released":
        members.sessions.release(shared.runtime.endpoint("db1"))
    else:
        monkeypatch.setattr(connection, "_SPARE_SECONDS", 0.0)
    with members.sessions.reusing():
        assert backend(shared) != spare


def test_statement_without_an_answer_names_the_limit_of_its_session(shared: Cluster) -> None:
    server = shared.runtime.endpoint("db1"), shared.accounts.admin
    with (
        pytest.raises(connection.Unanswered, match=r"no answer within 0\.3 s") as failure,
        connection.connected(*server, answer_seconds=0.3) as session,
    ):
        session.execute("SELECT pg_sleep(5)")
    assert failure.value.kind is NoAnswer.SILENT


def test_error_of_a_statement_has_the_hint_of_postgres_and_blames_no_server(shared: Cluster) -> None:
    with pytest.raises(connection.Unanswered) as failure, shared.connected("db1") as session:
        session.execute("DO $$ BEGIN RAISE 'no room' USING HINT = 'Raise the timeout.'; END $$")
    assert failure.value.message == "no room (PostgreSQL advises: Raise the timeout.)"
    assert failure.value.hint == "remove that cause, then repeat the command"


@pytest.mark.parametrize("code", ["53100", "57014", "55P03", "25006"])
def test_statement_that_fails_for_the_servers_state_points_to_the_status(shared: Cluster, code: str) -> None:
    with pytest.raises(connection.Unanswered) as failure, shared.connected("db1") as session:
        session.execute(f"DO $$ BEGIN RAISE SQLSTATE '{code}'; END $$")
    assert failure.value.hint is None  # The command line then names `haop status`.
