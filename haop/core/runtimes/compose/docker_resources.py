"""Records the Docker resources of each service, finds the removed ones, and restores what Compose would not.

The resources are containers, images, volumes and networks. They are recorded because only a container says which image
and volumes it uses, and a prune removes the container first.
"""

import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any

from haop.clients.docker import images, volumes
from haop.clients.docker.containers import IDENTITY, Containers
from haop.clients.docker.engine import translate_errors
from haop.core.project import Project, claims
from haop.core.runtimes.base import Step
from haop.core.runtimes.compose.bundle import APPLY
from haop.core.runtimes.compose.stack import Stack
from haop.core.state.records.runtimes import DOCKER_RESOURCES
from haop.model.config.sidecar_roles import RoutesClients, adopted_service_of
from haop.model.docker_resource import DockerResource, Kind
from haop.model.service import Service
from haop.system.tolerance import tolerated

_SERVICE_LABEL, _ONE_OFF_LABEL = "com.docker.compose.service", "com.docker.compose.oneoff"
_ANONYMOUS_VOLUME = re.compile("[0-9a-f]{64}")  # such a volume is removed with its container


def record_in_use(project: Project, containers: Containers) -> None:
    """Record the container, image and volumes that each service uses.

    A service that has no container keeps its last entry.
    """
    recorded = _read_record(project)
    resources = recorded | _list_in_use(project, containers)
    if resources != recorded:
        document = {service: sorted((kind.value, name) for kind, name in each) for service, each in resources.items()}
        DOCKER_RESOURCES.write(project, document)


def delete_record(project: Project) -> None:
    """Delete the record of the Docker resources, so that none is reported as missing.

    Call this before resources are removed on purpose.
    """
    DOCKER_RESOURCES.remove(project)


def find_missing(project: Project, containers: Containers, networks: Sequence[str]) -> dict[str, set[DockerResource]]:
    """Return the recorded Docker resources and the `networks` that no longer exist, by service.

    While nothing is missing, this costs two listings.
    """
    if not (recorded := _read_record(project)):
        return {}
    in_use = _list_in_use(project, containers)
    maybe_removed = dict(recorded)
    for service in recorded.keys() & in_use.keys():  # a container keeps its volumes, and may have got another name
        maybe_removed[service] = {
            resource for resource in recorded[service] - in_use[service] if resource.kind is Kind.IMAGE
        }
    if not containers.have_networks(*networks):  # a stopped container still names a network that is gone
        for node in project.spec.nodes:
            maybe_removed.setdefault(node.name, set()).update(DockerResource(Kind.NETWORK, name) for name in networks)
    removed = {resource for resource in set().union(*maybe_removed.values()) if not _exists(containers, resource)}
    return {service: resources & removed for service, resources in maybe_removed.items() if resources & removed}


def restore_images(stack: Stack, services: Mapping[str, Service], step: Step) -> None:
    """Pull or build the images that were removed from under existing containers.

    The containers run without them, so a failure is only a warning.
    """
    containers = stack.containers
    for name, resources in _list_in_use(stack.project, containers).items():
        service = services.get(name)
        if not service or service.is_adopted or any(resource.kind is Kind.IMAGE for resource in resources):
            continue
        if not (container := containers.inspect(name)) or images.name_of(container["Config"]) != service.image:
            continue
        with tolerated(f"the image of {name} was not restored"):
            images.recover(containers, service.image, container["Image"])
            if not containers.has_image(service.image):
                with step(f"restore the image {service.image}") as report:
                    if service.build:
                        stack.compose.build([service], containers.has_image, report)
                    else:
                        stack.compose.run("pull", name, report=report)


def restore_networks(stack: Stack, services: Mapping[str, Service], networks: Sequence[str]) -> None:
    """Create the networks that were removed from under running containers, and reconnect the sidecars.

    A sidecar that routes clients is also restarted. The replication engine reconnects the nodes.
    """
    containers, spec = stack.containers, stack.spec
    node = spec.nodes[0].name
    if not containers.have_networks(*networks) and stack.is_running(node):
        stack.compose.run("up", "--no-start", "--no-recreate", node, report=lambda _line: None)
    for name in services.keys() & spec.sidecars.keys():
        service = services[name]
        container = None if service.on_host_network or service.on_default_network else containers.inspect(name)
        if (
            container
            and container["State"]["Status"] == "running"
            and spec.name not in container["NetworkSettings"]["Networks"]
        ):
            containers.connect(name, spec.name, [adopted_service_of(spec.sidecars[name]) or name, *service.aliases])
            if isinstance(spec.sidecars[name], RoutesClients):  # Its clients would hang on its former address.
                with claims.claim(stack.project, [name]):
                    containers.kill(name)
                    containers.start(name)


def _service_names(project: Project) -> set[str]:
    return {APPLY, *(node.name for node in project.spec.nodes), *project.spec.sidecars}


def _read_record(project: Project) -> dict[str, set[DockerResource]]:
    """Return the recorded Docker resources, by service; none if the record is missing or damaged."""
    with suppress(ValueError):  # `haop up` writes it again
        document = DOCKER_RESOURCES.read(project) or {}
        services = document.keys() & _service_names(project)
        return {service: {DockerResource(Kind(kind), name) for kind, name in document[service]} for service in services}
    return {}


def _list_in_use(project: Project, containers: Containers) -> dict[str, set[DockerResource]]:
    """Return the Docker resources of each service that has a container."""
    labels = [f"{IDENTITY}={containers.identity}", f"{_ONE_OFF_LABEL}=False"]
    with translate_errors("list containers"):
        listed = containers.client.containers(all=True, filters={"label": labels})
    in_use = {}
    for container in listed:
        service = container["Labels"].get(_SERVICE_LABEL)
        if service in _service_names(project):
            in_use[service] = _container_and_volumes(container["Names"][0], container)
            if not container["Image"].startswith("sha256:"):  # Docker lists the ID once the name has left that image
                in_use[service].add(DockerResource(Kind.IMAGE, container["Image"]))
    for service in project.spec.application.sidecars:  # the application's project provides its image
        if adopted := containers.inspect(service):
            in_use[service] = _container_and_volumes(adopted["Name"], adopted)
    return in_use


def _container_and_volumes(name: str, container: Mapping[str, Any]) -> set[DockerResource]:
    """Return a container and its named volumes as Docker resources."""
    mounted = (DockerResource(Kind.VOLUME, mount["Name"]) for mount in container["Mounts"] if _is_named_volume(mount))
    return {DockerResource(Kind.CONTAINER, name.lstrip("/")), *mounted}


def _is_named_volume(mount: Mapping[str, Any]) -> bool:
    return bool(mount.get("Name")) and not _ANONYMOUS_VOLUME.fullmatch(mount["Name"])


def _exists(containers: Containers, resource: DockerResource) -> bool:
    """Return whether Docker still has a resource that no listed container uses."""
    match resource.kind:
        case Kind.VOLUME:
            return volumes.exists(containers.client, resource.name)
        case Kind.NETWORK:
            return containers.have_networks(resource.name)
        case Kind.IMAGE:
            return containers.has_image(resource.name)
        case Kind.CONTAINER:
            return False  # it would have been listed
