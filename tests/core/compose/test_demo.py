"""The demo application, the default `web` of a stack: it is built, and serves pages during a failover."""

from collections.abc import Iterator

import pytest

from haop.core.cluster import Cluster
from haop.core.operations import render
from haop.drills.run import DrillRun
from haop.drills.scenarios import find
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import require_compose
from tests.core.compose import stacks
from tests.django.serving import Browser


@pytest.fixture(scope="module")
def shop() -> Iterator[Cluster]:
    require_compose()
    with support.folder() as folder:
        made = support.make_project(folder / "shop", runtime="compose", redis=True, guard=True)
        port = max(node.port for node in made.project.spec.nodes) + 10
        with support.running(stacks.append_toml(made, f"\n[web]\nport = {port}\nlistens_on = 8000\n")) as cluster:
            yield cluster


@pytest.fixture
def browser(shop: Cluster) -> Browser:
    web = shop.project.spec.sidecars["web"]
    made = Browser(f"http://127.0.0.1:{web.port}")
    wait_until(lambda: made.get("/").status == 200, deadline=120, waiting_for="the application to answer")
    return made


def test_demo_is_built_from_the_shipped_sources(shop: Cluster, browser: Browser) -> None:
    health = browser.get("/api/health/").json
    assert (health["status"], health["redis"]) == ("healthy", "connected")
    assert {server["name"] for server in health["details"]["servers"]} == {"db1", "db2"}
    placed = stacks.loaded(shop.project.root)  # `up` has recorded this machine's cgroup driver
    assert not render.compare(placed.project, placed.stack()).stale, "what was built is what haop renders"
    assert shop.secrets.database_password not in "".join(stacks.inspect(shop, "web")["Config"]["Env"])
    assert browser.get("/report/").status == 200
    wait_until(
        lambda: stacks.inspect(shop, "web")["State"]["Health"]["Status"] == "healthy",
        deadline=60,
        waiting_for="its health check",
    )


def test_drill_requests_demo_pages_by_default(shop: Cluster, browser: Browser) -> None:
    report = DrillRun(shop, find("kill"), support.Quiet()).run()
    assert report.promoted_by == "guard"
    seen = report.application
    assert seen
    assert (seen.failed_reads, seen.read_recovery_seconds) == (0, 0.0)
    assert seen.write_recovery_seconds is not None
    assert seen.summary in report.summary
    wait_until(lambda: browser.get("/api/health/").json["status"] == "healthy", deadline=120, waiting_for="a standby")
