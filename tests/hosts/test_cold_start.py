"""`haop up` over three hosts chooses the primary by the nodes' data, also when hosts are lost or late."""

import pytest

from tests import support
from tests.hosts.site import Site, machines


@pytest.fixture(scope="module")
def site():
    with machines(3) as made, support.folder() as folder:
        yield Site(folder, made, "async")


def test_up_without_the_last_primary_needs_accept_loss_and_keeps_new_writes(site):
    primary = site.primary
    site.ok("down")
    site.machine(primary).power_off()
    refusal = site.refused("up")
    assert f"{primary} does not answer: it may have later data" in refusal
    assert "haop up --accept-loss" in refusal
    assert not list(site.cluster.engine.observe().reachable)
    assert site.haop("up", "--accept-loss").returncode == 3
    assert f"in the WAL of {primary}" in site.ok("acknowledge")
    site.sql("CREATE TABLE afterwards AS SELECT 1 AS n")
    site.machine(primary).start()
    site.ok("down")
    site.ok("up")
    assert site.sql("SELECT n FROM afterwards", primary) == [(1,)]


def test_up_refuses_initdb_if_cluster_had_data(site):
    site.ok("down")
    for node, host in site.nodes.items():
        site.delete(host, node)
        site.delete(host, f"etcd-{host}")
    assert "has had a database, but no node has its data" in site.refused("up")
