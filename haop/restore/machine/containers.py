"""Creates the application's networks, volumes and containers as Docker showed them on the lost machine.

So a change that no file has comes back too, such as that of `docker network connect`, and an edit that was never
deployed waits for the owner's next `docker compose up`, as it did there. A snapshot of 0.6.0 has no such record, and
Compose creates its containers.
"""

import os
import re
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Self

from haop.application import docker_record, images, recreation
from haop.application.compose_project import ComposeProject
from haop.application.declared import ComposeLocation
from haop.application.docker_record import Details, service_of
from haop.application.recreation import HASH, PROJECT, Renaming
from haop.backup.files import restore
from haop.backup.files.manifest import Manifest
from haop.clients.docker import creation
from haop.clients.docker.containers import IDENTITY
from haop.clients.docker.daemon import Docker
from haop.errors import HaopError
from haop.system.dialogue import Operator

_NAMES_PLACE = re.compile(rb"\$\{?(PWD|COMPOSE_PROJECT_NAME)\b")


@dataclass(frozen=True, slots=True, kw_only=True)
class Recreation:
    """Docker's record of a stack, and its names and paths on this machine."""

    manifest: Manifest
    renaming: Renaming
    image_names: Mapping[str, str]  # by service
    for_compose: Collection[str]  # Compose has to create these services again, and keeps their anonymous volumes.

    @classmethod
    def of(cls, manifest: Manifest, site: ComposeLocation, project: ComposeProject, config: Mapping[str, Any]) -> Self:
        """Return the recreation for a project with this merged configuration, which is empty without Compose files."""
        record, old, services = manifest.docker, manifest.project["name"], config.get("services", {})
        known = restore.renaming(manifest, site)
        containers = {}
        for details in record.all_containers:
            name, service = details["Name"].lstrip("/"), service_of(details)
            if re.fullmatch(rf"{re.escape(old)}[-_]{re.escape(service)}[-_]\d+", name):
                containers[name] = services.get(service, {}).get("container_name") or project.name + name.removeprefix(
                    old
                )
        renaming = replace(
            known,
            project=project.name,
            containers=containers,
            networks=_declared_names(record.networks, "network", old, config),
            volumes={**_declared_names(record.volumes, "volume", old, config), **known.volumes},
        )
        names = {service: image.name for service, image in manifest.images.items()}
        names |= {name: keys.get("image") or f"{project.name}-{name}" for name, keys in services.items()}
        for service in manifest.images.keys() & {*manifest.databases} - {*map(service_of, record.all_containers)}:
            if "build" not in services.get(service, {}):  # The nodes of an adoption may have got another image.
                names[service] = manifest.images[service].name
        has_moved = (project.name, project.folder) != (old, manifest.project["folder"])
        names_place = has_moved and any(
            _NAMES_PLACE.search(Path(file).read_bytes()) for file in filter(os.path.exists, project.files)
        )
        for_compose = [name for name, keys in services.items() if names_place or has_injected_files(keys, config)]
        return cls(manifest=manifest, renaming=renaming, image_names=names, for_compose=for_compose)

    def create_networks_and_volumes(self, operator: Operator) -> Iterator[str]:
        """Create those that this machine lacks, with their drivers and options. Yield each reason not to start."""
        docker, record, renaming = Docker(), self.manifest.docker, self.renaming
        endpoints = [pair for details in record.all_containers for pair in details["Networks"].items()]
        fixed = {name for name, endpoint in endpoints if any((endpoint.get("IPAMConfig") or {}).values())}
        for name, network in record.networks.items():
            settings = self._settings(network, renaming.networks)
            if IDENTITY in settings["Labels"] or docker.have_networks(settings["Name"]):
                continue
            try:
                has_subnet = creation.create_network(docker, settings, needs_subnet=name in fixed)
            except HaopError as error:
                yield error.message
                continue
            if settings["Labels"].get(PROJECT) != renaming.project and self.manifest.project["folder"]:
                other = "" if has_subnet else " with another subnet, because its own is taken"
                operator.caution(
                    f"created the external network {name}{other}; its other containers, such as a proxy, are not here"
                )
        for volume in record.volumes.values():
            settings = self._settings(volume, renaming.volumes)
            if device := (settings.get("Options") or {}).get("device"):
                settings["Options"] = {**settings["Options"], "device": renaming.source(device)}
            try:
                creation.create_volume(docker, settings)
            except HaopError as error:
                yield error.message

    def create_containers(self, services: Collection[str]) -> Iterator[str]:
        """Create the missing containers of these services, and start none. Yield why one was not created."""
        docker, record = Docker(), self.manifest.docker
        for details in record.all_containers:
            service, made = service_of(details), recreation.request(details, record, self.renaming)
            if service not in services or creation.has_container(docker, made["Name"]):
                continue
            image, name = self.manifest.images[service], self.image_names[service]
            if not (
                reference := name if images.has_same_image(docker, name, image) else images.find_local(docker, image)
            ):
                yield f"this machine lacks the image {image.name}"
                continue
            made["Config"]["Image"] = reference
            if self.manifest.has_compose_files and (service in self.for_compose or recreation.lacks_neighbour(made)):
                made["Config"]["Labels"][HASH] = ""
            try:
                creation.create_container(docker, made)
            except HaopError as error:
                yield error.message

    def _settings(self, resource: Details, names: Mapping[str, str]) -> dict[str, Any]:
        labels = recreation.labels_of(resource, self.manifest.project["name"], self.renaming.project)
        return {
            **docker_record.settings_of(resource),
            "Name": names.get(resource["Name"], resource["Name"]),
            "Labels": labels,
        }


def _declared_names(
    resources: Mapping[str, Details], kind: str, project: str, config: Mapping[str, Any]
) -> dict[str, str]:
    """Return the names that the Compose files here give the project's own networks or volumes."""
    declared, names = config.get(f"{kind}s", {}), {}
    for name, details in resources.items():
        labels = details.get("Labels") or {}
        if labels.get(PROJECT) == project and (key := labels.get(f"com.docker.compose.{kind}")) in declared:
            names[name] = declared[key]["name"]
    return names


def has_injected_files(service: Mapping[str, Any], config: Mapping[str, Any]) -> bool:
    """Return whether Compose copies a secret or a config into the service's container, which Docker does not show."""
    return any(
        "file" not in config[kind][use["source"]] for kind in ("secrets", "configs") for use in service.get(kind, ())
    )
