"""Under Patroni the last writes of a primary survive `haop down`."""

import pytest

from haop.core.cluster import Cluster
from haop.core.operations import status
from haop.core.operations.down import down
from haop.core.operations.up import up
from haop.model.health import Health
from haop.model.service import State
from haop.system.progress import NO_PROGRESS
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import require_compose
from tests.core.compose.stacks import docker
from tests.core.hosts.support import Writer
from tests.findings import assert_outcome


@pytest.fixture(scope="module")
def shop():
    require_compose()
    with support.folder() as folder:
        made = support.make_project(folder / "shop", runtime="hosts", nodes=2)
        with support.running(made) as cluster:
            yield cluster


@pytest.fixture(autouse=True)
def _logs(shop):
    """Print the logs; pytest shows them if the test fails."""
    yield
    support.print_logs(Cluster.of(shop.project))


def test_up_after_down_starts_the_last_primary_first(haop, shop):
    root, primary = str(shop.project.root), support.primary_of(shop)
    assert haop("-C", root, "down").code == 0
    name = shop.project.spec.name
    assert docker("ps", "--quiet", f"--filter=volume={name}_{primary}"), "a prune would delete an unused volume"
    shop.runtime.create(shop.services(), NO_PROGRESS.step)  # simulates an interrupted `up`
    states = [shop.runtime.state(node).state for node in ("db1", "db2")]
    assert states == [State.STOPPED] * 2, "restore cluster replaces nodes that are absent"
    done = haop("-C", root, "up")
    assert done.code == 0, done.err
    assert f"start {primary}, the last primary" in done.out + done.err
    assert support.primary_of(shop) == primary
    assert not docker("ps", "--all", "--quiet", f"--filter=name={name}-keeper")


def test_after_down_the_standby_has_every_acknowledged_write(shop, monkeypatch):
    """The last primary does not start, so the standby is promoted."""
    primary, standby = support.primary_of(shop), support.standby_of(shop)
    with Writer(shop, []) as writer:
        stopped = down(shop, NO_PROGRESS, volumes=False, report=print)
    start = shop.runtime.start
    with monkeypatch.context() as late:
        late.setattr(shop.runtime, "start", lambda service: None if service.name == primary else start(service))
        up(shop, NO_PROGRESS)
    rows = support.sql(shop, standby, "SELECT n FROM moved", database="shop")
    assert up(shop, NO_PROGRESS).health is Health.HEALTHY
    assert set(writer.acknowledged) - {n for (n,) in rows} == set()
    assert stopped == (primary, standby)


def test_an_interrupted_down_promotes_no_standby_and_up_allows_failovers_again(shop):
    primary, standby = support.primary_of(shop), support.standby_of(shop)
    shop.engine.stop(primary)
    declined = "not allowed to promote"
    wait_until(
        lambda: any(declined in line.message for line in shop.runtime.logs([standby])),
        deadline=30,
        pause=0.5,
        waiting_for=f"{standby} to decline the promotion",
    )
    assert (shop.engine.observe().primary, shop.runtime.state(primary).state) == (None, State.STOPPED)
    assert up(shop, NO_PROGRESS).health is Health.HEALTHY
    assert support.primary_of(shop) == primary
    wait_until(
        lambda: "tags" not in shop.engine.call_api(standby, "/patroni").body, deadline=30, waiting_for="the reload"
    )


def test_status_reports_a_standby_that_an_interrupted_down_has_tagged(haop, shop, monkeypatch):
    root = str(shop.project.root)
    with monkeypatch.context() as interrupted:
        interrupted.setattr(shop.runtime, "stop", lambda _: None)
        shop.engine.stop(support.primary_of(shop))
    wait_until(lambda: status.observe(shop).findings, deadline=30, pause=0.5, waiting_for="the tag to be in etcd")
    assert_outcome(haop("-C", root, "status"), shop, {"standby-nofailover"})
    assert_outcome(haop("-C", root, "up"), shop, set())
