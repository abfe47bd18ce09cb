"""Salvage: WAL that only the dead primary has is replayed before the promotion; missing WAL is reported."""

import json
import re
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from haop.clients.postgres import replication
from haop.clients.postgres.connection import connected
from haop.clients.postgres.wal import Wal
from haop.core.cluster import Cluster
from haop.core.engines import nodes
from haop.core.engines.streaming.failover import PromotionPolicy
from haop.core.engines.streaming.salvage import _layout, _source, salvage_wal
from haop.core.operations import failover, rejoin, status
from haop.core.project import load_folder, losses
from haop.core.state.records.failover import OPEN_LOSSES
from haop.errors import HaopError, NoPrimary, Refused
from haop.guard.actions import Actions
from haop.guard.problems import Problems
from haop.model.lsn import Lsn
from haop.model.promotion import AcceptedLoss
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import Haop
from tests.core.postgres.diverging import HIDE, KILLED, ROWS, SHOW, _flushed, damage, diverge, row_counts


def ignore_event(event: str, node: str) -> None:
    pass


@pytest.fixture(scope="module")
def shared(runtime: str) -> Iterator[Cluster]:
    # A path with characters that are special to a shell (initdb runs one) and to PostgreSQL's % substitution.
    copied = runtime == "local" and support.needs_a_copy(support.installed_majors()[-1])
    name = "it's 100%p" if copied else "it's 100%p, $HOME"
    with support.folder() as folder, support.running(support.make_project(folder / name, runtime=runtime)) as cluster:
        yield cluster


@pytest.fixture
def shop(shared: Cluster) -> Iterator[Cluster]:
    """A pair: healthy before, healthy afterwards."""
    yield shared
    rejoin_all(shared)


def rejoin_all(cluster: Cluster) -> None:
    found = cluster.engine.observe()
    assert found.primary
    for node in found.nodes:
        if node.name != found.primary.name and not found.streams(node.name):
            rejoin.rejoin(cluster, node.name, ignore_event)
    OPEN_LOSSES.remove(cluster.project)
    support.await_health(cluster)


def restore_command(cluster: Cluster, node: str) -> object:
    return support.sql(cluster, node, "SHOW restore_command")[0][0]


def log(cluster: Cluster, node: str) -> str:
    return "\n".join(line.message for line in cluster.runtime.logs([node], follow=False, since=None))


def salvage_directory(cluster: Cluster, node: str) -> str:
    return support.run_shell_on_node(cluster, node, 'ls -d "$PGDATA.lent" 2>/dev/null || true').strip()


@pytest.mark.runtimes("local", "compose", core="local")
def test_salvage_recovers_all_unreplicated_rows(shop: Cluster) -> None:
    wal_mb = 36  # several segments
    old, standby = diverge(shop, wal_mb=wal_mb)
    events: list[str] = []
    done = failover.execute(shop, None, lambda event, _: events.append(event))
    assert done.node == standby
    assert row_counts(shop, standby) == (ROWS + 1, ROWS + 1)
    (found,) = done.salvaged
    assert found.complete
    assert found.bytes > max(ROWS * 30, wal_mb * 2**20)
    assert found.node == old
    assert events[:4] == ["fenced", "salvaged", "promoting", "promoted"]
    assert restore_command(shop, standby) == ""
    assert salvage_directory(shop, standby) == ""
    event = [event for event in shop.project.events() if event.action == "failover"][-1]
    assert found.summary in (event.detail or "")
    rejoin_all(shop)
    assert row_counts(shop, old) == (ROWS + 1, ROWS + 1)


def test_salvage_sets_no_restore_command_if_no_wal_is_missing(shop: Cluster) -> None:
    old, standby = support.primary_of(shop), support.standby_of(shop)
    before = log(shop, standby).count("restore_command")
    nodes.await_replay(support.streaming(shop), *_flushed(shop, old))
    shop.runtime.kill(old)
    done = failover.execute(shop, None, ignore_event)
    assert [(found.complete, found.bytes) for found in done.salvaged] == [(True, 0)]
    assert done.salvaged[0].summary == f"{standby} already had all WAL of {old}"
    assert log(shop, standby).count("restore_command") == before


def test_salvage_logs_no_missing_file_errors(shop: Cluster) -> None:
    _, standby = diverge(shop)
    before = len(log(shop, standby))
    failover.execute(shop, None, ignore_event)
    wait_until(lambda: "restored log file" in log(shop, standby)[before:], deadline=30, waiting_for="its log")
    said = log(shop, standby)[before:]
    assert "No such file" not in said
    assert "cannot stat" not in said


@pytest.mark.runtimes("local", "compose")
def test_unreadable_primary_wal_is_reported_and_failover_proceeds(shop: Cluster) -> None:
    support.sql(shop, support.primary_of(shop), "CHECKPOINT")  # without pg_wal only that shows its timeline
    old, standby = diverge(shop)
    support.run_shell_on_node(shop, old, 'rm -rf "$PGDATA/pg_wal"')
    done = failover.execute(shop, None, ignore_event)
    assert done.node == standby
    assert row_counts(shop, standby) == (0, 0)
    (found,) = done.salvaged
    assert not found.complete
    assert found.missing_bytes is None
    assert f"WAL after {found.reached} may be missing on {standby} (it would be in pg_wal of {old}): " in found.summary
    event = [event for event in shop.project.events() if event.action == "failover"][-1]
    assert found.summary in (event.detail or "")
    support.delete_data(shop, old)
    shop.runtime.start(shop.engine.services()[old])
    shop.engine.await_streaming(frozenset({old}), 120)


def accept_no_loss(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make the asynchronous cluster like a synchronous one whose commits no longer wait for a standby."""
    usual = PromotionPolicy.of

    def strict(members, *, accept_loss=False):
        return replace(usual(members), accept=AcceptedLoss.LOSS if accept_loss else AcceptedLoss.NOTHING)

    monkeypatch.setattr(PromotionPolicy, "of", strict)


@pytest.mark.core
def test_unconfirmed_standby_is_promoted_only_after_salvage(shop: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    old, standby = diverge(shop)
    accept_no_loss(monkeypatch)
    support.run_shell_on_node(shop, old, 'mv "$PGDATA/pg_wal" "$PGDATA.away"')
    with pytest.raises(HaopError, match=f"primary fenced; no standby promoted: {standby} may lack") as raised:
        failover.execute(shop, None, ignore_event)
    assert "--accept-loss" in (raised.value.hint or "")
    assert shop.engine.observe().primaries == ()
    # The WAL is readable again, so --accept-loss is not needed.
    support.run_shell_on_node(shop, old, 'mv "$PGDATA.away" "$PGDATA/pg_wal"')
    done = failover.execute(shop, None, ignore_event)
    assert done.fence == (), "it was fenced already"
    assert row_counts(shop, standby) == (ROWS + 1, ROWS + 1)


@pytest.mark.core
def test_accept_loss_promotes_unconfirmed_standby(shop: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    old, standby = diverge(shop)
    accept_no_loss(monkeypatch)
    support.run_shell_on_node(shop, old, 'rm -rf "$PGDATA/pg_wal"')
    with pytest.raises(HaopError, match="no standby promoted"):
        failover.execute(shop, None, ignore_event)
    done = failover.execute(shop, None, ignore_event, accept_loss=True)
    assert done.node == standby
    assert row_counts(shop, standby) == (0, 0)
    assert [loss.node for loss in losses.read(shop.project)] == [old], "an accepted loss is reported, too"
    support.delete_data(shop, old)
    shop.runtime.start(shop.engine.services()[old])
    shop.engine.await_streaming(frozenset({old}), 120)


def test_disabled_salvage_loses_rows_and_refuses_unconfirmed_standby(
    shop: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    old, standby = diverge(shop)
    config = shop.project.root / "haop.toml"
    kept = config.read_text()
    config.write_text(kept.replace("# salvage = true ", "salvage = false "))
    without = Cluster.of(load_folder(shop.project.root))
    config.write_text(kept)
    assert not without.project.spec.guard.salvage
    with monkeypatch.context() as patched:
        accept_no_loss(patched)
        with pytest.raises(Refused, match=f"{standby} may lack acknowledged writes"):
            failover.plan(without, None)
        with pytest.raises(Refused):
            failover.execute(without, None, ignore_event)
        assert not shop.runtime.state(old).fenced, "refused before anything is done"
    done = failover.execute(without, None, ignore_event)
    assert done.salvaged == ()
    assert row_counts(shop, standby) == (0, 0)
    assert [(loss.node, loss.end > loss.begin) for loss in losses.read(shop.project)] == [(old, True)]


@pytest.mark.parametrize(("where", "durability"), [("in a page", "sync"), ("at the head of a page", "async")])
def test_damaged_wal_is_reported_as_missing(
    shop: Cluster, monkeypatch: pytest.MonkeyPatch, where: str, durability: str, haop: Haop
) -> None:
    """The WAL after the damage was acknowledged: its range is reported, and it is saved before it is discarded."""
    old, standby = diverge(shop)
    received = shop.engine.observe().standbys[0].server.wal_end
    with connected(shop.runtime.endpoint(standby), shop.accounts.admin) as link:
        at = replication.standby_position(link)
    whole = Wal(
        _source(support.streaming(shop).data, old), _layout(support.streaming(shop).data, old, at.timeline, at)
    ).end(received)
    middle = (received.position + (whole - received) // 2) // 8192 * 8192
    begin = {"in a page": middle + 4000, "at the head of a page": middle}[where]
    damage(shop, old, at.timeline, Lsn(begin))
    if durability == "sync":
        accept_no_loss(monkeypatch)
        with pytest.raises(HaopError, match=rf"no standby promoted: {standby} may lack .*: the WAL is damaged at 0/"):
            failover.execute(shop, None, ignore_event)
        assert shop.engine.observe().primaries == ()
    done = haop(
        "-C",
        str(shop.project.root),
        "failover",
        "--yes",
        "--json",
        *(["--accept-loss"] if durability == "sync" else []),
    )
    assert done.code == 3
    assert [each.end for each in losses.read(shop.project)] == [whole.position]
    (found,) = json.loads(done.out)["salvaged"]
    assert not found["complete"]
    assert (found["missing_to_lsn"], found["missing_bytes"]) == (
        str(whole),
        whole - Lsn.parse(found["missing_from_lsn"]),
    )
    assert received <= Lsn.parse(found["missing_from_lsn"]) <= Lsn(begin)
    event = [event for event in shop.project.events() if event.action == "failover"][-1]
    assert f"{found['missing_from_lsn']} to {whole}, are missing on {standby}" in (event.detail or "")
    before = {path.name for path in (shop.project.dot_haop / "salvage").glob("*")}
    hint = next(each.hint for each in status.observe(shop).findings if each.node == old)
    assert (hint or "").endswith(f"clone it again: haop rebuild {old}"), "the hint does not advise a rejoin"
    with pytest.raises(HaopError, match="it can neither follow the primary nor be rewound"):
        rejoin.rejoin(shop, old, ignore_event)
    assert rejoin.rebuild(shop, old, support.Quiet())
    (kept,) = [path for path in (shop.project.dot_haop / "salvage").glob("*") if path.name not in before]
    assert Lsn.parse(json.loads((kept / "meta.json").read_text())["to_lsn"]) >= whole
    assert [path.stat().st_size for path in kept.glob("0*")] == [at.segment]


class KilledError(BaseException):
    """Simulates SIGKILL: `except Exception` does not catch it."""


def test_wal_loss_is_audited_even_if_failover_is_killed(shop: Cluster) -> None:
    old, standby = diverge(shop)
    received = shop.engine.observe().standbys[0].server.wal_end
    damage(shop, old, shop.engine.observe().standbys[0].server.timeline, Lsn(received.position + 40))

    def die(event: str, _node: str) -> None:
        if event == "promoted":
            raise KilledError

    with pytest.raises(KilledError):
        failover.execute(shop, None, die)
    assert support.primary_of(shop) == standby
    details = [event.detail or "" for event in shop.project.events() if event.action == "promotion"]
    place = rf"\(they are in pg_wal of {old}\)"
    assert re.search(rf"are missing on {standby} {place}: the WAL is damaged at 0/", details[-1])
    assert rejoin.rebuild(shop, old, support.Quiet())


def test_restart_removes_salvage_leftovers_from_standby(shop: Cluster) -> None:
    """haop was killed before the promotion, and the old primary came back instead."""
    standby = support.standby_of(shop)
    with connected(shop.runtime.endpoint(standby), shop.accounts.admin) as link:
        replication.override_setting(link, "restore_command", "test -f /lent/%f")
    support.run_shell_on_node(shop, standby, 'mkdir -p "$PGDATA.lent"')
    shop.runtime.stop(standby)
    shop.runtime.start(shop.engine.services()[standby])
    shop.engine.await_streaming(frozenset({standby}), 60)
    assert restore_command(shop, standby) == ""
    assert salvage_directory(shop, standby) == ""


def test_hung_wal_receiver_does_not_block_salvage(folder: Path) -> None:
    """The receiver's connection is accepted but never answered, as when a container loses its network. Local only."""
    with (
        support.running(support.make_project(folder / "shop")) as cluster,
        socket.create_server(("127.0.0.1", 0)) as listener,
    ):
        support.sql(cluster, "db1", "CREATE TABLE paid (id int, body text)")
        nodes.await_replay(support.streaming(cluster), *_flushed(cluster, "db1"))
        port = listener.getsockname()[1]
        support.sql(cluster, "db2", f"ALTER SYSTEM SET primary_conninfo = 'host=127.0.0.1 port={port}'")
        support.sql(cluster, "db2", "SELECT pg_reload_conf()")
        listener.settimeout(20)
        receiver, _ = listener.accept()
        with receiver:
            support.sql(cluster, "db1", f"INSERT INTO paid SELECT generate_series(1, {ROWS})")
            cluster.runtime.kill("db1")
            done = failover.execute(cluster, None, ignore_event)
            assert done.salvaged[0].complete, done.salvaged[0].summary
            assert row_counts(cluster, "db2") == (ROWS, ROWS)


def test_a_failover_that_was_killed_after_salvage_is_completed_by_the_next(shop: Cluster) -> None:
    old, standby = diverge(shop)
    ended = subprocess.run([sys.executable, "-c", KILLED, str(shop.project.root)], check=False, timeout=120)
    assert ended.returncode == -signal.SIGKILL
    assert shop.runtime.state(old).fenced
    overridden = "SELECT name FROM pg_file_settings WHERE name LIKE '%restore_command'"
    assert support.sql(shop, standby, overridden)
    assert shop.engine.observe().primaries == ()
    done = failover.execute(shop, None, ignore_event)
    assert done.node == standby
    assert all(found.complete for found in done.salvaged)
    assert not support.sql(shop, standby, overridden)
    assert row_counts(shop, standby) == (ROWS + 1, ROWS + 1)
    assert restore_command(shop, standby) == ""
    assert salvage_directory(shop, standby) == ""


def test_promotion_cleanup_keeps_operators_restore_command(shop: Cluster) -> None:
    primary = support.primary_of(shop)
    support.streaming(shop).clean_up_promotion(primary)
    support.sql(shop, primary, "ALTER SYSTEM SET restore_command = 'cp /archive/%f %p'")
    support.sql(shop, primary, "SELECT pg_reload_conf()")
    support.streaming(shop).clean_up_promotion(primary)
    settings = support.run_shell_on_node(shop, primary, 'cat "$PGDATA/postgresql.auto.conf"')
    assert "cp /archive/%f %p" in settings
    support.sql(shop, primary, "ALTER SYSTEM RESET restore_command")
    support.sql(shop, primary, "SELECT pg_reload_conf()")


def test_a_standby_that_missed_an_earlier_failover_gets_both_timelines(folder: Path, runtime: str) -> None:
    """The dead primary is on a timeline that the standby has never seen."""
    with support.running(support.make_project(folder / "shop", runtime=runtime, nodes=3, postgres=18)) as cluster:
        support.sql(cluster, "db1", "CREATE TABLE paid (id int, body text)")
        nodes.await_replay(support.streaming(cluster), *_flushed(cluster, "db1"))
        support.cut_stream(cluster, "db3")
        support.sql(cluster, "db1", "INSERT INTO paid SELECT generate_series(1, 2000)")
        cluster.runtime.kill("db1")
        cluster.runtime.pause("db3")
        first = failover.execute(cluster, "db2", ignore_event)
        assert first.node == "db2"
        support.sql(cluster, "db2", "INSERT INTO paid SELECT generate_series(2001, 3000)")
        support.streaming(cluster).data.fence("db2")
        cluster.runtime.resume("db3")
        support.run_shell_on_node(cluster, "db2", HIDE)
        with connected(cluster.runtime.endpoint("db3"), cluster.accounts.admin) as link:
            found = salvage_wal(support.streaming(cluster).data, ["db1", "db2"], "db3", link)
        assert (found.node, found.complete, found.missing_bytes) == ("db1", False, None)
        assert "another node may have been the last primary: db2" in found.summary
        support.run_shell_on_node(cluster, "db2", SHOW)
        done = failover.execute(cluster, "db3", ignore_event)
        assert [(found.node, found.complete) for found in done.salvaged] == [("db2", True)], done.salvaged[0].summary
        assert row_counts(cluster, "db3") == (3000, 3000)
        rejoin_all(cluster)
        assert row_counts(cluster, "db1") == row_counts(cluster, "db2") == (3000, 3000)


def test_wal_of_wiped_primary_is_reported_missing(folder: Path, runtime: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """The WAL of the earlier primary is replayed, but it is incomplete."""
    with support.running(support.make_project(folder / "shop", runtime=runtime, nodes=3)) as cluster:
        support.sql(cluster, "db1", "CREATE TABLE paid (id int, body text)")
        nodes.await_replay(support.streaming(cluster), *_flushed(cluster, "db1"))
        cluster.runtime.kill("db1")
        cluster.runtime.pause("db3")
        assert failover.execute(cluster, "db2", ignore_event).node == "db2"
        support.sql(cluster, "db2", "INSERT INTO paid SELECT generate_series(1, 1000)")
        cluster.runtime.kill("db2")
        support.run_shell_on_node(cluster, "db2", 'rm -rf "$PGDATA"/*')
        cluster.runtime.resume("db3")
        with monkeypatch.context() as patched:
            accept_no_loss(patched)
            with pytest.raises(HaopError, match=r"db3 may lack acknowledged writes: .*: db2 was the last primary"):
                failover.execute(cluster, None, ignore_event)
        done = failover.execute(cluster, "db3", ignore_event, accept_loss=True)
        assert [(found.node, found.complete, found.missing_bytes) for found in done.salvaged] == [(None, False, None)]
        assert row_counts(cluster, "db3") == (0, 0)


def test_fenced_primary_is_not_reinstated_after_later_primary(shop: Cluster) -> None:
    """Unless an operator accepts the loss of the later primary's writes."""
    old, standby = support.primary_of(shop), support.standby_of(shop)
    support.sql(shop, old, "DROP TABLE IF EXISTS paid")
    support.sql(shop, old, "CREATE TABLE paid (id int, body text)")
    nodes.await_replay(support.streaming(shop), *_flushed(shop, old))
    shop.runtime.kill(old)
    assert failover.execute(shop, None, ignore_event).node == standby
    support.sql(shop, standby, "INSERT INTO paid VALUES (1)")
    shop.runtime.kill(standby)
    support.run_shell_on_node(shop, standby, 'rm -rf "$PGDATA"/*')
    with pytest.raises(NoPrimary, match=f"cannot make {old} primary again: .* {standby} may have later") as refused:
        Actions(shop, Problems()).reinstate("nobody is primary")
    assert f"haop failover --to {old} --accept-loss" in (refused.value.hint or "")
    with pytest.raises(NoPrimary):
        failover.execute(shop, old, ignore_event)
    assert shop.runtime.state(old).fenced
    assert failover.plan(shop, old, accept_loss=True).node == old
    assert failover.execute(shop, old, ignore_event, accept_loss=True).node == old
    assert row_counts(shop, old) == (0, 0)
    assert [loss.node for loss in losses.read(shop.project)] == [standby]
    event = [event for event in shop.project.events() if event.action == "failover"][-1]
    assert "the writes of later primaries are lost" in (event.detail or "")
    support.delete_data(shop, standby)
    shop.runtime.start(shop.engine.services()[standby])
    shop.engine.await_streaming(frozenset({standby}), 120)


def test_salvage_skips_node_that_was_rejoining(folder: Path, runtime: str) -> None:
    """Its WAL was saved before its data changed, so its unreadable files do not block a promotion."""
    project = support.make_project(folder / "shop", runtime=runtime, nodes=3, durability="sync")
    with support.running(project) as cluster:
        cluster.runtime.kill("db1")
        second = failover.execute(cluster, None, ignore_event).node
        third = next(node for node in ("db2", "db3") if node != second)
        support.write_fence_marker(cluster, "db1", "rewinding")
        support.run_shell_on_node(cluster, "db1", f'echo why >"$PGDATA.fence.why"; {HIDE}')
        wait_until(lambda: cluster.engine.observe().streams(third), deadline=60, waiting_for=f"{third} to stream")
        support.sql(cluster, second, "CREATE TABLE late AS SELECT 1 AS id")
        cluster.runtime.kill(second)
        done = failover.execute(cluster, None, ignore_event)
        assert (done.node, [each.complete for each in done.salvaged]) == (third, [True])
        assert support.sql(cluster, third, "SELECT id FROM late") == [(1,)]
