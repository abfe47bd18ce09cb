"""Fencing: PostgreSQL refuses to start on fenced data, and a server that runs there anyway is killed."""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import PurePosixPath

import pytest

from haop.core.cluster import Cluster
from haop.core.engines.streaming import promotions
from haop.core.engines.streaming.recovery import reinstate
from haop.core.operations import failover, rejoin, status
from haop.core.operations.up import up
from haop.core.runtimes.local import processes
from haop.diagnostics.check.run import check
from haop.errors import HaopError, NoPrimary
from haop.model.health import Health
from haop.system.waiting import wait_until
from tests import support
from tests.core.postgres.agreement import assert_all_agree
from tests.support import Quiet

_NOTE, _CONF = PurePosixPath("FENCED.txt"), PurePosixPath("postgresql.auto.conf")
# A manual start by an operator. The server has no socket, and its log is in a file that haop does not read.
_START = 'pg_ctl -D "$PGDATA" start -w -t 20 -o "-c listen_addresses= -c unix_socket_directories=" -l "$PGDATA.log"'


def ignore_event(event: str, node: str) -> None:
    pass


@contextmanager
def served_by_hand(cluster: Cluster, node: str) -> Iterator[None]:
    with support.started_outside_haop(cluster, node):
        try:
            wait_until(lambda: cluster.runtime.state(node).intruder, deadline=60, waiting_for=f"{node} by hand")
        except HaopError as error:
            log = support.run_shell_on_node(cluster, node, 'cat "$PGDATA.log" || true')
            raise AssertionError(log) from error
        yield


@pytest.fixture
def fenced(shop: Cluster) -> Iterator[tuple[Cluster, str, str]]:
    """The cluster after a failover, the fenced node and the new primary; healthy again afterwards."""
    old = support.primary_of(shop)
    support.sql(shop, old, "ALTER SYSTEM SET work_mem = '5MB'")
    shop.runtime.kill(old)
    new = failover.execute(shop, None, ignore_event).node
    yield shop, old, new
    assert up(shop, Quiet()).health is Health.HEALTHY
    for node in (old, new):
        conf = (support.streaming(shop).data.read(node, _CONF) or b"").decode()
        assert "FENCED" not in conf
        assert not support.streaming(shop).data.has_file(node, _NOTE)


@pytest.fixture
def shop(shared: Cluster) -> Cluster:
    assert up(shared, Quiet()).health is Health.HEALTHY
    return shared


@pytest.mark.runtimes("local", "compose", core="local")
def test_postgresql_refuses_to_start_on_fenced_data(fenced: tuple[Cluster, str, str]) -> None:
    cluster, old, _ = fenced
    support.run_shell_on_node(cluster, old, 'rm -f "$PGDATA/postmaster.pid"')
    log = support.run_shell_on_node(
        cluster, old, f'{_START} >/dev/null 2>&1 && exit 9; cat "$PGDATA.log"; rm "$PGDATA.log"'
    )
    assert "FENCED by haop: another node may be primary; see FENCED.txt, or" in log
    assert f"haop rejoin {old}" in log
    single_user = support.run_shell_on_node(
        cluster, old, 'echo | postgres --single -D "$PGDATA" postgres 2>&1 || echo no'
    )
    assert f"haop rejoin {old}" in single_user
    assert single_user.endswith("no\n")
    note = (support.streaming(cluster).data.read(old, _NOTE) or b"").decode()
    assert f"haop rejoin {old} " in note
    assert ".fence" in note
    assert "work_mem = '5MB'" in (support.streaming(cluster).data.read(old, _CONF) or b"").decode(), "settings survive"
    assert not support.streaming(cluster).data.enforce(old), "nothing serves it, and what is sealed is sealed once"
    assert (support.streaming(cluster).data.read(old, _CONF) or b"").count(b"FENCED by haop") == 1
    rejoin.rejoin(cluster, old, ignore_event)


@pytest.mark.runtimes("local", "compose")
def test_server_on_fenced_data_is_reported_and_killed_by_rejoin(fenced: tuple[Cluster, str, str]) -> None:
    cluster, old, new = fenced
    with served_by_hand(cluster, old):
        found = status.observe(cluster)
        assert found.health is Health.TWO_PRIMARIES
        finding = next(each for each in found.findings if each.code == "fence-broken")
        assert (finding.node, finding.severity) == (old, "error")
        assert re.search(rf"{old} is fenced, but .*: (process|container) ", finding.message)
        assert found.status.primary
        assert found.status.primary.name == new
        with pytest.raises(
            NoPrimary, match=f"{old} is fenced, but a server is running on its data: (process|container) "
        ):
            check(cluster, Quiet(), contents=False)
        assert ("fence-broken", "error", old) in assert_all_agree(cluster)
        assert status.observe(cluster).status.fence_broken, "read-only commands do not kill the server"
        rejoin.rejoin(cluster, old, ignore_event)
        assert not status.observe(cluster).status.fence_broken
        assert cluster.engine.observe().streams(old)


@pytest.mark.runtimes("local", "compose")
def test_reinstated_primary_is_unfenced_and_keeps_its_settings(shop: Cluster) -> None:
    old = support.primary_of(shop)
    support.sql(shop, old, "ALTER SYSTEM SET work_mem = '6MB'")
    support.streaming(shop).data.fence(old)
    assert support.streaming(shop).data.has_file(old, _NOTE)
    reinstate(support.streaming(shop), old)
    assert support.sql(shop, old, "SHOW work_mem") == [("6MB",)]
    assert not support.streaming(shop).data.has_file(old, _NOTE)
    assert b"FENCED" not in (support.streaming(shop).data.read(old, _CONF) or b"")


def test_reinstatement_fails_when_the_node_exits(shop: Cluster) -> None:
    old = support.primary_of(shop)
    members = support.streaming(shop)
    members.data.fence(old)
    support.run_shell_on_node(shop, old, 'echo "work_mem = plenty" >>"$PGDATA/postgresql.auto.conf"')
    try:
        with pytest.raises(HaopError, match=f"{old} ended: "):
            reinstate(members, old)
    finally:
        members.data.fence(old)
        support.run_shell_on_node(shop, old, 'sed -i /plenty/d "$PGDATA/postgresql.auto.conf"')
    reinstate(members, old)


@pytest.mark.core
def test_failover_and_up_kill_server_on_fenced_data(shop: Cluster) -> None:
    """The primary is started by hand after it was fenced and before any standby is promoted."""
    old = support.primary_of(shop)
    support.streaming(shop).data.fence(old)
    other = next(node.name for node in shop.project.spec.nodes if node.name != old)
    with served_by_hand(shop, old):
        with pytest.raises(HaopError, match=f"no standby promoted: {old} is fenced, but was started again"):
            promotions.enforce_fences(support.streaming(shop).data, shop.project.spec, other)
        assert not status.observe(shop).status.fence_broken
    with served_by_hand(shop, old):
        assert failover.execute(shop, None, ignore_event).node == other
        assert not status.observe(shop).status.fence_broken
    with served_by_hand(shop, old):
        up(shop, Quiet())
        assert not status.observe(shop).status.fence_broken
    assert up(shop, Quiet()).health is Health.HEALTHY


@pytest.mark.parametrize("word", ["rewinding", "stranded", "damaged"])
def test_server_on_data_that_needs_rebuild_is_killed(shop: Cluster, word: str) -> None:
    """An interrupted pg_rewind has copied the primary's unfenced postgresql.auto.conf, so PostgreSQL would start."""
    old = support.primary_of(shop)
    support.streaming(shop).data.fence(old)
    support.write_fence_marker(shop, old, word)
    support.run_shell_on_node(shop, old, f'echo "{word}: why" >"$PGDATA.fence.why"')
    with served_by_hand(shop, old):
        found = status.observe(shop)
        assert ("fence-broken", old) in {(each.code, each.node) for each in found.findings}
        support.streaming(shop).data.enforce(old)
        assert not processes.server_in(support.local(shop)._folders.data(old))
    assert b"FENCED by haop" in (support.streaming(shop).data.read(old, _CONF) or b""), "and sealed again"
    support.write_fence_marker(shop, old, "fenced")
    reinstate(support.streaming(shop), old)
