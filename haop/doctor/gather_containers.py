"""Examines the nodes' disks and the containers of a Compose stack; creates and starts none."""

from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import TypeAlias

from haop.doctor.gather_project import passwords
from haop.errors import HaopError
from haop.model.diagnosis import ContainerSeen, Gap, PlaceSeen
from haop.operations import disks
from haop.operations.cluster import Cluster
from haop.operations.status import Assessment
from haop.project import ENV, Project
from haop.runtimes.local.runtime import LocalRuntime

Places: TypeAlias = dict[str, PlaceSeen | Gap]
ContainerResults: TypeAlias = Mapping[str, ContainerSeen | Gap]


def examine(project: Project, cluster: Cluster | Gap, assessment: Assessment | Gap) -> tuple[Places, ContainerResults]:
    """Each node's disk, and each service's container."""
    nodes = [node.name for node in project.spec.nodes]
    own = (name for name in project.spec.sidecars if name not in project.spec.guests)
    services = [*nodes, *own] if project.spec.in_containers else []
    reason = next((gap for gap in (cluster, assessment) if isinstance(gap, Gap)), None)
    if isinstance(cluster, Gap):
        return dict.fromkeys(nodes, cluster), dict.fromkeys(services, cluster)
    if isinstance(cluster.runtime, LocalRuntime):
        return {name: disks.place(cluster, name) for name in nodes}, {}
    if reason:
        return dict.fromkeys(nodes, reason), dict.fromkeys(services, reason)
    hashes = {} if project.spec.places else _hashes(cluster)
    with ThreadPoolExecutor(max_workers=len(services), thread_name_prefix="doctor") as pool:
        results = dict(zip(services, pool.map(lambda s: _container(cluster, s, hashes), services), strict=True))
        places = dict(zip(nodes, pool.map(lambda n: _place(cluster, n, results[n]), nodes), strict=True))
    return places, results


def is_examinable(cluster: Cluster, node: str) -> bool:
    """Whether a stopped node's data can be examined without creating a container."""
    return cluster.project.spec.runtime != "compose" or disks.containers_beside(cluster, node).inspect(node) is not None


def _container(cluster: Cluster, service: str, hashes: Mapping[str, str]) -> ContainerSeen | Gap:
    from haop.docker import examination  # noqa: PLC0415 - see above

    try:
        container = examination.container(
            disks.containers_beside(cluster, service),
            service,
            passwords=passwords(cluster.secrets),
            wanted_hash=hashes.get(service),
        )
    except HaopError as problem:
        return Gap(f"{service}: {problem.message}")
    return container or Gap(f"{service} has no container")


def _place(cluster: Cluster, node: str, container: ContainerSeen | Gap) -> PlaceSeen | Gap:
    if isinstance(container, Gap):
        return container
    if not container.running:
        return Gap(f"{node} is not running, or is paused")
    return disks.place(cluster, node)


def _hashes(cluster: Cluster) -> Mapping[str, str]:
    """The configuration hash of each service in stack/; empty if Compose cannot read it."""
    from haop.docker.compose import Compose  # noqa: PLC0415 - see above

    try:
        return Compose(cluster.project.stack / "compose.yaml", cluster.project.root / ENV).hashes()
    except HaopError:
        return {}
