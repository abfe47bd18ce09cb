"""Makes a machine's record of places, and keeps it true when the folder is renamed or backups get another path."""

import os
from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace

from haop.adoption.renamed import moved
from haop.errors import Refused
from haop.follow.application import limits, places, survey
from haop.follow.application.declared import Mount, Site
from haop.follow.application.limits import Limits
from haop.follow.application.places import Place, Places
from haop.follow.application.survey import Survey
from haop.project import Project

_PROJECT, _KEY = "com.docker.compose.project", "com.docker.compose.volume"


def place(mount: Mount, location: str, site: Site, *, maps_operator: bool) -> Place:
    if location.startswith("/"):
        return Place(name=mount.name, location=location, maps_operator=maps_operator)
    labels = {} if mount.is_external else {_PROJECT: site.project, _KEY: mount.name}
    return Place(name=mount.name, location=location, labels=labels)


def of(
    found: Collection[Place], chosen: Collection[str], limit: Limits, declined: Iterable[str], surveyed: Survey
) -> Places:
    """With the chosen places. The others must not be copied as a part of those."""
    taken = tuple(each for each in found if each.name in chosen)
    locations = [each.location for each in taken]
    private = limit.private(locations) | limits.inside((each.location for each in found), locations)
    return Places(
        places=taken,
        user=os.geteuid(),
        group=os.getegid(),
        private=tuple(sorted(private)),
        folder=limit.folder,
        declined=tuple(declined),
        images={each.service: each.name for each in surveyed.images},
    )


def of_source(
    project: Project, found: Survey | None, chosen: Mapping[str, bool], declined: Iterable[str] = ()
) -> Places:
    """`chosen` has the names that the follower asks for, each with `maps_operator`.

    Raises:
        Refused: this machine does not offer one of them.
    """
    adoption = survey.adoption_of(project)
    if not (found and adoption and adoption.override) or chosen.keys() - {each.mount.name for each in found.places}:
        raise Refused("its application has changed since the plan; repeat the command")
    site = Site.of(adoption.override.project)
    offered = [
        place(each.mount, each.location, site, maps_operator=chosen.get(each.mount.name, False))
        for each in found.places
    ]
    return of(offered, chosen, limits.of(project.root, project.spec, adoption), declined, found)


def refresh(project: Project) -> None:
    """It reads no Compose file: on a follower those come from the other machine, which must not move a place."""
    record, adoption = places.record(project.records), survey.adoption_of(project)
    if not ((before := record.read()) and adoption and adoption.override):
        return
    limit, name = limits.of(project.root, project.spec, adoption), adoption.override.project.name
    relocated = (_relocated(each, before.folder, limit.folder, name) for each in before.places)
    allowed = tuple(each for each in relocated if not limit.why_not(each.location))
    private = {moved(each, before.folder, limit.folder) for each in before.private}
    private |= limit.private([each.location for each in allowed])
    after = replace(before, places=allowed, private=tuple(sorted(private)), folder=limit.folder)
    if after != before:
        record.write(after)


def _relocated(known: Place, old: str, new: str, project: str) -> Place:
    if not known.is_volume:
        return replace(known, location=moved(known.location, old, new))
    if known.location != f"{known.labels.get(_PROJECT)}_{known.name}":
        return known
    return replace(known, location=f"{project}_{known.name}", labels={**known.labels, _PROJECT: project})
