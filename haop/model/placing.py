"""Checks where the parts of a cluster over several hosts are to listen."""

import ipaddress
import re
from collections.abc import Iterable
from typing import Protocol

from haop.model.hosts import REST_AFTER, VOTER, HostSpec, HostsSpec
from haop.model.sidecar import Sidecar
from haop.model.table import SpecError

_HIGHEST = 65535


class Placed(Protocol):
    """A node, as `haop.toml` places it."""

    @property
    def name(self) -> str:
        """Its name."""

    @property
    def host(self) -> str | None:
        """Where it runs."""

    @property
    def port(self) -> int:
        """Where its server listens."""


def ports_on(host: HostSpec, places: HostsSpec, nodes: Iterable[Placed]) -> dict[str, tuple[int, int]]:
    """The ports of each service that listens on a host."""
    voter = {f"{VOTER}{host.name}": (places.etcd_port, places.etcd_port + 1)} if host.name in places.voters else {}
    return voter | {node.name: (node.port, node.port + REST_AFTER) for node in nodes if node.host == host.name}


def check_places(places: HostsSpec, nodes: Iterable[Placed], sidecars: Iterable[tuple[str, Sidecar]]) -> None:
    """Check that every part has an address and a port of its own.

    Args:
        places: the hosts.
        nodes: the nodes.
        sidecars: the services beside them, each with its host.

    Raises:
        SpecError: two parts would collide, or others could not reach one.
    """
    _check_addresses(places)
    taken = {(host, port): "etcd" for host in places.voters for port in (places.etcd_port, places.etcd_port + 1)}
    for place in (
        (host.name, port) for host in places.hosts for port in (places.endpoint.ports if places.endpoint else ())
    ):
        if place in taken:
            raise SpecError("endpoint.port", f"{place[1]} is already the port of etcd on {place[0]}")
        taken[place] = "the endpoint"
    for home, sidecar in sidecars:
        for port in range(sidecar.port, sidecar.port + sidecar.ports if sidecar.port else 0):
            if other := taken.get((home, port)):
                raise SpecError(f"{sidecar.name}.port", f"{port} is already the port of {other} on {home}")
            taken[home, port] = f"[{sidecar.name}]"
    for index, node in enumerate(nodes):
        name, host, port = node.name, node.host, node.port
        for number, what in ((port, f"node '{name}'"), (port + REST_AFTER, f"Patroni of '{name}'")):
            if number > _HIGHEST:
                raise SpecError(
                    f"nodes[{index}].port", f"expected at most {_HIGHEST - REST_AFTER}: Patroni uses {number}"
                )
            if other := taken.get((str(host), number)):
                raise SpecError(f"nodes[{index}].port", f"{what} would use port {number} of {host}, as {other} does")
            taken[str(host), number] = what


def check_sidecars(places: HostsSpec | None, sidecars: Iterable[Sidecar], nodes: Iterable[Placed]) -> None:
    """Check that the sidecars fit on a host; `places` is None on one machine.

    Raises:
        SpecError: there is no such host, or it would need something that Patroni decides.
    """
    hosts = [host.name for host in places.hosts] if places else []
    taken = {node.name for node in nodes}
    for sidecar in sidecars:
        if sidecar.host and not places:
            raise SpecError(f"{sidecar.name}.host", 'only with runtime = "hosts"; remove it')
        if sidecar.host and sidecar.host not in hosts:
            raise SpecError(f"{sidecar.name}.host", f"there is no host '{sidecar.host}'; hosts: {', '.join(hosts)}")
        if places and sidecar.zero_loss:
            problem = "Patroni decides what a commit waits for; remove it"
            raise SpecError(f"{sidecar.name}.zero_loss", problem)
        if places and sidecar.name in taken:
            raise SpecError("nodes", f"name: '{sidecar.name}' is reserved; choose another name")


def _check_addresses(places: HostsSpec) -> None:
    engines: dict[str, str] = {}
    for index, host in enumerate(places.hosts):
        if other := engines.get(host.docker):
            raise SpecError(f"hosts[{index}].docker", f"{host.docker} is already the Docker engine of host '{other}'")
        engines[host.docker] = host.name
        try:
            address = ipaddress.ip_address(host.address)
        except ValueError:
            if ":" in host.address or re.fullmatch(r"[\d.]+", host.address):
                raise SpecError(f"hosts[{index}].address", f"{host.address} is no IP address") from None
            continue
        if address.is_unspecified or (address.is_loopback and len(places.hosts) > 1):
            raise SpecError(f"hosts[{index}].address", f"the other hosts cannot reach {host.address}")
