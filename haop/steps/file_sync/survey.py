"""The source tells its follower of the application's mounts, users and images. Changes nothing."""

import os
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

from haop.application import data_mounts, images, mount_limits, without_override
from haop.application.adoption_record import AdoptionRecord
from haop.application.data_directory import DataDirectory
from haop.application.data_mounts import SERVICE, DataMount
from haop.application.declared import ComposeLocation, DeclaredMount, DeclaredProject
from haop.application.images import ServiceImage
from haop.application.mount_limits import MountLimits
from haop.application.omissions import Omission
from haop.application.users import service_users
from haop.backup.config import archives
from haop.clients.docker.daemon import Docker
from haop.core.project import CONFIG, Project
from haop.errors import CommandFailed
from haop.model.config import reading
from haop.model.config.spec import ClusterSpec
from haop.steps.peer.settings import TABLE, link_of


@dataclass(frozen=True, slots=True, kw_only=True)
class Survey:
    """The application as one machine has it. It is sent to the follower, so the names of the fields stay."""

    problem: str | None = None  # why Compose cannot read the files; then nothing else is known
    project: str = ""
    places: tuple[DataMount, ...] = ()  # the mounts that can be synced
    omitted: Mapping[str, str] = field(default_factory=dict)  # by name, with the reason
    exclude: tuple[str, ...] = ()
    targets: tuple[tuple[str, str], ...] = ()  # of all declared mounts, each after its service
    of_database: tuple[DeclaredMount, ...] = ()
    database_image: str | None = None
    operator: int = 0
    users: Mapping[str, tuple[int, ...]] = field(default_factory=dict)  # of each service's processes
    images: tuple[ServiceImage, ...] = ()


def completed_adoption(project: Project) -> AdoptionRecord | None:
    """Return the record of the cluster's adoption, if that is complete and was of a Compose service."""
    adoption = AdoptionRecord.read(project.root)
    return adoption if adoption and adoption.override and adoption.done else None


def examine(project: Project, *, only_mounts: bool = False) -> Survey | None:
    """Return the mounts, images and users of this machine's application; None if haop knows no application."""
    if not ((adoption := completed_adoption(project)) and (override := adoption.override)):
        return None
    if not Path(override.project.folder).is_dir():
        return Survey(problem=f"the folder {override.project.folder} is gone; after a rename, haop up finds it")
    try:
        stack = without_override.declarations(override)
    except CommandFailed as error:
        return Survey(problem=error.message)
    except (OSError, UnicodeError) as error:
        return Survey(problem=str(error))
    docker, site = Docker(), ComposeLocation.of(override.project)
    containers = [
        each for each in data_mounts.containers_of(docker, site) if each["Labels"].get(SERVICE) != override.service
    ]
    own_limits = limits(project.root, project.spec, adoption)
    mounts, omitted = data_mounts.classify_mounts(stack, site, own_limits, containers)
    omitted |= among_system(stack, site, own_limits)
    found = Survey(project=stack.project, places=mounts, omitted=omitted, exclude=_exclude(project))
    if only_mounts:
        return found
    users, used = {}, []
    for name, service in stack.services.items():
        of_service = [each for each in containers if each["Labels"].get(SERVICE) == name]
        users[name] = tuple(sorted({*service_users(docker, service, of_service)}))
        image = images.first_local_image(docker, site.named(service["image"]))
        if image or not service.get("profiles"):
            used.append(ServiceImage(service=name, name=service["image"], is_built="build" in service, theirs=image))
    of_database = tuple(each for each in stack.mounts if each.service == override.service)
    return replace(
        found,
        targets=tuple((each.service, each.target) for each in stack.mounts),
        of_database=of_database,
        database_image=stack.database_image,
        operator=os.geteuid(),
        users=users,
        images=tuple(used),
    )


def among_system(stack: DeclaredProject, site: ComposeLocation, closed: MountLimits) -> dict[str, str]:
    """Return the omission of each mount that is closed as a system path, but has files of the application.

    A snapshot saves such a path. The sync must not: no list names every file in /etc that decides what runs as root.
    """
    for_snapshots = replace(closed, is_for_snapshots=True)
    locations = {mount.name: site.real(mount.source) for mount in stack.mounts if mount.source}
    return {
        name: Omission.AMONG_SYSTEM
        for name, location in locations.items()
        if closed.why_not(location) == Omission.SYSTEM_PATH and not for_snapshots.why_not(location)
    }


def limits(root: Path, spec: ClusterSpec, adoption: AdoptionRecord) -> MountLimits:
    """Return what is never synced from or to the adopted cluster in the folder `root`, which need not exist yet."""
    assert adoption.override
    repositories = [each.repository for each in archives((spec.whole or spec).sidecars).values()]
    return mount_limits.detect_limits(
        root, spec, adoption.override.project, data=DataDirectory.of_adoption(adoption), repositories=repositories
    )


def _exclude(project: Project) -> tuple[str, ...]:
    """Return the entries of `[follow] exclude`.

    Without a follower `haop up` does not apply `[follow]`, so then the folder's key counts.
    """
    if link := link_of(project.spec):
        return link.exclude
    with suppress(OSError, ValueError, LookupError, TypeError):
        if isinstance(written := reading.parse(reading.read_text(project.root / CONFIG))[TABLE]["exclude"], list):
            return tuple(str(each).rstrip("/") for each in written)
    return ()
