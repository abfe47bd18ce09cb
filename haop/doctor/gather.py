"""Gathers the facts for the checks. Nothing here raises: a fact that cannot be gathered becomes a `Gap`."""

import os
import sys
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from datetime import datetime
from functools import partial
from typing import TypeAlias, TypeVar

from haop.cluster import Cluster, certificate_expiry, trends
from haop.doctor import gather_hosts, gather_project, gather_protection
from haop.doctor.facts import Facts
from haop.doctor.gather_project import passwords
from haop.errors import HaopError, Refused
from haop.model.diagnosis import ContainerFacts, MachineFacts, ServerFacts
from haop.model.finding import Finding, Gap, not_examined
from haop.model.server import Role
from haop.model.service import DiskFacts, State
from haop.model.status import NodeStatus, Unreachable
from haop.operations import status
from haop.operations.status import Assessment
from haop.pooler import feature as pooler
from haop.postgres import binaries, examine
from haop.project import ENV, Project
from haop.runtimes.local import preflight
from haop.unreplicated.findings import for_doctor
from haop.unreplicated.survey import survey
from haop.upgrade import stored_results

T = TypeVar("T")

DiskResults: TypeAlias = dict[str, DiskFacts | Gap]
ContainerResults: TypeAlias = Mapping[str, ContainerFacts | Gap]


def gather(project: Project) -> Facts:
    """Gather all facts once; servers, disks and containers in parallel."""
    cluster = _attempt(lambda: Cluster.of(project, exposed=True))
    assessment = cluster if isinstance(cluster, Gap) else _attempt(lambda: status.observe(cluster))
    nodes = [node.name for node in project.spec.nodes]
    if isinstance(cluster, Gap) or isinstance(assessment, Gap):
        reason = assessment if isinstance(assessment, Gap) else Gap("")
        servers: Mapping[str, ServerFacts | Gap] = dict.fromkeys(nodes, reason)
        stale: Mapping[str, bool | Gap] = dict.fromkeys(nodes, reason)
    else:
        servers = _in_parallel(assessment.status.nodes, partial(_server, cluster))
        stale = {node.name: _has_primary_data(cluster, node) for node in assessment.status.nodes if _is_stopped(node)}
    secrets = cluster if isinstance(cluster, Gap) else cluster.secrets
    node_disks, containers = _examine_containers(project, cluster, assessment)
    node_probes, expiries = gather_hosts.node_probes(cluster), _certificates(cluster)
    return Facts(
        spec=project.spec,
        project=gather_project.examine(project, cluster, secrets, refusal=_refusal(cluster)),
        secrets=secrets,
        machine=_examine_machine(project, cluster),
        assessment=assessment,
        servers=servers,
        disks=_with_one_reason(node_disks, servers),
        containers=containers,
        stale_primaries=stale,
        etcd_members=gather_hosts.etcd_members(cluster),
        patroni=gather_hosts.patroni(cluster),
        node_probes=_with_one_reason(node_probes, servers),
        firewall=gather_hosts.firewall_rules(cluster),
        certificates=_with_one_reason(expiries, servers),
        pooler=cluster if isinstance(cluster, Gap) else _attempt(lambda: pooler.version(cluster)),
        orphans=cluster if isinstance(cluster, Gap) else _attempt(lambda: tuple(cluster.runtime.orphans())),
        unreplicated=_unreplicated(cluster, assessment),
        stale=_stale(cluster, assessment),
        history=trends.read(project),
        protection=gather_protection.examine(project, cluster),
    )


def _with_one_reason(found: Mapping[str, T | Gap], servers: Mapping[str, ServerFacts | Gap]) -> Mapping[str, T | Gap]:
    """`found`, with the gaps of each unreachable node replaced by its server's gap, so that one reason is reported."""
    down = {name: server for name, server in servers.items() if isinstance(server, Gap)}
    return {name: down.get(name, it) if isinstance(it, Gap) else it for name, it in found.items()}


def _certificates(cluster: Cluster | Gap) -> Mapping[str, datetime | Gap]:
    return {"": cluster} if isinstance(cluster, Gap) else certificate_expiry.examine(cluster)


def _unreplicated(cluster: Cluster | Gap, assessment: Assessment | Gap) -> tuple[Finding, ...]:
    if isinstance(cluster, Gap) or isinstance(assessment, Gap) or not (primary := assessment.status.primary):
        return ()
    found = _attempt(lambda: survey(primary, assessment.status.standbys, cluster.accounts))
    if isinstance(found, Gap):
        return (not_examined("what the standbys lack", found.why),)
    return tuple(for_doctor(cluster.project.spec, found))


def _stale(cluster: Cluster | Gap, assessment: Assessment | Gap) -> Mapping[str, str | Gap]:
    if isinstance(cluster, Gap) or isinstance(assessment, Gap) or not assessment.status.primary:
        return {}
    found = _attempt(lambda: stored_results.stale(cluster))
    return {"": found} if isinstance(found, Gap) else found


def _attempt(read: Callable[[], T]) -> T | Gap:
    """The result, or a gap with the error."""
    try:
        return read()
    except (HaopError, OSError) as problem:
        return Gap(problem.message if isinstance(problem, HaopError) else str(problem), failed=True)


def _in_parallel(nodes: tuple[NodeStatus, ...], fetch: Callable[[NodeStatus], T]) -> dict[str, T]:
    with ThreadPoolExecutor(max_workers=len(nodes), thread_name_prefix="doctor") as pool:
        return dict(zip([node.name for node in nodes], pool.map(fetch, nodes), strict=True))


def _server(cluster: Cluster, node: NodeStatus) -> ServerFacts | Gap:
    if isinstance(node, Unreachable):
        return Gap(f"{node.name}: {node.reason}")
    server = _attempt(lambda: examine.server(node.endpoint, cluster.accounts.admin, cluster.project.spec.database))
    return Gap(f"{node.name}: {server.why}", failed=True) if isinstance(server, Gap) else server


def _is_stopped(node: NodeStatus) -> bool:
    return isinstance(node, Unreachable) and node.service.state is State.STOPPED and not node.service.fenced


def _has_primary_data(cluster: Cluster, node: NodeStatus) -> bool | Gap:
    if not _is_examinable(cluster, node.name):
        return Gap(f"{node.name} has no container: its volume cannot be examined")
    answer = _attempt(lambda: cluster.engine.role_on_disk(node.name) is Role.PRIMARY)
    return Gap(f"{node.name}: {answer.why}", failed=True) if isinstance(answer, Gap) else answer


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
        return Gap(str(problem), failed=True)
    return None


def _examine_machine(project: Project, cluster: Cluster | Gap) -> MachineFacts:
    """Examine the machine that the servers run on; with containers, the Docker host."""
    memory, engine = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES"), None
    if project.spec.hosts:
        problems = tuple(_problems(_check_compose))  # the Docker daemons are on the hosts
    elif project.spec.deployment.in_containers:
        problems = tuple(_problems(_check_docker, _check_compose))
        if not problems and not isinstance(cluster, Gap):
            memory, engine = _docker_machine(project, cluster) or (memory, None)
    else:
        problems = tuple(_missing_programs(project))
    return MachineFacts(system=sys.platform, memory_bytes=memory, problems=problems, engine=engine)


def _problems(*checks: Callable[[], None]) -> Iterator[tuple[str, str]]:
    for check in checks:
        try:
            check()
        except HaopError as problem:
            yield problem.message, problem.hint or ""


def _check_compose() -> None:
    from haop.docker import compose  # noqa: PLC0415 - 150 ms, only for users of Docker

    compose.check_version()


def _check_docker() -> None:
    from haop.docker import engine  # noqa: PLC0415 - see above

    with closing(engine.connect()):
        pass


def _docker_machine(project: Project, cluster: Cluster) -> tuple[int, int] | None:
    from haop.docker import examination  # noqa: PLC0415 - see above
    from haop.docker.containers import Containers  # noqa: PLC0415 - see above

    try:
        return examination.machine(Containers(project.spec.name, cluster.secrets.cluster_id))
    except (HaopError, ValueError):
        return None


def _missing_programs(project: Project) -> Iterator[tuple[str, str]]:
    try:
        binaries.installation(project.spec.postgres, project.spec.local.bindir, preflight.server_user(project))
    except HaopError as problem:
        yield problem.message, problem.hint or ""


def _examine_containers(
    project: Project, cluster: Cluster | Gap, assessment: Assessment | Gap
) -> tuple[DiskResults, ContainerResults]:
    """Each node's disk, and each service's container."""
    nodes = [node.name for node in project.spec.nodes]
    own = (name for name in project.spec.sidecars if name not in project.spec.guests)
    services = [*nodes, *own] if project.spec.deployment.in_containers else []
    reason = next((gap for gap in (cluster, assessment) if isinstance(gap, Gap)), None)
    if isinstance(cluster, Gap):
        return dict.fromkeys(nodes, cluster), dict.fromkeys(services, cluster)
    if not project.spec.deployment.in_containers:
        return {name: cluster.runtime.disk(name) for name in nodes}, {}
    if reason:
        return dict.fromkeys(nodes, reason), dict.fromkeys(services, reason)
    hashes = {} if project.spec.hosts else _hashes(cluster)
    with ThreadPoolExecutor(max_workers=len(services), thread_name_prefix="doctor") as pool:
        results = dict(zip(services, pool.map(lambda s: _container(cluster, s, hashes), services), strict=True))
        node_disks = dict(zip(nodes, pool.map(lambda n: _disk(cluster, n, results[n]), nodes), strict=True))
    return node_disks, results


def _is_examinable(cluster: Cluster, node: str) -> bool:
    """Whether a stopped node's data can be examined without creating a container."""
    return cluster.project.spec.runtime != "compose" or cluster.runtime.containers(node).inspect(node) is not None


def _container(cluster: Cluster, service: str, hashes: Mapping[str, str]) -> ContainerFacts | Gap:
    from haop.docker import examination  # noqa: PLC0415 - see above

    try:
        container = examination.container(
            cluster.runtime.containers(service),
            service,
            passwords=passwords(cluster.secrets),
            wanted_hash=hashes.get(service),
        )
    except HaopError as problem:
        return Gap(f"{service}: {problem.message}", failed=True)
    return container or Gap(f"{service} has no container")


def _disk(cluster: Cluster, node: str, container: ContainerFacts | Gap) -> DiskFacts | Gap:
    if isinstance(container, Gap):
        return container
    if not container.running:
        return Gap(f"{node} is not running, or is paused")
    return cluster.runtime.disk(node)


def _hashes(cluster: Cluster) -> Mapping[str, str]:
    """The configuration hash of each service in stack/; empty if Compose cannot read it."""
    from haop.docker.compose import Compose  # noqa: PLC0415 - see above

    try:
        return Compose(cluster.project.stack / "compose.yaml", cluster.project.root / ENV).hashes()
    except HaopError:
        return {}
