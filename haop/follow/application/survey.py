"""The source finds the places of its application, and what cannot be copied. Changes nothing."""

import os
import re
import stat
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from haop.adoption.record import Record
from haop.docker import helpers
from haop.docker.containers import Containers
from haop.docker.engine import translate_errors
from haop.errors import CommandFailed
from haop.follow import images
from haop.follow.application import declared, limits
from haop.follow.application.declared import Declared, Mount, Site
from haop.follow.application.limits import Limits, is_in
from haop.follow.application.places import COMPOSE_FOLDER
from haop.follow.config import TABLE, link_of
from haop.follow.images import ServiceImage
from haop.model.config import reading
from haop.project import CONFIG, Project

UNDECLARED = "mounted, but not by the Compose files that haop knows"
OF_DATABASE = "only the database mounts it"
ANONYMOUS, SINGLE_FILE = "an anonymous volume", "a single file outside the folder"
SERVICE = "com.docker.compose.service"
_SOCKETS = ("/run/postgresql", "/var/run/postgresql")
_MOST_LINKS = 40


@dataclass(frozen=True, slots=True, kw_only=True)
class Found:
    """A place, as the source has it."""

    mount: Mount
    location: str
    leads_to: str  # the mount's source behind the symbolic links of the Compose folder, which the follower gets, too
    services: tuple[str, ...] = ()
    is_private: bool = False  # a folder above it keeps other users out


@dataclass(frozen=True, slots=True, kw_only=True)
class Survey:
    problem: str | None = None  # why Compose cannot read the files; then nothing else is known
    project: str = ""
    places: tuple[Found, ...] = ()
    omitted: Mapping[str, str] = field(default_factory=dict)  # by name, with the reason
    exclude: tuple[str, ...] = ()
    targets: tuple[tuple[str, str], ...] = ()  # of all declared mounts, each after its service
    of_database: tuple[Mount, ...] = ()
    database_image: str | None = None
    operator: int = 0
    users: Mapping[str, tuple[int, ...]] = field(default_factory=dict)  # of each service's processes
    images: tuple[ServiceImage, ...] = ()


def adoption_of(project: Project) -> Record | None:
    """None unless the cluster belongs to a Compose project."""
    adoption = Record.read(project.root)
    return adoption if adoption and adoption.override and adoption.done else None


def of(project: Project, *, only_places: bool = False) -> Survey | None:
    """None if haop knows no application."""
    if not ((adoption := adoption_of(project)) and (lines := adoption.override)):
        return None
    if not Path(lines.project.folder).is_dir():
        return Survey(problem=f"the folder {lines.project.folder} is gone; after a rename, haop up finds it")
    try:
        stack = declared.read(lines)
    except CommandFailed as error:
        return Survey(problem=error.message)
    except (OSError, UnicodeError) as error:
        return Survey(problem=str(error))
    docker, site = Containers("", None), Site.of(lines.project)
    containers = [each for each in containers_of(docker, site) if each["Labels"].get(SERVICE) != lines.service]
    places, omitted = find(stack, site, limits.of(project.root, project.spec, adoption), containers)
    found = Survey(project=stack.project, places=places, omitted=omitted, exclude=_exclude(project))
    if only_places:
        return found
    users, used = {}, []
    for name, service in stack.services.items():
        own = [each for each in containers if each["Labels"].get(SERVICE) == name]
        users[name] = tuple(sorted({*_users(docker, service, own)}))
        image = images.find(docker, site.named(service["image"]))
        if image or not service.get("profiles"):
            used.append(ServiceImage(service=name, name=service["image"], is_built="build" in service, theirs=image))
    of_database = tuple(each for each in stack.mounts if each.service == lines.service)
    return replace(
        found,
        targets=tuple((each.service, each.target) for each in stack.mounts),
        of_database=of_database,
        database_image=stack.database_image,
        operator=os.geteuid(),
        users=users,
        images=tuple(used),
    )


def containers_of(docker: Containers, site: Site) -> list[dict[str, Any]]:
    labels = [f"com.docker.compose.project={site.project}", "com.docker.compose.oneoff=False"]
    with translate_errors(f"list the containers of {site.project}"):
        return [*docker.client.containers(all=True, filters={"label": labels})]


def find(
    stack: Declared, site: Site, limit: Limits, containers: Sequence[Mapping[str, Any]]
) -> tuple[tuple[Found, ...], dict[str, str]]:
    """The places, and the other mounts by name with the reason."""
    places: dict[str, Found] = {}
    omitted, rest = {}, []
    sockets = {each.source for each in stack.mounts if each.target in _SOCKETS}
    for mount in (Mount(service="", target="", source=COMPOSE_FOLDER), *stack.mounts):
        source = limit.bound.get(site.locate(mount.source), mount.source)
        location = site.real(source)
        if why := _why_not(mount, location, limit):
            omitted[mount.name] = why
        elif mount.source in sockets:
            omitted[mount.name] = "the database's socket"
        elif mount.is_file or _is_file(location):
            rest.append((mount.name, location, SINGLE_FILE))
        elif mount.service and mount.service not in stack.services:
            rest.append((mount.name, location, OF_DATABASE))
        else:
            new = Found(mount=mount, location=location, leads_to=_behind_links(source, limit.folder))
            known = places.get(location, new)
            places[location] = replace(
                known, services=(*known.services, mount.service), is_private=is_private(location)
            )
            if known.leads_to != new.leads_to:
                omitted[mount.name] = f"the same as {known.mount.name}, which is copied"
    for name, location, why in (*rest, *_undeclared(stack, site, limit, containers)):
        if not any(is_in(location, each) for each in places):
            omitted.setdefault(name, why)
    return tuple(places.values()), omitted


def is_anonymous(volume: str) -> bool:
    return bool(re.fullmatch(r"[0-9a-f]{64}", volume))


def is_private(location: str) -> bool:
    """Whether a folder above this path of the machine is closed to other users."""
    parents = filter(os.path.exists, Path(location).parents) if location.startswith("/") else ()
    return any(not parent.stat().st_mode & stat.S_IXOTH for parent in parents)


def _why_not(mount: Mount, location: str, limit: Limits) -> str | None:
    if not mount.source:
        return ANONYMOUS
    if mount.storage:
        return limits.other_storage(mount.storage)
    with suppress(OSError):
        if location.startswith("/") and Path(location).is_socket():
            return "a socket"
    return limit.why_not(location)


def _is_file(location: str) -> bool:
    with suppress(OSError):  # only root can tell; its measurement does
        return location.startswith("/") and Path(location).exists() and not Path(location).is_dir()
    return False


def _undeclared(
    stack: Declared, site: Site, limit: Limits, containers: Sequence[Mapping[str, Any]]
) -> Iterator[tuple[str, str, str]]:
    """An image may declare a volume, and a start may have had other files or variables."""
    known = {site.real(each.volume or each.source) for each in stack.mounts}
    for container in containers:
        for mount in (each for each in container["Mounts"] if each["Type"] in {"bind", "volume"}):
            location = mount.get("Name") or os.path.realpath(mount["Source"])
            if is_anonymous(location):
                yield f"{mount['Destination']} of {container['Labels'][SERVICE]}", location, ANONYMOUS
            elif container["State"] == "running" and location not in known and not _is_file(location):
                yield location, location, limit.why_not(location) or UNDECLARED


def _behind_links(source: str, folder: str) -> str:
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
            source = declared.relative(f"{folder}/{source}", folder)
    return source


def _users(docker: Containers, service: Mapping[str, Any], containers: Sequence[Mapping[str, Any]]) -> Iterator[int]:
    """Many images start as root, and take their user from a variable; a stopped service has no process to show it."""
    named = [service.get("user", "").partition(":")[0]]
    named += [value for key, value in service.get("environment", {}).items() if key.endswith("UID")]
    for container in containers:
        named += helpers.users_of(docker, container["Id"])
    return (int(each) for each in named if each and each.isdecimal())


def _exclude(project: Project) -> tuple[str, ...]:
    """Without a follower `haop up` does not apply `[follow]`, so then the folder's key counts."""
    if link := link_of(project.spec):
        return link.exclude
    with suppress(OSError, ValueError, LookupError, TypeError):
        if isinstance(written := reading.parse(reading.read_text(project.root / CONFIG))[TABLE]["exclude"], list):
            return tuple(str(each).rstrip("/") for each in written)
    return ()
