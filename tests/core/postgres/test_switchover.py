"""Switchovers under load, and their failures: one primary remains, and no write is lost."""

import os
import signal
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import pytest

from haop.clients.postgres import control
from haop.core.cluster import Cluster
from haop.core.engines.base import Switch
from haop.core.engines.streaming import switchover as switching
from haop.core.operations import status, switchover
from haop.core.operations.up import up
from haop.core.project import intent
from haop.core.runtimes.local.runtime import LocalRuntime
from haop.drills import queries
from haop.drills.ledger import Ledger
from haop.drills.measure import Measurement, measure
from haop.drills.workload import Workload
from haop.errors import HaopError, NoPrimary, Refused
from haop.model.health import Health
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import Haop
from tests.support import Quiet


@pytest.fixture(scope="module")
def shared(runtime: str) -> Iterator[Cluster]:
    with (
        support.folder() as folder,
        support.running(support.make_project(folder / "shop", runtime=runtime)) as cluster,
    ):
        yield cluster


@pytest.fixture
def shop(shared: Cluster, monkeypatch: pytest.MonkeyPatch) -> Iterator[Cluster]:
    """A pair that is healthy before and after each test, with short switchover timeouts."""
    monkeypatch.setattr(switching, "_STOP_SECONDS", 3)
    monkeypatch.setattr(switching, "_LAST_BYTES_SECONDS", 1.0)
    assert up(shared, Quiet()).health is Health.HEALTHY
    yield shared
    assert up(shared, Quiet()).health is Health.HEALTHY


@contextmanager
def load(cluster: Cluster) -> Iterator[Callable[[], Measurement]]:
    """Write continuously; yield a function that measures lost writes and gaps."""
    old, spec = support.primary_of(cluster), cluster.project.spec
    ledger = Ledger(old_primary=old)
    nodes = {node.name: cluster.runtime.endpoint(node.name) for node in spec.nodes}
    queries.make_ledger(nodes[old], cluster.accounts.admin, spec.database, spec.owner)

    def measured() -> Measurement:
        new = support.primary_of(cluster)
        written = queries.read_ledger(nodes[new], cluster.accounts.admin, spec.database)
        ledger.fault_at = ledger.begun_at
        ledger.read_back(*written)
        return measure(ledger)

    with Workload(ledger, nodes, cluster.accounts.application).running():
        wait_until(lambda: ledger.acknowledged() > 100, deadline=30, waiting_for="writes")
        yield measured
        seen = ledger.acknowledged()
        wait_until(
            lambda: ledger.acknowledged() > seen + 50, deadline=30, waiting_for="writes to be acknowledged again"
        )


def switch(cluster: Cluster, note: Callable[[str, str], None] = lambda _event, _node: None) -> Switch:
    plan = switchover.plan(cluster, None)
    switchover.execute(cluster, plan, Quiet(), note)
    return plan


def assert_nothing_lost(measured: Measurement) -> None:
    assert measured.acknowledged_writes > 100
    assert measured.lost == ()
    assert measured.unexpected == ()


@pytest.mark.core
def test_switchover_under_load_loses_no_write(shop: Cluster) -> None:
    with load(shop) as measured:
        plan = switch(shop)
        assert support.primary_of(shop) == plan.new
        decision = support.streaming(shop).last_decision(plan.old)
        assert decision.startswith("follow"), "it stopped at the last byte: nothing to rewind"
    measurement = measured()
    assert_nothing_lost(measurement)
    print(f"longest write gap {measurement.longest_write_gap_seconds:.2f} s")
    support.await_health(shop)
    assert intent.read(shop.project) is None


def assert_rolled_back(shop: Cluster, note: Callable[[str, str], None], match: str) -> None:
    """Assert that a switchover fails, reinstates the old primary, and reports that."""
    plan = switchover.plan(shop, None)
    with load(shop) as measured:
        with pytest.raises(HaopError, match=match) as raised:
            switchover.execute(shop, plan, Quiet(), note)
        assert raised.value.hint == f"{plan.old} is primary, no writes are lost; start the other nodes: haop up"
        assert support.primary_of(shop) == plan.old
        assert intent.read(shop.project) is None
    assert_nothing_lost(measured())


@pytest.mark.core
def test_candidate_missing_final_wal_is_not_promoted(shop: Cluster) -> None:
    """The candidate's stream is cut after it has caught up."""
    new = support.standby_of(shop)

    def cut(event: str, node: str) -> None:
        if event == "stopping":
            support.cut_stream(shop, new)

    assert_rolled_back(shop, cut, match=f"waiting for {new} to receive the end")
    shop.runtime.stop(new)  # the next start restores its primary_conninfo


def test_lagging_candidate_aborts_switchover_without_changes(shop: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(switching, "CATCH_UP_SECONDS", 0.5)
    monkeypatch.setattr(switching, "MAX_LAG_BYTES", 100_000)
    old, new = support.primary_of(shop), support.standby_of(shop)
    started = shop.engine.observe().primary
    plan = switchover.plan(shop, None)
    support.sql(shop, new, "SELECT pg_wal_replay_pause()")
    support.sql(shop, old, "SELECT pg_logical_emit_message(false, 'test', repeat('x', 1000000))")
    try:
        with pytest.raises(Refused, match=f"waiting for {new} to catch up with {old}"):
            switchover.execute(shop, plan, Quiet(), lambda _event, _node: None)
    finally:
        support.sql(shop, new, "SELECT pg_wal_replay_resume()")
    after = shop.engine.observe().primary
    assert started
    assert after
    assert (after.name, after.server.started_at) == (old, started.server.started_at)
    assert intent.read(shop.project) is None


def test_blocked_switchover_is_a_refusal_only_if_nothing_changed(shop: Cluster, haop: Haop, monkeypatch) -> None:
    monkeypatch.setattr(switching, "CATCH_UP_SECONDS", 0.1)
    monkeypatch.setattr(switching, "MAX_LAG_BYTES", -1)
    root, before = str(shop.project.root), [*shop.project.events()]
    blocked = haop("-C", root, "switchover", "--yes")
    assert (blocked.code, "nothing was changed" in blocked.err) == (2, True)
    assert [*shop.project.events()] == before
    rolling = haop("-C", root, "restart", "--rolling", "--yes")
    assert (rolling.code, f"only {support.standby_of(shop)} restarted" in rolling.err) == (1, True)


def test_switchover_rolls_back_if_candidate_dies(shop: Cluster) -> None:
    for moment in ("stopping", "stopped", "promoting"):
        new = support.standby_of(shop)

        def kill(event: str, node: str, moment: str = moment, new: str = new) -> None:
            if event == moment:
                shop.runtime.kill(new)

        assert_rolled_back(shop, kill, match=f"switchover to {new} failed: ")
        assert up(shop, Quiet()).health is Health.HEALTHY, moment


def test_candidate_that_dies_after_promotion_stays_primary(shop: Cluster) -> None:
    plan = switchover.plan(shop, None)

    def kill(event: str, node: str) -> None:
        if event == "promoted":
            shop.runtime.kill(plan.new)

    with load(shop) as measured:
        with pytest.raises(HaopError) as raised:
            switchover.execute(shop, plan, Quiet(), kill)
        assert support.primary_of(shop) == plan.new
        assert (raised.value.hint or "").startswith(f"{plan.new} is primary, no writes are lost")
    assert_nothing_lost(measured())


def test_switchover_rolls_back_if_primary_does_not_stop(shop: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """A backend that ignores all signals blocks the clean shutdown forever."""
    old = support.primary_of(shop)
    monkeypatch.setattr(LocalRuntime, "resume", lambda *_: None)  # it would thaw the session
    with support.connect(shop, old, shop.accounts.application) as session:
        pid = session.info.backend_pid
        os.kill(pid, signal.SIGSTOP)
        assert_rolled_back(shop, lambda _event, _node: None, match="to exit|did not stop cleanly")


def test_interrupted_switchover_rolls_back_immediately(shop: Cluster) -> None:
    plan = switchover.plan(shop, None)

    def interrupt(event: str, node: str) -> None:
        if event == "stopped":
            raise KeyboardInterrupt

    with load(shop) as measured:
        with pytest.raises(KeyboardInterrupt):
            switchover.execute(shop, plan, Quiet(), interrupt)
        assert support.primary_of(shop) == plan.old
        assert intent.read(shop.project) is None
    assert_nothing_lost(measured())


def test_killed_switchover_is_resolved_by_up(shop: Cluster) -> None:
    """Simulates SIGKILL: no later step runs, and nothing is rolled back."""
    for moment in ("stopping", "stopped", "fenced", "promoting", "promoted"):
        plan = switchover.plan(shop, None)
        killed_at(shop, plan, moment)
        assert intent.read(shop.project), moment
        assert "interrupted" in {finding.code for finding in status.observe(shop).findings}, moment
        assert up(shop, Quiet()).health is Health.HEALTHY, moment
        assert support.primary_of(shop) == (plan.new if moment == "promoted" else plan.old), moment
        assert intent.read(shop.project) is None, moment


def killed_at(shop: Cluster, plan: Switch, moment: str) -> None:
    class Killed(BaseException):
        pass

    def kill(event: str, node: str) -> None:
        if event == moment:
            raise Killed

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(switching.Switchover, "_roll_back", lambda _: None)
        patch.setattr(intent, "clear", lambda _: None)
        with pytest.raises(Killed):
            switchover.execute(shop, plan, Quiet(), kill)


def test_impossible_switchover_is_refused(shop: Cluster) -> None:
    old, new = support.primary_of(shop), support.standby_of(shop)
    with pytest.raises(Refused, match=f"{old} is already the primary"):
        switchover.plan(shop, old)
    with pytest.raises(Refused, match="there is no node 'db9'"):
        switchover.plan(shop, "db9")
    shop.runtime.pause(new)
    try:
        with pytest.raises(Refused, match=f"no standby is streaming from {old}"):
            switchover.plan(shop, None)
        with pytest.raises(Refused, match=f"{new} is not streaming from {old}"):
            switchover.plan(shop, new)
    finally:
        shop.runtime.resume(new)
    shop.runtime.pause(old)
    try:
        with pytest.raises(NoPrimary):
            switchover.plan(shop, None)
    finally:
        shop.runtime.resume(old)


def test_control_file_parser_matches_pg_controldata(shop: Cluster) -> None:
    name = support.standby_of(shop)
    shop.runtime.stop(name)
    read = control.parse(support.streaming(shop).data.read(name, control.PATH) or b"")
    output = support.run_shell_on_node(shop, name, 'pg_controldata -D "$PGDATA"')
    fields = dict(line.split(":", 1) for line in output.splitlines() if ":" in line)
    assert fields["Latest checkpoint location"].strip() == str(read.checkpoint)
    assert fields["Database cluster state"].strip() == "shut down in recovery"
    assert (read.standby, read.clean) == (True, False)
    with pytest.raises(HaopError, match="truncated"):
        control.parse(b"short")
