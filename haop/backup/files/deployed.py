"""Finds the folder, the Compose files and the mounts that the application's containers have today.

A deployment may come from another folder, through a link, or with other files or volumes, and does not tell haop.
"""

import os
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from haop.application import compose_project, data_mounts, declared, path_origins
from haop.application.compose_project import ComposeProject
from haop.application.containers import environment
from haop.application.data_directory import DataDirectory
from haop.application.data_mounts import SERVICE
from haop.application.declared import PROJECT, ComposeLocation, DeclaredMount
from haop.application.mount_limits import MountLimits
from haop.application.mount_names import COMPOSE_FOLDER, is_anonymous
from haop.application.nesting import is_below, is_in
from haop.application.omissions import Omission
from haop.application.stack import Listed
from haop.application.users import service_users
from haop.backup.files import mount_table
from haop.backup.files.layout import Layout
from haop.backup.files.records import Selection
from haop.clients.docker import listing
from haop.clients.docker.containers import ADOPTED_SERVICE_OF
from haop.clients.docker.daemon import Docker
from haop.clients.docker.engine import translate_errors
from haop.core.project import CONFIG
from haop.model import saved_text

_PROJECT, _KEY = "com.docker.compose.project", "com.docker.compose.volume"
_FOLDER, _FILES, _ENV_FILES = (f"{_PROJECT}.{key}" for key in ("working_dir", "config_files", "environment_file"))
_ENDED = {"created", "exited", "dead", "removing"}


@dataclass(frozen=True, slots=True, kw_only=True)
class Container:
    """A container of the application."""

    listed: Listed
    image: str
    pid: int = 0
    users: tuple[int, ...] = ()
    data: DataDirectory | None = None  # Only a database has one.
    wal_folder: str = ""  # That is a path in the container, if the database keeps its WAL apart from its data.

    @property
    def service(self) -> str:
        return str(self.listed["Labels"][SERVICE])


@dataclass(frozen=True, slots=True)
class Observed:
    """What Docker says about the application."""

    containers: tuple[Container, ...]  # The newest comes first.
    volumes: Mapping[str, Listed]  # The volumes that the containers mount, by name.


def observe(docker: Docker, containers: Sequence[Listed], databases: Collection[str]) -> Observed:
    """Inspect these containers, of which the newest comes first. An adopted service has only haop's mounts."""
    own = [dict(container) for container in containers if ADOPTED_SERVICE_OF not in container["Labels"]]
    with translate_errors("inspect the application's containers"):
        inspected = [*listing.inspected(docker.client, own)]
        volumes = docker.client.volumes()["Volumes"] or ()
    described = tuple(
        Container(
            listed=listed,
            image=details["Config"]["Image"],
            pid=details["State"]["Pid"],
            users=tuple(service_users(docker, {}, [listed])),
            data=DataDirectory.of_container(details) if listed["Labels"][SERVICE] in databases else None,
            wal_folder=environment(details).get("POSTGRES_INITDB_WALDIR", ""),
        )
        for listed, details in inspected
    )
    mounted = {mount.get("Name") for container in own for mount in container["Mounts"]}
    return Observed(described, {volume["Name"]: volume for volume in volumes if volume["Name"] in mounted})


def is_on_disk(project: ComposeProject) -> bool:
    """Return whether this machine has the project's folder, and any of its Compose files."""
    return os.path.isdir(project.folder) and (not project.files or any(map(os.path.exists, project.files)))  # noqa: PTH112 - it never raises


def latest_deployment(containers: Sequence[Listed], known: Layout | None) -> tuple[ComposeProject, float] | None:
    """Return the project of the newest container whose Compose files are on this machine, and that container's time.

    Compose does not recreate a service that has not changed, so the others may name the folder of an old release. A
    running container comes first, unless it is older than the known deployment, whose services may only be stopped.
    """
    own = (container for container in containers if ADOPTED_SERVICE_OF not in container["Labels"])
    running_first = sorted(own, key=lambda container: container["State"] in _ENDED)
    candidates = [(_project(container["Labels"]), float(container["Created"])) for container in running_first]
    if known:
        later = [(project, at) for project, at in candidates if at >= known.deployed_at]
        candidates = [*later, (known.project, known.deployed_at), *candidates]
    for project, at in candidates:
        if project.files and is_on_disk(project):
            return replace(project, files=tuple(compose_project.existing_files(project))), at
    return None


def has_untrusted_link(latest: Selection, layout: Layout, observed: Observed) -> bool:
    """Return whether a link that a service may have made leads a mount to a path that no container has.

    A service must not bring other paths of the machine into the snapshots, and so into the reach of a restore.
    """
    mounts = latest.manifest.mounts
    writable = [mount.location for mount in mounts if data_mounts.is_written(mount.name, layout.declared)]
    inner = (
        os.path.realpath(outer) + mount.location.removeprefix(outer)
        for mount in mounts
        for outer in writable
        if is_below(mount.location, outer)
    )
    targets = {real for path in inner if (real := os.path.realpath(path)) != path and not latest.includes(real)}
    mounted = (
        folder
        for container in observed.containers
        for mount in container.listed["Mounts"]
        for folder in mount_table.folders_of(container.pid, mount["Destination"])
    )
    return bool(targets and targets.difference(mounted))


def follow(layout: Layout, observed: Observed) -> Layout:
    """Return the layout with the containers' project, mounts and data directory.

    A known mount stays unless another has taken its name or its place: its service may only be stopped.
    """
    deployment = latest_deployment([container.listed for container in observed.containers], layout)
    project, deployed_at = deployment or (layout.project, layout.deployed_at)
    site, known = ComposeLocation.of(project), layout.declared
    # A stopped container of an earlier release says nothing about today's mounts.
    current = [
        container
        for container in observed.containers
        if container.listed["State"] not in _ENDED or container.listed["Labels"].get(_FOLDER) == project.folder
    ]
    mounts, real_folders = list[DeclaredMount](), dict[str, str]()
    services, users = {**known.services}, {**layout.users}
    for container in current:
        for listed in filter(_has_files, container.listed["Mounts"]):
            mount = _declared(listed, container, layout, project, observed)
            if listed["Type"] == "bind":
                mount = _with_real_folder(mount, listed, container, site, real_folders)
            mounts.append(mount)
        if (service := container.service) not in layout.databases:
            services[service] = _service_keys(container, services.get(service, {}))
            users[service] = tuple(sorted({*users.get(service, ()), *container.users}))
    mounts += [*_remaining(known.mounts, mounts, {container.service for container in current}, site)]

    databases, limits = layout.databases, _limits_in(project, layout)
    for service, recorded in layout.databases.items():
        server = next((other for other in observed.containers if other.service == service and other.data), None)
        if server and server.data and not recorded.has_node:
            databases[service] = server.data
        own_mounts = [mount for mount in mounts if mount.service == service]
        limits = _with_closed_data(limits, databases[service], server, own_mounts, site)

    name = known.project if compose_project.has_default_name(project) else project.name
    return replace(
        layout.with_databases(databases),
        project=project,
        has_compose_files=layout.has_compose_files or bool(deployment),
        deployed_at=deployed_at,
        declared=replace(known, project=name, mounts=tuple(sorted({*mounts}, key=_order)), services=services),
        limits=limits,
        users=users,
        earlier_folders={path: real for path, real in real_folders.items() if real != os.path.realpath(path)},
    )


def _service_keys(container: Container, known: Mapping[str, Any]) -> dict[str, Any]:
    """Return the image and the volumes of a container's service, in the form of a Compose file."""
    volumes = {volume["target"]: volume for volume in known.get("volumes", ())}
    for mount in filter(_has_files, container.listed["Mounts"]):
        volumes[mount["Destination"]] = {"target": mount["Destination"], "read_only": not mount["RW"]}
    return {"image": container.image, "volumes": [*volumes.values()]}


def _project(labels: Mapping[str, str]) -> ComposeProject:
    files, env_files = (tuple(filter(None, labels.get(key, "").split(","))) for key in (_FILES, _ENV_FILES))
    return ComposeProject(name=labels[_PROJECT], folder=labels.get(_FOLDER, ""), files=files, env_files=env_files)


def _has_files(mount: Listed) -> bool:
    return mount["Type"] in {"bind", "volume"}


def _order(mount: DeclaredMount) -> tuple[str, str, str]:
    return mount.service, mount.target, mount.source


def _declared(
    mount: Listed, container: Container, layout: Layout, project: ComposeProject, observed: Observed
) -> DeclaredMount:
    """Return a container's mount as its Compose files have declared it."""
    started = _project(container.listed["Labels"])
    folder = started.folder or project.folder
    site, origin = ComposeLocation(folder, project.name), mount.get("Name") or os.path.normpath(mount["Source"])
    if is_anonymous(origin):
        name = data_mounts.anonymous_volume_name(mount, container.listed)
        return DeclaredMount(service=container.service, target=mount["Destination"], source=origin, key=name)
    is_unseen = mount["Type"] == "bind" and not os.path.lexists(origin)  # Docker may run in a virtual machine.
    for known in layout.declared.mounts:
        if known.service != container.service or not known.source:
            continue
        if site.locate(known.volume or known.source) == origin or (is_unseen and known.target == mount["Destination"]):
            return known if known.is_file else replace(known, target=mount["Destination"])
    new = DeclaredMount(service=container.service, target=mount["Destination"], source=origin)
    if mount["Type"] == "bind":
        is_declared = layout.has_compose_files
        return (
            replace(new, source=_as_written(origin, replace(project, folder=folder), layout.home))
            if is_declared
            else new
        )
    volume = observed.volumes.get(origin, {})
    labels, options = volume.get("Labels") or {}, volume.get("Options") or {}
    is_own = labels.get(_PROJECT) == project.name and _KEY in labels
    key = labels[_KEY] if is_own else origin
    name = f"{PROJECT}_{key}" if origin == f"{project.name}_{key}" else origin
    return replace(
        new,
        source=declared.bound_folder(options) or name,
        key=key,
        volume=name,
        is_external=not is_own,
        storage=declared.storage_of(volume.get("Driver"), options),
    )


def _as_written(path: str, project: ComposeProject, home: str) -> str:
    """Return a path in the form that the Compose files have: that decides its place on another machine."""
    text = ""
    for file in project.files:
        with suppress(OSError):
            text += saved_text.decode(Path(file).read_bytes(), "replace")
    relative = path_origins.relative(path, project.folder)
    forms = (relative, path, f"~{path.removeprefix(home)}")
    written = (form for form in forms if re.search(rf"""[\s"'\[,]{re.escape(form)}/?[\s"':,}}]""", text))
    return next(written, relative if is_in(path, project.folder) else path)


def _with_real_folder(
    declaration: DeclaredMount, mount: Listed, container: Container, site: ComposeLocation, folders: dict[str, str]
) -> DeclaredMount:
    """Note in `folders` which folder the container has for a mount. Only one folder can have a mount's name."""
    path, real = site.locate(declaration.source), _real_folder(mount, container)
    if not os.path.lexists(real):  # Its release was deleted, or the folder was renamed.
        return declaration
    if declaration.source == COMPOSE_FOLDER:
        folders[path] = os.path.realpath(path)
    if declaration.is_file or folders.setdefault(path, real) == real:
        return declaration
    return replace(declaration, source=real)


def _real_folder(mount: Listed, container: Container) -> str:
    """Return the source of a bind mount without links. A link may have changed since the container's start."""
    real = os.path.realpath(str(mount["Source"]))
    if real == mount["Source"] or not container.pid:
        return real
    mounted = mount_table.folders_of(container.pid, mount["Destination"])
    return real if real in mounted or not mounted else mounted[0]


def _remaining(
    known: Sequence[DeclaredMount], present: Sequence[DeclaredMount], services: set[str], site: ComposeLocation
) -> Iterator[DeclaredMount]:
    """Yield the known mounts that no present one has replaced, unless a deployment has dropped them with their path."""
    places = {(mount.service, mount.target) for mount in present}
    by_name = {mount.name: mount for mount in present}
    for mount in known:
        if (mount.service, mount.target) in places:
            continue
        location = site.locate(mount.source)
        is_path = location.startswith("/")
        if successor := by_name.get(mount.name):
            yield replace(successor, service=mount.service, target=mount.target)
        elif mount.service not in services or (os.path.lexists(location) if is_path else not is_anonymous(location)):
            yield mount


def _limits_in(project: ComposeProject, layout: Layout) -> MountLimits:
    """Return the limits for the project's folder. A release may have a copy of haop's folder, or a link to it."""
    folder = os.path.realpath(project.folder)
    limits, own = replace(layout.limits, folder=folder, is_for_snapshots=True), f"{folder}/{layout.own_folder}"
    if layout.own_folder and os.path.exists(f"{own}/{CONFIG}"):  # noqa: PTH110 - it never raises
        return replace(limits, closed={**limits.closed, own: Omission.HAOP_FILES})
    return limits


def _with_closed_data(
    limits: MountLimits,
    data: DataDirectory,
    server: Container | None,
    mounts: Sequence[DeclaredMount],
    site: ComposeLocation,
) -> MountLimits:
    """Return the limits with one database's present data closed. `server` and `mounts` are that database's."""
    if server:
        for mount in server.listed["Mounts"]:
            if mount["Source"] == data.volume:
                limits = limits.with_data(replace(data, volume=_real_folder(mount, server)))
        around_wal = (mount for mount in server.listed["Mounts"] if is_in(server.wal_folder, mount["Destination"]))
        if mount := max(around_wal, key=lambda mount: len(mount["Destination"]), default=None):
            wal = DataDirectory(
                mount.get("Name") or mount["Source"], os.path.relpath(server.wal_folder, mount["Destination"])
            )
            limits = limits.with_data(wal) if wal.volume != data.volume else limits
    # A renamed folder has taken the data along, but a container or a record still names their former path.
    for source in (mount.source for mount in mounts if mount.source.startswith("./")):
        if data.volume.endswith(f"/{os.path.normpath(source)}"):
            limits = limits.with_data(replace(data, volume=site.locate(source)))
    return limits.with_data(data) if data.volume else limits
