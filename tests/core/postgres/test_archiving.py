"""Stuck WAL archiving is reported, and blocks neither a switchover nor a restart."""

import time
from collections.abc import Iterator

import pytest

from haop.core.cluster import Cluster
from haop.core.operations import status, switchover
from haop.diagnostics.check import run
from haop.model import health
from haop.system.waiting import wait_until
from tests import support
from tests.core.postgres.agreement import assert_all_agree
from tests.support import Quiet


@pytest.fixture(scope="module")
def shared(runtime: str) -> Iterator[Cluster]:
    settings = {"archive_mode": "on", "archive_command": "true"}
    with (
        support.folder() as folder,
        support.running(support.make_project(folder / "shop", runtime=runtime, parameters=settings)) as cluster,
    ):
        yield cluster


@pytest.fixture
def shop(shared: Cluster) -> Iterator[Cluster]:
    """A pair whose archive_command works before and after each test."""
    yield shared
    for node in status.observe(shared).status.reachable:
        set_archive_command(shared, node.name, None)
    support.await_health(shared)


def set_archive_command(cluster: Cluster, node: str, command: str | None) -> None:
    """None restores the default, which works."""
    change = f"SET archive_command = '{command}'" if command else "RESET archive_command"
    support.sql(cluster, node, f"ALTER SYSTEM {change}")
    support.sql(cluster, node, "SELECT pg_reload_conf()")


def switch_wal(cluster: Cluster, node: str) -> None:
    """Produce one more WAL segment to archive."""
    support.sql(cluster, node, "SELECT pg_logical_emit_message(true, 'test', 'x')")
    support.sql(cluster, node, "SELECT pg_switch_wal()")


def archiving_findings(cluster: Cluster) -> list[str]:
    return [finding.message for finding in status.observe(cluster).findings if finding.code == "archiving"]


def test_hanging_archive_command_is_reported_and_does_not_block_switchover(
    shop: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    old, new = support.primary_of(shop), support.standby_of(shop)
    set_archive_command(shop, old, "sleep 600")
    switch_wal(shop, old)
    assert not archiving_findings(shop), "it has waited for a moment only"
    monkeypatch.setattr(health, "ARCHIVING_SECONDS", 0.5)
    wait_until(lambda: archiving_findings(shop), deadline=30, waiting_for="the finding")
    assert archiving_findings(shop)[0].startswith(f"WAL archiving is stuck on {old}: 1 files are waiting")
    rows = run.check(shop, Quiet(), contents=False).checks
    assert [row.evidence.split(":")[0] for row in rows if row.check == "archiving"] == [
        f"WAL archiving is stuck on {old}"
    ]
    events: dict[str, float] = {}
    switchover.execute(
        shop, switchover.plan(shop, None), Quiet(), lambda name, _: events.update({name: time.monotonic()})
    )
    assert events["promoted"] - events["stopping"] < 20, "the stop alone is given 30 s"
    assert support.primary_of(shop) == new
    assert "killed: archiving did not end" in events
    assert old in {node.name for node in shop.engine.observe().standbys}


def test_failing_archive_command_is_reported_immediately(shop: Cluster) -> None:
    primary = support.primary_of(shop)
    set_archive_command(shop, primary, "false")
    switch_wal(shop, primary)
    wait_until(lambda: archiving_findings(shop), deadline=30, waiting_for="the finding")
    assert "the last attempt failed" in archiving_findings(shop)[0]
    assert "archiving" in {code for code, _, _ in assert_all_agree(shop)}
    set_archive_command(shop, primary, None)
    wait_until(lambda: not archiving_findings(shop), deadline=120, waiting_for="the archive")


def test_switchover_waits_for_slow_archive_command(shop: Cluster) -> None:
    old = support.primary_of(shop)
    set_archive_command(shop, old, "sleep 1")
    switch_wal(shop, old)
    support.await_health(shop)  # the WAL switch briefly puts the standby a segment behind
    events: list[str] = []
    switchover.execute(shop, switchover.plan(shop, None), Quiet(), lambda event, _: events.append(event))
    assert "killed: archiving did not end" not in events
