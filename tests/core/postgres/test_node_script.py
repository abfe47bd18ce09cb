"""The node script's decision for each state of the data directory, on a real start as by `docker start`.

Local only: the script is the same in a container, and planting files is faster in a local directory.
Other modules in this folder test its decisions in a failover and a rejoin on both runtimes.
"""

import shutil
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from haop.core.cluster import Cluster
from haop.core.operations import failover, rejoin, restart
from haop.core.operations.up import up
from haop.errors import HaopError, Refused
from haop.model.health import Health
from haop.model.lsn import Lsn
from haop.model.service import State
from haop.system.programs import run
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import require
from tests.support import Quiet


@pytest.fixture
def shop(shared: Cluster) -> Iterator[Cluster]:
    """A pair that is healthy before a test, and again after it (roles may have moved)."""
    yield shared
    assert up(shared, Quiet()).health is Health.HEALTHY


def home(cluster: Cluster, node: str) -> Path:
    return cluster.project.dot_haop / "local" / node


def start_and_decide(cluster: Cluster, node: str) -> str:
    """Start a node and return its script's decision."""
    log = home(cluster, node) / "log"
    before = log.stat().st_size
    cluster.runtime.start(cluster.engine.services()[node])
    wait_until(lambda: b":  haop: " in log.read_bytes()[before:], deadline=20, waiting_for=f"{node} to decide")
    return support.streaming(cluster).last_decision(node)


def start_refused(cluster: Cluster, node: str) -> str:
    """Start a node, assert that its script exits without starting PostgreSQL, and return the reason."""
    decision = start_and_decide(cluster, node)
    assert decision.startswith("refuse: ")
    gone = {State.STOPPED, State.ABSENT}
    wait_until(lambda: cluster.runtime.state(node).state in gone, deadline=20, waiting_for=f"{node} to end")
    assert decision == f"refuse: {support.streaming(cluster).exit_reason(node)}"
    return decision


def await_streaming(cluster: Cluster, node: str) -> None:
    """Wait until the node streams, and assert that there are never two primaries meanwhile."""

    def is_streaming() -> bool:
        status = cluster.engine.observe()
        assert len(status.primaries) < 2, "two primaries"
        return status.streams(node)

    wait_until(is_streaming, deadline=30, waiting_for=f"{node} to stream")


def create_file(cluster: Cluster, folder: Path, name: str) -> None:
    """Create a directory with one file, as the servers' OS user."""
    with support.local(cluster).run_as.files():
        folder.mkdir()
        (folder / name).write_text("something")


def fail_over(cluster: Cluster) -> tuple[str, str]:
    """Kill the primary and promote the standby; return both names."""
    old = support.primary_of(cluster)
    cluster.runtime.kill(old)
    return old, failover.execute(cluster, None, ignore_event).node


def ignore_event(event: str, node: str) -> None:
    pass


def test_concurrent_starts_start_node_once(shop: Cluster) -> None:
    node = support.standby_of(shop)
    shop.runtime.stop(node)
    before, service = (home(shop, node) / "log").stat().st_size, shop.engine.services()[node]
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(shop.runtime.start, [service] * 4))
    await_streaming(shop, node)
    assert (home(shop, node) / "log").read_bytes()[before:].count(b":  haop: follow: ") == 1


def test_first_node_runs_initdb_only_once(shop: Cluster) -> None:
    initialised = (home(shop, "db1") / "log").read_text().count("haop: initialise: ")
    assert initialised == 1
    if support.primary_of(shop) == "db1":
        fail_over(shop)
    shop.runtime.stop("db1")
    support.delete_data(shop, "db1")
    shop.runtime.stop("db2")
    script = support.applied_file(shop, "node.sh")
    rendered = script.read_text()
    script.write_text(rendered.replace("await_primary 60", "await_primary 1"))
    assert script.read_text() != rendered
    assert "no primary answers" in start_refused(shop, "db1")
    script.write_text(rendered)
    assert not (home(shop, "db1") / "data").exists()
    start_and_decide(shop, "db2")
    wait_until(lambda: shop.engine.observe().primary, deadline=20, waiting_for="db2 to accept writes")
    assert start_and_decide(shop, "db1").startswith("clone: db2 is primary on timeline ")
    await_streaming(shop, "db1")
    assert (home(shop, "db1") / "log").read_text().count("haop: initialise: ") == 1


def test_interrupted_clone_is_cleaned_up_by_next_clone(shop: Cluster) -> None:
    standby = support.standby_of(shop)
    shop.runtime.stop(standby)
    support.delete_data(shop, standby)
    side = home(shop, standby) / "data.clone"
    create_file(shop, side, "left-over")
    assert start_and_decide(shop, standby).startswith("clone: ")
    await_streaming(shop, standby)
    assert not side.exists()
    assert not (home(shop, standby) / "data" / "left-over").exists()


def test_unknown_files_in_data_directory_are_refused_and_kept(shop: Cluster) -> None:
    standby = support.standby_of(shop)
    shop.runtime.stop(standby)
    support.delete_data(shop, standby)
    data = home(shop, standby) / "data"
    create_file(shop, data, "notes.txt")
    assert "has files, but is not a PostgreSQL data directory" in start_refused(shop, standby)
    assert [path.name for path in data.iterdir()] == ["notes.txt"]
    shutil.rmtree(data)


def test_standby_follows_current_or_last_known_primary(shop: Cluster) -> None:
    primary, standby = support.primary_of(shop), support.standby_of(shop)
    shop.runtime.stop(standby)
    assert start_and_decide(shop, standby).startswith(f"follow: {primary} on timeline ")
    await_streaming(shop, standby)
    shop.runtime.stop(primary)
    shop.runtime.stop(standby)
    assert start_and_decide(shop, standby).startswith("follow: the last known primary; no primary answers")
    assert start_and_decide(shop, primary).startswith("primary: timeline ")
    await_streaming(shop, standby)


def test_interrupted_rewind_needs_rebuild(shop: Cluster) -> None:
    standby = support.standby_of(shop)
    shop.runtime.stop(standby)
    support.local(shop)._folders.mark(standby, "rewinding")
    assert f"unusable: haop rebuild {standby}" in start_refused(shop, standby)
    found = up(shop, Quiet())  # the other node is healthy
    with pytest.raises(Refused) as not_restarted:
        restart.restart_node(shop, standby, Quiet())
    assert not_restarted.value.hint == f"clone it again: haop rebuild {standby}"
    hints = {each.code: each.hint or "" for each in found.findings if each.node == standby}
    assert {code for code, hint in hints.items() if f"haop rebuild {standby}" in hint} == {"fenced", "slot-inactive"}
    support.delete_data(shop, standby)


def test_rewind_killed_before_any_change_is_retried(shop: Cluster) -> None:
    old, new = support.primary_of(shop), support.standby_of(shop)
    support.cut_stream(shop, new)
    support.sql(shop, old, "CREATE TABLE lost AS SELECT 1")
    shop.runtime.kill(old)
    support.promote_without_salvage(shop)
    runtime = support.local(shop)
    real, hanging = runtime._bindir, shop.project.dot_haop / "hanging"
    hanging.mkdir(mode=0o755)
    for program in real.iterdir():
        (hanging / program.name).symlink_to(program)
    (hanging / "pg_rewind").unlink()
    (hanging / "pg_rewind").write_text('#!/bin/sh\ntouch "$PGDATA.begun"\nexec sleep 60\n')
    (hanging / "pg_rewind").chmod(0o755)
    runtime.data.readmit(old)
    runtime._bindir = hanging
    runtime.start(shop.engine.services()[old])
    wait_until((home(shop, old) / "data.begun").exists, deadline=60, waiting_for="pg_rewind to begin")
    runtime.kill(old)
    runtime._bindir = real
    summary = rejoin.rejoin(shop, old, ignore_event)
    assert summary.startswith("rewind: diverged at 0/")
    assert summary.count("WAL that only") == 1, "the second attempt keeps no second copy"
    shutil.rmtree(hanging)


def test_discarded_wal_is_kept_before_torn_record(folder: Path, major: int) -> None:
    with support.running(support.make_project(folder / "shop", postgres=require(major))) as shop:
        ((last,),) = support.sql(shop, "db1", "SELECT pg_logical_emit_message(true, 'test', 'on both')::text")
        shop.engine.await_replay(Lsn.parse(str(last)))
        support.cut_stream(shop, "db2")
        ((own,),) = support.sql(shop, "db1", "SELECT pg_logical_emit_message(false, 'test', 'only here')::text")
        support.sql(shop, "db1", "SELECT pg_logical_emit_message(true, 'test', repeat('x', 30000))")
        shop.runtime.kill("db1")
        segment, offset = divmod(Lsn.parse(str(own)).position, 2**24)
        with (home(shop, "db1") / "data" / "pg_wal" / f"{1:08X}{segment:016X}").open("r+b") as wal:
            wal.seek((offset // 8192 + 1) * 8192)
            wal.write(bytes(65536))  # simulates a crash before these pages were written
        support.promote_without_salvage(shop)
        assert "WAL that only db1 had" in rejoin.rejoin(shop, "db1", ignore_event)


def test_rewound_data_that_cannot_be_flushed_are_not_started(shop: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """`sync` is faked, because a real disk cannot be made to fail on demand."""
    old, failing = support.primary_of(shop), shop.project.dot_haop / "failing"
    support.cut_stream(shop, support.standby_of(shop))
    support.sql(shop, old, "CREATE TABLE unflushed AS SELECT 1")
    shop.runtime.kill(old)
    support.promote_without_salvage(shop)
    failing.mkdir(mode=0o755)
    (failing / "sync").write_text('#!/bin/sh\nif [ "$1" ]; then echo Input/output error >&2; exit 1; fi\n')
    (failing / "sync").chmod(0o755)
    with monkeypatch.context() as meanwhile:
        meanwhile.setenv("PATH", str(failing), prepend=":")
        with pytest.raises(HaopError, match="cannot flush the rewound data: Input/output error"):
            rejoin.rejoin(shop, old, ignore_event)
    assert shop.runtime.state(old).needs_rebuild
    support.delete_data(shop, old)


def test_switchover_does_not_flush_the_whole_disk(shop: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """On a busy disk that takes seconds. `sync` is faked, so that only single files can be flushed."""
    old, failing = support.primary_of(shop), shop.project.dot_haop / "no-syncfs"
    failing.mkdir(mode=0o755)
    (failing / "sync").write_text('#!/bin/sh\n[ "$1" ] && [ "$1" != -f ] && exec /bin/sync "$@"\n')
    (failing / "sync").chmod(0o755)
    monkeypatch.setenv("PATH", str(failing), prepend=":")
    shop.engine.switchover(None).run(support.Quiet(), ignore_event)
    assert shop.engine.observe().streams(old)


@pytest.mark.parametrize("how", ["by itself", "by up"])
def test_unfenced_old_primary_becomes_standby(shop: Cluster, how: str) -> None:
    old, new = support.primary_of(shop), support.standby_of(shop)
    support.cut_stream(shop, new)
    support.sql(shop, old, "CREATE TABLE lost AS SELECT 1")
    shop.runtime.kill(old)
    support.sql(shop, new, "SELECT pg_promote()")
    if how == "by itself":
        start_and_decide(shop, old)
    else:
        up(shop, Quiet())
    await_streaming(shop, old)
    assert support.streaming(shop).last_decision(old).startswith("rewind: diverged at 0/")
    assert support.primary_of(shop) == new
    assert support.sql(shop, old, "SELECT to_regclass('lost')") == [(None,)]


def test_old_primary_refuses_to_start_if_standby_has_later_timeline(folder: Path) -> None:
    with support.running(support.make_project(folder / "shop", nodes=3)) as cluster:
        cluster.runtime.kill("db1")
        support.sql(cluster, "db2", "SELECT pg_promote()")
        cluster.runtime.stop("db3")
        assert start_and_decide(cluster, "db3").startswith("follow: db2 on timeline 2")
        await_streaming(cluster, "db3")
        cluster.runtime.kill("db2")
        assert "a standby is on timeline 2" in start_refused(cluster, "db1")
        assert start_and_decide(cluster, "db2").startswith("primary: timeline 2")
        wait_until(lambda: cluster.engine.observe().primary, deadline=20, waiting_for="db2 to accept writes")
        assert "db2 on timeline 2" in start_and_decide(cluster, "db1")
        await_streaming(cluster, "db1")


@pytest.mark.parametrize("how", ["kill", "stop"])
def test_stopped_diverged_standby_is_rewound(folder: Path, how: str) -> None:
    with support.running(support.make_project(folder / "shop", nodes=3)) as cluster:
        support.cut_stream(cluster, "db2")
        support.sql(cluster, "db1", "CREATE TABLE lost AS SELECT 1")
        there = "SELECT 1 WHERE to_regclass('lost') IS NOT NULL"
        wait_until(lambda: support.sql(cluster, "db3", there), deadline=20, waiting_for="db3 to replay")
        cluster.runtime.kill("db1")
        support.sql(cluster, "db2", "SELECT pg_promote()")
        support.streaming(cluster).repoint("db3", "db2")
        wait_until(lambda: diverged(cluster, "db3"), deadline=20, waiting_for="db3 to know of the new timeline")
        getattr(cluster.runtime, how)("db3")
        assert "; WAL that only db3 had, 0/" in rejoin.rejoin(cluster, "db3", ignore_event)
        await_streaming(cluster, "db3")
        assert not support.sql(cluster, "db3", there)


def diverged(cluster: Cluster, node: str) -> str | None:
    status = cluster.engine.observe()
    (found,) = (standby for standby in status.standbys if standby.name == node)
    return status.diverged(found)


def test_node_refuses_to_choose_between_two_primaries_on_one_timeline(folder: Path) -> None:
    with support.running(support.make_project(folder / "shop", nodes=3)) as cluster:
        cluster.runtime.kill("db1")
        for node in ("db2", "db3"):
            support.sql(cluster, node, "SELECT pg_promote()")
        assert "db2 and db3 are both primary on timeline 2" in start_refused(cluster, "db1")
        assert (home(cluster, "db1") / "data" / "PG_VERSION").exists()


def test_fence_marker_is_outside_data_directory_and_not_cloned(shop: Cluster) -> None:
    old, new = fail_over(shop)
    marker = home(shop, old) / "data.fence"
    assert marker.read_text() == "fenced\n"
    assert not list((home(shop, old) / "data").glob("*fence*"))
    support.delete_data(shop, old)
    support.local(shop)._folders.mark(new, "reinstate")
    assert start_and_decide(shop, old).startswith(f"clone: {new} is primary on timeline ")
    await_streaming(shop, old)
    assert not marker.exists()
    assert not list((home(shop, old) / "data").glob("*fence*"))
    (home(shop, new) / "data.fence").unlink()


def foreign_data(cluster: Cluster, node: str, maker: Cluster) -> None:
    """Replace a node's data directory with a new one from the initdb of `maker`."""
    cluster.runtime.stop(node)
    support.delete_data(cluster, node)
    argv = (str(support.local(maker)._bindir / "initdb"), "-N", "-U", "postgres", "-A", "reject", "--locale=C", "-D")
    run((*argv, str(home(cluster, node) / "data")), run_as=support.local(cluster).run_as, cwd=Path("/"))


def test_data_of_another_cluster_is_refused_by_the_script_and_by_up(shop: Cluster) -> None:
    standby = support.standby_of(shop)
    foreign_data(shop, standby, shop)
    assert "belongs to another cluster" in start_refused(shop, standby)
    with pytest.raises(Refused, match="belongs to another cluster"):
        up(shop, Quiet())
    support.delete_data(shop, standby)
