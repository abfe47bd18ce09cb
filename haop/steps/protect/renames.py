"""Follows a container that has got another name, and finds data that a rename has left in their former volume.

A copy for staging has the same system identifier and the same WAL as a renamed stack. Only the renamed one has the
very same files, so those decide.
"""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import asdict
from typing import Any

from haop.application.data_directory import DataDirectory
from haop.clients.docker import listing, volumes
from haop.clients.docker.containers import IDENTITY
from haop.clients.docker.engine import translate_errors
from haop.core.project import Project
from haop.core.state.records.rename import RENAME, Rename
from haop.errors import HaopError
from haop.model.config.container import NODE, ContainerSpec
from haop.model.service import LeftVolume
from haop.steps.protect import client
from haop.steps.protect.client import ContainerClient, WithUsersContainer
from haop.steps.protect.records import ORIGIN, SIGHTINGS
from haop.system.clock import SYSTEM_CLOCK

_FOLDER = "com.docker.compose.project.working_dir"


def follow(project: Project, containers: WithUsersContainer) -> bool:
    """Protect the one container that runs on the files of the protected one, which must not run. Return whether so."""
    sightings, former = SIGHTINGS.read_if_intact(project), containers.wanted
    known = {sighting.files for sighting in (sightings.own, sightings.last) if sighting} if sightings else set()
    if not known or (former.name and containers.inspect(NODE)):  # A rescue container may use the stopped one's volume.
        return False
    matching = []
    for name, details in _namesakes(containers):
        with suppress(HaopError):  # It has no PostgreSQL, or has just stopped.
            if client.identify_files(containers, details) in known:
                matching.append((name, ContainerClient(containers, details["Id"]).container.project))
    if len(matching) != 1:
        return False
    ((present, compose),) = matching
    earlier = RENAME.read_if_intact(project)
    names = (*(earlier.former if earlier and earlier.present == former else ()), former)
    RENAME.write(project, Rename(present, tuple(dict.fromkeys(names)), asdict(compose) if compose else None))
    project.record("rename", "found", at=SYSTEM_CLOCK.now(), node=NODE, detail=f"{former} is now {present}")
    return True


def left_volume(
    project: Project, containers: WithUsersContainer, present: Mapping[str, Any] | None
) -> LeftVolume | None:
    """Return the volume with the data of the backups, if it exists and the container does not run on it.

    `present` is the inspected container, which has other data; None if there is none.
    """
    sightings = SIGHTINGS.read_if_intact(project)
    own = sightings.own if sightings else None
    if not (own and own.volume and volumes.exists(containers.client, own.volume)):
        return None
    name, details = (containers.wanted, present) if present else _successor(project, containers)
    if details and (data := DataDirectory.of_container(details)) and data.volume == own.volume:
        return None
    is_named_after_project = own.volume.startswith(f"{own.project}_") and not (name and name.project == own.project)
    container = details["Name"].lstrip("/") if details else None
    return LeftVolume(own.volume, container, own.project if is_named_after_project else None)


def _successor(
    project: Project, containers: WithUsersContainer
) -> tuple[ContainerSpec, Mapping[str, Any]] | tuple[None, None]:
    """Return the container of the same service that runs from the stack's folder, or from the one with haop's."""
    origin = ORIGIN.read_if_intact(project)
    folders = {str(project.root.parent), *([origin.project["folder"]] if origin else [])}
    for name, details in _namesakes(containers):
        if name.service == containers.wanted.service and details["Config"]["Labels"].get(_FOLDER) in folders:
            return name, details
    return None, None


def _namesakes(containers: WithUsersContainer) -> Iterator[tuple[ContainerSpec, Mapping[str, Any]]]:
    """Yield the running containers with a data directory that may be the protected one under another name."""
    wanted = containers.wanted
    with translate_errors("list containers"):
        names = {
            entry["Id"]: client.name_of(entry)
            for entry in containers.client.containers()
            if IDENTITY not in entry["Labels"]
        }
        similar = [
            {"Id": identity}
            for identity, name in names.items()
            if name and name != wanted and (name.service == wanted.service or (name.project or "") == wanted.project)
        ]
        inspected = [*listing.inspected(containers.client, similar)]
    for entry, details in inspected:
        if (name := names[entry["Id"]]) and DataDirectory.of_container(details):
            yield name, details
