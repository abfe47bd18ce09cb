"""Computes each mount's path in the file sync's containers, and the paths that are left out of the mount."""

from collections.abc import Iterable, Sequence
from pathlib import PurePosixPath

from haop.application.data_directory import patterns_in
from haop.application.mount_names import excluded_in, is_excluded
from haop.application.synced_mounts import SyncedMounts
from haop.backup.config import archives
from haop.core.project import Project
from haop.steps.file_sync.protocol import ContainerMount
from haop.steps.peer.settings import link_of


def for_project(project: Project, synced: SyncedMounts) -> tuple[ContainerMount, ...]:
    """Return the container's mounts, without the data directories and backup repositories configured at present.

    A data directory or repository may have moved into a mount since the set-up.
    """
    spec, link = project.whole.spec, link_of(project.spec)
    assert link
    repositories = (each.repository for each in archives(spec.sidecars).values())
    shared = {
        PurePosixPath(each).parent for each in synced.private_prefixes
    }  # the record has the node's paths in these
    volumes = (each for each in spec.application.volumes.values() if PurePosixPath(each) not in shared)
    return layout(synced, link.exclude, [*synced.private, *volumes, *repositories])


def layout(synced: SyncedMounts, exclude: Sequence[str], private: Sequence[str]) -> tuple[ContainerMount, ...]:
    """Return the container's view of each mount that is neither excluded nor private, outer mounts first.

    Docker gets only the outer mounts: it would follow a link that has replaced an inner one.
    """
    locations = sorted(mount.location for mount in synced.places)
    found = []
    for mount in sorted(synced.places, key=lambda each: each.location):
        path = PurePosixPath(mount.location)
        if is_excluded(mount.name, exclude) or any(map(path.is_relative_to, private)):
            continue
        outermost = next(filter(path.is_relative_to, locations))
        mount_point = f"/places/{locations.index(outermost)}"
        found.append(
            ContainerMount(
                name=mount.name,
                location=mount.location,
                path=str(mount_point / path.relative_to(outermost)),
                mount=outermost,
                mount_point=mount_point,
                maps_operator=mount.maps_operator,
                skipped=_relative_paths_below(path, [*private, *locations]),
                excluded=(*excluded_in(mount.name, exclude), *patterns_in(mount.location, synced.private_prefixes)),
            )
        )
    return tuple(found)


def _relative_paths_below(folder: PurePosixPath, paths: Iterable[str]) -> tuple[str, ...]:
    inner = {str(path.relative_to(folder)) for path in map(PurePosixPath, paths) if folder in path.parents}
    return tuple(sorted(inner))
