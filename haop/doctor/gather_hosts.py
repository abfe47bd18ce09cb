"""Examines what a cluster over several hosts has beside its servers: etcd, Patroni's settings, the network."""

import ipaddress
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Any

from haop.cluster import Cluster
from haop.errors import HaopError
from haop.etcd import client, https
from haop.model.admission import HOST, Admitted
from haop.model.config.endpoint import EVERY_ADDRESS
from haop.model.config.hosts import HostSpec, is_address, ports_on
from haop.model.config.spec import ClusterSpec
from haop.model.diagnosis import Gap, OutlookSeen, VoterSeen
from haop.model.service import Endpoint, State
from haop.runtimes.hosts import ssh as reach
from haop.runtimes.hosts.runtime import HostsRuntime

_EVERYBODY = ("0.0.0.0/0", "::/0")

_SSH = 22


# The firewall rules of a cluster over several hosts, for nftables. Pure.
#
# They are a table of their own, which closes only the cluster's ports: ssh and all other rules stay as they are.


@dataclass(frozen=True, slots=True)
class Rules:
    """A command for root, and the hosts that need it."""

    hosts: tuple[str, ...]
    script: str


def nftables_rules(spec: ClusterSpec, admitted: Admitted, ssh: Mapping[str, int]) -> tuple[Rules, ...]:
    """For each host that others can reach; hosts with the same ports share theirs.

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
    places = spec.hosts
    own = {port for ports in ports_on(host, places, spec.nodes).values() for port in ports}
    servers = {node.port for node in spec.nodes if node.host == host.name}
    endpoint = places.endpoint if places.endpoint and places.endpoint.listen == EVERY_ADDRESS else None
    public = set(endpoint.ports if endpoint else ())
    lines = [
        'iifname "lo" accept',
        f'tcp dport {ssh} accept comment "ssh"',
        *_opened(own, members, "hosts and operators"),
        *_opened(servers, _EVERYBODY if places.allow is None else places.allow, "clients"),
        *_opened(public, endpoint.allow if endpoint else (), "clients of the endpoint"),
        *(
            f'iifname "{bridge}" tcp dport {_set(servers)} accept comment "containers"'
            for bridge in ("docker0", "br-*")
            if servers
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


def _opened(ports: Collection[int], networks: Collection[str], comment: str) -> Iterator[str]:
    """A rule for each family of addresses; nftables refuses networks that overlap."""
    found = [ipaddress.ip_network(each) for each in networks]
    old = ipaddress.collapse_addresses(each for each in found if isinstance(each, ipaddress.IPv4Network))
    new = ipaddress.collapse_addresses(each for each in found if isinstance(each, ipaddress.IPv6Network))
    for family, sources in (("ip", ", ".join(map(str, old))), ("ip6", ", ".join(map(str, new)))):
        if ports and sources:
            yield f'tcp dport {_set(ports)} {family} saddr {{ {sources} }} accept comment "{comment}"'


def _set(ports: Collection[int]) -> str:
    return f"{{ {', '.join(map(str, sorted(ports)))} }}"


def voters(cluster: Cluster | Gap) -> Mapping[str, VoterSeen | Gap]:
    """Each member of etcd, by its host; none without etcd."""
    if isinstance(cluster, Gap):
        return {"": cluster}
    if not (places := cluster.project.spec.hosts):
        return {}

    def ask(name: str) -> VoterSeen | Gap:
        try:
            return client.examine(Endpoint(places.host(name).address, places.etcd_port), cluster.project.tls)
        except HaopError as problem:
            return Gap(f"etcd on {name}: {problem.message}")

    with ThreadPoolExecutor(len(places.voters), thread_name_prefix="doctor") as pool:
        return dict(zip(places.voters, pool.map(ask, places.voters), strict=True))


def patroni(cluster: Cluster | Gap) -> Mapping[str, Any] | Gap:
    """Patroni's settings in etcd, as the first Patroni that answers reads them; empty without Patroni."""
    if isinstance(cluster, Gap):
        return cluster
    if not (places := cluster.project.spec.hosts):
        return {}
    reasons = []
    for node in cluster.project.spec.nodes:
        address = places.host(cluster.project.spec.host_of(node.name)).address
        try:
            answer = https.ask(Endpoint(address, https.port_of(node)), cluster.project.tls, "/config")
        except HaopError as problem:
            reasons.append(problem.message)
        else:
            if isinstance(answer.body, dict) and answer.body:
                return answer.body
            reasons.append(f"{node.name}: {answer.body}")
    return Gap(f"Patroni's settings: {'; '.join(reasons)}")


def firewall_rules(cluster: Cluster | Gap) -> tuple[Rules, ...]:
    """What the hosts need; nothing while the address of one, or those of the operators, are unknown."""
    if isinstance(cluster, Gap) or not isinstance(cluster.runtime, HostsRuntime):
        return ()
    spec = cluster.project.spec
    try:
        ssh = {host.name: reach.ssh_port(host) or _SSH for host in spec.hosts.machines}
        admitted = cluster.runtime.admitted()
    except HaopError:
        return ()
    known = all(is_address(host.address) or f"{HOST}{host.address}" in admitted for host in spec.hosts.machines)
    return nftables_rules(spec, admitted, ssh) if known else ()


def outlooks(cluster: Cluster | Gap) -> Mapping[str, OutlookSeen | Gap]:
    """What each node sees from its container: the running services of the other hosts, and its own image."""
    if isinstance(cluster, Gap):
        return {"": cluster}
    if not (places := cluster.project.spec.hosts):
        return {}
    from haop.docker import examination  # noqa: PLC0415 - 150 ms, only for users of Docker

    spec, runtime = cluster.project.spec, cluster.runtime

    def look(node: str) -> OutlookSeen | Gap:
        try:
            others = {
                f"{name}:{port}": (host.address, port)
                for host in places.machines
                if host.name != spec.host_of(node)
                for name, ports in ports_on(host, places, spec.nodes).items()
                if runtime.state(name).state is State.RUNNING
                for port in ports
            }
            return examination.outlook(cluster.runtime.containers(node), node, others)
        except HaopError as problem:
            return Gap(f"{node}: {problem.message}")

    names = [node.name for node in spec.nodes]
    with ThreadPoolExecutor(len(names), thread_name_prefix="doctor") as pool:
        return dict(zip(names, pool.map(look, names), strict=True))
