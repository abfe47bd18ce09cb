"""Notes the parts of each service, finds those that were removed since, and restores what Compose would not.

Only a container says which image and volumes it uses, and it is removed before them.
"""

import json
import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from haop.docker import images, volumes
from haop.docker.containers import IDENTITY, Containers
from haop.docker.engine import translate_errors
from haop.model.part import Kind, Part
from haop.model.service import Service
from haop.project import Project, claims
from haop.runtimes.base import Step
from haop.runtimes.compose.bundle import APPLY
from haop.runtimes.compose.stack import Stack
from haop.system import state_file
from haop.system.tolerance import tolerated

_SERVICE, _ONE_OFF = "com.docker.compose.service", "com.docker.compose.oneoff"
_ANONYMOUS = re.compile("[0-9a-f]{64}")  # such a volume is removed with its container


def note(project: Project, containers: Containers) -> None:
    """A service that has no container keeps its last entry."""
    known = _noted(project)
    parts = known | _in_use(project, containers)
    if parts != known:
        document = {service: sorted(each) for service, each in parts.items()}
        state_file.replace(_path(project), json.dumps(document), durable=False)


def forget(project: Project) -> None:
    """Call before parts are removed on purpose."""
    state_file.remove(_path(project))


def missing(project: Project, containers: Containers, networks: Sequence[str]) -> dict[str, set[Part]]:
    """By service. While nothing is missing, this costs two listings."""
    if not (known := _noted(project)):
        return {}
    in_use = _in_use(project, containers)
    doubtful = dict(known)
    for service in known.keys() & in_use.keys():  # a container keeps its volumes, and may have got another name
        doubtful[service] = {part for part in known[service] - in_use[service] if part.kind is Kind.IMAGE}
    if not containers.have_networks(*networks):  # a stopped container still names a network that is gone
        for node in project.spec.nodes:
            doubtful.setdefault(node.name, set()).update(Part(Kind.NETWORK, name) for name in networks)
    gone = {part for part in set().union(*doubtful.values()) if not _exists(containers, part)}
    return {service: parts & gone for service, parts in doubtful.items() if parts & gone}


def restore_images(stack: Stack, services: Mapping[str, Service], step: Step) -> None:
    """Those of existing containers. These run without them, so a failure is only a warning."""
    containers = stack.containers
    for name, parts in _in_use(stack.project, containers).items():
        service = services.get(name)
        if not service or service.is_guest or any(part.kind is Kind.IMAGE for part in parts):
            continue
        if not (found := containers.inspect(name)) or images.name_of(found["Config"]) != service.image:
            continue
        with tolerated(f"the image of {name} was not restored"):
            images.recover(containers, service.image, found["Image"])
            if not containers.has_image(service.image):
                with step(f"restore the image {service.image}") as report:
                    if service.build:
                        stack.compose.build([service], containers.has_image, report)
                    else:
                        stack.compose.run("pull", name, report=report)


def restore_networks(stack: Stack, services: Mapping[str, Service], networks: Sequence[str]) -> None:
    """Create those that were removed from running containers, and connect the sidecars; the engine connects nodes."""
    containers, spec = stack.containers, stack.spec
    node = spec.nodes[0].name
    if not containers.have_networks(*networks) and stack.is_running(node):
        stack.compose.run("up", "--no-start", "--no-recreate", node, report=lambda _line: None)
    for name in services.keys() & spec.sidecars.keys():
        service = services[name]
        found = None if service.on_host_network else containers.inspect(name)
        if found and found["State"]["Status"] == "running" and spec.name not in found["NetworkSettings"]["Networks"]:
            containers.connect(name, spec.name, [spec.sidecars[name].guest_of or name, *service.aliases])
            if spec.sidecars[name].leads_to:  # the sessions of its clients would hang on its former address
                with claims.claim(stack.project, [name]):
                    containers.kill(name)
                    containers.start(name)


def _path(project: Project) -> Path:
    return project.records / "guard" / "parts.json"


def _services(project: Project) -> set[str]:
    return {APPLY, *(node.name for node in project.spec.nodes), *project.spec.sidecars}


def _noted(project: Project) -> dict[str, set[Part]]:
    with suppress(FileNotFoundError, AttributeError, TypeError, ValueError):  # `haop up` writes it again
        document = json.loads(_path(project).read_bytes())
        services = document.keys() & _services(project)
        return {service: {Part(Kind(kind), name) for kind, name in document[service]} for service in services}
    return {}


def _in_use(project: Project, containers: Containers) -> dict[str, set[Part]]:
    """The parts of the services that have a container."""
    labels = [f"{IDENTITY}={containers.identity}", f"{_ONE_OFF}=False"]
    with translate_errors("list containers"):
        listed = containers.client.containers(all=True, filters={"label": labels})
    found = {}
    for each in listed:
        service = each["Labels"].get(_SERVICE)
        if service in _services(project):
            found[service] = _of_container(each["Names"][0], each)
            if not each["Image"].startswith("sha256:"):  # Docker lists the ID once the name has left that image
                found[service].add(Part(Kind.IMAGE, each["Image"]))
    for service in project.spec.application.sidecars:  # the application's project provides its image
        if guest := containers.inspect(service):
            found[service] = _of_container(guest["Name"], guest)
    return found


def _of_container(name: str, container: Mapping[str, Any]) -> set[Part]:
    mounted = (Part(Kind.VOLUME, mount["Name"]) for mount in container["Mounts"] if _is_named_volume(mount))
    return {Part(Kind.CONTAINER, name.lstrip("/")), *mounted}


def _is_named_volume(mount: Mapping[str, Any]) -> bool:
    return bool(mount.get("Name")) and not _ANONYMOUS.fullmatch(mount["Name"])


def _exists(containers: Containers, part: Part) -> bool:
    match part.kind:
        case Kind.VOLUME:
            return volumes.exists(containers.client, part.name)
        case Kind.NETWORK:
            return containers.have_networks(part.name)
        case Kind.IMAGE:
            return containers.has_image(part.name)
        case Kind.CONTAINER:
            return False  # it would have been listed
