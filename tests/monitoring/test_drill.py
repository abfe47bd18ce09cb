"""`haop drill alert` proves that notifications are delivered, or explains why they are not."""

import json
from collections.abc import Iterator
from typing import Any

import pytest

from haop.core.cluster import Cluster
from tests import support
from tests.conftest import Haop, require_compose
from tests.monitoring.receiver import Receiver
from tests.monitoring.support import change_notify_urls, docker_bridge_address, monitored


@pytest.fixture(scope="module")
def receiver() -> Iterator[Receiver]:
    require_compose()
    with Receiver(docker_bridge_address()).running() as running:
        yield running


@pytest.fixture(scope="module")
def shop(receiver: Receiver) -> Iterator[Cluster]:
    with monitored(receiver) as cluster:
        yield cluster


def run_alert_drill(haop: Haop, shop: Cluster, *arguments: str) -> tuple[int, dict[str, Any]]:
    """Run `haop drill alert`; return the exit code and the result of the last alert."""
    done = haop("-C", str(shop.project.root), "drill", "alert", *arguments, "--json")
    return done.code, json.loads(done.out)["alerts"][-1]


def test_no_primary_alert_and_its_resolution_are_delivered(haop: Haop, shop: Cluster, receiver: Receiver) -> None:
    before = support.primary_of(shop)
    code, result = run_alert_drill(haop, shop, "no-primary", "--yes")
    assert (code, result["word"]) == (0, "passed"), result
    name = shop.project.spec.name
    assert f"{name}: drill: no node accepts writes" in receiver.titles()
    assert f"{name}: drill: solved: no node accepts writes" in receiver.titles()
    print(f"told after {result['told_seconds']:.1f} s")
    assert result["told_seconds"] < 60
    assert support.primary_of(shop) == before
    assert haop("-C", str(shop.project.root), "status").code == 0


def test_failed_receiver_is_reported(haop: Haop, shop: Cluster, receiver: Receiver) -> None:
    change_notify_urls(shop, receiver.url, "json://127.0.0.1:9/")  # no server listens on port 9
    code, result = run_alert_drill(haop, shop, "--heartbeat")
    assert (code, result["receivers"]) == (3, {"json (address 1)": True, "json (address 2)": False}), result
    assert "json (address 2) did not accept the message" in result["reason"]
    change_notify_urls(shop, receiver.url)
    receiver.broken = True
    try:
        code, result = run_alert_drill(haop, shop, "--heartbeat")
    finally:
        receiver.broken = False
    assert (code, result["receivers"]) == (3, {"json (address 1)": False}), result
