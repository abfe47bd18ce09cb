"""The hosts of a cluster in haop.toml: etcd voters, the placement of services, and invalid layouts."""

from typing import Any

import pytest

from haop.model.config.spec import ClusterSpec
from haop.model.config.table import SpecError
from tests.unit.samples.hosts import changed, document


@pytest.mark.parametrize(
    ("hosts", "voters"),
    [(("h1",), ("h1",)), (("h1", "h2", "h3"), ("h1", "h2", "h3")), (("h1", "h2", "h3", "h4"), ("h1", "h2", "h3"))],
)
def test_etcd_voters_are_the_largest_odd_number_of_hosts(hosts: tuple[str, ...], voters: tuple[str, ...]) -> None:
    places = ClusterSpec.from_toml(document(*hosts)).hosts
    assert places
    assert places.voters == voters


def test_a_witness_has_no_node() -> None:
    spec = ClusterSpec.from_toml(document("h1", "h2", "small"))
    assert {spec.host_of(node.name) for node in spec.nodes} == {"h1", "h2"}
    assert spec.host_of("etcd-small") == "small"


@pytest.mark.parametrize(
    ("given", "problem"),
    [
        (document("h1", "h2"), "hosts: 2 hosts cannot vote"),
        (document("h1", "h2", "h3", more='[etcd]\nhosts = ["h1", "h2"]'), "etcd.hosts: 2 hosts cannot vote"),
        (document("h1", "h2", "h3", more='[etcd]\nhosts = ["h9"]'), "etcd.hosts: there is no host 'h9'"),
        (document("h1", "h1", "h3"), r"hosts\[1\].name: 'h1' is already the name of hosts\[0\]"),
        (document("h1", "h2", "h3", more="[etcd]\nport = 5432"), r"nodes\[0\].port: .* port 5432 of h1, as etcd does"),
        (document("h1", "h2", "h3", more="[etcd]\nport = 8007"), r"nodes\[0\].port: Patroni .* port 8008 of h1"),
        (changed("nodes", port=63000), r"nodes\[0\].port: expected at most 62959"),
        (changed("hosts", address="127.0.0.1"), r"hosts\[0\].address: the other hosts cannot reach 127.0.0.1"),
        (changed("hosts", address="0.0.0.0"), r"hosts\[0\].address: the other hosts cannot reach 0.0.0.0"),  # noqa: S104
        (changed("hosts", address="300.1.1.1"), r"hosts\[0\].address: 300.1.1.1 is no IP address"),
        (changed("hosts", address="10.0.0.9:99"), r"hosts\[0\].address: 10.0.0.9:99 is no IP address"),
        (changed("hosts", docker="ssh://ops@h2"), r"hosts\[1\].docker: ssh://ops@h2 is already"),
        (changed("hosts", docker="ssh://ops@h1:99999"), r"hosts\[0\].docker: expected ssh://user@host"),
        (document("h1", more='[patroni]\nallow = ["10.0.0.1/24"]'), "patroni.allow: expected networks"),
        (document("h1", more='[patroni]\nallow = ["all"]'), "patroni.allow: expected networks"),
        (document("h1", more='[patroni]\nallow = ["::1%x trust #"]'), "patroni.allow: expected networks"),
        (document("h1", more='[patroni]\nwatchdog = "/dev/sda"'), "patroni.watchdog: expected a watchdog device"),
        (document("h1", more='[etcd]\nversion = "latest"'), "etcd.version: expected a version"),
        (document("h1", "h2", "h3", more='[patroni]\npace = "fast"'), "patroni.pace: expected lan or calm"),
        (document("h1", "h2", "h3", more="[patroni]\nttl = 5"), "patroni.ttl: unknown key"),
    ],
)
def test_invalid_host_config_is_refused(given: dict[str, Any], problem: str) -> None:
    with pytest.raises(SpecError, match=problem):
        ClusterSpec.from_toml(given)


@pytest.mark.parametrize(("runtime", "engine"), [("hosts", "streaming"), ("compose", "patroni"), ("local", "patroni")])
def test_patroni_engine_and_hosts_runtime_require_each_other(runtime: str, engine: str) -> None:
    given = document("h1", "h2", "h3")
    given["cluster"] |= {"runtime": runtime, "engine": engine}
    with pytest.raises(SpecError, match=r"cluster\.engine"):
        ClusterSpec.from_toml(given)


def test_sync_strict_needs_sync() -> None:
    given = document("h1", "h2", "h3")
    given["cluster"] |= {"durability": "async", "sync_strict": True}
    with pytest.raises(SpecError, match=r'cluster\.sync_strict: only with durability = "sync"'):
        ClusterSpec.from_toml(given)


def fast(*hosts: str, strict: bool = True, more: str = "") -> dict[str, Any]:
    given = document(*hosts, more=f"[patroni]\nfast_failover = true\n{more}")
    given["cluster"] |= {"durability": "sync", "sync_strict": strict}
    given["nodes"] = [{"name": f"db{i}", "port": 5432 + i, "host": hosts[i % len(hosts)]} for i in range(3)]
    return given


def with_address(address: str) -> dict[str, Any]:
    given = fast("h1", "h2", "h3")
    given["hosts"][0]["address"] = address
    return given


@pytest.mark.parametrize(
    ("given", "needs"),
    [
        (fast("h1", "h2", "h3", strict=False), "sync_strict = true"),
        (fast("h1", "h2", "h3", more="watch = false"), "the watchers"),
        (fast("h1"), "each on a host of its own"),
        (fast("h1", "h2", "h3") | {"nodes": fast("h1", "h2", "h3")["nodes"][:2]}, "three nodes"),
        (with_address("fd00::1"), "IPv4"),
        (with_address("h1.example.org"), "IPv4"),
    ],
)
def test_fast_failover_is_refused_without_what_it_needs(given: dict[str, Any], needs: str) -> None:
    assert ClusterSpec.from_toml(fast("h1", "h2", "h3")).hosts.fast_failover
    with pytest.raises(SpecError, match=rf"patroni\.fast_failover: only with .*{needs}"):
        ClusterSpec.from_toml(given)


def test_nodes_of_different_hosts_may_have_the_same_port() -> None:
    given = document("h1", "h2", "h3")
    for node in given["nodes"]:
        node["port"] = 5432
    assert {node.port for node in ClusterSpec.from_toml(given).nodes} == {5432}
    given["nodes"][1]["host"] = "h1"
    with pytest.raises(SpecError, match="5432 is already the port of node 'db1'"):
        ClusterSpec.from_toml(given)
