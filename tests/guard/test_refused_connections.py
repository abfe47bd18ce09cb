"""A primary that refuses connections is not treated as down by the guard or any command, whatever lc_messages is."""

import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager

import psycopg
import pytest

from haop.core.cluster import Cluster
from haop.core.operations import status
from haop.django.connection import ClusterConnection
from haop.django.outages import ConnectionDenied
from haop.model.health import Health
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import Haop, require
from tests.core.postgres.agreement import assert_all_agree
from tests.guard.conftest import await_healthy, await_primary
from tests.guard.events import events

SPANISH = "es_ES.UTF-8"
# Longer than the guard waits before it fails over from a primary that is unresponsive or refuses connections.
LONG_SECONDS = 6.0


@pytest.fixture(scope="module")
def shared(runtime: str) -> Iterator[Cluster]:
    """Uses Debian's build, which has message translations; the wheel has none."""
    if "es_ES.utf8" not in subprocess.check_output(("locale", "-a"), text=True):
        pytest.skip(f"this machine has no {SPANISH}: localedef -i es_ES -f UTF-8 {SPANISH}")
    major, small = require(15, runtime), {"max_connections": "12", "superuser_reserved_connections": "2"}
    with support.folder() as folder:
        made = support.make_project(folder / "shop", runtime=runtime, postgres=major, guard=True, parameters=small)
        with support.running(made) as cluster:
            for node in cluster.project.spec.nodes:
                support.sql(cluster, node.name, f"ALTER SYSTEM SET lc_messages = '{SPANISH}'")
                support.sql(cluster, node.name, "SELECT pg_reload_conf()")
            yield cluster


@contextmanager
def connections_exhausted(cluster: Cluster, node: str) -> Iterator[None]:
    """Occupy all of the node's max_connections, including the guard's connection."""
    taken: list[psycopg.Connection[tuple[object, ...]]] = []

    def take() -> bool:
        try:
            taken.append(support.connect(cluster, node, cluster.accounts.admin))
        except psycopg.OperationalError:  # terminate all other sessions and take their places
            mine = [link.info.backend_pid for link in taken]
            others = "FROM pg_stat_activity WHERE backend_type = 'client backend' AND pid <> ALL(%s)"
            return not taken[0].execute(f"SELECT pg_terminate_backend(pid) {others}", [mine]).fetchall()
        return False

    try:
        wait_until(take, deadline=60, pause=0, waiting_for=f"{node} to be full")
        yield
    finally:
        for link in taken:
            link.close()


def test_primary_at_max_connections_is_degraded_without_failover(shop: Cluster, haop: Haop) -> None:
    root, primary = str(shop.project.root), support.primary_of(shop)
    with connections_exhausted(shop, primary):
        begun = time.monotonic()
        while time.monotonic() - begun < LONG_SECONDS:
            found = status.observe(shop)
            assert found.health is Health.DEGRADED
            assert {(f.code, f.node) for f in found.findings} >= {("connections-full", primary)}
            time.sleep(0.5)
        assert haop("-C", root, "status").code == 3
        done = haop("-C", root, "failover", "--yes")
        message = f"{primary} is running as primary, but refuses haop's connections: all connections are in use"
        assert (done.code, message in done.err) == (2, True), done.err
        assert haop("-C", root, "check").code == 3
        assert ("connections-full", "error", primary) in assert_all_agree(shop)
        assert haop("-C", root, "psql", "-c", "SELECT 1").code == 3
        assert "connections-full" in haop("-C", root, "doctor").out
        place = {"host": "127.0.0.1", "port": str(shop.runtime.endpoint(primary).port)}
        with pytest.raises(ConnectionDenied):  # not treated as an outage
            ClusterConnection.connect(**place, **shop.accounts.application.parameters())
        lines = shop.runtime.logs([primary], follow=False, since=None)
        assert {line.level for line in lines if line.code == "53300"} == {"fatal"}
    assert not events(shop, "guard failover")
    assert support.primary_of(shop) == primary


def test_failover_works_with_translated_messages(shop: Cluster) -> None:
    old = support.primary_of(shop)
    shop.runtime.kill(old)
    await_primary(shop, but=old)
    await_healthy(shop)
