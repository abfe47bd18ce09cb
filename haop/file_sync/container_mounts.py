"""Where a container of the copy has each place, and what it must leave out there."""

from collections.abc import Iterable, Sequence
from pathlib import PurePosixPath

from haop.application.mount_names import excluded_in, is_excluded
from haop.backup.config import archives
from haop.file_sync.protocol import ContainerMount
from haop.file_sync.records import SyncedMounts
from haop.peer.settings import link_of
from haop.project import Project


def current(project: Project, chosen: SyncedMounts) -> tuple[ContainerMount, ...]:
    """With today's data folders and repositories, which may have moved into a place since the set-up."""
    spec, link = project.whole.spec, link_of(project.spec)
    assert link
    repositories = (each.repository for each in archives(spec.sidecars).values())
    return layout(chosen, link.exclude, [*chosen.private, *spec.application.volumes.values(), *repositories])


def layout(chosen: SyncedMounts, exclude: Sequence[str], private: Sequence[str]) -> tuple[ContainerMount, ...]:
    """Outer places come first. Only those are mounted: Docker would follow a link that has replaced an inner one."""
    locations = sorted(place.location for place in chosen.places)
    found = []
    for place in sorted(chosen.places, key=lambda each: each.location):
        path = PurePosixPath(place.location)
        if is_excluded(place.name, exclude) or any(map(path.is_relative_to, private)):
            continue
        mount = next(filter(path.is_relative_to, locations))
        mount_point = f"/places/{locations.index(mount)}"
        found.append(
            ContainerMount(
                name=place.name,
                location=place.location,
                path=str(mount_point / path.relative_to(mount)),
                mount=mount,
                mount_point=mount_point,
                maps_operator=place.maps_operator,
                skipped=_below(path, [*private, *locations]),
                excluded=tuple(excluded_in(place.name, exclude)),
            )
        )
    return tuple(found)


def _below(folder: PurePosixPath, paths: Iterable[str]) -> tuple[str, ...]:
    inner = {str(path.relative_to(folder)) for path in map(PurePosixPath, paths) if folder in path.parents}
    return tuple(sorted(inner))
