"""WAL that a rewind or rebuild discards is kept; a rebuild replaces the data only with a complete clone."""

import json
import re
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path, PurePosixPath

import pytest

from haop.clients.postgres import observe
from haop.core.cluster import Cluster
from haop.core.engines.streaming.guard_actions import start_rejoin
from haop.core.engines.streaming.rejoin import Rebuild
from haop.core.operations import rejoin
from haop.core.operations.up import up
from haop.errors import HaopError, NoPrimary
from haop.model.health import Health
from haop.model.service import State
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import Haop
from tests.support import Quiet


@pytest.fixture
def shop(shared: Cluster) -> Iterator[Cluster]:
    """A pair that is healthy before a test, and again after it (roles may have moved)."""
    yield shared
    assert up(shared, Quiet()).health is Health.HEALTHY
    standby = support.standby_of(shared)
    left = support.run_shell_on_node(
        shared, standby, 'cd "$(dirname "$PGDATA")"; ls -d *.clone *.replaced *.fence || true'
    )
    assert not left


def ignore_event(event: str, node: str) -> None:
    pass


def salvaged(cluster: Cluster) -> dict[str, Path]:
    """The directories in .haop/salvage, by name."""
    return {path.name: path for path in (cluster.project.dot_haop / "salvage").glob("*")}


def diverge_and_fail_over(cluster: Cluster, secret: str) -> tuple[str, str]:
    """Write rows that only the primary has, then fail over; return the old and the new primary."""
    old, new = support.primary_of(cluster), support.standby_of(cluster)
    support.cut_stream(cluster, new)
    support.sql(cluster, old, f"CREATE TABLE alone AS SELECT '{secret}' AS secret")
    cluster.runtime.kill(old)
    support.promote_without_salvage(cluster)
    return old, new


def lose_slot(cluster: Cluster, standby: str) -> None:
    """Stop the standby and make the primary invalidate its slot."""
    primary = support.primary_of(cluster)
    limits = {"max_slot_wal_keep_size": "'1MB'", "wal_keep_size": "0"}
    for setting, value in limits.items():
        support.sql(cluster, primary, f"ALTER SYSTEM SET {setting} = {value}")
    support.sql(cluster, primary, "SELECT pg_reload_conf()")
    cluster.runtime.stop(standby)
    for _ in range(4):
        support.sql(cluster, primary, "SELECT pg_logical_emit_message(true, 'x', 'x'), pg_switch_wal()")
    support.sql(cluster, primary, "CHECKPOINT")
    for setting in limits:
        support.sql(cluster, primary, f"ALTER SYSTEM RESET {setting}")
    support.sql(cluster, primary, "SELECT pg_reload_conf()")
    slot = cluster.project.spec.node(standby).slot
    lost = f"SELECT 1 FROM pg_replication_slots WHERE slot_name = '{slot}' AND wal_status = 'lost'"
    wait_until(lambda: support.sql(cluster, primary, lost), deadline=20, waiting_for="the slot to be lost")


def test_wal_discarded_by_rewind_is_kept_and_readable(shop: Cluster) -> None:
    before = salvaged(shop)
    old, _ = diverge_and_fail_over(shop, "only-the-old-primary-knows-this")
    summary = rejoin.rejoin(shop, old, ignore_event)
    assert summary.startswith("rewind: diverged at 0/")
    (name,) = salvaged(shop).keys() - before.keys()
    folder = salvaged(shop)[name]
    assert f"is kept in .haop/salvage/{name}" in summary
    assert re.search(r"; total size of \.haop/salvage: [\d.]+ MiB$", summary)
    meta = json.loads((folder / "meta.json").read_text())
    assert meta["node"] == old
    assert (meta["from_lsn"], meta["bytes"] % 2**24) == (summary.split()[3].rstrip(";"), 0)
    segments = b"".join(path.read_bytes() for path in sorted(folder.glob("0*")))
    assert b"only-the-old-primary-knows-this" in segments
    assert folder.stat().st_mode & 0o777 == folder.parent.stat().st_mode & 0o777 == 0o700
    assert {path.stat().st_mode & 0o777 for path in folder.iterdir()} == {0o600}
    if bindir := getattr(shop.runtime, "_bindir", None):
        argv = [bindir / meta["read_with"].split()[0], *meta["read_with"].split()[1:]]
        records = subprocess.run(argv, cwd=folder, capture_output=True, text=True, check=True)
        assert "COMMIT" in records.stdout
        assert not records.stderr
    assert support.run_shell_on_node(shop, old, 'ls -A "$PGDATA.discarded"') == ""
    (event,) = (e for e in shop.project.events() if e.action == "rejoin" and name in (e.detail or ""))
    assert event.node == old


def test_standby_with_lost_slot_needs_rebuild(shop: Cluster, haop: Haop) -> None:
    primary, standby = support.primary_of(shop), support.standby_of(shop)
    where = str(shop.project.root)
    lose_slot(shop, standby)
    refused = haop("-C", where, "rejoin", standby)
    assert refused.code == 2
    assert f"haop rebuild {standby}" in refused.err
    assert haop("-C", where, "rebuild", primary, "--yes").code == 2
    assert haop("-C", where, "rebuild", standby).code == 2  # no terminal to confirm on
    planned = haop("-C", where, "rebuild", standby, "--dry-run")
    assert planned.out.startswith(f"plan: clone {primary} to {standby}")
    assert shop.runtime.state(standby).state is State.STOPPED
    done = haop("-C", where, "rebuild", standby, "--yes", "--json")
    assert json.loads(done.out)["decision"].startswith(
        f"rebuild: the clone has replaced the old data and follows {primary}"
    )
    assert shop.engine.observe().streams(standby)
    (event,) = (e for e in shop.project.events() if e.action == "rebuild")
    assert (event.outcome, event.node) == ("done", standby)


def test_failed_rebuild_keeps_old_data(shop: Cluster) -> None:
    primary, standby = support.primary_of(shop), support.standby_of(shop)
    role = shop.secrets.replication_user
    support.run_shell_on_node(shop, standby, 'touch "$PGDATA/as-it-was"')
    support.sql(shop, primary, f"ALTER ROLE {role} NOREPLICATION")
    with pytest.raises(HaopError, match=rf"rebuild of {standby} failed: .*; the old data are unchanged") as failed:
        rejoin.rebuild(shop, standby, Quiet())
    assert failed.value.exit_code == 1
    assert failed.value.hint == f"fix the cause, then run: haop rebuild {standby}"
    support.sql(shop, primary, f"ALTER ROLE {role} REPLICATION")
    assert not support.streaming(shop).data.rebuilding(standby)
    wait_until(lambda: shop.engine.observe().streams(standby), deadline=30, waiting_for="the old data to follow")
    assert support.streaming(shop).data.has_file(standby, PurePosixPath("as-it-was"))
    assert rejoin.rebuild(shop, standby, Quiet()).startswith("rebuild: ")
    assert not support.streaming(shop).data.has_file(standby, PurePosixPath("as-it-was"))


def test_failed_rebuild_leaves_a_former_primary_fenced(shop: Cluster) -> None:
    old, new = support.primary_of(shop), support.standby_of(shop)
    shop.runtime.kill(old)
    support.promote_without_salvage(shop)
    role = shop.secrets.replication_user
    support.sql(shop, new, f"ALTER ROLE {role} NOREPLICATION")
    with pytest.raises(HaopError, match=f"rebuild of {old} failed"):
        rejoin.rebuild(shop, old, Quiet())
    support.sql(shop, new, f"ALTER ROLE {role} REPLICATION")
    found = shop.runtime.state(old)
    assert (found.state, found.fenced, support.streaming(shop).data.rebuilding(old)) == (State.STOPPED, True, False)
    assert b"FENCED by haop" in support.streaming(shop).data.read(old, PurePosixPath("postgresql.auto.conf"))


def test_ctrl_c_before_the_clone_leaves_the_standby_with_its_data(shop: Cluster, monkeypatch) -> None:
    standby, start, starts = support.standby_of(shop), shop.runtime.start, []
    support.run_shell_on_node(shop, standby, 'touch "$PGDATA/before-ctrl-c"')

    def interrupted_once(service):
        starts.append(service.name)
        if len(starts) == 1:
            raise KeyboardInterrupt
        start(service)

    monkeypatch.setattr(shop.runtime, "start", interrupted_once)
    with pytest.raises(KeyboardInterrupt):
        rejoin.rebuild(shop, standby, Quiet())
    assert not support.streaming(shop).data.rebuilding(standby)
    wait_until(lambda: shop.engine.observe().streams(standby), deadline=30, waiting_for="the old data to follow")
    assert support.streaming(shop).data.has_file(standby, PurePosixPath("before-ctrl-c"))


def test_guard_clones_a_standby_with_a_lost_slot_only_if_that_is_allowed(shop: Cluster, monkeypatch) -> None:
    primary, standby = support.primary_of(shop), support.standby_of(shop)
    support.run_shell_on_node(shop, standby, 'touch "$PGDATA/as-it-was"')
    lose_slot(shop, standby)
    members = support.streaming(shop)
    with pytest.raises(HaopError, match=f"no longer has the WAL that {standby} needs"):
        start_rejoin(members, standby, rebuild=False)
    with monkeypatch.context() as patch:  # without checksums a clone would copy a damaged page
        read = observe.server_state
        patch.setattr(observe, "server_state", lambda *each: replace(read(*each), checksums=False))
        with pytest.raises(HaopError, match=f"no longer has the WAL that {standby} needs"):
            start_rejoin(members, standby, rebuild=True)
    assert members.data.has_file(standby, PurePosixPath("as-it-was"))
    assert start_rejoin(members, standby, rebuild=True) == f"started to clone {primary}"
    wait_until(lambda: shop.engine.observe().streams(standby), deadline=60, waiting_for="the clone to stream")
    assert not members.data.has_file(standby, PurePosixPath("as-it-was"))


def test_rebuild_repairs_interrupted_rewind_and_keeps_old_primary_wal(shop: Cluster) -> None:
    before = salvaged(shop)
    old, new = diverge_and_fail_over(shop, "only-the-rebuilt-node-knew-this")
    support.write_fence_marker(shop, old, "rewinding")
    with pytest.raises(HaopError, match="interrupted pg_rewind") as refused:
        rejoin.rejoin(shop, old, ignore_event)
    assert refused.value.hint == f"clone it again: haop rebuild {old}"
    shop.runtime.stop(new)
    with pytest.raises(NoPrimary):
        rejoin.plan_rebuild(shop, old)
    assert start_primary(shop, new)
    support.write_fence_marker(shop, old, "fenced")
    summary = rejoin.rebuild(shop, old, Quiet())
    (name,) = salvaged(shop).keys() - before.keys()
    assert name in summary
    assert any(b"only-the-rebuilt-node-knew-this" in path.read_bytes() for path in salvaged(shop)[name].glob("0*"))
    shop.runtime.stop(old)
    support.write_fence_marker(shop, old, "rewinding")
    support.run_shell_on_node(shop, old, 'rm "$PGDATA/global/pg_control"')
    rejoin.rebuild(shop, old, Quiet())
    assert shop.engine.observe().streams(old)


def start_primary(cluster: Cluster, node: str) -> bool:
    """Start a node that was stopped as the primary."""
    cluster.runtime.start(cluster.engine.services()[node])
    wait_until(lambda: cluster.engine.observe().primary, deadline=30, waiting_for=f"{node} to accept writes")
    return True


def test_killed_rebuild_is_completed_by_up(shop: Cluster) -> None:
    primary, standby = support.primary_of(shop), support.standby_of(shop)
    support.sql(shop, primary, "CREATE TABLE kept AS SELECT repeat('x', 1000) FROM generate_series(1, 20000)")
    argv = (sys.executable, "-m", "haop", "-C", str(shop.project.root), "rebuild", standby, "--yes")
    backup = "SELECT 1 FROM pg_stat_progress_basebackup"
    with subprocess.Popen(argv, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        try:
            wait_until(lambda: support.sql(shop, primary, backup), deadline=30, pause=0, waiting_for="the clone")
        finally:
            process.kill()
    assert process.returncode == -9, "the rebuild had ended before the kill"
    shop.runtime.kill(standby)
    assert shop.runtime.state(standby).fenced
    assert up(shop, Quiet()).health is Health.HEALTHY
    assert support.streaming(shop).last_decision(standby).startswith("rebuild: ")
    assert support.sql(shop, standby, "SELECT count(*) FROM kept") == [(20000,)]
    support.sql(shop, primary, "DROP TABLE kept")


def test_clone_that_ends_while_a_command_takes_it_over_is_not_awaited_again(shop: Cluster, monkeypatch) -> None:
    """The guard has begun it. The command sees the marker, which is gone a moment later."""
    engine, standby = support.streaming(shop), support.standby_of(shop)
    answers, rebuilding = [True], engine.data.rebuilding
    monkeypatch.setattr(engine.data, "rebuilding", lambda name: answers.pop() if answers else rebuilding(name))
    monkeypatch.setattr("haop.core.engines.streaming.rejoin.REJOIN_SECONDS", 5)
    Rebuild(engine, standby).run(lambda *_: None)
    assert (answers, shop.runtime.state(standby).fenced) == ([], False)


RENAMES = {
    "before the first": ('cp -a "$PGDATA" "$PGDATA.clone"; echo rebuild >"$PGDATA.fence"', "rebuild: "),
    "between them": (
        'cp -a "$PGDATA" "$PGDATA.clone"; mv "$PGDATA" "$PGDATA.replaced"; echo rebuild >"$PGDATA.fence"',
        "follow: ",
    ),
    "between them, with no clone": ('mv "$PGDATA" "$PGDATA.replaced"; echo rebuild >"$PGDATA.fence"', "rebuild: "),
    "after the second": ('cp -a "$PGDATA" "$PGDATA.replaced"; echo rebuild >"$PGDATA.fence"', "follow: "),
}


def test_a_rebuild_interrupted_at_its_renames_is_completed_by_the_next_start(shop: Cluster) -> None:
    standby = support.standby_of(shop)
    for state, (script, decision) in RENAMES.items():
        shop.runtime.stop(standby)
        support.run_shell_on_node(shop, standby, script)
        shop.runtime.start(shop.engine.services()[standby])
        wait_until(lambda: shop.engine.observe().streams(standby), deadline=30, waiting_for=f"{standby} to stream")
        assert support.streaming(shop).last_decision(standby).startswith(decision), state
        siblings = support.run_shell_on_node(shop, standby, 'cd "$(dirname "$PGDATA")"; ls')
        assert not {"data.clone", "data.replaced", "data.fence"} & set(siblings.split()), state
