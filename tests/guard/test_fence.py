"""The guard enforces fencing: it kills a server on a fenced data directory, even while paused."""

from haop.core.cluster import Cluster
from haop.core.operations import failover
from haop.core.project import guard_hold
from haop.system.waiting import wait_until
from tests import support
from tests.guard.events import await_event


def ignore_event(event: str, node: str) -> None:
    pass


def test_paused_guard_kills_server_on_fenced_data(shop: Cluster) -> None:
    old = support.primary_of(shop)
    guard_hold.pause(shop.project, None, "a test")
    shop.runtime.kill(old)
    with guard_hold.hold(shop.project, "failover"):
        failover.execute(shop, None, ignore_event)
    with support.started_outside_haop(shop, old):
        assert await_event(shop, "guard kill intruder").startswith("fenced, but ")
        wait_until(lambda: not shop.runtime.state(old).intruder, deadline=20, waiting_for=f"{old} to be gone")
    assert shop.runtime.state(old).fenced, "paused, it does no more than that"
    guard_hold.resume(shop.project)  # the guard then rejoins the node
