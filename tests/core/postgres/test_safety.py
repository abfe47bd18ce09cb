"""An operator's mistake, a killed haop or a hung node must not cause lost rows, two primaries or a stuck cluster.

Local only: these decisions do not depend on the runtime.
"""

from collections.abc import Iterator

import pytest

from haop.core.cluster import Cluster
from haop.core.engines.streaming.failover import Failover, PromotionPolicy
from haop.core.operations import failover, rejoin, restart, switchover
from haop.core.operations.up import up
from haop.core.project import intent
from haop.errors import HaopError, NoPrimary, Refused
from haop.model.health import Health
from haop.model.service import State
from haop.system.progress import NO_PROGRESS
from tests import support
from tests.support import Quiet


@pytest.fixture(scope="module")
def shared() -> Iterator[Cluster]:
    with (
        support.folder() as folder,
        support.running(support.make_project(folder / "shop", nodes=3, durability="sync")) as cluster,
    ):
        yield cluster


@pytest.fixture
def shop(shared: Cluster) -> Iterator[Cluster]:
    """Three nodes with synchronous replication, healthy before and after each test."""
    yield shared
    assert up(shared, Quiet()).health is Health.HEALTHY
    assert intent.read(shared.project) is None


def ignore_event(event: str, node: str) -> None:
    pass


def roles(cluster: Cluster) -> tuple[str, list[str]]:
    found = cluster.engine.observe()
    assert found.primary
    return found.primary.name, [node.name for node in found.standbys]


def sync_standby_names(cluster: Cluster) -> str:
    return str(support.sql(cluster, support.primary_of(cluster), "SHOW synchronous_standby_names")[0][0])


def test_sync_standby_names_are_kept_without_streaming_standby(shop: Cluster) -> None:
    _, standbys = roles(shop)
    for name in standbys:
        shop.runtime.pause(name)
    try:
        before = sync_standby_names(shop)
        assert before.startswith("ANY 1 (")
        shop.engine.await_streaming(frozenset(), 5)
        assert sync_standby_names(shop) == before
    finally:
        for name in standbys:
            shop.runtime.resume(name)


def test_failover_chooses_candidate_again_after_fencing(shop: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """The primary is unreachable but alive: until it is fenced, another standby can overtake the candidate."""
    old, standbys = roles(shop)
    support.sql(shop, old, "CREATE TABLE confirmed (id int)")
    shop.runtime.pause(old)
    chosen = failover.plan(shop, None).node
    other = next(name for name in standbys if name != chosen)
    fence = support.streaming(shop).data.fence

    def late(name: str) -> None:
        shop.runtime.resume(name)
        support.cut_stream(shop, chosen)
        support.sql(shop, name, "INSERT INTO confirmed SELECT generate_series(1, 1000)")
        fence(name)

    monkeypatch.setattr(support.streaming(shop).data, "fence", late)
    done = shop.engine.failover(None).run(NO_PROGRESS, ignore_event)
    monkeypatch.undo()
    assert done.node == other
    assert support.sql(shop, other, "SELECT count(*) FROM confirmed") == [(1000,)]


def test_sync_failover_is_refused_while_a_standby_is_unreachable(shop: Cluster) -> None:
    """Unless salvage succeeds: no standby can have more WAL than the dead primary."""
    old, (first, second) = roles(shop)
    shop.runtime.pause(second)
    shop.runtime.kill(old)
    try:
        engine, policy = support.streaming(shop), PromotionPolicy(salvage=False)
        risk = f"{first} may lack acknowledged writes: {second} may have confirmed later commits"
        for to in (None, first):
            with pytest.raises(Refused, match=risk):
                _ = Failover(engine, to, policy).plan
        support.run_shell_on_node(shop, old, 'mv "$PGDATA/pg_wal" "$PGDATA.away"')
        with pytest.raises(HaopError, match=f"primary fenced; no standby promoted: {risk}"):
            failover.execute(shop, None, ignore_event)
        assert shop.engine.observe().primaries == ()
        support.run_shell_on_node(shop, old, 'mv "$PGDATA.away" "$PGDATA/pg_wal"')
        assert failover.execute(shop, None, ignore_event).node == first
    finally:
        shop.runtime.resume(second)


def test_rejoin_repoints_standby_without_upstream(shop: Cluster) -> None:
    _, (first, _second) = roles(shop)
    support.cut_stream(shop, first)
    rejoin.rejoin(shop, first, ignore_event)
    assert shop.engine.observe().streams(first)


def test_failover_works_with_fenced_primary_and_stopped_standbys(shop: Cluster) -> None:
    old, standbys = roles(shop)
    support.streaming(shop).data.fence(old)
    for name in standbys:
        shop.runtime.stop(name)
    with pytest.raises(NoPrimary, match="no primary: every former primary is fenced") as raised:
        up(shop, Quiet())
    assert "haop failover" in (raised.value.hint or "")
    done = failover.execute(shop, failover.plan(shop, None).node, ignore_event)
    assert done.node in standbys


def test_early_switchover_failure_spares_primary(shop: Cluster) -> None:
    plan = switchover.plan(shop, None)
    switch = support.streaming(shop).switchover(plan.new)
    assert switch.plan == plan
    before = shop.engine.observe().primary
    shop.runtime.pause(plan.new)
    try:
        with pytest.raises(Refused, match="switchover not started") as raised:
            switch.hand_over()
    finally:
        shop.runtime.resume(plan.new)
    after = shop.engine.observe().primary
    assert raised.value.hint == "nothing was changed; haop status"
    assert before
    assert after
    assert (after.name, after.server.started_at) == (before.name, before.server.started_at)


def test_reinstated_node_is_fenced_again_before_promotion(shop: Cluster) -> None:
    """haop was killed after it had lifted the old primary's fence, and before it started that node."""
    old, _ = roles(shop)
    support.streaming(shop).data.fence(old)
    support.streaming(shop).data.reinstate(old)
    assert not shop.runtime.state(old).fenced
    assert failover.plan(shop, None).fence == (old,)


def test_hung_primary_still_counts_as_primary_for_restart(shop: Cluster) -> None:
    old, _ = roles(shop)
    shop.runtime.pause(old)
    try:
        assert restart.is_primary(shop, old)
        with pytest.raises(Refused, match=f"{old} is not running: paused"):
            restart.restart_node(shop, old, Quiet())
    finally:
        shop.runtime.resume(old)
    assert shop.runtime.state(old).state is State.RUNNING
