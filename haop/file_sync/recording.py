"""Makes a machine's record of places, and keeps it true when the folder is renamed or backups get another path."""

import os
from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace

from haop.application import mount_limits
from haop.application.declared import DeclaredMount, Site
from haop.application.mount_limits import MountLimits
from haop.application.relocation import moved_path
from haop.errors import Refused
from haop.file_sync import survey
from haop.file_sync.records import SYNCED_MOUNTS, SyncedMount, SyncedMounts
from haop.file_sync.survey import Survey
from haop.project import Project

_PROJECT, _KEY = "com.docker.compose.project", "com.docker.compose.volume"


def synced_mount(mount: DeclaredMount, location: str, site: Site, *, maps_operator: bool) -> SyncedMount:
    if location.startswith("/"):
        return SyncedMount(name=mount.name, location=location, maps_operator=maps_operator)
    labels = {} if mount.is_external else {_PROJECT: site.project, _KEY: mount.name}
    return SyncedMount(name=mount.name, location=location, labels=labels)


def new_record(
    found: Collection[SyncedMount],
    chosen: Collection[str],
    limit: MountLimits,
    declined: Iterable[str],
    surveyed: Survey,
) -> SyncedMounts:
    """With the chosen places. The others must not be copied as a part of those."""
    taken = tuple(each for each in found if each.name in chosen)
    locations = [each.location for each in taken]
    private = limit.private(locations) | mount_limits.inside((each.location for each in found), locations)
    return SyncedMounts(
        places=taken,
        user=os.geteuid(),
        group=os.getegid(),
        private=tuple(sorted(private)),
        folder=limit.folder,
        declined=tuple(declined),
        images={each.service: each.name for each in surveyed.images},
    )


def source_record(
    project: Project, found: Survey | None, chosen: Mapping[str, bool], declined: Iterable[str] = ()
) -> SyncedMounts:
    """`chosen` has the names that the follower asks for, each with `maps_operator`.

    Raises:
        Refused: this machine does not offer one of them.
    """
    adoption = survey.completed_adoption(project)
    if not (found and adoption and adoption.override) or chosen.keys() - {each.mount.name for each in found.places}:
        raise Refused("its application has changed since the plan; repeat the command")
    site = Site.of(adoption.override.project)
    offered = [
        synced_mount(each.mount, each.location, site, maps_operator=chosen.get(each.mount.name, False))
        for each in found.places
    ]
    return new_record(offered, chosen, survey.limits(project.root, project.spec, adoption), declined, found)


def refresh(project: Project) -> None:
    """It reads no Compose file: on a follower those come from the other machine, which must not move a place."""
    adoption = survey.completed_adoption(project)
    if not ((before := SYNCED_MOUNTS.read(project)) and adoption and adoption.override):
        return
    limit, name = survey.limits(project.root, project.spec, adoption), adoption.override.project.name
    relocated = (_relocated(each, before.folder, limit.folder, name) for each in before.places)
    allowed = tuple(each for each in relocated if not limit.why_not(each.location))
    private = {moved_path(each, before.folder, limit.folder) for each in before.private}
    private |= limit.private([each.location for each in allowed])
    after = replace(before, places=allowed, private=tuple(sorted(private)), folder=limit.folder)
    if after != before:
        SYNCED_MOUNTS.write(project, after)


def _relocated(known: SyncedMount, old: str, new: str, project: str) -> SyncedMount:
    if not known.is_volume:
        return replace(known, location=moved_path(known.location, old, new))
    if known.location != f"{known.labels.get(_PROJECT)}_{known.name}":
        return known
    return replace(known, location=f"{project}_{known.name}", labels={**known.labels, _PROJECT: project})
