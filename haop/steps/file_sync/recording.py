"""Makes a machine's record of mounts, and keeps it true when the folder is renamed or backups get another path."""

import json
import os
from collections.abc import Collection, Iterable, Mapping
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any

from haop.application import mount_limits
from haop.application.declared import ComposeLocation, DeclaredMount
from haop.application.mount_limits import MountLimits
from haop.application.relocation import moved_path
from haop.application.synced_mounts import SyncedMount, SyncedMounts
from haop.core.project import Project
from haop.errors import Refused
from haop.steps.file_sync import survey
from haop.steps.file_sync.records import SYNCED_MOUNTS
from haop.steps.file_sync.survey import Survey

_PROJECT, _KEY = "com.docker.compose.project", "com.docker.compose.volume"


def synced_mount(mount: DeclaredMount, location: str, site: ComposeLocation, *, maps_operator: bool) -> SyncedMount:
    """Return the record of a declared mount at a location, with Compose's labels if it is the project's volume."""
    if location.startswith("/"):
        return SyncedMount(name=mount.name, location=location, maps_operator=maps_operator)
    labels = {} if mount.is_external else {_PROJECT: site.project, _KEY: mount.name}
    return SyncedMount(name=mount.name, location=location, labels=labels)


def new_record(
    found: Collection[SyncedMount],
    chosen: Collection[str],
    limits: MountLimits,
    declined: Iterable[str],
    surveyed: Survey,
) -> SyncedMounts:
    """Return an unsaved record of the mounts to sync, which leaves out protected paths and other mounts inside them."""
    taken = tuple(each for each in found if each.name in chosen)
    locations = [each.location for each in taken]
    private = limits.private(locations) | mount_limits.paths_inside((each.location for each in found), locations)
    return SyncedMounts(
        places=taken,
        user=os.geteuid(),
        group=os.getegid(),
        private=tuple(sorted(private)),
        private_prefixes=limits.closed_prefixes,
        folder=limits.folder,
        declined=tuple(declined),
        images={each.service: each.name for each in surveyed.images},
        limits=_as_stored(limits),
        home=str(Path.home()),
    )


def source_record(
    project: Project, found: Survey | None, chosen: Mapping[str, bool], declined: Iterable[str] = ()
) -> SyncedMounts:
    """Return the source's record of the mounts that the follower has chosen.

    `chosen` has the names that the follower asks for, each with `maps_operator`.

    Raises:
        Refused: this machine does not offer one of them.
    """
    adoption = survey.completed_adoption(project)
    if not (found and adoption and adoption.override) or chosen.keys() - {each.mount.name for each in found.places}:
        raise Refused("its application has changed since the plan; repeat the command")
    site = ComposeLocation.of(adoption.override.project)
    offered = [
        synced_mount(each.mount, each.location, site, maps_operator=chosen.get(each.mount.name, False))
        for each in found.places
    ]
    return new_record(offered, chosen, survey.limits(project.root, project.spec, adoption), declined, found)


def refresh(project: Project) -> None:
    """Update the record of synced mounts after the Compose folder or a private path has moved.

    No Compose file is read: on a follower those come from the other machine, which must not move a mount.
    """
    adoption = survey.completed_adoption(project)
    if not ((before := SYNCED_MOUNTS.read(project)) and adoption and adoption.override):
        return
    limits, name = survey.limits(project.root, project.spec, adoption), adoption.override.project.name
    relocated = (_relocated(each, before.folder, limits.folder, name) for each in before.places)
    allowed = tuple(each for each in relocated if not limits.why_not(each.location))
    private = {moved_path(each, before.folder, limits.folder) for each in before.private}
    private |= limits.private([each.location for each in allowed])
    after = replace(
        before,
        places=allowed,
        private=tuple(sorted(private)),
        private_prefixes=limits.closed_prefixes,
        folder=limits.folder,
        limits=_as_stored(limits),
        home=str(Path.home()),
    )
    if after != before:
        SYNCED_MOUNTS.write(project, after)


def _as_stored(limits: MountLimits) -> dict[str, Any]:
    """Return the limits as a record has them once it is read, so that an unchanged record is equal."""
    return dict(json.loads(json.dumps(asdict(limits))))


def _relocated(mount: SyncedMount, old: str, new: str, project: str) -> SyncedMount:
    if not mount.is_volume:
        return replace(mount, location=moved_path(mount.location, old, new))
    if mount.location != f"{mount.labels.get(_PROJECT)}_{mount.name}":
        return mount
    return replace(mount, location=f"{project}_{mount.name}", labels={**mount.labels, _PROJECT: project})
