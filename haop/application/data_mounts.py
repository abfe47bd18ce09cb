"""Finds the folders and volumes with the application's files, and the mounts that cannot be copied. Changes nothing."""

import os
import stat
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from haop.application import mount_limits, path_origins
from haop.application.declared import ComposeLocation, DeclaredMount, DeclaredProject, anonymous_name
from haop.application.mount_limits import MountLimits
from haop.application.mount_names import COMPOSE_FOLDER, is_anonymous
from haop.application.nesting import is_in
from haop.application.omissions import Omission
from haop.clients.docker import listing
from haop.clients.docker.daemon import Docker

SERVICE = "com.docker.compose.service"
_SOCKETS = ("/run/postgresql", "/var/run/postgresql")
_POSTGRESQL_HOME = "/var/lib/postgresql"
_MOST_LINKS = 40


@dataclass(frozen=True, slots=True, kw_only=True)
class DataMount:
    """A folder or volume with files of the application, as the examined machine has it."""

    mount: DeclaredMount
    location: str
    leads_to: str  # the mount's source behind the symbolic links of the Compose folder, which the follower gets, too
    services: tuple[str, ...] = ()
    is_private: bool = False  # a folder above it keeps other users out


def containers_of(docker: Docker, site: ComposeLocation) -> list[dict[str, Any]]:
    """Return the containers of the Compose project as Docker lists them, without those of `docker compose run`."""
    return listing.services_of(docker.client, site.project)


def classify_mounts(
    declared: DeclaredProject,
    site: ComposeLocation,
    limits: MountLimits,
    containers: Sequence[Mapping[str, Any]],
    *,
    with_folder: bool = True,
) -> tuple[tuple[DataMount, ...], dict[str, str]]:
    """Return the mounts that file sync can copy, including the Compose folder, and the reason for each omitted one."""
    by_location: dict[str, DataMount] = {}
    omitted: dict[str, str] = {}
    rest = []
    sockets = {each.source for each in declared.mounts if each.target in _SOCKETS}
    folder = [DeclaredMount(service="", target="", source=COMPOSE_FOLDER)] if with_folder else []
    for mount in (*folder, *declared.mounts):
        source = limits.bound.get(site.locate(mount.source), mount.source)
        location = site.real(source)
        if reason := _omission_reason(mount, location, limits):
            is_lost = reason == Omission.DATABASE_DATA and _is_written_elsewhere(mount.name, declared)
            omitted[mount.name] = Omission.AMONG_DATA if is_lost else reason
        elif mount.source in sockets:
            omitted[mount.name] = Omission.DATABASE_SOCKET
        elif mount.is_file or is_file(location):
            rest.append((mount.name, location, Omission.SINGLE_FILE))
        elif _is_left_to_database(mount, location, declared, limits):
            reason = Omission.DATABASE_DATA if limits.has_data(location) else Omission.ONLY_DATABASE
            rest.append((mount.name, location, reason))
        else:
            new = DataMount(mount=mount, location=location, leads_to=resolve_links(source, limits.folder))
            known = by_location.get(location, new)
            by_location[location] = replace(
                known, services=(*known.services, mount.service), is_private=is_private(location)
            )
            if known.leads_to != new.leads_to:
                omitted[mount.name] = f"the same as {known.mount.name}, which is copied"
    for name, location, reason in (*rest, *_undeclared_mounts(declared, site, limits, containers)):
        if not any(is_in(location, each) for each in by_location):
            omitted.setdefault(name, reason)
    return tuple(by_location.values()), omitted


def is_written(name: str, declared: DeclaredProject) -> bool:
    """Return whether a service other than the database may write to the mount of this name."""
    return bool(_written_targets(name, declared))


def _is_written_elsewhere(name: str, declared: DeclaredProject) -> bool:
    """A helper that has the data where PostgreSQL has them, as to upgrade them, keeps no files of its own there."""
    return not all(is_in(target, _POSTGRESQL_HOME) for target in _written_targets(name, declared))


def _written_targets(name: str, declared: DeclaredProject) -> list[str]:
    return [
        mount.target
        for mount in declared.mounts
        if mount.name == name
        for volume in declared.services.get(mount.service, {}).get("volumes", ())
        if os.path.normpath(volume["target"]) == mount.target and not volume.get("read_only")
    ]


def anonymous_volume_name(mount: Mapping[str, Any], container: Mapping[str, Any]) -> str:
    """Return the name by which a snapshot knows an anonymous volume of a listed container. Each replica has its own."""
    number = container["Labels"].get("com.docker.compose.container-number", "1")
    return anonymous_name(mount["Destination"], container["Labels"][SERVICE] + ("" if number == "1" else f"-{number}"))


def is_private(location: str) -> bool:
    """Return whether a folder above this path of the machine is closed to other users."""
    parents = filter(os.path.exists, Path(location).parents) if location.startswith("/") else ()
    return any(not parent.stat().st_mode & stat.S_IXOTH for parent in parents)


def _is_left_to_database(mount: DeclaredMount, location: str, declared: DeclaredProject, limits: MountLimits) -> bool:
    if not mount.service or mount.service in declared.services:
        return False
    return limits.has_data(location) or not limits.is_for_snapshots


def _omission_reason(mount: DeclaredMount, location: str, limits: MountLimits) -> str | None:
    if not mount.source:
        return Omission.ANONYMOUS
    if mount.storage:
        return mount_limits.storage_omission(mount.storage)
    with suppress(OSError):
        if location.startswith("/") and Path(location).is_socket():
            return Omission.SOCKET
    return limits.why_not(location)


def is_file(location: str) -> bool:
    """Return whether a mount's location is a single file, as far as this user can see."""
    with suppress(OSError):  # only root can tell; its measurement does
        return location.startswith("/") and Path(location).exists() and not Path(location).is_dir()
    return False


def _undeclared_mounts(
    declared: DeclaredProject, site: ComposeLocation, limits: MountLimits, containers: Sequence[Mapping[str, Any]]
) -> Iterator[tuple[str, str, str]]:
    """Yield the name, location and reason of each mount that a container has, and the Compose files lack.

    An image may declare a volume, and a start may have had other files or variables.
    """
    known = {site.real(each.volume or each.source) for each in declared.mounts}
    for container in containers:
        for mount in (each for each in container["Mounts"] if each["Type"] in {"bind", "volume"}):
            location = mount.get("Name") or os.path.realpath(mount["Source"])
            if is_anonymous(location):
                yield anonymous_name(mount["Destination"], container["Labels"][SERVICE]), location, Omission.ANONYMOUS
            elif container["State"] == "running" and location not in known and not is_file(location):
                yield location, location, limits.why_not(location) or Omission.UNDECLARED


def resolve_links(source: str, folder: str) -> str:
    """Return where a mount's source leads through the symbolic links in the Compose folder."""
    for _ in range(_MOST_LINKS):
        if not source.startswith("./"):
            break
        path = Path(source)
        parts = (*reversed(path.parents), path)
        link = next((each for each in parts if os.path.islink(folder / each)), None)  # noqa: PTH114 - it never raises
        if not link:
            break
        source = os.path.normpath(link.parent / (folder / link).readlink() / path.relative_to(link))
        if not source.startswith("/"):
            source = path_origins.relative(f"{folder}/{source}", folder)
    return source
