"""Finds the containers that use a path of the application, and stops and starts them."""

import os
from collections.abc import Collection, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from typing import Any

from haop.application.data_mounts import SERVICE
from haop.application.nesting import is_below, is_in
from haop.application.stack import Stack
from haop.application.stopping import await_dependencies
from haop.backup.files.restore import Place
from haop.clients.docker import file_workers, listing, other_project
from haop.clients.docker.containers import ADOPTED_SERVICE_OF, IDENTITY
from haop.clients.docker.daemon import Docker
from haop.clients.docker.engine import translate_errors
from haop.clients.docker.volumes import INTERNAL
from haop.errors import Refused
from haop.system.tolerance import tolerated

_OF_HAOP = frozenset({IDENTITY, INTERNAL, ADOPTED_SERVICE_OF})


@dataclass(frozen=True, slots=True)
class Users:
    """The containers that mount a path, a part of it, or a folder around it."""

    running: dict[str, str]  # the application's, with the service by the container's ID
    idle: set[str]  # the application's services that do not run
    others: set[str]  # the names of those that haop never stops: the database, and readers outside the application

    @property
    def services(self) -> list[str]:
        """The services that run."""
        return sorted({*self.running.values()})


def find(place: Place, stack: Stack, bound: Mapping[str, str], *, is_sqlite: bool) -> Users:
    """Return the users of the place's wanted path. `bound` has the folder of each volume that stands for one.

    Raises:
        Refused: a container that haop could not start again writes there, or a container has a SQLite file's journal.
    """
    project, databases = stack.project.name, stack.database_services
    docker, users = Docker(), Users({}, set(), set())
    with closing(docker.client), translate_errors("list containers"):
        listed = [each for each in docker.client.containers(all=True) if _OF_HAOP.isdisjoint(each["Labels"])]
        own = {entry["Id"]: entry["Labels"][SERVICE] for entry in listing.services_of(docker.client, project)}
        folder = file_workers.volume_folder(docker, place.location) if place.is_volume else None
        for container in listed:
            service, name = own.get(container["Id"], ""), container["Names"][0].lstrip("/")
            if not (mounts := [*_overlapping(container, place, folder, bound)]):
                continue
            if service and is_sqlite:
                _require_no_journal(
                    docker, container, service, [mount for source, mount in mounts if source == place.wanted]
                )
            if service in databases:
                if any(is_in(source, place.wanted) and not mount["RW"] for source, mount in mounts):
                    users.others.add(name)
            elif service and other_project.runs(container):
                users.running[container["Id"]] = service
            elif service:
                users.idle.add(service)
            elif other_project.runs(container) and any(mount["RW"] for _, mount in mounts):
                raise Refused(
                    f"the container {name} can write to {place.wanted}, and is no service of {project}",
                    hint=f"stop it, and repeat the command: docker stop {name}",
                )
            elif other_project.runs(container):
                users.others.add(name)
    # A container that shares the network of another one loses it when that one stops.
    shared = {f"container:{each}" for each in users.running}
    for container in filter(other_project.runs, listed):
        service = own.get(container["Id"], "")
        if service and service not in databases and container["HostConfig"]["NetworkMode"] in shared:
            users.running[container["Id"]] = service
    return users


def stop(project: str, ids: Collection[str]) -> None:
    """Stop these containers of a Compose project, each before those on which it depends."""
    with other_project.opened(project) as docker:
        for group in other_project.stop_order([each for each in docker.containers() if each.id in ids]):
            with ThreadPoolExecutor(len(group), thread_name_prefix="stop") as pool:
                list(pool.map(docker.stop, group))


def start(project: str, ids: Collection[str]) -> None:
    """Start those of these containers that still exist. One that does not start gives a warning."""
    with other_project.opened(project) as docker:
        for group in reversed(other_project.stop_order([each for each in docker.containers() if each.id in ids])):
            await_dependencies(docker, group)
            for container in group:
                with tolerated(f"{container.service} does not run again"):
                    docker.start(container)


def _overlapping(
    container: Mapping[str, Any], place: Place, volume_folder: str | None, bound: Mapping[str, str]
) -> Iterator[tuple[str, Mapping[str, Any]]]:
    """Yield a container's mounts of the wanted path, each with its source in the terms of the place.

    A mount of more than the place does not count: a monitoring agent has the whole machine.
    """
    for mount in (each for each in container["Mounts"] if each["Type"] in {"bind", "volume"}):
        source = bound.get(name, name) if (name := mount.get("Name")) else os.path.realpath(mount["Source"])
        if volume_folder and is_in(source, volume_folder):
            source = place.location + source.removeprefix(volume_folder)
        if is_in(source, place.wanted) or (is_below(place.wanted, source) and is_in(source, place.location)):
            yield source, mount


def _require_no_journal(
    docker: Docker, container: Mapping[str, Any], service: str, mounts: Collection[Mapping[str, Any]]
) -> None:
    """Refuse if a container has mounted only the SQLite file, so that it has the file's journal to itself."""
    name = container["Names"][0].lstrip("/")
    for path in (mount["Destination"] + suffix for mount in mounts for suffix in ("-wal", "-journal")):
        if file_workers.has_path(docker, container["Id"], path):
            raise Refused(
                f"{service} has its own {path}, which SQLite would apply to the restored file",
                hint=f"save it: docker cp {name}:{path} . ; remove the container: docker compose rm --stop {service}; "
                "then repeat the command",
            )
