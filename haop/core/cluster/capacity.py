"""Gathers the values for the rules of `limits.py`, for `haop status`. Writes nothing."""

from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime

from haop.clients.postgres import stats
from haop.clients.postgres.connection import Unanswered
from haop.clients.postgres.stats import ServerStats
from haop.core.cluster import Cluster, certificate_expiry, limits, trends, unmanaged_hints
from haop.core.cluster.trends import History
from haop.model.finding import Finding, Gap
from haop.model.server import Slot
from haop.model.service import DiskFacts, State
from haop.model.status import ClusterStatus, NoAnswer, NodeStatus, Reachable, Unreachable


def findings(cluster: Cluster, status: ClusterStatus) -> Iterator[Finding]:
    """Yield findings about what runs out: disk space, connections, transaction IDs, certificates.

    All nodes are asked at once.
    """
    spec, history = cluster.project.spec, trends.read(cluster.project)
    with ThreadPoolExecutor(2 * len(status.nodes) + 1, thread_name_prefix="capacity") as pool:
        asked_disks = {node.name: pool.submit(_disk, cluster, node, history) for node in status.nodes}
        asked_loads = {node.name: pool.submit(_load, cluster, node) for node in status.reachable}
        ends = pool.submit(_certificates, cluster, status, history)
    disks = {name: asked.result() for name, asked in asked_disks.items()}
    loads = {name: answer for name, asked in asked_loads.items() if (answer := asked.result())}
    for nodes, disk in limits.distinct_disks(spec, disks):
        yield from limits.disk(nodes, disk, history)
    yield from limits.slots(spec, {name: slots for name, (_, slots) in loads.items()}, disks)
    yield from limits.certificates(ends.result(), status.at)
    for name, (load, _) in loads.items():
        yield from unmanaged_hints.applied(spec, limits.server(name, load, history))
        if status.node(name) in status.primaries:
            yield from unmanaged_hints.applied(spec, limits.primary(name, load, history))


def _load(cluster: Cluster, node: Reachable) -> tuple[ServerStats, tuple[Slot, ...]] | None:
    try:
        with cluster.connected(node.name) as link:
            return stats.read(link, node.server.version_num // 10000), stats.slots(link)
    except Unanswered:
        return None  # it answered a moment ago: the next observation reports it


def _disk(cluster: Cluster, node: NodeStatus, history: History) -> DiskFacts | Gap:
    """Return the facts about a node's disk, from a recent sample or from the runtime.

    Asking a container is slow, so a fresh sample does, unless it shows a problem: that may have been solved.
    """
    if cluster.deployment.in_containers:
        sampled = history.fresh.disks.get(node.name) if history.fresh else None
        if sampled and not any(limits.disk([node.name], sampled, history)):
            return sampled
        if isinstance(node, Unreachable) and not node.refuses:  # its host may take long not to answer
            return sampled or Gap(f"{node.name}: {node.reason}")
    return cluster.runtime.disk(node.name)


def _certificates(cluster: Cluster, status: ClusterStatus, history: History) -> Mapping[str, datetime | Gap]:
    """Return when each certificate expires, from a recent sample unless that shows a problem.

    Reading a certificate needs a slow import. A node may be unreachable because its own has ended.
    """
    if fresh := history.fresh:
        sampled = {name: datetime.fromtimestamp(end, UTC) for name, end in fresh.certificates.items()}
        if all(node.name in sampled for node in status.nodes) and not any(limits.certificates(sampled, status.at)):
            return sampled
    if all(isinstance(node, Reachable) and not node.server.tls for node in status.nodes):
        return {}
    silent = [node.name for node in status.nodes if isinstance(node, Unreachable) and not _may_have_ended(node)]
    return certificate_expiry.examine(cluster, without=silent)


def _may_have_ended(node: Unreachable) -> bool:
    """Return whether an expired certificate may make a node unreachable: it runs, and the connection failed at once."""
    return node.service.state is State.RUNNING and node.kind in {NoAnswer.REFUSED, NoAnswer.DENIED}
