"""`haop up` over three hosts chooses the primary by the nodes' data, also when hosts are lost, late or paused."""

import shutil

import pytest

from haop.engines.base import ignore_event
from haop.engines.patroni.survey import survey
from haop.operations import failover
from haop.system.waiting import wait_until
from tests import support
from tests.hosts.site import Clients, Site, machines


@pytest.fixture(scope="module")
def site():
    with machines(3) as made, support.folder() as folder:
        yield Site(folder, made, "async")


def standbys(site):
    return sorted(site.nodes.keys() - {site.primary})


def test_up_is_refused_while_last_primarys_host_is_off(site):
    primary = site.primary
    with Clients(site) as clients:
        site.ok("down")
        site.machine(primary).power_off()
        refusal = site.refused("up")
        assert f"{primary} does not answer: it may have later data" in refusal
        assert "haop up --accept-loss" in refusal
        assert not list(site.cluster.engine.observe().reachable)
        site.machine(primary).start()
        site.ok("up")
        assert (site.primary, clients.lost()) == (primary, set())


def test_up_accept_loss_starts_without_last_primary_and_keeps_new_writes(site):
    primary = site.primary
    site.ok("down")
    site.machine(primary).power_off()
    assert site.haop("up", "--accept-loss").returncode == 3
    assert f"in the WAL of {primary}" in site.ok("acknowledge")
    site.sql("CREATE TABLE afterwards AS SELECT 1 AS n")
    site.machine(primary).start()
    site.ok("down")
    site.ok("up")
    assert site.sql("SELECT n FROM afterwards", primary) == [(1,)]


def test_etcd_is_rebuilt_after_quorum_loss_while_primary_runs(site):
    with Clients(site) as clients:
        for host in ("h1", "h2"):
            site.delete(host, f"etcd-{host}")
        site.ok("up")
        assert (clients.lost(), clients.two_primaries()) == (set(), [])


def test_a_node_that_was_off_gets_the_new_passwords(site):
    machine = site.machine(standbys(site)[0])
    machine.power_off()
    site.rotate_passwords()
    assert site.haop("up").returncode == 3
    machine.start()
    site.ok("up")


@pytest.mark.slow
def test_passwords_can_change_while_the_cluster_is_down(site):
    site.ok("down")
    site.rotate_passwords()
    site.ok("up")


@pytest.mark.slow
def test_outdated_env_is_reported(site, tmp_path):
    own, other = site.root, shutil.copytree(site.root, tmp_path / "other", ignore=shutil.ignore_patterns("*.sock"))
    site.rotate_passwords()
    site.ok("up")
    try:
        site.root = other
        found = site.findings()
        site.root = own
        site.ok("down")
        site.root = other
        assert ".env was changed on another machine" in site.refused("up")
    finally:
        site.root = own
    site.ok("up")
    assert found.keys() == {"env-outdated", "refuses-haop"}
    assert "haop join" in found["env-outdated"]["hint"]


@pytest.mark.slow
def test_paused_cluster_shuts_down_cleanly_and_up_reports_the_pause(site):
    primary = site.primary
    site.ok("guard", "pause")
    wait_until(
        lambda: site.cluster.engine.call_api(primary, "/patroni").body.get("pause"),
        deadline=20,
        waiting_for="the pause",
    )
    site.ok("down")
    assert "Patroni is paused" in site.refused("up")
    assert survey(site.cluster.engine).found[primary].complete, "its last record is a shutdown checkpoint"
    site.ok("guard", "resume")
    site.ok("up")
    assert site.primary == primary


def test_last_host_starts_alone_after_failover_accept_loss(site):
    site.ok("down")
    lost = ["h1", "h2"]
    for name in lost:
        site.hosts[name].power_off()
    assert "haop failover --accept-loss" in site.refused("up", "--accept-loss")
    assert failover.execute(site.cluster, None, ignore_event, accept_loss=True, without=lost).node == "db3"
    assert "acknowledged the loss" in site.ok("acknowledge")
    assert site.sql("SELECT count(*) FROM ballast") == [(50000,)]
    for name in lost:
        site.hosts[name].lose_data()
        site.hosts[name].start()
    site.ok("up")


def test_up_refuses_initdb_if_cluster_had_data(site):
    site.ok("down")
    for node, host in site.nodes.items():
        site.delete(host, node)
        site.delete(host, f"etcd-{host}")
    assert "has had a database, but no node has its data" in site.refused("up")
    site.ok("down", "--volumes", "--yes")
    site.ok("up")
