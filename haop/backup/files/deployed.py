"""Finds the folder, the Compose files and the mounts that the application's containers have today.

A deployment may come from another folder, through a link, or with other files or volumes, and does not tell haop.
"""

import os
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path

from haop.application import compose_project, data_mounts, declared, path_origins
from haop.application.compose_project import ComposeProject
from haop.application.data_directory import DataDirectory
from haop.application.data_mounts import SERVICE
from haop.application.declared import PROJECT, ComposeLocation, DeclaredMount
from haop.application.mount_limits import MountLimits, is_below, is_in
from haop.application.mount_names import COMPOSE_FOLDER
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
_FOLDER, _FILES, _ENV_FILES = (f"{_PROJECT}.{each}" for each in ("working_dir", "config_files", "environment_file"))
_ENDED = {"created", "exited", "dead", "removing"}


@dataclass(frozen=True, slots=True, kw_only=True)
class Container:
    """A container of the application."""

    listed: Listed
    image: str
    pid: int = 0
    users: tuple[int, ...] = ()
    data: DataDirectory | None = None  # of the database

    @property
    def service(self) -> str:
        return str(self.listed["Labels"][SERVICE])


@dataclass(frozen=True, slots=True)
class Observed:
    """What Docker says about the application."""

    containers: tuple[Container, ...]  # the newest first
    volumes: Mapping[str, Listed]  # those that the containers mount, by name


def observe(docker: Docker, containers: Sequence[Listed], databases: Collection[str]) -> Observed:
    """Inspect these containers, of which the newest comes first. An adopted service has only haop's mounts."""
    own = [{**each} for each in containers if ADOPTED_SERVICE_OF not in each["Labels"]]
    with translate_errors("inspect the application's containers"):
        inspected = [*listing.inspected(docker.client, own)]
        volumes = docker.client.volumes()["Volumes"] or ()
    found = (
        Container(
            listed=each,
            image=details["Config"]["Image"],
            pid=details["State"]["Pid"],
            users=tuple(service_users(docker, {}, [each])),
            data=DataDirectory.of_container(details) if each["Labels"][SERVICE] in databases else None,
        )
        for each, details in inspected
    )
    names = {mount.get("Name") for each in own for mount in each["Mounts"]}
    return Observed(tuple(found), {each["Name"]: each for each in volumes if each["Name"] in names})


def is_on_disk(project: ComposeProject) -> bool:
    """Return whether this machine has the project's folder, and any of its Compose files."""
    return os.path.isdir(project.folder) and (not project.files or any(map(os.path.exists, project.files)))  # noqa: PTH112 - it never raises


def latest_deployment(containers: Sequence[Listed], known: Layout | None) -> tuple[ComposeProject, float] | None:
    """Return the project of the newest container whose Compose files are on this machine, and that container's time.

    Compose does not recreate a service that has not changed, so the others may name the folder of an old release. A
    running container comes first, unless it is older than the known deployment, whose services may only be stopped.
    """
    own = (each for each in containers if ADOPTED_SERVICE_OF not in each["Labels"])
    ordered = sorted(own, key=lambda each: each["State"] in _ENDED)
    found = [(_project(each["Labels"]), float(each["Created"])) for each in ordered]
    if known:
        later = [(project, at) for project, at in found if at >= known.deployed_at]
        found = [*later, (known.project, known.deployed_at), *found]
    for project, at in found:
        if project.files and is_on_disk(project):
            return replace(project, files=tuple(compose_project.existing_files(project))), at
    return None


def has_untrusted_link(latest: Selection, layout: Layout, observed: Observed) -> bool:
    """Return whether a link that a service may have made leads a mount to a path that no container has.

    A service must not bring other paths of the machine into the snapshots, and so into the reach of a restore.
    """
    mounts = latest.manifest.mounts
    writable = [each.location for each in mounts if data_mounts.is_written(each.name, layout.declared)]
    inner = (
        os.path.realpath(outer) + each.location.removeprefix(outer)
        for each in mounts
        for outer in writable
        if is_below(each.location, outer)
    )
    targets = {real for each in inner if (real := os.path.realpath(each)) != each and not latest.includes(real)}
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
    found = latest_deployment([each.listed for each in observed.containers], layout)
    project, deployed_at = found or (layout.project, layout.deployed_at)
    site, stack = ComposeLocation.of(project), layout.declared
    services, users = {**stack.services}, {**layout.users}
    mounts, folders = list[DeclaredMount](), dict[str, str]()
    counted = [
        each
        for each in observed.containers
        if each.listed["State"] not in _ENDED or each.listed["Labels"].get(_FOLDER) == project.folder
    ]
    for container in counted:
        own = [each for each in container.listed["Mounts"] if _has_name(each)]
        for each in own:
            mount = _declared(each, container, layout, project, observed)
            if each["Type"] == "bind":
                mount = _with_real_folder(mount, each, container, site, folders)
            mounts.append(mount)
        if container.service not in layout.databases:
            known = services.get(container.service, {}).get("volumes", ())
            volumes = {each["target"]: each for each in known}
            volumes |= {m["Destination"]: {"target": m["Destination"], "read_only": not m["RW"]} for m in own}
            services[container.service] = {"image": container.image, "volumes": [*volumes.values()]}
            users[container.service] = tuple(sorted({*users.get(container.service, ()), *container.users}))
    mounts += [*_remaining(stack.mounts, mounts, {each.service for each in counted}, site)]
    name = stack.project if compose_project.has_default_name(project) else project.name
    databases, limits = layout.databases, _limits_in(project, layout)
    for service, recorded in layout.databases.items():
        server = next((other for other in observed.containers if other.service == service and other.data), None)
        if server and server.data and not recorded.has_node:
            databases[service] = server.data
        own_mounts = [mount for mount in mounts if mount.service == service]
        limits = _with_closed_data(limits, databases[service], server, own_mounts, site)
    return replace(
        layout.with_databases(databases),
        project=project,
        deployed_at=deployed_at,
        declared=replace(stack, project=name, mounts=tuple(sorted({*mounts}, key=_order)), services=services),
        limits=limits,
        users=users,
        earlier_folders={path: real for path, real in folders.items() if real != os.path.realpath(path)},
    )


def _project(labels: Mapping[str, str]) -> ComposeProject:
    files, env_files = (tuple(filter(None, labels.get(key, "").split(","))) for key in (_FILES, _ENV_FILES))
    return ComposeProject(name=labels[_PROJECT], folder=labels.get(_FOLDER, ""), files=files, env_files=env_files)


def _has_name(mount: Listed) -> bool:
    return mount["Type"] == "bind" or (mount["Type"] == "volume" and not data_mounts.is_anonymous(mount["Name"]))


def _order(mount: DeclaredMount) -> tuple[str, str, str]:
    return mount.service, mount.target, mount.source


def _declared(
    mount: Listed, container: Container, layout: Layout, project: ComposeProject, observed: Observed
) -> DeclaredMount:
    """Return a container's mount as its Compose files have declared it."""
    started = _project(container.listed["Labels"])
    folder = started.folder or project.folder
    site, origin = ComposeLocation(folder, project.name), mount.get("Name") or os.path.normpath(mount["Source"])
    is_unseen = mount["Type"] == "bind" and not os.path.lexists(origin)  # as a path of Docker's virtual machine
    for each in (each for each in layout.declared.mounts if each.service == container.service and each.source):
        if site.locate(each.volume or each.source) == origin or (is_unseen and each.target == mount["Destination"]):
            return each if each.is_file else replace(each, target=mount["Destination"])
    new = DeclaredMount(service=container.service, target=mount["Destination"], source=origin)
    if mount["Type"] == "bind":
        return replace(new, source=_as_written(origin, replace(project, folder=folder), layout.home))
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
    written = (each for each in forms if re.search(rf"""[\s"'\[,]{re.escape(each)}/?[\s"':,}}]""", text))
    return next(written, relative if is_in(path, project.folder) else path)


def _with_real_folder(
    declaration: DeclaredMount, mount: Listed, container: Container, site: ComposeLocation, folders: dict[str, str]
) -> DeclaredMount:
    """Note in `folders` which folder the container has for a mount. Only one folder can have a mount's name."""
    path, real = site.locate(declaration.source), _real_folder(mount, container)
    if not os.path.lexists(real):  # its release was deleted, or the folder was renamed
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
    found = mount_table.folders_of(container.pid, mount["Destination"])
    return real if real in found or not found else found[0]


def _remaining(
    known: Sequence[DeclaredMount], present: Sequence[DeclaredMount], services: set[str], site: ComposeLocation
) -> Iterator[DeclaredMount]:
    """Yield the known mounts that no present one has replaced, unless a deployment has dropped them with their path."""
    places, by_name = {(each.service, each.target) for each in present}, {each.name: each for each in present}
    for mount in (each for each in known if (each.service, each.target) not in places):
        location = site.locate(mount.source)
        if successor := by_name.get(mount.name):
            yield replace(successor, service=mount.service, target=mount.target)
        elif mount.service not in services or not location.startswith("/") or os.path.lexists(location):
            yield mount


def _limits_in(project: ComposeProject, layout: Layout) -> MountLimits:
    """Return the limits for the project's folder. A release may have a copy of haop's folder, or a link to it."""
    folder = os.path.realpath(project.folder)
    limits, own = replace(layout.limits, folder=folder), f"{folder}/{layout.own_folder}"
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
    # A renamed folder has taken the data along, but a container or a record still names their former path.
    for source in (mount.source for mount in mounts if mount.source.startswith("./")):
        if data.volume.endswith(f"/{os.path.normpath(source)}"):
            limits = limits.with_data(replace(data, volume=site.locate(source)))
    return limits.with_data(data) if data.volume else limits
