"""`endpoint.network`: after a move, the names of the old stack's network lead to the cluster over hosts.

Containers there keep their settings. Each name with a port of its own needs a container; they are a Compose project of
the new cluster, on each machine on which `haop move` or `haop join` has started them.
"""

# ruff: noqa: PLC0415 - Docker's library takes 150 ms, and most commands do not need it here
import json
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

from haop.addons.endpoint import adopted_service, rehearsal
from haop.addons.endpoint.config import INNER_PORT, PrimaryEndpoint, ReplicaEndpoint
from haop.addons.endpoint.records import NETWORK_STACK
from haop.core.cluster import Cluster
from haop.core.project import CONFIG, Project, applied, load, moved
from haop.errors import HaopError, Refused
from haop.model.config.endpoint import PRIMARY_NAME, REPLICA_NAME, ProxySpec
from haop.model.config.spec import ClusterSpec, node_image
from haop.model.hint import Hint
from haop.model.service import Endpoint
from haop.system.progress import Progress
from haop.system.tolerance import tolerated

if TYPE_CHECKING:
    from haop.clients.docker.containers import Containers

_NETWORK, _FOLDER = "io.haop.network", "io.haop.folder"
_PROJECT = "com.docker.compose.project"
_POOLER, _POOLER_PORT = "pooler", 6432


def container(spec: ClusterSpec) -> str:
    """Return the name of the container that leads to the primary."""
    return f"{_project(spec)}-{PRIMARY_NAME}-1"


def was_started_here(cluster: Cluster) -> bool:
    return NETWORK_STACK.exists(cluster.project)


def rehearse(new: Cluster, progress: Progress) -> None:
    if _network(new):
        address = Endpoint(PRIMARY_NAME, INNER_PORT)
        try:
            rehearsal.run(
                new, address, lambda name: _compose(new, "run", "--detach", "--name", name, REPLICA_NAME), progress
            )
        finally:
            NETWORK_STACK.remove(new.project)  # it says that this machine has the containers


def take_over(old: Cluster, new: Cluster, progress: Progress) -> None:
    """Replace the old cluster's endpoints. The new ones let their clients wait for the promotion."""
    if not (name := _network(new)):
        return
    with progress.step(f"let {PRIMARY_NAME} on the network {name} lead to {new.project.spec.name}"):
        if _is_host(new):  # else they need the ports of the old ones
            _compose(new, "up", "--detach")
        remove(old)
        for each in {PrimaryEndpoint.name, ReplicaEndpoint.name} & old.project.spec.sidecars.keys():
            old.runtime.stop(each)
        if not _is_host(new):
            _compose(new, "up", "--detach")


def join(cluster: Cluster) -> None:
    """Start the endpoint containers on the old stack's network, or replace the outdated ones.

    An operator's machine has no application, and gets none.
    """
    if _network(cluster) and (_is_host(cluster) or was_started_here(cluster)) and _has_the_names(cluster):
        _remove_predecessor(cluster)
        _compose(cluster, "up", "--detach", "--remove-orphans")


def renew(cluster: Cluster) -> None:
    """Start the endpoint containers on the old stack's network that this machine has had, for `haop up`.

    Replacing them would disconnect their clients.
    """
    if not was_started_here(cluster):
        return
    if not _network(cluster):
        remove(cluster)
    elif _has_the_names(cluster):
        _compose(cluster, "up", "--detach", "--no-recreate")


def remove(cluster: Cluster) -> None:
    """Remove the endpoint containers on the old stack's network from this machine."""
    if was_started_here(cluster):
        from haop.clients.docker import helpers

        helpers.remove_labelled(cluster.runtime.adopted_endpoints.local, f"{_PROJECT}={_project(cluster.project.spec)}")
        NETWORK_STACK.remove(cluster.project)


def reclaim(cluster: Cluster) -> None:
    """Remove another cluster's endpoint containers from this stack's network, unless that cluster takes the writes.

    `haop up` on Compose takes the stack's names back in this way.

    Raises:
        Refused: the network's clients would reach two clusters.
    """
    spec = cluster.project.spec
    if not spec.deployment.has_service_network or spec.application.shares_machine:
        return
    from haop.clients.docker import helpers

    docker, label = cluster.runtime.containers(spec.nodes[0].name), f"{_NETWORK}={spec.name}"
    for folder, name in {(Path(labels[_FOLDER]), labels[_PROJECT]) for labels in _containers(docker, label)}:
        leads = f"{PRIMARY_NAME} on the network {spec.name} leads to the cluster"
        if not (folder / CONFIG).exists():  # it may have been renamed
            hint = f"work in its folder; if that cluster is gone: docker compose --project-name {name} down"
            raise Refused(f"{leads} that was in {folder}", hint=hint)
        if not _is_moving(load(folder)):
            hint = Hint(
                f"work there: haop -C {folder} status; or remove network and aliases under [endpoint] there; haop up",
                "up",
            )
            raise Refused(f"{leads} in {folder}", hint=hint)
        helpers.remove_labelled(docker, f"{_PROJECT}={name}")


def _is_moving(project: Project) -> bool:
    return bool(moved.departure(project) or moved.arrival(project))


def _has_the_names(cluster: Cluster) -> bool:
    """Return whether the host names on the old stack's network should lead to this cluster.

    Not while the cluster takes no writes, or the old stack's own endpoint runs.
    """
    if not (name := _network(cluster)) or _is_moving(cluster.project):
        return False
    from haop.clients.docker.containers import Containers

    with tolerated(f"the endpoint on the network {name} was not started"):
        return not ((found := Containers(name, None).inspect(PrimaryEndpoint.name)) and found["State"]["Running"])
    return False


def _remove_predecessor(cluster: Cluster) -> None:
    """Remove another cluster's endpoint containers from the network.

    After a move from hosts to hosts, the other machines still have the containers of the earlier cluster.
    """
    from haop.clients.docker import helpers

    docker = cluster.runtime.adopted_endpoints.local
    for labels in _containers(docker, f"{_NETWORK}={_network(cluster)}"):
        if labels[_PROJECT] != _project(cluster.project.spec):
            helpers.remove_labelled(docker, f"{_PROJECT}={labels[_PROJECT]}")


def _containers(docker: Containers, label: str) -> list[dict[str, str]]:
    from haop.clients.docker import helpers

    with suppress(HaopError):  # the next step says that Docker does not answer
        return [*helpers.labelled(docker, label).values()]
    return []


def _network(cluster: Cluster) -> str | None:
    return cluster.project.spec.endpoint.network if cluster.project.spec.endpoint else None


def _project(spec: ClusterSpec) -> str:
    return f"{spec.name}-endpoint"


def _is_host(cluster: Cluster) -> bool:
    from haop.core.runtimes.hosts import ssh

    return any(map(ssh.is_this_machine, cluster.project.spec.hosts.machines))


def _compose(cluster: Cluster, *arguments: str) -> None:
    from haop.clients.docker import helpers
    from haop.clients.docker.compose import Compose

    endpoint = cluster.project.spec.endpoint
    assert endpoint
    helpers.ensure_network(cluster.runtime.adopted_endpoints.local, str(endpoint.network))
    NETWORK_STACK.write(cluster.project, json.dumps(_document(cluster, endpoint), indent=1).replace("$", "$$"))
    Compose(NETWORK_STACK.path(cluster.project), applied.env_path(cluster.project)).run(
        *arguments, report=lambda _line: None
    )


def _document(cluster: Cluster, endpoint: ProxySpec) -> dict[str, Any]:
    from haop.clients.docker.containers import ADOPTED

    project, name = cluster.project, _project(cluster.project.spec)
    nodes = [alias for alias in endpoint.aliases if alias != _POOLER]  # any of them may have been the primary
    checksum = applied.digest(
        {"settings": adopted_service.settings(cluster.sidecar(PrimaryEndpoint.name).environment).encode()}
    )

    def service(aliases: list[str], published: int, **variables: str) -> dict[str, Any]:
        return {
            "image": node_image(project.spec),
            **adopted_service.KEYS,
            "volumes": [adopted_service.MOUNT],
            "networks": {"default": {"aliases": aliases}},
            "labels": {
                **adopted_service.labels(project.spec.name, checksum),
                _NETWORK: endpoint.network,
                _FOLDER: str(project.root),
            },
            "environment": {**adopted_service.VARIABLES, "HAOP_ADOPTED": name, **variables},
            "stop_grace_period": "5s",
            # A host has these ports in its own endpoint.
            "ports": [f"{endpoint.listen}:{published}:{INNER_PORT}"] if published and not _is_host(cluster) else [],
        }

    services = {
        PRIMARY_NAME: service(nodes, endpoint.port),
        REPLICA_NAME: service([], endpoint.replica_port, **rehearsal.TO_STANDBY),
        **({_POOLER: service([], 0, HAOP_PORT=str(_POOLER_PORT))} if _POOLER in endpoint.aliases else {}),
    }
    services[PRIMARY_NAME]["labels"][ADOPTED] = name  # the one that haop examines
    return {
        "name": name,
        "services": services,
        "networks": {"default": {"name": endpoint.network, "external": True}},
        "volumes": {adopted_service.VOLUME: {"name": project.spec.application.endpoint_volume, "external": True}},
    }
