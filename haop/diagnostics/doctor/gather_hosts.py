"""Gathers the facts of a cluster over several hosts: etcd, Patroni's settings, the network, firewall rules."""

import ipaddress
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Any

from haop.clients.etcd import client, https
from haop.core.cluster import Cluster
from haop.core.runtimes.hosts import ssh as reach
from haop.core.runtimes.hosts.runtime import HostsRuntime
from haop.errors import HaopError
from haop.model.admission import HOST_PREFIX, Admitted
from haop.model.config.endpoint import EVERY_ADDRESS
from haop.model.config.hosts import HostSpec, is_address, ports_on
from haop.model.config.spec import ClusterSpec
from haop.model.diagnosis import EtcdMemberFacts, HostFacts
from haop.model.finding import Gap
from haop.model.service import Endpoint, State

_ANY_NETWORK = ("0.0.0.0/0", "::/0")
_SSH = 22


@dataclass(frozen=True, slots=True)
class Rules:
    """An nftables script for root, and the hosts that need it."""

    hosts: tuple[str, ...]
    script: str


def etcd_members(cluster: Cluster) -> Mapping[str, EtcdMemberFacts | Gap]:
    """Each member of etcd, by its host; none without etcd."""
    if not (hosts_spec := cluster.project.spec.hosts):
        return {}

    def examine_member(name: str) -> EtcdMemberFacts | Gap:
        try:
            return client.examine(Endpoint(hosts_spec.host(name).address, hosts_spec.etcd_port), cluster.project.tls)
        except HaopError as problem:
            return Gap(f"etcd on {name}: {problem.message}", failed=True)

    with ThreadPoolExecutor(len(hosts_spec.voters), thread_name_prefix="doctor") as pool:
        return dict(zip(hosts_spec.voters, pool.map(examine_member, hosts_spec.voters), strict=True))


def patroni(cluster: Cluster) -> Mapping[str, Any] | Gap:
    """Patroni's settings in etcd, as the first Patroni that answers reads them; empty without Patroni."""
    if not (hosts_spec := cluster.project.spec.hosts):
        return {}
    reasons = []
    for node in cluster.project.spec.nodes:
        address = hosts_spec.host(cluster.project.spec.host_of(node.name)).address
        try:
            answer = https.request(Endpoint(address, https.port_of(node)), cluster.project.tls, "/config")
        except HaopError as problem:
            reasons.append(problem.message)
        else:
            if isinstance(answer.body, dict) and answer.body:
                return answer.body
            reasons.append(f"{node.name}: {answer.body}")
    return Gap(f"Patroni's settings: {'; '.join(reasons)}", failed=True)


def firewall_rules(cluster: Cluster) -> tuple[Rules, ...]:
    """The rules for the hosts; none while the address of a host or of the operators is unknown."""
    if not isinstance(cluster.runtime, HostsRuntime):
        return ()
    spec = cluster.project.spec
    try:
        ssh = {host.name: reach.ssh_port(host) or _SSH for host in spec.hosts.machines}
        admitted = cluster.runtime.admitted()
    except HaopError:
        return ()
    known = all(is_address(host.address) or f"{HOST_PREFIX}{host.address}" in admitted for host in spec.hosts.machines)
    return nftables_rules(spec, admitted, ssh) if known else ()


def node_probes(cluster: Cluster) -> Mapping[str, HostFacts | Gap]:
    """Per node, from its container: the reachability of the other hosts' running services, and its image."""
    if not (hosts_spec := cluster.project.spec.hosts):
        return {}
    from haop.clients.docker import examination  # noqa: PLC0415 - 150 ms, only for users of Docker

    spec, runtime = cluster.project.spec, cluster.runtime

    def probe(node: str) -> HostFacts | Gap:
        try:
            others = {
                f"{name}:{port}": (host.address, port)
                for host in hosts_spec.machines
                if host.name != spec.host_of(node)
                for name, ports in ports_on(host, hosts_spec, spec.nodes).items()
                if runtime.state(name).state is State.RUNNING
                for port in ports
            }
            return examination.probe_network(cluster.runtime.containers(node), node, others)
        except HaopError as problem:
            return Gap(f"{node}: {problem.message}", failed=True)

    names = [node.name for node in spec.nodes]
    with ThreadPoolExecutor(len(names), thread_name_prefix="doctor") as pool:
        return dict(zip(names, pool.map(probe, names), strict=True))


def nftables_rules(spec: ClusterSpec, admitted: Admitted, ssh: Mapping[str, int]) -> tuple[Rules, ...]:
    """The firewall rules for each host that is not on loopback; hosts with the same ports share a script. Pure.

    The rules are a separate table that closes only the cluster's ports: ssh and all other rules stay as they are.

    Args:
        spec: the cluster.
        admitted: its operators, and the addresses from which its hosts connect.
        ssh: the port of each host's ssh server.
    """
    known = [host.address for host in spec.hosts.machines if is_address(host.address)]
    members = [*known, *(network for entry in admitted.values() for network in entry.networks)]
    scripts = defaultdict(list)
    for host in spec.hosts.machines:
        if not (is_address(host.address) and ipaddress.ip_address(host.address).is_loopback):
            scripts[_script(spec, host, members, ssh[host.name])].append(host.name)
    return tuple(Rules(tuple(hosts), script) for script, hosts in scripts.items())


def _script(spec: ClusterSpec, host: HostSpec, members: Collection[str], ssh: int) -> str:
    hosts_spec = spec.hosts
    own = {port for ports in ports_on(host, hosts_spec, spec.nodes).values() for port in ports}
    servers = {node.port for node in spec.nodes if node.host == host.name}
    endpoint = hosts_spec.endpoint if hosts_spec.endpoint and hosts_spec.endpoint.listen == EVERY_ADDRESS else None
    public = set(endpoint.ports if endpoint and not endpoint.service else ())
    for_containers = own if spec.application.hosts_endpoint else servers  # the endpoint in it asks etcd and Patroni
    lines = [
        'iifname "lo" accept',
        f'tcp dport {ssh} accept comment "ssh"',
        *_accept_rules(own, members, "hosts and operators"),
        *_accept_rules(servers, _ANY_NETWORK if hosts_spec.allow is None else hosts_spec.allow, "clients"),
        *_accept_rules(public, endpoint.allow if endpoint else (), "clients of the endpoint"),
        *(
            f'iifname "{bridge}" tcp dport {_set(for_containers)} accept comment "containers"'
            for bridge in ("docker0", "br-*")
            if for_containers
        ),
        *([f"tcp dport {_set(own | public)} drop"] if own | public else []),
    ]
    table = f"inet haop_{spec.name.replace('-', '_')}"
    return "\n".join(
        (
            "nft -f - <<'RULES'",
            f"add table {table}",
            f"delete table {table}",
            f"table {table} {{",
            "  chain input {",
            "    type filter hook input priority 0; policy accept;",
            *(f"    {line}" for line in lines),
            "  }",
            "}",
            "RULES",
        )
    )


def _accept_rules(ports: Collection[int], networks: Collection[str], comment: str) -> Iterator[str]:
    """An accept rule per address family. Networks are collapsed, because nftables refuses overlapping ones."""
    found = [ipaddress.ip_network(each) for each in networks]
    ipv4 = ipaddress.collapse_addresses(each for each in found if isinstance(each, ipaddress.IPv4Network))
    ipv6 = ipaddress.collapse_addresses(each for each in found if isinstance(each, ipaddress.IPv6Network))
    for family, sources in (("ip", ", ".join(map(str, ipv4))), ("ip6", ", ".join(map(str, ipv6)))):
        if ports and sources:
            yield f'tcp dport {_set(ports)} {family} saddr {{ {sources} }} accept comment "{comment}"'


def _set(ports: Collection[int]) -> str:
    return f"{{ {', '.join(map(str, sorted(ports)))} }}"
