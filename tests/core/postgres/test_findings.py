"""Findings, provoked on real servers. If its hint is a command, the test runs it and expects a repair."""

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import psycopg
import pytest

from haop.core.cluster import Cluster
from haop.core.operations import failover, rejoin, render, restart, status
from haop.core.operations.up import up
from haop.core.project import certificates, intent, load
from haop.core.state.records.operations import Intent
from haop.diagnostics.doctor import examination
from haop.model.finding import Finding, Severity
from haop.model.health import Health
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import require
from tests.core.postgres.agreement import assert_all_agree
from tests.support import Quiet


@pytest.fixture
def shop(shared: Cluster) -> Iterator[Cluster]:
    """A pair that is healthy before a test, and again after it (roles may have moved)."""
    yield shared
    assert_up_repairs(shared)


def assert_up_repairs(cluster: Cluster) -> None:
    assert up(cluster, Quiet()).health is Health.HEALTHY
    assert codes(cluster) <= {"tls-off"}


def codes(cluster: Cluster) -> set[str]:
    return {found.code for found in status.observe(cluster).findings}


def await_finding(cluster: Cluster, code: str, node: str | None = None, *, agreed: bool = True) -> Finding:
    """Wait for a finding; with `agreed`, assert that status, check, doctor and guard status all report it.

    That is slow for a standby that does not replay, since `haop check` waits for it.
    """

    def find() -> Finding | None:
        return next((f for f in status.observe(cluster).findings if (f.code, f.node) == (code, node)), None)

    found = wait_until(find, deadline=20, waiting_for=f"the finding {code} of {node}")
    if agreed:
        assert (code, found.severity, node) in assert_all_agree(cluster)
    return found


def hint(found: Finding) -> str:
    assert found.hint, f"{found.code} has no hint"
    return found.hint


def ignore_event(event: str, node: str) -> None:
    pass


def test_stopped_primary_is_reported_as_no_primary(shop: Cluster) -> None:
    primary = support.primary_of(shop)
    shop.runtime.stop(primary)
    found = await_finding(shop, "no-primary")
    assert found.message == "no node accepts writes"
    assert "haop up" in hint(found)
    assert "haop failover" in hint(found)
    stopped = await_finding(shop, "unreachable", primary)
    assert "stopped" in stopped.message
    assert hint(stopped) == "haop up"
    assert status.observe(shop).health is Health.NO_PRIMARY


def test_stopped_cluster_is_reported_as_no_primary(shop: Cluster) -> None:
    support.crash(shop)
    found = await_finding(shop, "no-primary")
    assert (found.message, hint(found)) == ("no node answers", "haop up")


def test_paused_node_is_reported_as_unreachable(shop: Cluster) -> None:
    standby = support.standby_of(shop)
    shop.runtime.pause(standby)
    found = await_finding(shop, "unreachable", standby)
    assert "paused" in found.message
    assert "resume it: haop up" in hint(found)


def test_wrong_password_in_env_is_reported(shop: Cluster) -> None:
    with support.locked_out(shop):
        found = await_finding(Cluster.of(load(shop.project.root)), "refuses-haop", "db1")
    assert "rejects the password in .env" in found.message
    assert "haop logs --node db1" in hint(found)


def test_fenced_node_is_reported_until_rejoin(shop: Cluster) -> None:
    old = support.primary_of(shop)
    shop.runtime.kill(old)
    failover.execute(shop, None, ignore_event)
    found = await_finding(shop, "fenced", old)
    assert found.severity is Severity.ERROR
    assert f"haop rejoin {old}" in hint(found)
    assert "unreachable" not in codes(shop)
    rejoin.rejoin(shop, old, ignore_event)
    support.await_health(shop)


def test_manual_promotion_is_reported_as_two_primaries(shop: Cluster) -> None:
    old, new = support.primary_of(shop), support.standby_of(shop)
    support.sql(shop, new, "SELECT pg_promote()")
    found = await_finding(shop, "two-primaries")
    assert status.observe(shop).health is Health.TWO_PRIMARIES
    assert f"{new} is ahead" in hint(found)
    assert f"haop rejoin {old}" in hint(found)
    rejoin.rejoin(shop, old, ignore_event)
    support.await_health(shop)
    assert support.primary_of(shop) == new


def test_a_standby_without_upstream_is_not_streaming(shop: Cluster) -> None:
    standby = support.standby_of(shop)
    support.cut_stream(shop, standby)
    found = await_finding(shop, "not-streaming", standby, agreed=False)
    assert "WAL receiver: none; on the primary: no connection" in found.message
    assert f"haop logs --node {standby}" in hint(found)
    shop.runtime.stop(standby)


def test_paused_replay_is_reported_as_not_streaming(shop: Cluster) -> None:
    """Only replay restarts a WAL receiver that has exited. The finding says so, and no command waits or fails."""
    primary, standby = support.primary_of(shop), support.standby_of(shop)
    support.sql(shop, standby, "SELECT pg_wal_replay_pause()")
    waiting = "SELECT 1 WHERE pg_get_wal_replay_pause_state() = 'paused'"
    support.sql(shop, primary, "SELECT pg_logical_emit_message(true, 'x', 'y')")
    wait_until(lambda: support.sql(shop, standby, waiting), deadline=20, waiting_for="replay to pause")
    restart.restart_node(shop, primary, Quiet())
    found = await_finding(shop, "not-streaming", standby, agreed=False)
    assert found.severity is Severity.ERROR
    assert f"{standby} is not streaming: replay is paused" in found.message
    assert hint(found) == f'haop psql --superuser {standby} -c "SELECT pg_wal_replay_resume()"'
    support.sql(shop, standby, "SELECT pg_wal_replay_resume()")
    wait_until(lambda: not codes(shop) - {"tls-off"}, deadline=60, waiting_for="a healthy cluster")


def test_paused_replay_is_reported_as_lag(shop: Cluster) -> None:
    primary, standby = support.primary_of(shop), support.standby_of(shop)
    support.sql(shop, standby, "SELECT pg_wal_replay_pause()")
    support.sql(
        shop, primary, "SELECT pg_logical_emit_message(true, 'x', repeat('x', 1000000)) FROM generate_series(1, 18)"
    )
    found = await_finding(shop, "lagging", standby, agreed=False)
    assert found.severity is Severity.WARNING
    assert "pg_wal_replay_resume()" in hint(found)
    support.sql(shop, standby, "SELECT pg_wal_replay_resume()")
    wait_until(lambda: "lagging" not in codes(shop), deadline=20, waiting_for="the standby to catch up")


def test_inactive_and_missing_slots_are_reported(shop: Cluster) -> None:
    primary, standby = support.primary_of(shop), support.standby_of(shop)
    shop.runtime.stop(standby)
    support.sql(shop, primary, "SELECT pg_logical_emit_message(true, 'x', repeat('x', 100000))")
    found = await_finding(shop, "slot-inactive", standby)
    amount, unit = found.message.partition("retains ")[2].split()[:2]
    assert (unit, float(amount) >= 97) == ("KiB", True)
    assert "haop up" in hint(found)
    support.sql(shop, primary, f"SELECT pg_drop_replication_slot('{shop.project.spec.node(standby).slot}')")
    missing = await_finding(shop, "slot-missing", standby)
    assert hint(missing) == "haop up"
    assert "slot-inactive" not in codes(shop)


def test_lost_slot_and_removed_wal_are_reported(shop: Cluster) -> None:
    primary, standby = support.primary_of(shop), support.standby_of(shop)
    limits = {"max_slot_wal_keep_size": "'1MB'", "wal_keep_size": "0"}
    for setting, value in limits.items():
        support.sql(shop, primary, f"ALTER SYSTEM SET {setting} = {value}")
    support.sql(shop, primary, "SELECT pg_reload_conf()")
    shop.runtime.stop(standby)
    for _ in range(4):
        support.sql(shop, primary, "SELECT pg_logical_emit_message(true, 'x', 'x'), pg_switch_wal()")
    support.sql(shop, primary, "CHECKPOINT")
    lost = await_finding(shop, "slot-lost", standby)
    assert "max_slot_wal_keep_size" in lost.message
    shop.runtime.start(shop.engine.services()[standby])
    removed = await_finding(shop, "wal-removed", standby, agreed=False)
    assert "not-streaming" not in codes(shop)
    for advice in (hint(lost), hint(removed)):
        assert advice == f"clone it again: haop rebuild {standby}"
    shop.runtime.stop(standby)
    support.run_shell_on_node(shop, standby, 'mv "$PGDATA" "$(dirname "$PGDATA")/moved-away"')
    for setting in limits:
        support.sql(shop, primary, f"ALTER SYSTEM RESET {setting}")
    support.sql(shop, primary, "SELECT pg_reload_conf()")
    assert_up_repairs(shop)
    support.run_shell_on_node(shop, standby, 'rm -r "$(dirname "$PGDATA")/moved-away"')


def test_disabled_checksums_are_reported(shop: Cluster) -> None:
    standby = support.standby_of(shop)
    shop.runtime.stop(standby)
    support.run_shell_on_node(shop, standby, 'pg_checksums --disable -D "$PGDATA"')
    up(shop, Quiet())
    found = await_finding(shop, "checksums-off")
    assert found.message == f"no data checksums on {standby}"
    assert hint(found) == "to see how to enable them: haop doctor"
    (examined,) = (each for each in examination.examine(shop.project).findings if each.code == "checksums-off")
    assert f"pg_checksums --enable .haop/local/{standby}/data" in hint(examined)
    shop.runtime.stop(standby)
    support.run_shell_on_node(shop, standby, 'pg_checksums --enable -D "$PGDATA"')


def test_interrupted_drill_is_reported_until_up(shop: Cluster) -> None:
    standby = support.standby_of(shop)
    intent.write(shop.project, Intent(action="drill failover", fault="pause", node=standby, at="noon"))
    shop.runtime.pause(standby)
    found = await_finding(shop, "interrupted", standby)
    assert found.message == f"interrupted: drill failover of {standby}, started at noon"
    assert "haop drill heal" in hint(found)
    (shop.project.dot_haop / "open.json").write_text("{")
    assert "haop up" in hint(await_finding(shop, "interrupted", "unknown"))
    assert_up_repairs(shop)
    assert intent.read(shop.project) is None


def test_other_cluster_on_node_port_is_reported_as_foreign(shop: Cluster, folder: Path) -> None:
    # A copied project that was reinitialised: it has the same passwords, so haop can log in, and no CA.
    major = shop.project.spec.postgres
    made = support.make_project(folder / "other", postgres=major)
    (made.project.root / ".env").write_bytes((shop.project.root / ".env").read_bytes())
    other = Cluster.of(load(made.project.root))
    if shop.runtime.tls:
        pytest.skip("with TLS the cluster's own CA keeps haop from talking to another cluster at all")
    try:
        render.write(other.project, other.stack())
        other.runtime.start(other.engine.services()["db1"])
        ours, theirs = shop.project.spec.node("db1"), other.project.spec.node("db1")
        spec = replace(shop.project.spec, nodes=(ours, replace(theirs, name="db2")))
        mistaken = Cluster.of(replace(shop.project, spec=spec))
        found = await_finding(mistaken, "foreign-node", agreed=False)  # this project exists only in memory
    finally:
        support.destroy(other)
    assert found.severity is Severity.ERROR
    assert "clone it again: haop up" in hint(found)


def test_build_without_tls_is_reported_as_info(shop: Cluster) -> None:
    if shop.runtime.tls:
        pytest.skip("this machine's newest PostgreSQL has TLS")
    found = await_finding(shop, "tls-off")
    assert found.severity is Severity.INFO
    assert "loopback only" in found.message
    support.await_health(shop)
    assert support.sql(shop, "db1", "SHOW listen_addresses") == [("127.0.0.1",)]


def test_clients_and_standbys_use_verified_tls(folder: Path, runtime: str) -> None:
    made = support.make_project(folder / "shop", runtime=runtime, postgres=require(15, runtime))
    with support.running(made) as cluster:
        assert cluster.runtime.tls
        assert "tls-off" not in codes(cluster)
        login = cluster.accounts.application
        assert login.parameters()["sslmode"] == "verify-full"
        with support.connect(cluster, "db1", login) as connection:
            assert connection.execute("SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()").fetchone() == (True,)
        query = "SELECT application_name, ssl FROM pg_stat_replication JOIN pg_stat_ssl USING (pid)"
        assert support.sql(cluster, "db1", query) == [("db2", True)]
        (foreign := folder / "foreign").mkdir()
        certificates.authority(foreign, "another")
        with pytest.raises(psycopg.OperationalError, match="certificate verify failed"):
            support.connect(cluster, "db1", replace(login, ca=foreign / "ca.crt"))


def test_cluster_that_was_stopped_on_purpose_says_so(shop: Cluster, haop) -> None:
    assert haop("-C", str(shop.project.root), "down").code == 0
    done = haop("-C", str(shop.project.root), "status")
    assert (done.code, "stopped on purpose, with haop down" in done.out) == (4, True), done


def test_standby_that_waits_for_the_rest_of_a_record_has_no_lag(shared):
    """Without a commit the primary flushes only full pages, and on an idle cluster the last commit is old."""
    primary, standby = support.primary_of(shared), support.standby_of(shared)
    support.sql(shared, primary, "SELECT pg_logical_emit_message(true, 'test', 'a commit')")

    def waiting():
        support.sql(shared, primary, "SELECT pg_logical_emit_message(false, 'test', repeat('x', 20000))")
        server = shared.engine.observe().node(standby).server
        return server if server.received_lsn > server.lsn and server.replay_wait_event == "RecoveryWalStream" else None

    assert wait_until(waiting, deadline=30, pause=0.3, waiting_for="a part of a record").lag_seconds == 0
