"""Finds the places of a snapshot's mounts on this machine, and restores files there without replacing any."""

import os
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, replace
from datetime import datetime
from pathlib import Path, PurePosixPath

from haop.application import data_mounts, recreation
from haop.application.declared import ComposeLocation
from haop.application.nesting import is_below
from haop.application.recreation import FOLDER, Renaming
from haop.backup.files.choice import Choice
from haop.backup.files.dumps import loading
from haop.backup.files.jobs import FileRepository, SharedContainer
from haop.backup.files.manifest import Manifest, Mount
from haop.backup.files.mounts import operator_ids
from haop.backup.files.protocol import (
    Listing,
    ListSnapshots,
    Placement,
    ReadManifest,
    Refill,
    Restore,
    RestoredFiles,
    Snapshot,
)
from haop.clients.docker import file_workers, volumes
from haop.clients.docker.daemon import Docker
from haop.errors import HaopError
from haop.guard import config as guard
from haop.system.progress import Progress

Reader = FileRepository | SharedContainer


@dataclass(frozen=True, slots=True)
class Place:
    """A mount of a snapshot, and its path or volume on this machine."""

    mount: Mount
    location: str
    labels: Mapping[str, str]  # with which Compose would create the volume
    only: str = ""  # see `Placement`
    other_name: str = ""
    closed: tuple[str, ...] = ()

    @property
    def is_volume(self) -> bool:
        return not self.location.startswith("/")

    @property
    def folder(self) -> str:
        """The folder or volume in which the restore writes."""
        return str(Path(self.location).parent) if self.mount.is_file else self.location

    @property
    def inner(self) -> str:
        """The wanted path, relative to `folder`; empty for all of it."""
        return Path(self.location).name if self.mount.is_file else self.only

    @property
    def wanted(self) -> str:
        """The wanted path. In a volume it begins with the volume's name."""
        return str(PurePosixPath(self.location, self.only))

    def described(self, name: str = "") -> str:
        """Return the wanted path for the operator, or its sibling with this name."""
        path = str(PurePosixPath(self.wanted).with_name(name)) if name else self.wanted
        if not self.is_volume:
            return path
        volume, _, inner = path.partition("/")
        return f"{inner} in the volume {volume}" if inner else f"the volume {volume}"

    def is_sqlite(self, manifest: Manifest) -> bool:
        """Return whether the wanted path may have SQLite's journals beside it."""
        return manifest.has_database_at(str(PurePosixPath(self.mount.path, self.only)))


def exists(location: str) -> bool:
    """Return whether Docker's machine has a volume or a path."""
    docker = Docker()
    if location.startswith("/"):
        return file_workers.has_folder(docker, guard.image()["image"], location)
    return volumes.exists(docker.client, location)


def list_snapshots(repository: Reader, time: datetime | None, progress: Progress) -> Listing:
    """List the repository's snapshots for a restore. `time` is that of its target, if the target is a time."""
    repository.provide_image(progress)
    with progress.step("list the snapshots of the files") as report:
        return repository.run(ListSnapshots(time.timestamp() if time else None), Listing, report)


def read_manifest(repository: Reader, listing: Listing, snapshot: Snapshot, progress: Progress) -> Manifest:
    """Return a snapshot's manifest; from the listing, if that has it."""
    if snapshot.id in listing.manifests:
        return listing.manifests[snapshot.id]
    with progress.step("read the snapshot's list of mounts") as report:
        return repository.run(ReadManifest(snapshot.id), Manifest, report)


def places(manifest: Manifest, site: ComposeLocation) -> list[Place]:
    """Return the places that Compose would mount, without those that come back as a part of another."""
    found: list[Place] = []
    for mount in sorted(manifest.mounts, key=lambda each: each.location):
        written = site.locate(mount.source)
        carried = (
            each.location + mount.location.removeprefix(each.mount.location)
            for each in found
            if is_below(mount.location, each.mount.location)
        )
        # By the text first: the application may have replaced an inner mount with a link to any folder.
        if {written, site.real(mount.source)}.isdisjoint(carried):
            labels = {"com.docker.compose.project": site.project, "com.docker.compose.volume": mount.name}
            if recorded := manifest.docker.volumes.get(mount.location):
                labels = recreation.labels_of(recorded, manifest.project["name"], site.project)
            elif mount.is_external:
                labels = {}
            found.append(Place(mount, site.real(mount.source), labels))
    return found


def renaming(manifest: Manifest, site: ComposeLocation) -> Renaming:
    """Return the names and paths that the mounts of a snapshot's containers have at a site."""
    recorded = {details["Config"]["Labels"].get(FOLDER) for details in manifest.docker.all_containers} - {None}
    folders = dict.fromkeys(recorded, site.folder) if manifest.has_compose_files else {}
    volumes = {}
    for mount in manifest.mounts:
        if not mount.location.startswith("/"):
            volumes[mount.location] = site.locate(mount.source)
            continue
        folders[mount.location] = site.locate(mount.source)
        if mount.source.startswith("../"):  # A container has the path before its links are resolved.
            folders |= {os.path.normpath(f"{folder}/{mount.source}"): site.locate(mount.source) for folder in recorded}
    return Renaming(project=site.project, volumes=volumes, folders=folders)


@contextmanager
def loaded_dumps(
    repository: FileRepository, manifest: Manifest, place: Place, site: ComposeLocation, progress: Progress
) -> Iterator[dict[str, str]]:
    """Load the dumps that a place needs, and yield the temporary volume of each by its service."""
    with ExitStack() as stack:
        volumes = {}
        for service in loading.within(manifest, str(PurePosixPath(place.mount.path, place.only))):
            with progress.step(f"load the dump of {service}") as report:
                server = loading.loaded(repository, manifest, service, renaming(manifest, site), report)
                try:
                    volumes[service] = stack.enter_context(server)
                except HaopError as error:
                    file = loading.saved_as_file(repository, manifest, service, report)
                    hint = "load that file with the server's own client, and then delete it"
                    raise HaopError(f"{error.message}; the dump itself is in {file}", hint=hint) from error
        yield volumes


def mount_points(targets: Sequence[Place]) -> dict[str, str]:
    """Return the folders and volumes in which a restore writes, each with its path in the container."""
    return {folder: f"/places/{number}" for number, folder in enumerate({each.folder for each in targets})}


def run(
    repository: Reader,
    chosen: Choice,
    manifest: Manifest,
    targets: Sequence[Place],
    progress: Progress,
    *,
    only_additions: bool = False,
    is_resumable: bool = False,
    stages_only: bool = False,
    refills: Sequence[Refill] = (),
    loaded: Mapping[str, str] | None = None,
) -> RestoredFiles:
    """Restore the chosen files into their places. The result's paths are those of this machine.

    `loaded` has the volume with the loaded dump of a service; the files of any other dump stay missing.
    """
    dumps = {volume: f"/dumps/{volume}" for volume in (loaded or {}).values()}
    for place in targets:
        create(place)
    folders = mount_points(targets)
    user, group = operator_ids(Docker())
    job = Restore(
        manifest=manifest,
        placements=tuple(
            Placement(
                path=each.mount.path,
                folder=folders[each.folder],
                file_name=Path(each.location).name if each.mount.is_file else "",
                only=each.only,
                other_name=each.other_name,
                closed=each.closed,
            )
            for each in targets
        ),
        snapshot=chosen.snapshot.id,
        following=chosen.following.id if chosen.following and chosen.until else None,
        until=chosen.until or 0,
        only_additions=only_additions,
        is_resumable=is_resumable,
        refills=tuple(refills),
        loaded={service: dumps[volume] for service, volume in (loaded or {}).items()},
        stages_only=stages_only,
        user=user,
        group=group,
    )
    title = "download the files" if stages_only else "restore the files"
    with progress.step("add the last uploads" if only_additions else title) as report:
        done = repository.run(job, RestoredFiles, report, read_only=dumps, writable=folders)
    kept = (
        folder + path.removeprefix(inner)
        for path in done.kept
        for folder, inner in folders.items()
        if is_below(f"{path}/", inner)
    )
    return replace(done, kept=sorted(kept))


def create(place: Place) -> None:
    """Create a volume, or the folders above a path; Docker would give those to root, and open them to all users."""
    docker, parent = Docker(), Path(place.location).parent
    if place.is_volume:
        file_workers.ensure_volume(docker, place.location, place.labels)
        return
    must_close = place.mount.is_private and not data_mounts.is_private(place.location)
    with suppress(OSError):
        parent.mkdir(0o700 if must_close else 0o755, parents=True)
    if must_close and not os.path.lexists(parent):
        file_workers.create_private_folder(docker, guard.image()["image"], str(parent), *operator_ids(docker))
