"""The firewall rules of a cluster over several hosts, for nftables. Pure.

They are a table of their own, which closes only the cluster's ports: ssh and all other rules stay as they are.
"""

import ipaddress
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass

from haop.model.admission import Admitted
from haop.model.config.endpoint import EVERY_ADDRESS
from haop.model.config.hosts import HostSpec, is_address, ports_on
from haop.model.config.spec import ClusterSpec

_EVERYBODY = ("0.0.0.0/0", "::/0")


@dataclass(frozen=True, slots=True)
class Rules:
    """A command for root, and the hosts that need it."""

    hosts: tuple[str, ...]
    script: str


def rules(spec: ClusterSpec, admitted: Admitted, ssh: Mapping[str, int]) -> tuple[Rules, ...]:
    """For each host that others can reach; hosts with the same ports share theirs.

    Args:
        spec: the cluster.
        admitted: its operators, and the addresses from which its hosts connect.
        ssh: the port of each host's ssh server.
    """
    assert spec.places
    known = [host.address for host in spec.places.hosts if is_address(host.address)]
    members = [*known, *(network for entry in admitted.values() for network in entry.networks)]
    scripts = defaultdict(list)
    for host in spec.places.hosts:
        if not (is_address(host.address) and ipaddress.ip_address(host.address).is_loopback):
            scripts[_script(spec, host, members, ssh[host.name])].append(host.name)
    return tuple(Rules(tuple(hosts), script) for script, hosts in scripts.items())


def _script(spec: ClusterSpec, host: HostSpec, members: Collection[str], ssh: int) -> str:
    places = spec.places
    assert places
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
