"""Gathers the facts for the checks. Nothing here fails: what cannot be examined becomes a `Gap`."""

from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from functools import partial
from typing import TypeVar

from haop.doctor import gather_containers, gather_hosts, gather_machine, gather_project
from haop.doctor.facts import Facts
from haop.errors import HaopError, Refused
from haop.model.diagnosis import Gap, ServerSeen
from haop.model.server import Role
from haop.model.service import State
from haop.model.status import NodeStatus, Unreachable
from haop.operations import certificate_ends, pooler, status
from haop.operations.cluster import Cluster
from haop.postgres import examine
from haop.project import Project

T = TypeVar("T")


def gather(project: Project) -> Facts:
    """Gather all facts once; servers, disks and containers in parallel."""
    cluster = _attempt(lambda: Cluster.of(project, exposed=True))
    assessment = cluster if isinstance(cluster, Gap) else _attempt(lambda: status.observe(cluster))
    nodes = [node.name for node in project.spec.nodes]
    if isinstance(cluster, Gap) or isinstance(assessment, Gap):
        reason = assessment if isinstance(assessment, Gap) else Gap("")
        servers: Mapping[str, ServerSeen | Gap] = dict.fromkeys(nodes, reason)
        stale: Mapping[str, bool | Gap] = dict.fromkeys(nodes, reason)
    else:
        servers = _in_parallel(assessment.status.nodes, partial(_server, cluster))
        stale = {node.name: _has_primary_data(cluster, node) for node in assessment.status.nodes if _is_stopped(node)}
    secrets = cluster if isinstance(cluster, Gap) else cluster.secrets
    places, containers = gather_containers.examine(project, cluster, assessment)
    outlooks, ends = gather_hosts.outlooks(cluster), _certificates(cluster)
    return Facts(
        spec=project.spec,
        project=gather_project.examine(project, cluster, secrets, refusal=_refusal(cluster)),
        secrets=secrets,
        machine=gather_machine.examine(project, cluster),
        assessment=assessment,
        servers=servers,
        places=_with_one_reason(places, servers),
        containers=containers,
        stale_primaries=stale,
        voters=gather_hosts.voters(cluster),
        patroni=gather_hosts.patroni(cluster),
        outlooks=_with_one_reason(outlooks, servers),
        firewall=gather_hosts.firewall_rules(cluster),
        certificates=_with_one_reason(ends, servers),
        pooler=cluster if isinstance(cluster, Gap) else _attempt(lambda: pooler.version(cluster)),
        orphans=cluster if isinstance(cluster, Gap) else _attempt(lambda: tuple(cluster.runtime.orphans())),
    )


def _with_one_reason(found: Mapping[str, T | Gap], servers: Mapping[str, ServerSeen | Gap]) -> Mapping[str, T | Gap]:
    """The same; what is missing because a node is down has the reason that its server has."""
    down = {name: server for name, server in servers.items() if isinstance(server, Gap)}
    return {name: down.get(name, it) if isinstance(it, Gap) else it for name, it in found.items()}


def _certificates(cluster: Cluster | Gap) -> Mapping[str, datetime | Gap]:
    return {"": cluster} if isinstance(cluster, Gap) else certificate_ends.examine(cluster)


def _attempt(read: Callable[[], T]) -> T | Gap:
    """The result, or a gap with the error."""
    try:
        return read()
    except (HaopError, OSError) as problem:
        return Gap(problem.message if isinstance(problem, HaopError) else str(problem))


def _in_parallel(nodes: tuple[NodeStatus, ...], ask: Callable[[NodeStatus], T]) -> dict[str, T]:
    with ThreadPoolExecutor(max_workers=len(nodes), thread_name_prefix="doctor") as pool:
        return dict(zip([node.name for node in nodes], pool.map(ask, nodes), strict=True))


def _server(cluster: Cluster, node: NodeStatus) -> ServerSeen | Gap:
    if isinstance(node, Unreachable):
        return Gap(f"{node.name}: {node.reason}")
    server = _attempt(lambda: examine.server(node.endpoint, cluster.accounts.admin, cluster.project.spec.database))
    return Gap(f"{node.name}: {server.why}") if isinstance(server, Gap) else server


def _is_stopped(node: NodeStatus) -> bool:
    return isinstance(node, Unreachable) and node.service.state is State.STOPPED and not node.service.fenced


def _has_primary_data(cluster: Cluster, node: NodeStatus) -> bool | Gap:
    if not gather_containers.is_examinable(cluster, node.name):
        return Gap(f"{node.name} has no container: its volume cannot be examined")
    answer = _attempt(lambda: cluster.engine.role_on_disk(node.name) is Role.PRIMARY)
    return Gap(f"{node.name}: {answer.why}") if isinstance(answer, Gap) else answer


def _refusal(cluster: Cluster | Gap) -> tuple[str, str] | Gap | None:
    """The message and hint with which `haop up` would refuse to start."""
    if isinstance(cluster, Gap):
        return cluster
    try:
        cluster.runtime.check(cluster.settings())
        if gather_project.has_certificates(cluster.project):
            cluster.services()
    except Refused as problem:
        return problem.message, problem.hint or "haop up refuses with the same message"
    except (HaopError, OSError) as problem:
        return Gap(str(problem))
    return None
