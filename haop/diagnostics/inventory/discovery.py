"""Finds the traces of projects on this machine: state directories, Docker's labels, processes, remembered folders.

It asks no server, and leaves it to each project's own process to open the project folder.
"""

import os
from collections.abc import Iterable, Iterator, Mapping
from contextlib import closing, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

from haop.clients.docker.containers import IDENTITY
from haop.clients.docker.engine import connect, translate_errors
from haop.clients.docker.listing import Entry
from haop.core.project import identity, known_folders, location
from haop.core.runtimes.compose.bundle import PROJECT_VOLUME
from haop.core.runtimes.local import processes
from haop.core.state import directory
from haop.core.state.record import DOT_HAOP
from haop.core.state.records.configuration import ADOPTION
from haop.errors import HaopError
from haop.system.files import file_type

_DOCKER_SECONDS = 5
_PROJECT, _SERVICE = "com.docker.compose.project", "com.docker.compose.service"
_CLUSTER = "io.haop.cluster"


@dataclass(frozen=True, slots=True, kw_only=True)
class Trace:
    """What shows that a project is on this machine."""

    name: str
    folder: Path | None = None  # where it was last seen
    state_directory: Path | None = None
    has_applied_volume: bool = False  # or may have; from it `haop join` writes the folder again
    is_only_remembered: bool = False  # so its folder or its data may have been deleted on purpose


@dataclass(frozen=True, slots=True, kw_only=True)
class Machine:
    """The traces on this machine."""

    projects: list[Trace]
    of_other_users: list[str]  # the names of the projects in Docker that this user may not open
    containers: list[Entry]  # that are neither haop's own nor those of a project
    docker_error: HaopError | None


@dataclass(slots=True)
class _Docker:
    containers: list[Entry] = field(default_factory=list)
    clusters: dict[str, Trace] = field(default_factory=dict)  # by ID
    error: HaopError | None = None


def discover(start: Path) -> Machine:
    """Return this user's projects, with the one around the folder `start`. Root gets those of all users."""
    docker = _ask_docker()
    projects = [_with_state(each, docker) for each in identity.state_directories()]
    opened = {each.state_directory.name for each in projects if each.state_directory}
    of_other_users: list[Trace] = []
    for cluster_id, trace in docker.clusters.items():
        if cluster_id not in opened:
            (of_other_users if _is_of_another_user(cluster_id, trace) else projects).append(trace)
    folders = [*filter(None, map(_records, projects))]
    containers = [each for each in docker.containers if not _is_of_haop(each)]
    containers = _without_those_of(folders, containers)
    for trace in _by_folder(start):
        if all(trace.folder != each.folder for each in projects):
            projects.append(trace)
    return Machine(
        projects=projects,
        of_other_users=sorted(each.name for each in of_other_users),
        containers=containers,
        docker_error=docker.error,
    )


def _ask_docker() -> _Docker:
    try:
        with closing(connect(seconds=_DOCKER_SECONDS)) as client, translate_errors("list containers and volumes"):
            containers = client.containers(all=True)
            labels = [f"com.docker.compose.volume={PROJECT_VOLUME}", IDENTITY]
            volumes = client.volumes(filters={"label": labels})["Volumes"] or []
    except HaopError as error:
        return _Docker(error=error)
    clusters = {
        each["Labels"][IDENTITY]: Trace(name=each["Labels"][_PROJECT], has_applied_volume=True) for each in volumes
    }
    for found in (each["Labels"] for each in containers if {IDENTITY, _CLUSTER} <= each["Labels"].keys()):
        trace = clusters.setdefault(found[IDENTITY], Trace(name=found[_CLUSTER]))
        if not trace.folder and (stack := found.get(f"{_PROJECT}.working_dir")):
            clusters[found[IDENTITY]] = replace(trace, folder=Path(stack).parent)
    return _Docker(containers, clusters)


def _with_state(state_directory: Path, docker: _Docker) -> Trace:
    name = directory.cluster_name(state_directory) or state_directory.name
    trace = docker.clusters.get(state_directory.name) or Trace(name=name, has_applied_volume=bool(docker.error))
    folder = identity.project_folder_of(state_directory) or trace.folder
    return replace(trace, folder=folder, state_directory=state_directory)


def _is_of_another_user(cluster_id: str, trace: Trace) -> bool:
    """Return whether a cluster whose state directory this user has not found belongs to another user."""
    state_directory = directory.for_cluster(cluster_id)
    try:
        if state_directory and file_type(state_directory) and not os.access(state_directory, os.X_OK):
            return True
        return trace.folder is not None and os.geteuid() not in {0, trace.folder.stat().st_uid}
    except OSError as error:
        return isinstance(error, PermissionError)


def _records(trace: Trace) -> Path | None:
    return trace.state_directory or (trace.folder and trace.folder / DOT_HAOP)


def _is_of_haop(container: Entry) -> bool:
    """Return whether haop has made the container, or Compose has for a single command."""
    labels = container["Labels"]
    is_temporary = labels.get(_PROJECT) == "" or labels.get("com.docker.compose.oneoff") == "True"
    return is_temporary or any(name.startswith("io.haop.") for name in labels)


def _without_those_of(records: Iterable[Path], containers: list[Entry]) -> list[Entry]:
    """Return the containers that none of these projects protects, or has left stopped at an adoption."""
    for folder in records:
        protected = identity.read_protected_container(folder)  # loading would bring the passwords into every fork
        adopted = (ADOPTION.read_if_intact(folder) or {}).get("id")
        containers = [
            each
            for each in containers
            if not (_is_selected(each, protected) or (each["Id"] == adopted and each["State"] != "running"))
        ]
    return containers


def _is_selected(container: Entry, table: Mapping[str, str]) -> bool:
    if "service" in table:
        return [container["Labels"].get(each) for each in (_PROJECT, _SERVICE)] == [
            table.get("project"),
            table["service"],
        ]
    return "name" in table and f"/{table['name']}" in container["Names"]


def _by_folder(start: Path) -> Iterator[Trace]:
    """Yield the projects that may have no state directory, as local processes and clusters over several hosts."""
    with suppress(HaopError, OSError):  # the list works outside a project, too
        yield Trace(name=(root := location.find(start)).name, folder=root)
    yield from (Trace(name=each.name, folder=each) for each in processes.project_folders())
    yield from (Trace(name=each.name, folder=each, is_only_remembered=True) for each in known_folders.read())
