"""A real application server on a real cluster, while servers are killed, stopped, hang, and come back."""

import time
from pathlib import Path
from typing import Any

import pytest

from haop.core.cluster import Cluster
from haop.core.operations import switchover
from haop.core.project import guard_hold
from haop.system.waiting import wait_until
from tests import support
from tests.django.conftest import restore_health
from tests.django.load import clients
from tests.django.serving import Served, served

CONNECT_TIMEOUT = 2  # the default of the kit, in seconds
CONNECTION_MODES: dict[str, dict[str, Any]] = {
    "persistent": {},
    "pool": {"databases": {"pool": {"min_size": 2, "max_size": 12}}},
    "asgi": {"asgi": True},
}


def rows(cluster: Cluster) -> set[object]:
    return {
        row[0] for row in support.sql(cluster, support.primary_of(cluster), "SELECT id FROM samples", database="shop")
    }


@pytest.mark.parametrize("way", CONNECTION_MODES)
def test_primary_kill_fails_no_read_and_writes_recover(shop: Cluster, way: str) -> None:
    old, new = support.primary_of(shop), support.standby_of(shop)
    with served(shop, threads=10, **CONNECTION_MODES[way]) as site:
        with clients(site) as seen:
            begun = time.monotonic()
            with guard_hold.hold(
                shop.project, "kill"
            ):  # else, on a busy machine, the failover may finish before any request
                shop.runtime.kill(old)
                wait_until(
                    lambda: site.log_lines("'default' is unavailable"), deadline=30, waiting_for="a page to notice"
                )
            seen.await_saved(since=begun)
            seen.await_read_from(new)
        assert seen.failed_reads() == []
        wait_until(lambda: site.log_lines("'default' is available again"), deadline=20, waiting_for="the log to say so")
    assert {answer.status for _, answer in seen.writes} <= {200, 503}
    for _, answer in seen.writes:
        if answer.status == 503:
            assert answer.headers["Retry-After"] == "2"
            assert answer.json["error"] == "database unavailable"
    assert set(seen.saved()) <= rows(shop)
    assert len(site.log_lines("'default' is unavailable")) == 1
    assert len(site.log_lines("'default' is available again")) == 1


@pytest.mark.parametrize("fault", ["stop", "pause"])
def test_primary_stop_or_hang_fails_no_read(shop: Cluster, fault: str) -> None:
    old, new = support.primary_of(shop), support.standby_of(shop)
    with served(shop, threads=10) as site:
        with clients(site) as seen:
            begun = time.monotonic()
            getattr(shop.runtime, fault)(old)
            seen.await_saved(since=begun)
            seen.await_read_from(new)
        assert seen.failed_reads() == []
    assert set(seen.saved()) <= rows(shop)


@pytest.mark.core
def test_switchover_and_failback_need_no_application_restart(shop: Cluster) -> None:
    """The standby that was the primary serves reports again within seconds, though connections are kept."""
    old, new = support.primary_of(shop), support.standby_of(shop)
    with served(shop, threads=10) as site:
        with clients(site) as seen:
            for to, other in ((new, old), (old, new)):
                begun = time.monotonic()
                with guard_hold.hold(
                    shop.project, "switchover"
                ):  # else the guard would also replace the stopped primary
                    switchover.execute(shop, switchover.plan(shop, to), support.Quiet(), lambda *_: None)
                seen.await_saved(since=begun)
                seen.await_read_from(to)
                await_reports_from(site, other)
        assert seen.failed_reads() == []
    assert set(seen.saved()) <= rows(shop)


def await_reports_from(site: Served, node: str) -> None:
    wait_until(
        lambda: site.browser().get("/report").json["node"] == node,
        deadline=60,
        waiting_for=f"reports to be answered by {node}",
    )


def test_running_read_is_retried_when_its_server_dies(shop: Cluster) -> None:
    from concurrent.futures import ThreadPoolExecutor

    old, new = support.primary_of(shop), support.standby_of(shop)
    with served(shop) as site, ThreadPoolExecutor() as threads:
        under_way = threads.submit(site.browser().get, "/slow?seconds=1")
        sleeping = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
        wait_until(
            lambda: support.sql(shop, old, sleeping) == [(1,)], deadline=20, waiting_for="the read to be under way"
        )
        shop.runtime.kill(old)
        answer = under_way.result()
    assert (answer.status, answer.json["node"]) == (200, new)


def test_hanging_server_costs_one_timeout_not_one_per_request(plain: Cluster) -> None:
    """No guard runs here: only the application detects the hang."""
    old, new = support.primary_of(plain), support.standby_of(plain)
    with served(plain, threads=8) as site:
        assert site.browser().get("/").json["node"] == old
        plain.runtime.pause(old)
        first = site.browser().get("/")
        assert (first.status, first.json["node"], first.json["read_only"]) == (200, new, True)
        assert first.seconds < 20
        reads, writes = zip(*((site.browser().get("/"), site.browser().post("/add")) for _ in range(20)), strict=True)
        assert {answer.json["node"] for answer in reads} == {new}
        assert {answer.status for answer in writes} == {503}
        timeouts = [answer for answer in (*reads, *writes) if answer.seconds >= CONNECT_TIMEOUT]
        assert len(timeouts) <= 3, "each route may find out for itself"
        assert site.browser().get("/report").json["node"] == new

        plain.runtime.resume(old)
        wait_until(lambda: site.browser().post("/add").status == 200, deadline=30, waiting_for="pages to save again")
        assert site.browser().get("/").json["node"] == old


def test_reads_fall_back_to_the_primary_without_a_standby(plain: Cluster) -> None:
    old, standby = support.primary_of(plain), support.standby_of(plain)
    with served(plain) as site:
        assert site.browser().get("/report").json["node"] == standby
        plain.runtime.kill(standby)
        assert site.browser().get("/report").json["node"] == old
        assert site.browser().post("/add").status == 200
        health = site.browser().get("/api/health/")
        assert (health.status, health.json["status"]) == (200, "degraded")
        assert health.json["databases"] == {"default": "connected", "replica": "disconnected"}
        restore_health(plain)
        await_reports_from(site, standby)


def test_total_outage_returns_503_and_recovers(plain: Cluster) -> None:
    with served(plain) as site:
        browser = site.browser()
        assert browser.get("/").status == 200
        support.crash(plain)
        page = browser.get("/", Accept="text/html")
        assert (page.status, page.headers["Retry-After"]) == (503, "2")
        assert b"The database cannot be reached" in page.body
        saved = browser.post("/add", Accept="application/json")
        assert (saved.status, saved.json["outcome"]) == (503, "not saved")
        health = browser.get("/api/health/")
        assert (health.status, health.json["status"]) == (503, "unavailable")
        assert browser.get("/api/health/live").status == 200
        assert browser.get("/api/health/ready").status == 503
        restore_health(plain)
        wait_until(lambda: browser.get("/").status == 200, deadline=30, waiting_for="pages to be answered again")
        wait_until(lambda: browser.post("/add").status == 200, deadline=30, waiting_for="pages to save again")


def test_database_failover_false_keeps_reads_on_the_primary(plain: Cluster) -> None:
    with served(plain, environment={"DATABASE_FAILOVER": "false"}) as site:
        assert site.browser().get("/").status == 200
        plain.runtime.kill(support.primary_of(plain))
        assert site.browser().get("/").status == 503
        assert site.browser().get("/report").status == 200, "explicit standby reads still work"


def test_outage_in_another_middleware_returns_503(plain: Cluster) -> None:
    with served(plain) as site:
        assert site.browser().get("/?touch").status == 200
        plain.runtime.kill(support.primary_of(plain))
        answer = site.browser().get("/?touch")
        assert (answer.status, answer.headers["Retry-After"]) == (503, "2")


def start_blocked_request(site: Served, path: str, folder: Path) -> Any:
    """Request a view that blocks until the test releases it; returns the future of its response."""
    from concurrent.futures import ThreadPoolExecutor

    threads = ThreadPoolExecutor()
    answer = threads.submit(site.browser().ask, "POST", f"{path}?barrier={folder}", {"Accept": "application/json"})
    wait_until((folder / "reached").exists, deadline=20, waiting_for="the page to get there")
    return answer


def test_a_transaction_never_reads_from_another_server(shop: Cluster, folder: Path) -> None:
    with served(shop) as site:
        answer = start_blocked_request(site, "/atomic", folder)
        shop.runtime.kill(old := support.primary_of(shop))
        wait_until(
            lambda: any(node.name != old for node in shop.engine.observe().primaries),
            deadline=60,
            waiting_for="another primary",
        )
        (folder / "go").touch()
        found = answer.result()
    assert found.status == 503
    assert "after" not in found.json


def test_read_after_own_write_never_uses_another_server(shop: Cluster, folder: Path) -> None:
    with served(shop) as site:
        answer = start_blocked_request(site, "/write-then-read", folder)
        shop.runtime.kill(support.primary_of(shop))
        (folder / "go").touch()
        found = answer.result()
    assert (found.status, found.json["outcome"]) == (503, "unknown")
