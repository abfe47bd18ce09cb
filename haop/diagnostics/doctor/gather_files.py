"""Finds the application's files that would be lost with their machine, or that other users can read."""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from haop.application import data_mounts, mount_limits, without_override
from haop.application.adoption_record import AdoptionRecord
from haop.application.data_directory import DataDirectory
from haop.application.data_mounts import DataMount
from haop.application.declared import ComposeLocation
from haop.application.mount_names import excluded_in, image_name, is_excluded
from haop.application.omissions import WITH_FILES
from haop.application.override import Override
from haop.application.override_record import override_of
from haop.application.synced_mounts import SyncedMounts
from haop.backup.config import Archive, Offsite, archive_with_files, archives
from haop.backup.files.records import SELECTION
from haop.backup.layout import FILE_SNAPSHOTS
from haop.clients.docker.daemon import Docker
from haop.core.project import Project
from haop.errors import HaopError
from haop.model.config.spec import ClusterSpec
from haop.model.finding import Gap
from haop.steps.file_sync import synced_mounts
from haop.steps.follow.application import coverage
from haop.steps.peer.settings import link_of


def gather_unsynced(project: Project) -> tuple[str, ...] | Gap:
    """Return the names of the mounts and excluded paths that no other machine has; a `Gap` if they are unknown."""
    try:
        if backs_up_offsite(project.spec) and (selection := SELECTION.read(project)):
            return tuple(name for name in selection.manifest.left_out if not name.startswith(image_name("")))
        if not (override := override_of(project)):
            return Gap("haop does not know the application", applies=False)
        link, synced = link_of(project.spec), synced_mounts.read_if_enabled(project)
        if project.spec.follows and not synced:
            return Gap("only the source knows the application's mounts", applies=False)
        exclude = (*link.exclude, *coverage.peer_exclude(project)) if link else ()
        return unsynced_names(*_mounts(project, override), synced, exclude)
    except (HaopError, OSError, UnicodeError) as problem:
        return Gap(str(problem))


def open_snapshots(project: Project) -> tuple[str, int] | None:
    """Return the folder of the snapshots and its mode, if other users can enter it. The snapshots have no password."""
    selection = SELECTION.read_if_intact(project)
    archive = project.spec.sidecars.get(Archive.name)  # also after `files = false`: the snapshots stay
    repository = selection.repository if selection else archive.repository if isinstance(archive, Archive) else None
    with suppress(OSError):
        if repository and not data_mounts.is_private(folder := f"{repository}/{FILE_SNAPSHOTS}"):
            mode = Path(folder).stat().st_mode & 0o777
            return (folder, mode) if mode & 0o077 else None
    return None


def backs_up_offsite(spec: ClusterSpec) -> bool:
    """Return whether snapshots of the application's files go to the offsite store."""
    return bool(archive_with_files(spec.sidecars)) and Offsite.name in spec.sidecars


def unsynced_names(
    found: Sequence[DataMount], omitted: Mapping[str, str], synced: SyncedMounts | None, exclude: Sequence[str]
) -> tuple[str, ...]:
    """Return the names of the mounts and excluded paths with application files that file sync does not cover. Pure."""
    names = []
    for data_mount in (each for each in found if any(each.services)):  # the Compose folder is listed even if unmounted
        name = data_mount.mount.name
        if synced and synced.includes(data_mount.location) and not is_excluded(name, exclude):
            names += [f"{name}/{pattern}" for pattern in excluded_in(name, exclude)]
        else:
            names.append(name)
    return tuple(dict.fromkeys([*names, *(name for name, why in omitted.items() if why in WITH_FILES)]))


def _mounts(project: Project, override: Override) -> tuple[Sequence[DataMount], Mapping[str, str]]:
    # After a move to hosts, the record of the adoption and its volume belong to the old cluster.
    adoption = AdoptionRecord.read(project.root)
    data = DataDirectory.of_adoption(adoption) if adoption else None
    repositories = [each.repository for each in archives(project.whole.spec.sidecars).values()]
    declared, site = without_override.declarations(override), ComposeLocation.of(override.project)
    containers = data_mounts.containers_of(Docker(), site)
    own = [each for each in containers if each["Labels"].get(data_mounts.SERVICE) in declared.services]
    limits = mount_limits.detect_limits(
        project.root, project.spec, override.project, data=data, repositories=repositories
    )
    return data_mounts.classify_mounts(declared, site, limits, own)
