"""`haop drill heal` repairs the cluster after a drill was interrupted by a signal."""

import signal
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial

import pytest
from typer.testing import CliRunner

from haop.cli.app import app
from haop.core.cluster import Cluster
from haop.core.operations import status
from haop.core.operations.up import up
from haop.core.project import intent
from haop.core.state.records.operations import Intent
from haop.drills import history
from haop.model.health import Health
from haop.model.service import State
from haop.system.waiting import wait_until
from tests import support
from tests.failure_points import interrupt
from tests.hints import follow_hints
from tests.support import Quiet

CONTENT = "SELECT count(*), md5(string_agg(orders::text, ',' ORDER BY id)) FROM orders"
SCHEMA = "SELECT 1 FROM pg_namespace WHERE nspname = 'haop_drill'"
_RUN = "haop.drills.run.DrillRun"
# The drill, and where it is killed.
POINTS = {
    "primary_paused": ("pause", f"before {_RUN}.react"),
    "standby_promoted": ("kill", f"after {_RUN}.react"),
}


@dataclass
class Shop:
    """A running cluster with a user's table."""

    cluster: Cluster

    def command(self, *arguments):
        return ("-C", str(self.cluster.project.root), "drill", *arguments, "--yes")

    def order(self) -> list[tuple[object, ...]]:
        """Insert a row, wait until every standby has it, and return the table's digest."""
        cluster, primary = self.cluster, support.primary_of(self.cluster)
        support.sql(cluster, primary, "INSERT INTO orders (item) VALUES (gen_random_uuid())", database="shop")
        content = support.sql(cluster, primary, CONTENT, database="shop")
        for node in cluster.engine.observe().standbys:
            has_it = partial(self._holds, node.name, content)
            wait_until(has_it, deadline=20, waiting_for=f"{node.name} to have the order")
        return content

    def _holds(self, node: str, content: list[tuple[object, ...]]) -> bool:
        return support.sql(self.cluster, node, CONTENT, database="shop") == content

    def heal(self) -> None:
        done = CliRunner().invoke(app, ["-C", str(self.cluster.project.root), "drill", "heal", "--yes"])
        assert done.exit_code == 0, (done.output, done.exception)

    def assert_healed(self, content: list[tuple[object, ...]]) -> None:
        """Assert health, no pending operation, no leftovers of the drill, and an unchanged table on every node."""
        cluster = self.cluster
        found = status.observe(cluster)
        assert found.health is Health.HEALTHY, found.findings
        assert intent.read(cluster.project) is None
        for node in cluster.project.spec.nodes:
            assert self._holds(node.name, content), node.name
            assert support.sql(cluster, node.name, SCHEMA, database="shop") == [], node.name
        drills = cluster.project.dot_haop / "drills"
        assert not history.history(cluster.project).damaged
        assert not drills.exists() or {path.suffix for path in drills.iterdir()} <= {".json", ".gz", ".html"}
        self.assert_no_orphans()

    def assert_no_orphans(self) -> None:
        nodes = [node.name for node in self.cluster.project.spec.nodes]
        processes = [command for command in support.processes_in(self.cluster.project.root) if "-m haop" in command]
        processes += [each for each in support.processes_in(self.cluster.project.dot_haop) if "node.sh" not in each]
        servers = [f"{self.cluster.project.dot_haop}/local/{name}/data" for name in nodes]
        assert sorted(server for command in processes for server in servers if server in command) == sorted(servers)
        assert len(processes) == len(nodes), processes


@pytest.fixture(scope="module")
def shop(runtime: str) -> Iterator[Shop]:
    with (
        support.folder() as folder,
        support.running(support.make_project(folder / "shop", runtime=runtime, durability="sync")) as cluster,
    ):
        table = "CREATE TABLE orders (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, item uuid)"
        support.sql(cluster, "db1", table, database="shop")
        rows = "INSERT INTO orders (item) SELECT gen_random_uuid() FROM generate_series(1, 1000)"
        support.sql(cluster, "db1", rows, database="shop")
        yield Shop(cluster)


@pytest.mark.parametrize("point", POINTS)
def test_a_drill_that_is_killed_at_a_named_point_is_healed(shop, point):
    fault, at = POINTS[point]
    content = shop.order()
    interrupt(shop.command("run", fault), at)
    assert intent.read(shop.cluster.project).is_drill
    follow_hints(shop.cluster.project.root)
    shop.assert_healed(content)


def test_sigterm_during_drill_prints_heal_command(shop: Shop) -> None:
    content = shop.order()  # the drill undoes this fault when it exits, before any heal
    output = interrupt(shop.command("failover", "--fault", "pause"), f"before {_RUN}.react", number=signal.SIGTERM)
    assert "repair the cluster: haop drill heal" in output
    services = [node.service for node in shop.cluster.engine.observe().nodes]
    assert not any(service.state is State.PAUSED for service in services)
    found = {finding.code: finding for finding in status.observe(shop.cluster).findings}
    assert "drill failover pause of " in found["interrupted"].message
    assert found["interrupted"].hint == "repair the cluster: haop drill heal"
    shop.heal()
    shop.assert_healed(content)


def test_drill_interrupted_before_the_fault_leaves_nothing(shop: Shop) -> None:
    content, primary = shop.order(), support.primary_of(shop.cluster)
    output = interrupt(shop.command("failover"), f"before {_RUN}.warm_up", number=signal.SIGINT)
    assert "haop drill heal" not in output
    assert support.primary_of(shop.cluster) == primary
    gone = lambda: not support.sql(shop.cluster, support.standby_of(shop.cluster), SCHEMA, database="shop")  # noqa: E731
    wait_until(gone, deadline=20, waiting_for="the standby to replay that")
    shop.assert_healed(content)


def test_interrupted_drill_is_healed_first_and_only_after_confirmation(shop: Shop) -> None:
    content, cluster = shop.order(), shop.cluster
    old = support.primary_of(cluster)
    root = ["-C", str(cluster.project.root)]
    intent.write(cluster.project, Intent(action="drill failover kill", fault="kill", node=old, at="noon"))
    support.streaming(cluster).data.fence(old)  # as by a drill that was killed before the promotion
    for command in (["drill", "failover"], ["drill", "heal"]):
        refused = CliRunner().invoke(app, [*root, *command])
        assert refused.exit_code == 2
        assert f"Interrupted: drill failover kill of {old}, started at noon" in refused.stderr
    assert "haop drill heal" in CliRunner().invoke(app, [*root, "drill", "failover"]).stderr
    assert cluster.runtime.state(old).fenced, "nothing was changed"
    assert up(cluster, Quiet()).health is Health.HEALTHY
    assert support.primary_of(cluster) == old, "no standby was promoted, so the primary must stay"
    shop.assert_healed(content)
    nothing = CliRunner().invoke(app, [*root, "drill", "heal"])
    assert (nothing.exit_code, nothing.stdout) == (0, "nothing to repair: no drill or switchover was interrupted\n")
