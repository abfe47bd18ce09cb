"""A node starts and follows its primary, whatever a step that failed has left on its disk."""

from collections.abc import Iterator

import pytest

from haop.core.cluster import Cluster
from haop.core.engines.streaming.following import await_streaming
from haop.core.operations import failover
from haop.core.operations.up import up
from haop.errors import HaopError
from haop.model.health import Health
from haop.system.waiting import wait_until
from tests import support
from tests.support import Quiet

# What a failed promotion leaves in pg_wal. $next is the timeline above the standby's, $at the end of its WAL.
PLACEHOLDER = 'echo "# of another node" >"$next.history"'
SEGMENT = 'cp -p "$own$segment" "$next$segment"'
HISTORY = """{ cat "$own.history" || true; printf '%d\\t%s\\tpromoted\\n' "0x$own" "$at"; } >"$next.history\""""
WITHOUT_TIMELINE = {
    "placeholder": PLACEHOLDER,
    "empty history": ': >"$next.history"',
    "truncated history": """printf '%d\\t0/' "0x$own" >"$next.history\"""",
    "segment": SEGMENT,
    "placeholder, and a segment of the timeline above": f'{PLACEHOLDER}; cp -p "$own$segment" "$second$segment"',
}


@pytest.fixture
def shop(shared: Cluster) -> Iterator[Cluster]:
    yield shared
    assert up(shared, Quiet()).health is Health.HEALTHY


def in_wal_of(cluster: Cluster, node: str, script: str) -> str:
    return support.run_shell_on_node(cluster, node, f'cd "$PGDATA/pg_wal"; {script}')


def stop_with_debris(cluster: Cluster, standby: str, script: str) -> str:
    """Returns the names in pg_wal from before."""
    primary = support.primary_of(cluster)
    support.sql(cluster, primary, "CHECKPOINT")
    support.sql(cluster, primary, "SELECT pg_logical_emit_message(true, 'debris', '')")
    ((end, name),) = support.sql(
        cluster, primary, "SELECT at::text, pg_walfile_name(at) FROM pg_current_wal_flush_lsn() AS at"
    )
    replayed = f"SELECT 1 WHERE pg_last_wal_replay_lsn() >= '{end}'"
    wait_until(lambda: support.sql(cluster, standby, replayed), deadline=60, waiting_for=f"{standby} to replay")
    support.sql(cluster, standby, "CHECKPOINT")
    support.cut_stream(cluster, standby)
    ((at,),) = support.sql(cluster, standby, "SELECT pg_last_wal_receive_lsn()::text")
    cluster.runtime.stop(standby)
    before, own = in_wal_of(cluster, standby, "ls"), int(str(name)[:8], 16)
    values = f"own={own:08X} next={own + 1:08X} second={own + 2:08X} segment={str(name)[8:]} at={at}"
    in_wal_of(cluster, standby, f"{values}; {script}")
    return before


def start(cluster: Cluster, node: str) -> None:
    cluster.runtime.start(cluster.engine.services()[node])


@pytest.mark.parametrize(
    "script",
    [*WITHOUT_TIMELINE.values(), f"{SEGMENT}; {HISTORY}"],
    ids=[*WITHOUT_TIMELINE, "timeline without a record"],
)
def test_standby_follows_after_a_failed_promotion(shop: Cluster, script: str) -> None:
    standby = support.standby_of(shop)
    before = stop_with_debris(shop, standby, script)
    start(shop, standby)
    await_streaming(support.streaming(shop), frozenset({standby}), 20)
    assert in_wal_of(shop, standby, "ls") == before


def test_segment_of_a_timeline_with_a_damaged_history_is_not_deleted(shop: Cluster) -> None:
    standby = support.standby_of(shop)
    before = stop_with_debris(shop, standby, f"{SEGMENT}; {WITHOUT_TIMELINE['truncated history']}")
    debris = set(in_wal_of(shop, standby, "ls").split()) - set(before.split())
    start(shop, standby)
    with pytest.raises(HaopError, match=rf"history is damaged, .*: haop rebuild {standby}"):
        await_streaming(support.streaming(shop), frozenset({standby}), 20)
    shop.runtime.stop(standby)
    in_wal_of(shop, standby, f"rm {' '.join(debris)}")


def test_standby_with_a_placeholder_starts_without_a_primary_and_is_promoted(shop: Cluster) -> None:
    primary, standby = support.primary_of(shop), support.standby_of(shop)
    stop_with_debris(shop, standby, PLACEHOLDER)
    shop.runtime.kill(primary)
    start(shop, standby)
    wait_until(lambda: shop.engine.observe().standbys, deadline=20, waiting_for=f"{standby} to answer")
    assert failover.execute(shop, None, lambda *_: None).node == standby


def test_empty_system_identifier_of_the_cluster_is_written_again(shop: Cluster) -> None:
    standby, identity = support.standby_of(shop), shop.project.dot_haop / "local/cluster/system_identifier"
    whole = identity.read_text()
    shop.runtime.stop(standby)
    identity.write_text("")
    try:
        start(shop, standby)
        await_streaming(support.streaming(shop), frozenset({standby}), 20)
        assert identity.read_text() == whole
    finally:
        identity.write_text(whole)
