"""`haop drill heal` repairs the cluster after a drill was interrupted at any instant, by any signal.

Each runtime uses one cluster for all tests: synchronous as processes, asynchronous as containers.
"""

import json
import random
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import pytest
from typer.testing import CliRunner

from haop.cli.app import app
from haop.cluster import Cluster
from haop.drills import history
from haop.drills.catalogue import drills, find
from haop.drills.run import DrillRun
from haop.model.health import Health
from haop.model.service import Problem, State
from haop.operations import status
from haop.operations.up import up
from haop.project import intent
from haop.system.programs import run
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import SEED
from tests.failure_points import Timer, interrupt
from tests.hints import follow_hints
from tests.support import Quiet

CONTENT = "SELECT count(*), md5(string_agg(orders::text, ',' ORDER BY id)) FROM orders"
SCHEMA = "SELECT 1 FROM pg_namespace WHERE nspname = 'haop_drill'"
_RUN = "haop.drills.run.DrillRun"
LAST = "before haop.project.intent.clear"
# The drill, and where it is killed.
POINTS = {
    "table_created": ("kill", f"before {_RUN}.warm_up"),
    "fault_recorded": ("kill", "before haop.drills.stage.Stage.mark_fault_start"),
    "primary_killed": ("kill", f"before {_RUN}.react"),
    "primary_paused": ("pause", f"before {_RUN}.react"),
    "primary_fenced": ("kill", "before haop.engines.streaming.members.Members.promote"),
    "standby_promoted": ("kill", f"after {_RUN}.react"),
    "table_dropped": ("kill", LAST),
}


@dataclass
class Shop:
    """A running cluster with a user's table, and the measured durations of its drills."""

    cluster: Cluster
    lengths: dict[str, float] = field(default_factory=dict)

    @property
    def drills(self) -> list[str]:
        return [name for name, drill in drills().items() if not drill.unsupported_reason(self.cluster)]

    def command(self, *arguments):
        return ("-C", str(self.cluster.project.root), "drill", *arguments, "--yes")

    def begin(self, *arguments: str) -> subprocess.Popen[str]:
        argv = [sys.executable, "-m", "haop", *self.command(*arguments)]
        return subprocess.Popen(argv, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)

    def length(self, fault: str) -> float:
        """The duration of an uninterrupted drill, in seconds."""
        if fault not in self.lengths:
            begun = time.monotonic()
            process = self.begin("run", fault, "--json")
            output = process.communicate(timeout=120)
            self.lengths[fault] = time.monotonic() - begun
            lost = json.loads(output[0])["lost"]
            assert not (lost and self.cluster.project.spec.synchronous), output
            assert process.returncode == (3 if lost else 0), output
            assert intent.read(self.cluster.project) is None, output
        return self.lengths[fault]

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
        drills = cluster.project.state / "drills"
        assert not history.history(cluster.project).damaged
        assert not drills.exists() or {path.suffix for path in drills.iterdir()} <= {".json", ".gz", ".html"}
        self.assert_no_orphans()

    def assert_no_orphans(self) -> None:
        nodes = [node.name for node in self.cluster.project.spec.nodes]
        processes = [command for command in support.processes_in(self.cluster.project.root) if "-m haop" in command]
        if self.cluster.project.spec.runtime == "local":
            processes += [each for each in support.processes_in(self.cluster.project.state) if "node.sh" not in each]
            servers = [f"{self.cluster.project.state}/local/{name}/data" for name in nodes]
            assert sorted(server for command in processes for server in servers if server in command) == sorted(servers)
            assert len(processes) == len(nodes), processes
        else:
            label = f"label=com.docker.compose.project={self.cluster.project.spec.name}"
            output = run(("docker", "ps", "--all", "--filter", label, "--format", "{{.Names}}")).stdout.split()
            assert sorted(name.split("-")[-2] for name in output) == [*nodes, "haop_apply"]
            assert processes == []


@pytest.fixture(scope="module")
def shop(runtime: str) -> Iterator[Shop]:
    durability = "sync" if runtime == "local" else "async"
    with (
        support.folder() as folder,
        support.running(support.make_project(folder / "shop", runtime=runtime, durability=durability)) as cluster,
    ):
        table = "CREATE TABLE orders (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, item uuid)"
        support.sql(cluster, "db1", table, database="shop")
        rows = "INSERT INTO orders (item) SELECT gen_random_uuid() FROM generate_series(1, 1000)"
        support.sql(cluster, "db1", rows, database="shop")
        yield Shop(cluster)


@pytest.mark.parametrize("point", POINTS)
@pytest.mark.sampled(cases="recorded|paused|local-primary_fenced|promoted")
@pytest.mark.runtimes("local", "compose")
def test_a_drill_that_is_killed_at_a_named_point_is_healed(shop, point):
    fault, at = POINTS[point]
    content = shop.order()
    interrupt(shop.command("run", fault), at)
    assert intent.read(shop.cluster.project).is_drill
    follow_hints(shop.cluster.project.root)
    shop.assert_healed(content)


@pytest.mark.soak
def test_a_drill_that_is_killed_at_a_random_instant_is_healed(shop: Shop, repetition: int) -> None:
    fault = shop.drills[(SEED + repetition) % len(shop.drills)]  # thirty repetitions cover every drill
    instant = Timer(random.Random(f"{SEED} {repetition}").random() * shop.length(fault))
    content = shop.order()
    interrupt(shop.command("run", fault), LAST, sooner=instant)
    shop.heal()
    shop.assert_healed(content)


@pytest.mark.parametrize("ending", [signal.SIGINT, signal.SIGTERM])
@pytest.mark.runtimes("local", "compose")
def test_sigint_or_sigterm_during_drill_prints_heal_command(shop: Shop, ending: signal.Signals) -> None:
    fault = "pause" if shop.cluster.project.spec.runtime == "local" else "partition"
    content = shop.order()  # the drill undoes this fault when it exits, before any heal
    output = interrupt(shop.command("failover", "--fault", fault), f"before {_RUN}.react", number=ending)
    assert "repair the cluster: haop drill heal" in output
    services = [node.service for node in shop.cluster.engine.observe().nodes]
    assert not any(service.state is State.PAUSED or Problem.CUT_OFF in (service.remark or "") for service in services)
    found = {finding.code: finding for finding in status.observe(shop.cluster).findings}
    assert f"drill failover {fault} of " in found["interrupted"].message
    assert found["interrupted"].hint == "repair the cluster: haop drill heal"
    shop.heal()
    shop.assert_healed(content)


@pytest.mark.parametrize("fault", ["pause", "kill"])
def test_sigint_during_fault_injection_is_deferred(shop: Shop, fault: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Docker completes a request even if its client has stopped waiting, so the cleanup must come after the fault."""
    cluster, content, primary = shop.cluster, shop.order(), support.primary_of(shop.cluster)
    really = getattr(cluster.runtime, fault)

    def interrupted(node: str) -> None:
        signal.raise_signal(signal.SIGINT)
        really(node)

    run = DrillRun(cluster, find(fault), Quiet())
    run.require_steady_state()
    monkeypatch.setattr(cluster.runtime, fault, interrupted)
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        with (
            pytest.raises(KeyboardInterrupt),
            run.fault_injected(intent.begin(cluster.project, "drill", primary)),
        ):
            pytest.fail("it was interrupted")
    finally:
        signal.signal(signal.SIGINT, before)
    assert cluster.runtime.state(primary).state is (State.RUNNING if fault == "pause" else State.STOPPED)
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


@pytest.mark.parametrize(
    "at", ["after recover from", "before set up roles", "before haop.drills.feature.finish"],
    ids=["recovered", "primary_started", "table_left"],
)  # fmt: skip
@pytest.mark.sampled(cases="primary_started")
def test_a_heal_that_is_killed_is_completed_by_the_next(shop, at):
    kill_drill_and_heal(shop, at)


@pytest.mark.soak
def test_a_heal_that_is_killed_at_a_random_instant_is_completed_by_the_next(shop):
    kill_drill_and_heal(shop, LAST, Timer(random.Random(SEED).uniform(0, 2)))


def kill_drill_and_heal(shop, at, sooner=None):
    content = shop.order()
    interrupt(shop.command("failover"), f"before {_RUN}.react")
    interrupt(shop.command("heal"), at, sooner=sooner)
    assert intent.read(shop.cluster.project).is_drill
    shop.heal()
    shop.assert_healed(content)


@pytest.mark.core
def test_interrupted_drill_is_healed_first_and_only_after_confirmation(shop: Shop) -> None:
    content, cluster = shop.order(), shop.cluster
    old = support.primary_of(cluster)
    root = ["-C", str(cluster.project.root)]
    intent.write(cluster.project, intent.Intent(action="drill failover kill", fault="kill", node=old, at="noon"))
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


def test_heal_repoints_standby_to_the_new_primary(folder: Path, runtime: str, monkeypatch: pytest.MonkeyPatch) -> None:
    def killed(*_: object) -> None:
        raise KeyboardInterrupt

    with support.running(support.make_project(folder / "shop", nodes=3)) as cluster:
        monkeypatch.setattr(cluster.engine, "repoint_standbys", killed)
        with pytest.raises(KeyboardInterrupt):
            DrillRun(cluster, find("kill"), Quiet()).run()
        found = cluster.engine.observe()
        assert [node.name for node in found.standbys if not found.streams(node.name)], "the third node does not stream"
        assert up(cluster, Quiet()).health is Health.HEALTHY
        assert support.primary_of(cluster) != "db1"
