"""Gathers the facts for the checks. Nothing here raises: a fact that cannot be gathered becomes a `Gap`."""

import os
import sys
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import replace
from functools import partial
from typing import NamedTuple

from haop.addons.pooler import feature as pooler
from haop.addons.unreplicated.findings import for_doctor
from haop.addons.unreplicated.survey import survey
from haop.clients.postgres import binaries, examine
from haop.clients.postgres.connection import REJECTED
from haop.core.cluster import Cluster, certificate_expiry, trends
from haop.core.operations import status
from haop.core.project import Project
from haop.core.runtimes.local import preflight
from haop.diagnostics.doctor import gather_hosts, gather_project, gather_protection
from haop.diagnostics.doctor.facts import Facts
from haop.diagnostics.doctor.gather_project import passwords
from haop.errors import HaopError, Refused
from haop.model.diagnosis import ContainerFacts, MachineFacts, ServerFacts
from haop.model.finding import Finding, Gap, not_examined
from haop.model.server import Role
from haop.model.service import DiskFacts, State
from haop.model.status import ClusterStatus, NodeStatus, Unreachable
from haop.system.waiting import in_background
from haop.upgrade import stored_results

type DiskResults = Mapping[str, DiskFacts | Gap]
type ContainerResults = Mapping[str, ContainerFacts | Gap]


class _Nodes(NamedTuple):
    """The fields of `Facts` that depend on what `haop status` has observed."""

    servers: Mapping[str, ServerFacts | Gap]
    stale_primaries: Mapping[str, bool | Gap]
    disks: DiskResults
    containers: ContainerResults
    unreplicated: tuple[Finding, ...]
    stale: Mapping[str, str | Gap]


def gather(project: Project) -> Facts:
    """Gather all facts once; servers, disks and containers in parallel."""
    cluster = _attempt(lambda: Cluster.of(project, exposed=True))
    if isinstance(cluster, Gap):
        return _without_cluster(project, cluster)
    with cluster.accounts.sessions.reusing():
        return _with_cluster(project, replace(cluster, backup_answers={}))


def _with_cluster(project: Project, cluster: Cluster) -> Facts:
    cluster.runtime.begin_check()
    observing = in_background(lambda: _attempt(lambda: status.observe(cluster)), name="status")
    examining = in_background(lambda: _examine_nodes(cluster, observing.result()), name="nodes")
    if project.spec.hosts:  # it finds the silent ones, for which the other parts then need not wait
        observing.result()
    refusal = _refusal(cluster)
    folder = gather_project.examine(project, cluster, cluster.secrets, refusal=refusal)
    machine = _examine_machine(project, cluster, is_usable=refusal is None)
    certificates = certificate_expiry.examine(cluster)
    assessment = observing.result()
    protection = gather_protection.examine(project, cluster)
    nodes = examining.result()
    return Facts(
        spec=project.spec,
        project=folder,
        secrets=cluster.secrets,
        machine=machine,
        assessment=assessment,
        servers=nodes.servers,
        disks=_with_one_reason(nodes.disks, nodes.servers),
        containers=nodes.containers,
        stale_primaries=nodes.stale_primaries,
        etcd_members=gather_hosts.etcd_members(cluster),
        patroni=gather_hosts.patroni(cluster),
        node_probes=_with_one_reason(gather_hosts.node_probes(cluster), nodes.servers),
        firewall=gather_hosts.firewall_rules(cluster),
        certificates=_with_one_reason(certificates, nodes.servers),
        pooler=_attempt(lambda: pooler.version(cluster)),
        orphans=_attempt(lambda: tuple(cluster.runtime.orphans())),
        unreplicated=nodes.unreplicated,
        stale=nodes.stale,
        history=trends.read(project),
        protection=protection,
    )


def _without_cluster(project: Project, gap: Gap) -> Facts:
    """Gather the facts of the project folder and the machine only, as when `.env` is unusable."""
    each_node = dict.fromkeys(_node_names(project), gap)
    return Facts(
        spec=project.spec,
        project=gather_project.examine(project, gap, gap, refusal=gap),
        secrets=gap,
        machine=_examine_machine(project, None, is_usable=False),
        assessment=gap,
        servers=each_node,
        disks=each_node,
        containers=dict.fromkeys(_container_names(project), gap),
        stale_primaries=each_node,
        etcd_members={"": gap},
        patroni=gap,
        node_probes={"": gap},
        certificates={"": gap},
        pooler=gap,
        orphans=gap,
        history=trends.read(project),
    )


def _examine_nodes(cluster: Cluster, assessment: status.Assessment | Gap) -> _Nodes:
    if isinstance(assessment, Gap):
        return _unobserved_nodes(cluster, assessment)
    return _observed_nodes(cluster, assessment.status)


def _observed_nodes(cluster: Cluster, observed: ClusterStatus) -> _Nodes:
    of_runtime = in_background(partial(_disks_and_containers, cluster), name="containers")
    if not cluster.deployment.manages_nodes:
        return _Nodes(_in_parallel(observed.nodes, partial(_server, cluster)), {}, *of_runtime.result(), (), {})
    stale = in_background(partial(_stale, cluster, observed), name="searches")
    servers = _in_parallel(observed.nodes, partial(_server, cluster))
    stale_primaries = {node.name: _has_primary_data(cluster, node) for node in observed.nodes if _is_stopped(node)}
    unreplicated = _unreplicated(cluster, observed)
    disks, containers = of_runtime.result()
    return _Nodes(servers, stale_primaries, disks, containers, unreplicated, stale.result())


def _disks_and_containers(cluster: Cluster) -> tuple[DiskResults, ContainerResults]:
    if cluster.deployment.in_containers:
        return _examine_containers(cluster)
    return _local_disks(cluster), {}


def _unobserved_nodes(cluster: Cluster, gap: Gap) -> _Nodes:
    """Return gaps for the nodes' facts after `haop status` has failed, but examine local disks.

    The disks of local processes need neither a server nor Docker.
    """
    project = cluster.project
    each_node = dict.fromkeys(_node_names(project), gap)
    disks = each_node if project.spec.deployment.in_containers else _local_disks(cluster)
    return _Nodes(each_node, each_node, disks, dict.fromkeys(_container_names(project), gap), (), {})


def _node_names(project: Project) -> list[str]:
    return [node.name for node in project.spec.nodes]


def _container_names(project: Project) -> list[str]:
    own = project.spec.own_sidecars
    return [*_node_names(project), *own] if project.spec.deployment.in_containers else []


def _with_one_reason[T](
    found: Mapping[str, T | Gap], servers: Mapping[str, ServerFacts | Gap]
) -> Mapping[str, T | Gap]:
    """`found`, with the gaps of each unreachable node replaced by its server's gap, so that one reason is reported."""
    down = {name: server for name, server in servers.items() if isinstance(server, Gap)}
    return {name: down.get(name, it) if isinstance(it, Gap) else it for name, it in found.items()}


def _unreplicated(cluster: Cluster, observed: ClusterStatus) -> tuple[Finding, ...]:
    if not (primary := observed.primary):
        return ()
    found = _attempt(lambda: survey(primary, observed.standbys, cluster.accounts))
    if isinstance(found, Gap):
        return (not_examined("what the standbys lack", found.why),)
    return tuple(for_doctor(cluster.project.spec, found))


def _stale(cluster: Cluster, observed: ClusterStatus) -> Mapping[str, str | Gap]:
    if not observed.primary:
        return {}
    found = _attempt(lambda: stored_results.stale(cluster))
    return {"": found} if isinstance(found, Gap) else found


def _attempt[T](read: Callable[[], T]) -> T | Gap:
    """Call `read`, and return its result, or a gap with its error."""
    try:
        return read()
    except (HaopError, OSError) as problem:
        return Gap(problem.message if isinstance(problem, HaopError) else str(problem), failed=True)


def _in_parallel[T](nodes: tuple[NodeStatus, ...], fetch: Callable[[NodeStatus], T]) -> dict[str, T]:
    with ThreadPoolExecutor(max_workers=len(nodes), thread_name_prefix="doctor") as pool:
        return dict(zip([node.name for node in nodes], pool.map(fetch, nodes), strict=True))


def _server(cluster: Cluster, node: NodeStatus) -> ServerFacts | Gap:
    if isinstance(node, Unreachable):
        return Gap(f"{node.name}: {node.reason}", is_password_rejected=node.reason == REJECTED)
    server = _attempt(
        lambda: examine.server_facts(node.endpoint, cluster.accounts.admin, cluster.project.spec.database)
    )
    if isinstance(server, Gap):
        return Gap(f"{node.name}: {server.why}", failed=True, is_password_rejected=server.why == REJECTED)
    return server


def _is_stopped(node: NodeStatus) -> bool:
    return isinstance(node, Unreachable) and node.service.state is State.STOPPED and not node.service.fenced


def _has_primary_data(cluster: Cluster, node: NodeStatus) -> bool | Gap:
    if not _is_examinable(cluster, node.name):
        return Gap(f"{node.name} has no container: its volume cannot be examined")
    answer = _attempt(lambda: cluster.engine.role_on_disk(node.name) is Role.PRIMARY)
    return Gap(f"{node.name}: {answer.why}", failed=True) if isinstance(answer, Gap) else answer


def _refusal(cluster: Cluster) -> tuple[str, str] | Gap | None:
    """The message and hint with which `haop up` would refuse to start."""
    try:
        cluster.runtime.check(cluster.settings())
        if gather_project.has_certificates(cluster.project):
            cluster.services()
    except Refused as problem:
        return problem.message, problem.hint or "haop up refuses with the same message"
    except (HaopError, OSError) as problem:
        return Gap(str(problem), failed=True)
    return None


def _examine_machine(project: Project, cluster: Cluster | None, *, is_usable: bool) -> MachineFacts:
    """Examine the machine that the servers run on; with containers, the Docker host.

    `is_usable`: the checks of `haop up` have passed, which include those of Docker and Compose.
    """
    memory, engine = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES"), None
    if project.spec.hosts:
        problems = tuple(_problems(_check_compose))  # the Docker daemons are on the hosts
    elif project.spec.deployment.in_containers:
        problems = () if is_usable else tuple(_problems(_check_docker, _check_compose))
        if cluster and not problems:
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
    from haop.clients.docker import compose  # noqa: PLC0415 - 150 ms, only for users of Docker

    compose.check_version()


def _check_docker() -> None:
    from haop.clients.docker import engine  # noqa: PLC0415 - see above

    with closing(engine.connect()):
        pass


def _docker_machine(project: Project, cluster: Cluster) -> tuple[int, int] | None:
    from haop.clients.docker import examination  # noqa: PLC0415 - see above
    from haop.clients.docker.containers import Containers  # noqa: PLC0415 - see above

    try:
        return examination.machine(Containers(project.spec.name, cluster.secrets.cluster_id))
    except HaopError, ValueError:
        return None


def _missing_programs(project: Project) -> Iterator[tuple[str, str]]:
    try:
        binaries.installation(project.spec.postgres, project.spec.local.bindir, preflight.server_user(project))
    except HaopError as problem:
        yield problem.message, problem.hint or ""


def _local_disks(cluster: Cluster) -> DiskResults:
    return {name: cluster.runtime.disk(name) for name in _node_names(cluster.project)}


def _examine_containers(cluster: Cluster) -> tuple[DiskResults, ContainerResults]:
    """Each node's disk, and each service's container."""
    project = cluster.project
    nodes, services = _node_names(project), _container_names(project)
    hashes = {} if project.spec.hosts else _hashes(cluster)
    with ThreadPoolExecutor(max_workers=len(services), thread_name_prefix="doctor") as pool:
        results = dict(zip(services, pool.map(lambda s: _container(cluster, s, hashes), services), strict=True))
        node_disks = dict(zip(nodes, pool.map(lambda n: _disk(cluster, n, results[n]), nodes), strict=True))
    return node_disks, results


def _is_examinable(cluster: Cluster, node: str) -> bool:
    """Whether a stopped node's data can be examined without creating a container."""
    return cluster.project.spec.runtime != "compose" or cluster.runtime.containers(node).inspect(node) is not None


def _container(cluster: Cluster, service: str, hashes: Mapping[str, str]) -> ContainerFacts | Gap:
    from haop.clients.docker import examination  # noqa: PLC0415 - see above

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
    from haop.core.runtimes.compose.runtime import ComposeRuntime  # noqa: PLC0415 - see above

    assert isinstance(cluster.runtime, ComposeRuntime)
    try:
        return cluster.runtime.stack.compose.hashes()
    except HaopError:
        return {}
