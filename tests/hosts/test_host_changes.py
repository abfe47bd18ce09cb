"""Hosts are added, removed, replaced and get new addresses by an edit of haop.toml, while clients write."""

import pytest

from haop.engines.patroni import etcd_members
from tests import support
from tests.hosts.site import Clients, Site, machines


@pytest.fixture(scope="module")
def site():
    with machines(4) as made, support.folder() as folder:
        yield Site(folder, made, "sync")


@pytest.fixture(autouse=True)
def clients(site):
    with Clients(site) as clients:
        yield clients
        assert (clients.lost(), clients.two_primaries()) == (set(), [])
    print(f"longest gap: {clients.longest_gap:.1f} s")
    cluster = site.cluster
    members = etcd_members.list_members(cluster.engine.voters(), cluster.project.tls)
    assert {member.endpoint for member in members if member.joined} == {*cluster.engine.voters()}


def timeline(site):
    return site.cluster.engine.observe().primary.server.timeline


def test_fourth_host_is_added_and_primarys_host_is_removed(site):
    before, primary = timeline(site), site.primary
    site.hosts["h4"], site.nodes["db4"] = site.spare(), "h4"
    site.edit()
    site.ok("up", "--yes")
    assert timeline(site) == before
    removed = site.hosts.pop(site.nodes.pop(primary))
    site.edit()
    found = site.findings()
    assert found.keys() == {"primary-not-in-haop-toml", "etcd-members-differ", "etcd-silent"}
    assert "is the primary" in site.refused("failover", "--accept-loss", "--yes")
    assert "switch over" in site.refused("up")
    assert f"{primary} is not in haop.toml, but still exists" in site.ok("up", "--yes")
    assert (site.containers(removed), timeline(site)) == (set(), before + 1)
    site.ok("up", "--yes", "--prune")
    assert not list((removed.folder / "docker" / "volumes").glob(f"{site.name}_*"))


@pytest.mark.slow
def test_host_without_node_keeps_only_its_etcd_member(site):
    node = next(node for node in site.nodes if node != site.primary)
    host = site.nodes.pop(node)
    site.edit()
    assert "member-not-in-haop-toml" in site.findings()
    site.ok("up", "--yes", "--prune")
    assert site.containers(site.hosts[host]) == {f"etcd-{host}"}
    site.nodes[node] = host
    site.edit()
    site.ok("up")


def test_a_lost_host_is_replaced_by_one_at_another_address(site):
    before, name = timeline(site), next(host for node, host in site.nodes.items() if node != site.primary)
    site.hosts[name].power_off()
    site.hosts[name] = site.spare()
    site.edit()
    site.ok("up", "--yes", "--prune")
    assert timeline(site) == before


@pytest.mark.slow
def test_the_primarys_machine_is_replaced_while_it_runs(site):
    before, name = timeline(site), site.nodes[site.primary]
    former, site.hosts[name] = site.hosts[name], site.spare()
    site.edit()
    site.ok("up", "--yes", "--prune")
    assert (site.containers(former), timeline(site)) == (set(), before + 1)


def test_the_primarys_machine_gets_another_address_and_keeps_its_data(site):
    before, primary = timeline(site), site.primary
    marker = site.machine(primary).folder / "docker" / "volumes" / f"{site.name}_{primary}" / "_data" / "marker"
    marker.touch()
    site.machine(primary).add_address(site.number())
    site.edit()
    site.ok("up", "--yes", "--prune")
    assert (marker.exists(), timeline(site)) == (True, before + 1)


def test_change_that_risks_etcd_quorum_is_refused(site):
    primary, hosts = site.primary, dict(site.hosts)
    off, replaced = (host for node, host in site.nodes.items() if node != primary)
    site.hosts[replaced] = spare = site.spare()
    site.edit()
    spare.power_off()
    assert f"{replaced} does not answer" in site.refused("up", "--yes")
    spare.start()
    hosts[off].power_off()
    assert "majority would be at risk" in site.refused("up", "--yes")
    assert site.containers(spare) == set()
    hosts[off].start()
    site.hosts = hosts
    site.edit()
    site.await_health()


def test_all_addresses_change_while_the_cluster_is_down(site):
    site.ok("down")
    for machine in site.hosts.values():
        machine.power_off()
        machine.renumber(site.number())
        machine.start()
    site.edit()
    site.ok("up", "--yes")
