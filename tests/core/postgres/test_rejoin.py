"""Fenced nodes rejoin as standbys: a former primary with or without pg_rewind, a standby without."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from haop.core.cluster import Cluster
from haop.core.engines.streaming.guard_actions import start_rejoin
from haop.core.operations import failover, rejoin, status
from haop.core.operations.up import up
from haop.errors import HaopError, Refused
from haop.model.health import Health
from haop.model.service import State
from haop.system.progress import NO_PROGRESS
from haop.system.waiting import wait_until
from tests import support
from tests.support import Quiet


@pytest.fixture
def shop(shared: Cluster) -> Iterator[Cluster]:
    """A pair that is healthy before a test, and again after it (roles may have moved)."""
    yield shared
    assert up(shared, Quiet()).health is Health.HEALTHY


def ignore_event(event: str, node: str) -> None:
    pass


def assert_replicates(cluster: Cluster, standby: str, table: str) -> None:
    """Assert that a new table on the primary reaches the standby."""
    support.sql(cluster, support.primary_of(cluster), f"CREATE TABLE {table} AS SELECT generate_series(1, 1000) AS n")
    there = f"SELECT 1 FROM pg_class WHERE relname = '{table}'"
    wait_until(lambda: support.sql(cluster, standby, there), deadline=20, waiting_for=f"{standby} to replay {table}")
    assert support.sql(cluster, standby, f"SELECT count(*) FROM {table}") == [(1000,)]
    support.sql(cluster, support.primary_of(cluster), f"DROP TABLE {table}")


def assert_refuses_to_start(cluster: Cluster, node: str) -> None:
    """However a fenced node is started, its script exits and logs the reason."""
    assert cluster.runtime.state(node).fenced
    cluster.runtime.start(cluster.engine.services()[node])
    wait_until(
        lambda: support.streaming(cluster).last_decision(node).startswith("refuse: fenced"),
        deadline=20,
        waiting_for=f"{node} to refuse",
    )
    assert node not in {found.name for found in cluster.engine.observe().reachable}


def diverged_and_fenced(cluster: Cluster) -> tuple[str, str]:
    """Fail over without salvage, so that only the old primary has a table; return the old and the new primary."""
    old, new = support.primary_of(cluster), support.standby_of(cluster)
    support.cut_stream(cluster, new)
    support.sql(cluster, old, "CREATE TABLE lost AS SELECT 1")
    cluster.runtime.kill(old)
    assert support.promote_without_salvage(cluster).node == new
    return old, new


def test_impossible_rewind_advises_rebuild_and_keeps_data(shop: Cluster) -> None:
    """The obstacle to pg_rewind is detected before pg_rewind changes anything."""
    old, new = diverged_and_fenced(shop)
    grant = "EXECUTE ON FUNCTION pg_read_binary_file(text, bigint, bigint, boolean)"
    role = support.sql(shop, new, "SELECT rolname FROM pg_roles WHERE rolname LIKE '%rewind%'")[0][0]
    support.sql(shop, new, f"REVOKE {grant} FROM {role}", database="haop_maintenance")
    with pytest.raises(HaopError) as refusal:
        rejoin.rejoin(shop, old, ignore_event)
    # Docker may deliver the last log line, which has the same advice, slightly later.
    assert f"haop rebuild {old}" in (refusal.value.hint or "")
    found = next(f for f in status.observe(shop).findings if f.node == old and f.code == "fenced")
    assert f"haop rebuild {old}" in (found.hint or "")
    with pytest.raises(Refused) as refused:
        rejoin.plan_rejoin(shop, old)
    assert f"haop rebuild {old}" in (refused.value.hint or "")
    with pytest.raises(HaopError) as denied:
        start_rejoin(support.streaming(shop), old, rebuild=False)
    assert f"haop rebuild {old}" in (denied.value.hint or "")
    ended = up(shop, Quiet())
    assert (ended.health, [f.code for f in ended.findings if f.node == old and f.hint and "rebuild" in f.hint]) == (
        Health.DEGRADED,
        ["fenced", "slot-inactive"],
    )
    assert "shut down" in support.run_shell_on_node(shop, old, 'pg_controldata -D "$PGDATA"'), (
        "it has recovered, and no more"
    )
    support.sql(shop, new, f"GRANT {grant} TO {role}", database="haop_maintenance")
    assert start_rejoin(support.streaming(shop), old, rebuild=True) == f"started to clone {new}"
    shop.engine.await_streaming(frozenset({old}), 120)


def test_crashed_and_fenced_standby_rejoins_without_rewind(shop: Cluster) -> None:
    primary, standby = support.primary_of(shop), support.standby_of(shop)
    support.sql(shop, primary, "CREATE TABLE busy AS SELECT repeat('x', 1000) FROM generate_series(1, 20000)")
    shop.runtime.kill(standby)
    support.streaming(shop).data.fence(standby)
    support.sql(shop, primary, "DELETE FROM busy")
    shop.engine.rejoin(standby).run(NO_PROGRESS, ignore_event)
    assert support.streaming(shop).last_decision(standby).startswith(f"follow: {primary} on timeline ")
    assert shop.engine.observe().streams(standby)
    assert_replicates(shop, standby, "after_the_crash")
    assert support.sql(shop, standby, "SELECT count(*) FROM busy") == [(0,)]
    support.sql(shop, primary, "DROP TABLE busy")


def test_repointed_standby_does_not_report_stale_decision(shop: Cluster) -> None:
    standby = support.standby_of(shop)
    ((followed,),) = support.sql(shop, standby, "SHOW primary_conninfo")
    nowhere = re.sub(r"port=\d+", "port=1", str(followed)).replace("'", "''")
    support.sql(shop, standby, f"ALTER SYSTEM SET primary_conninfo = '{nowhere}'")
    support.sql(shop, standby, "SELECT pg_reload_conf()")
    wait_until(lambda: not shop.engine.observe().streams(standby), deadline=20, waiting_for="the stream to end")
    assert rejoin.rejoin(shop, standby, ignore_event) == "follows the primary; no restart was needed"
    assert support.streaming(shop).last_decision(standby) != "follows the primary; no restart was needed"


def test_up_rejoins_fenced_standby(shop: Cluster) -> None:
    standby = support.standby_of(shop)
    support.streaming(shop).data.fence(standby)
    assert up(shop, Quiet()).health is Health.HEALTHY
    assert support.streaming(shop).last_decision(standby).startswith("follow: ")
    assert_replicates(shop, standby, "after_up")


@pytest.mark.runtimes("local", "compose", core="local")
def test_fenced_primary_rejoins_by_rewind_and_loses_diverged_rows(shop: Cluster) -> None:
    old, new = support.primary_of(shop), support.standby_of(shop)
    support.cut_stream(shop, new)
    support.sql(shop, old, "CREATE TABLE lost AS SELECT 1")
    shop.runtime.kill(old)
    assert support.promote_without_salvage(shop).node == new
    assert_refuses_to_start(shop, old)
    assert rejoin.rejoin(shop, old, ignore_event).startswith("rewind: diverged at 0/")
    assert support.sql(shop, old, "SELECT to_regclass('lost')") == [(None,)]
    support.await_health(shop)
    assert_replicates(shop, old, "after_the_rewind")


def test_rejoin_works_with_unflushed_wal_on_primary(shop: Cluster) -> None:
    """The rewound node needs that WAL to reach consistency: an open transaction has written less than a page."""
    old, new = diverged_and_fenced(shop)
    support.sql(shop, new, "CREATE TABLE open (id int)")
    with support.connect(shop, new, shop.accounts.admin) as session:
        session.execute("BEGIN")
        session.execute("INSERT INTO open VALUES (1)")
        assert session.execute("SELECT pg_current_wal_insert_lsn() > pg_current_wal_lsn()").fetchone() == (True,)
        rejoin.rejoin(shop, old, ignore_event)
    assert shop.engine.observe().streams(old)
    support.sql(shop, new, "DROP TABLE open")


def test_stop_waits_for_running_rewind(shop: Cluster, folder: Path) -> None:
    """`haop restart` and `down` stop nodes this way: an interrupted rewind would need a rebuild."""
    old, new = support.primary_of(shop), support.standby_of(shop)
    support.cut_stream(shop, new)
    support.sql(shop, old, "CREATE TABLE lost AS SELECT 1")
    shop.runtime.kill(old)
    support.promote_without_salvage(shop)
    runtime = support.local(Cluster.of(shop.project))
    vars(runtime)["_bindir"] = slow_rewind(support.local(shop)._bindir, folder)
    runtime.data.readmit(old)
    runtime.start(shop.engine.services()[old])
    wait_until(lambda: runtime._folders.read_marker(old) == "rewinding", deadline=30, waiting_for="a rewind")
    runtime.stop(old)
    assert runtime.state(old).state is State.STOPPED
    assert runtime._folders.read_marker(old) == ""
    shop.runtime.start(shop.engine.services()[old])
    wait_until(lambda: shop.engine.observe().streams(old), deadline=30, waiting_for=f"{old} to stream")
    assert support.sql(shop, old, "SELECT to_regclass('lost')") == [(None,)]


def slow_rewind(bindir: Path, folder: Path) -> Path:
    """A directory with the same binaries, in which pg_rewind takes a second longer."""
    slow = folder / "bin"
    slow.mkdir()
    for program in bindir.iterdir():
        (slow / program.name).symlink_to(program)
    (slow / "pg_rewind").unlink()
    (slow / "pg_rewind").write_text(f'#!/bin/sh\nsleep 1\nexec {bindir}/pg_rewind "$@"\n')
    (slow / "pg_rewind").chmod(0o755)
    return slow


def test_up_starts_primary_while_former_primary_waits_to_rejoin(shop: Cluster) -> None:
    """Docker keeps restarting the former primary: it is running, but `up` must not wait for it to accept writes."""
    old = support.primary_of(shop)
    shop.runtime.kill(old)
    new = failover.execute(shop, None, ignore_event).node
    shop.runtime.kill(new)
    support.streaming(shop).data.readmit(old)
    shop.runtime.start(shop.engine.services()[old])
    assert shop.runtime.state(old).state is State.RUNNING
    assert up(shop, Quiet()).health is Health.HEALTHY
    assert support.primary_of(shop) == new


def test_cleanly_stopped_primary_rejoins_without_rewind(shop: Cluster) -> None:
    old = support.primary_of(shop)
    shop.runtime.stop(old)
    new, last = failover.execute(shop, None, ignore_event).node, "SELECT checkpoint_lsn FROM pg_control_checkpoint()"
    support.sql(shop, new, "CHECKPOINT")
    before = support.sql(shop, new, last)
    assert "nothing to rewind" in rejoin.rejoin(shop, old, ignore_event)
    assert support.sql(shop, new, last) == before, "a checkpoint of a large database takes minutes"
    assert_replicates(shop, old, "after_following")


def test_crashed_primary_with_a_file_that_its_wal_lacks_is_rewound(shop: Cluster) -> None:
    """A statement may create a file before its WAL is written. The new primary may reuse the name for another table."""
    old = support.primary_of(shop)
    support.sql(shop, old, "CHECKPOINT")
    shop.runtime.kill(old)
    done = failover.execute(shop, None, ignore_event)
    assert done.complete
    support.sql(shop, done.node, "CREATE TABLE fresh AS SELECT 1 AS n")
    ((file,),) = support.sql(shop, done.node, "SELECT pg_relation_filepath('fresh')")
    support.run_shell_on_node(shop, old, f'head -c 81920 /dev/zero >"$PGDATA/{file}"')
    rejoin.rejoin(shop, old, ignore_event)
    assert_replicates(shop, old, "after_the_crash")
    assert support.sql(shop, old, "SELECT pg_relation_size('fresh')") == [(8192,)]
    support.sql(shop, done.node, "DROP TABLE fresh")


def test_primary_with_unreplicated_shutdown_checkpoint_is_rewound(shop: Cluster) -> None:
    old = support.primary_of(shop)
    support.cut_stream(shop, support.standby_of(shop))
    shop.runtime.stop(old)
    support.promote_without_salvage(shop)
    assert "rewind: diverged at" in rejoin.rejoin(shop, old, ignore_event)
    assert_replicates(shop, old, "after_the_rewind")
