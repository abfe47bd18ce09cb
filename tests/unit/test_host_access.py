"""pg_hba.conf, firewall rules and base images of a cluster over several hosts."""

import json
import re
import tomllib
from dataclasses import replace

import pytest

from haop.core.cluster import Cluster
from haop.core.operations import desired_configuration
from haop.core.operations.init import InitOptions, initialise, specification
from haop.core.project import load_folder, rendering
from haop.core.runtimes.compose.preflight import obstacle
from haop.core.runtimes.hosts.ssh import is_direct, reverse_tunnel
from haop.core.runtimes.hosts.stack import require_not_older
from haop.core.state.records.runtimes import DEPLOYED_HOSTS, DeployedHosts
from haop.diagnostics.doctor import gather_hosts
from haop.errors import HaopError, Refused
from haop.migration.feature import FEATURE as MIGRATION
from haop.model import admission
from haop.model.admission import Entry
from haop.model.config.hosts import HostSpec
from haop.model.config.spec import ClusterSpec
from haop.model.service import Endpoint
from haop.system.progress import NO_PROGRESS
from tests.unit.samples.hosts import changed, document

HOSTS = ("10.0.0.1/32", "10.0.0.2/32", "10.0.0.3/32")
ANA, BOB = Entry(("192.0.2.1/32",), "now"), Entry(("192.0.2.2/32",), "now")


def spec(more=""):
    return ClusterSpec.from_toml(document("h1", "h2", "h3", more=more))


@pytest.mark.parametrize(("more", "networks"), [
    ("", ("all",)),
    ("[patroni]\nallow = []", ("samehost", *HOSTS)),
    ('[patroni]\nallow = ["10.1.0.0/16", "10.0.0.1", "fd00::/8"]', ("samehost", *HOSTS, "10.1.0.0/16", "fd00::/8")),
])  # fmt: skip
def test_only_an_applied_file_without_allow_admits_every_address(more, networks):
    assert admission.configured_networks(spec(more).hosts) == networks


def test_host_names_are_not_put_into_pg_hba():
    places = ClusterSpec.from_toml(changed("hosts", address="h1.example") | {"patroni": {"allow": []}}).hosts
    assert admission.configured_networks(places) == ("samehost", *HOSTS[1:])


def test_new_project_allows_no_other_network(tmp_path):
    wishes = InitOptions(engine="patroni", postgres=17, hosts=("h1=ssh://ops@h1,10.0.0.1",))
    written = rendering.project_files(specification(tmp_path, wishes, "hosts"))["haop.toml"]
    assert tomllib.loads(written)["patroni"]["allow"] == []


def remove_allow(folder):
    """Create a project over hosts, and return it as it was before `allow` was removed from its haop.toml."""
    options = InitOptions(engine="patroni", postgres=17, hosts=("h1=ssh://ops@h1,127.0.0.1",))
    before = initialise(folder, options).project
    (folder / "haop.toml").write_text(re.sub(r"(?m)^allow = .*\n", "", before.config))
    return before


@pytest.mark.parametrize(("has_run", "allowed"), [(False, ()), (True, ("0.0.0.0/0", "::/0"))])
def test_up_writes_a_missing_allow_which_is_open_only_if_it_was_so(tmp_path, has_run, allowed):
    DEPLOYED_HOSTS.write(remove_allow(tmp_path / "shop"), DeployedHosts(has_database=has_run))
    project = MIGRATION.adapt_configuration(Cluster.of(load_folder(tmp_path / "shop")), NO_PROGRESS).project
    assert (project.spec.hosts.allow, len(project.edits)) == (allowed, 1)


def test_removing_allow_does_not_open_a_cluster(tmp_path):
    applied = remove_allow(tmp_path / "shop")
    applied = replace(applied, is_applied=True, env=applied.text(".env"))
    assert desired_configuration.read(applied).project.spec.hosts.allow == ()


@pytest.mark.parametrize(("nodes", "written", "expected"), [
    (2, {}, ("sync", False)),
    (3, {}, ("sync", True)),
    (3, {"sync_strict": False}, ("sync", False)),
    (3, {"durability": "sync"}, ("sync", False)),
    (3, {"durability": "async"}, ("async", False)),
])  # fmt: skip
def test_a_missing_durability_means_what_a_new_cluster_gets(nodes, written, expected):
    given = document("h1", "h2", "h3", nodes=nodes)
    given["cluster"] |= written
    found = ClusterSpec.from_toml(given)
    assert (found.durability, found.sync_strict) == expected


@pytest.mark.parametrize(("lists", "seen", "expected"), [
    ([], {"ana": ["192.0.2.1"]}, {"ana": ANA}),
    ([{"bob": BOB}, {}], {"ana": ["192.0.2.1"]}, {"ana": ANA, "bob": BOB}),
    ([{"ana": ANA}], {"ana": ["192.0.2.1"]}, {"ana": ANA}),
    ([{"ana": ANA}], {"ana": ["192.0.2.9"]}, {"ana": Entry(("192.0.2.9/32",), "now", 2)}),
    ([{"bob": Entry(("::2/128",), "now", 2)}, {"bob": BOB}], {}, {"bob": Entry(("::2/128",), "now", 2)}),
    ([{"bob": Entry(BOB.networks, "former")}], {}, {}),
    ([{"host 10.0.0.1": Entry(HOSTS, "former"), "host 10.0.0.9": ANA}], {}, {"host 10.0.0.1": Entry(HOSTS, "former")}),
], ids=["first", "second", "same", "moved", "host was off", "new password", "host removed"])  # fmt: skip
def test_an_operator_changes_only_its_own_entry(lists, seen, expected):
    assert admission.without_revoked(admission.merge_allowlists(lists, seen, spec().hosts, "now"), "now") == expected


def test_failed_ssh_call_removes_no_address():
    before = {"host 10.0.0.1": Entry(("10.0.0.1/32", "10.0.0.101/32"), "now"), "ana": Entry(("10.1.0.1/32",), "now")}
    assert (
        admission.merge_allowlists([before], {"host 10.0.0.1": ["10.0.0.1"], "ana": []}, spec().hosts, "now") == before
    )


def test_former_address_is_removed_from_pg_hba():
    places, settings = spec("[patroni]\nallow = []").hosts, json.dumps({"postgresql": {"pg_hba": ["local"]}})
    settings = admission.apply_to_patroni_config(
        admission.apply_to_patroni_config(settings, {"ana": ANA}, places), {"ana": BOB}, places
    )
    first, *added = json.loads(settings)["postgresql"]["pg_hba"]
    assert (first, {line.split()[3] for line in added}) == ("local", {*BOB.networks})


@pytest.mark.parametrize(("settings", "direct"), [
    ({"hostname": "10.0.0.1"}, True),
    ({"hostname": "192.0.2.1"}, False),
    ({"hostname": "10.0.0.1", "proxyjump": "gate"}, False),
    ({"hostname": "10.0.0.1", "proxycommand": "nc %h %p"}, False),
])  # fmt: skip
def test_client_address_from_sshd_is_trusted_only_for_direct_connections(settings, direct):
    assert is_direct(settings, {"10.0.0.1"}) is direct


@pytest.mark.parametrize(("more", "host", "line"), [
    ("", "h1", "tcp dport { 5432 } ip saddr { 0.0.0.0/0 } accept"),
    ("", "h1", "tcp dport { 2379, 2380, 5432, 8008 } ip saddr { 10.0.0.1/32, 10.0.0.2/31, 192.0.2.1/32 } accept"),
    ("", "h3", "tcp dport { 2379, 2380 } drop"),
    ("", "h3", "tcp dport 2222 accept"),
    ('[patroni]\nallow = ["10.1.0.0/16", "10.1.2.0/24"]', "h2", "tcp dport { 5433 } ip saddr { 10.1.0.0/16 } accept"),
    ('[patroni]\nallow = ["fd00::/8"]', "h1", "tcp dport { 5432 } ip6 saddr { fd00::/8 } accept"),
    ('[endpoint]\nlisten = "0.0.0.0"\nallow = ["10.2.0.0/16"]', "h3", "{ 5450, 5451 } ip saddr { 10.2.0.0/16 } accept"),
    ("[endpoint]", "h3", "tcp dport { 2379, 2380 } drop"),
])  # fmt: skip
def test_the_firewall_of_a_host_has_its_own_ports(more, host, line):
    rules = gather_hosts.nftables_rules(spec(more), {"ana": ANA}, {"h1": 22, "h2": 22, "h3": 2222})
    (script,) = (each.script for each in rules if host in each.hosts)
    assert line in script
    assert "policy accept" in script


@pytest.mark.parametrize(("system", "release", "python", "user", "reason"), [
    ("debian", "12", "", 999, None),
    ("debian", "", "", 999, None),
    ("ubuntu", "24.04", "Python 3.12.3", 999, None),
    ("debian", "11", "Python 3.11.2", 999, None),
    ("debian", "11", "", 999, "that needs Python 3.11 or newer, which Debian 11 does not have"),
    ("ubuntu", "22.04", "", 999, "that needs Python 3.11 or newer, which Ubuntu 22.04 does not have"),
    ("debian", "12", "Python 3.9.2", 999, "that needs Python 3.11 or newer, and it has Python 3.9.2"),
    ("debian", "12", "", 1000, "its user postgres has the number 1000, not 999"),
])  # fmt: skip
def test_base_image_unsuitable_for_patroni_is_explained(system, release, python, user, reason):
    assert obstacle(f"/usr/bin/apt-get\nsystem={system}\nrelease={release}\npython={python}\nuser={user}") == reason


@pytest.mark.parametrize("had", ["3.6.15", "3.6.100", "3.7.0", "3.10.0"])
def test_etcd_is_upgraded_and_never_downgraded(had):
    require_not_older("etcd-h1", "3.6.14", had)
    with pytest.raises(Refused, match=f"has run etcd {had}"):
        require_not_older("etcd-h1", had, "3.6.14")


def test_taken_port_of_a_tunnel_names_the_host_and_a_way_out(monkeypatch):
    refusal = ("sh", "-c", "echo Error: remote port forwarding failed for listen port 26432")  # as OpenSSH prints it
    monkeypatch.setattr("haop.system.ssh_command.Destination.command", lambda *_, **__: refusal)
    tunnel = reverse_tunnel(HostSpec("h1", "ssh://h1", "10.0.0.1"), Endpoint("127.0.0.1", 26432))
    with pytest.raises(HaopError, match=r"port 26432 cannot be forwarded to h1: .* remote port") as raised, tunnel:
        pass
    assert "haop down" in raised.value.hint
    assert "AllowTcpForwarding" in raised.value.hint
