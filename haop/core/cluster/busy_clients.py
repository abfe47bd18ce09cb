"""Names the container that holds most connections of a node which is running out of them.

PostgreSQL cannot tell: it sees the endpoint's address, and a full server lets haop in no more. The kernel can.
"""

from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cache, partial
from ipaddress import IPv4Address

from haop.core.cluster import Cluster
from haop.errors import HaopError
from haop.model.finding import Finding

_CODES = {"connections-full", "connections-high", "connections-short"}
_ESTABLISHED, _LISTENING = "01", "0A"


def named(cluster: Cluster, findings: Sequence[Finding]) -> Sequence[Finding]:
    """Return the findings, those about a node's connections with its busiest client."""
    if not (cluster.deployment.has_service_network and cluster.deployment.manages_nodes):
        return findings
    busiest = cache(partial(_busiest, cluster))
    return [
        replace(each, message=f"{each.message}; {client}")
        if each.code in _CODES and each.node and (client := busiest(each.node))
        else each
        for each in findings
    ]


def clients(table: str) -> Counter[str]:
    """Count the incoming connections in the text of /proc/net/tcp by their address, except those over loopback."""
    rows = [row for row in map(str.split, table.splitlines()[1:]) if len(row) > 3]
    ports = {row[1].partition(":")[2] for row in rows if row[3] == _LISTENING}
    incoming = (row[2] for row in rows if row[3] == _ESTABLISHED and row[1].partition(":")[2] in ports)
    # The kernel prints the lowest byte first.
    addresses = (IPv4Address(bytes.fromhex(each.partition(":")[0])[::-1]) for each in incoming)
    return Counter(str(address) for address in addresses if not address.is_loopback)


def _busiest(cluster: Cluster, node: str) -> str | None:
    from haop.clients.docker import listing  # noqa: PLC0415 - takes 150 ms, only needed to talk to Docker

    containers, sidecars = cluster.runtime.containers(node), cluster.project.spec.sidecars
    with suppress(HaopError):  # the finding is then reported without the client
        by_address = listing.by_address(containers.client)
        proxies = {containers.cached_id(name): name for name, each in sidecars.items() if each.serves_clients}
        service: str | None = node
        while service and (counts := clients(containers.execute(service, "cat", "/proc/net/tcp", user="0"))):
            ((address, count),) = counts.most_common(1)
            found = by_address.get(address)
            if not (service := proxies.pop(found["Id"], None) if found else None):
                return f"{count} come from {found['Names'][0].lstrip('/') if found else address}"
    return None
