"""Fits Docker's record of a stack to this machine's names and paths, and starts containers in their order."""

import re
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from graphlib import CycleError, TopologicalSorter
from typing import Any

from haop.application import docker_record
from haop.application.docker_record import Details, DockerRecord, service_of
from haop.application.nesting import is_in
from haop.clients.docker.daemon import Docker
from haop.clients.docker.engine import translate_errors
from haop.errors import HaopError
from haop.system.waiting import wait_until

_COMPOSE = "com.docker.compose"
HASH, PROJECT, FOLDER = f"{_COMPOSE}.config-hash", f"{_COMPOSE}.project", f"{_COMPOSE}.project.working_dir"
_PATH_LABELS = (FOLDER, f"{PROJECT}.config_files", f"{PROJECT}.environment_file")
_DEPENDENCY_SECONDS = 600


@dataclass(frozen=True, slots=True, kw_only=True)
class Renaming:
    """The names and paths that differ on this machine, each by its recorded one."""

    project: str
    containers: Mapping[str, str] = field(default_factory=dict)
    networks: Mapping[str, str] = field(default_factory=dict)
    volumes: Mapping[str, str] = field(default_factory=dict)
    folders: Mapping[str, str] = field(default_factory=dict)

    def source(self, source: str) -> str:
        """Return the path or the volume that a mount's recorded source has here."""
        if folder := max((folder for folder in self.folders if is_in(source, folder)), key=len, default=None):
            return self.folders[folder] + source.removeprefix(folder)
        return self.volumes.get(source, source)


def request(container: Details, record: DockerRecord, renaming: Renaming) -> dict[str, Any]:
    """Return `docker_record.container_request` with this machine's names and paths. Pure."""
    made = docker_record.container_request(container, record)
    host, labels = made["HostConfig"], {**(made["Config"]["Labels"] or {})}

    def with_containers(text: str) -> str:
        return re.sub(r"[^:/]+", lambda name: renaming.containers.get(name[0], name[0]), text)

    if host.get("Binds"):
        parts = (bind.partition(":") for bind in host["Binds"])
        host["Binds"] = [renaming.source(source) + colon + rest for source, colon, rest in parts]
    for mount in host.get("Mounts") or ():
        if mount.get("Source"):
            mount["Source"] = renaming.source(mount["Source"])
    host["NetworkMode"] = renaming.networks.get(host["NetworkMode"]) or with_containers(host["NetworkMode"])
    host |= {key: with_containers(host[key]) for key in ("PidMode", "IpcMode") if host.get(key)}
    host |= {key: [*map(with_containers, host[key])] for key in ("VolumesFrom", "Links") if host.get(key)}
    for endpoint in made["Networks"].values():
        endpoint |= {key: [*map(with_containers, endpoint[key])] for key in ("Aliases", "Links") if endpoint.get(key)}
    if f"{_COMPOSE}.oneoff" in labels:
        labels[PROJECT] = renaming.project
    labels |= {key: ",".join(map(renaming.source, labels[key].split(","))) for key in _PATH_LABELS if labels.get(key)}
    return {
        "Name": with_containers(made["Name"]),
        "Config": {**made["Config"], "Labels": labels},
        "HostConfig": host,
        "Networks": {renaming.networks.get(name, name): endpoint for name, endpoint in made["Networks"].items()},
    }


def labels_of(resource: Details, old_project: str, new_project: str) -> dict[str, str]:
    """Return the labels for a recorded network or volume. With a hash that differs, Compose would replace it."""
    labels = {key: value for key, value in (resource.get("Labels") or {}).items() if key != HASH}
    return labels | ({PROJECT: new_project} if labels.get(PROJECT) == old_project else {})


def lacks_neighbour(made: Mapping[str, Any]) -> bool:
    """Return whether a `request` shares a namespace or volumes with a container that the record lacks."""
    host = made["HostConfig"]
    shared = (*(host.get(key) or "" for key in ("NetworkMode", "PidMode", "IpcMode")), *(host.get("VolumesFrom") or ()))
    return any(re.search(r"[0-9a-f]{64}", name) for name in shared)


def start(
    docker: Docker, containers: Collection[Details], services: Collection[str], *, besides: Collection[str]
) -> None:
    """Start these services and those on which they depend, as Compose would, among these inspected containers."""
    by_service = dict[str, list[Details]]()
    for details in (details for details in containers if service_of(details) not in besides):
        by_service.setdefault(service_of(details), []).append(details)
    needs = {service: _dependencies(own[0], by_service) for service, own in by_service.items()}
    try:
        order = [*TopologicalSorter(needs).static_order()]
    except CycleError:
        order = [*by_service]
    wanted = {*services}
    for service in reversed(order):
        if service in wanted:
            wanted |= needs[service].keys()
    for service in filter(wanted.__contains__, order):
        for needed, condition in needs[service].items():
            for details in by_service[needed]:
                _await(docker, details, condition)
        for details in by_service[service]:
            with translate_errors(f"start {service}"):
                docker.client.start(details["Id"])


def _dependencies(container: Details, present: Collection[str]) -> dict[str, str]:
    """Return the condition for each service on which a container depends; Compose writes them into a label."""
    entries = (container["Config"]["Labels"] or {}).get(f"{_COMPOSE}.depends_on", "").split(",")
    conditions = {entry.partition(":")[0]: entry.partition(":")[2].partition(":")[0] for entry in entries}
    return {service: condition for service, condition in conditions.items() if service in present}


def _await(docker: Docker, container: Details, condition: str) -> None:
    service = service_of(container)

    def is_met() -> bool:
        with translate_errors(f"inspect {service}"):
            state = docker.client.inspect_container(container["Id"])["State"]
        if state["Status"] == "exited" and (state["ExitCode"] or condition == "service_healthy"):
            raise HaopError(f"{service} has ended with exit code {state['ExitCode']}")
        if condition == "service_healthy":
            return (state.get("Health") or {}).get("Status") in {"healthy", None}
        return condition != "service_completed_successfully" or state["Status"] == "exited"

    wait_until(is_met, deadline=_DEPENDENCY_SECONDS, pause=0.5, waiting_for=service)
