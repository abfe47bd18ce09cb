"""Compares, stages and swaps the application's files. A temporary container has each mount at its snapshots' path."""

import glob
import os
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, suppress
from dataclasses import dataclass, replace
from pathlib import Path

from haop.application import recreation
from haop.application.compose_project import ComposeProject
from haop.application.declared import anonymous_name
from haop.application.docker_record import service_of
from haop.application.mount_names import COMPOSE_FOLDER, excluded_in
from haop.application.nesting import is_in
from haop.application.recreation import Renaming
from haop.backup.files import restore
from haop.backup.files.dumps import loading
from haop.backup.files.jobs import FileRepository
from haop.backup.files.manifest import Manifest, Mount, outermost, snapshot_path
from haop.backup.files.protocol import (
    CompareVersion,
    Differences,
    DiscardVersion,
    Installed,
    InstallVersion,
    StageVersion,
)
from haop.backup.files.replacement import Surroundings
from haop.backup.files.restore import Place
from haop.backup.files.selection import DATABASE_IMAGE
from haop.core.project import env_file
from haop.errors import HaopError, Refused
from haop.model import saved_text
from haop.restore.deployment.destination import Destination
from haop.system import programs
from haop.system.progress import Progress


@dataclass(frozen=True, slots=True)
class FileReturn:
    """The files of an earlier version, and how the present ones differ."""

    repository: FileRepository
    comparison: CompareVersion
    differences: Differences

    @property
    def places(self) -> list[Place]:
        """The outermost mounts of the earlier version."""
        manifest = self.comparison.manifest
        project, volumes = manifest.project["name"], manifest.docker.volumes
        return [
            Place(mount, mount.location, recreation.labels_of(volumes.get(mount.location, {}), project, project))
            for mount in outermost(manifest.mounts)
        ]

    @property
    def tops(self) -> dict[str, str]:
        """The snapshots' path of each folder or volume in which files are renamed."""
        folders = {place.folder for place in self.places}
        outer = (folder for folder in folders if not any(folder != other and is_in(folder, other) for other in folders))
        return {folder: snapshot_path(folder) for folder in sorted(outer)}

    def changes(self, place: Place) -> bool:
        """Return whether the return changes a file of a place."""
        differing = self.differences
        paths = (*differing.code, *differing.new_code, *differing.changed, *differing.deleted, *differing.databases)
        return any(is_in(path, place.mount.path) for path in paths)

    def without_data(self) -> FileReturn:
        """Return the same for only the code and the Compose files."""
        differences = replace(self.differences, changed=(), deleted=(), databases=())
        return FileReturn(self.repository, replace(self.comparison, only_code=True), differences)

    def stage(self, progress: Progress, *, replaces_changed: bool) -> Differences:
        """Download what differs beside the present files, and return those differences. The application may run."""
        manifest, databases = self.comparison.manifest, self.differences.databases
        for place in self.places:
            restore.create(place)
        with ExitStack() as servers:
            volumes, same_place = {}, Renaming(project=manifest.project["name"])
            for service in sorted({service for path in databases for service in loading.within(manifest, path)}):
                with progress.step(f"load the dump of {service}") as report:
                    loaded = loading.loaded(self.repository, manifest, service, same_place, report)
                    volumes[service] = servers.enter_context(loaded)
            job = StageVersion(
                comparison=self.comparison,
                tops=tuple(self.tops.values()),
                replaces_changed=replaces_changed,
                databases=databases,
                loaded={service: f"/dumps/{volume}" for service, volume in volumes.items()},
            )
            dumps = {volume: f"/dumps/{volume}" for volume in volumes.values()}
            with progress.step("download the files") as report:
                return self.repository.run(job, Differences, report, read_only=dumps, writable=self.tops)


def compare(
    repository: FileRepository, destination: Destination, around: Surroundings, progress: Progress, *, only_code: bool
) -> FileReturn:
    """Compare the present files with those of the destination. Changes nothing."""
    manifest, sources = destination.manifest, destination.sources
    uses = [*_uses(manifest)]
    job = CompareVersion(
        manifest=manifest,
        data=sources.data,
        code=sources.code,
        folder=sources.folder,
        until=sources.until,
        checkout_since=sources.checkout_since,
        checkout_until=sources.checkout_until,
        mounted=tuple({mount.path for mount, _, _ in uses}),
        written=tuple({mount.path for mount, _, is_writable in uses if is_writable}),
        of_servers=tuple(
            {
                mount.path
                for mount, service, is_writable in uses
                if is_writable and _is_of_server(mount, service, manifest)
            }
        ),
        only_code=only_code,
        skipped=tuple(_staying(manifest, around)),
        tracked=tuple(_tracked(manifest.folder)),
        texts=tuple(_env_paths(manifest)),
    )
    with progress.step("compare the files") as report:
        present = {mount.location: mount.path for mount in outermost(manifest.mounts) if restore.exists(mount.location)}
        return FileReturn(repository, job, repository.run(job, Differences, report, read_only=present))


def install(repository: FileRepository, tops: Mapping[str, str], saved_at: float, progress: Progress) -> Installed:
    """Put the staged files into place, while their containers are stopped. It is safe to repeat."""
    with progress.step("put the files into place") as report:
        job = InstallVersion(tops=tuple(tops.values()), saved_at=saved_at)
        return repository.detached().run(job, Installed, report, writable=tops)


def discard(repository: FileRepository, tops: Mapping[str, str], progress: Progress) -> None:
    """Delete what is staged."""
    if existing := {location: top for location, top in tops.items() if restore.exists(location)}:
        with progress.step("delete the staged files") as report:
            repository.detached().run(DiscardVersion(tuple(existing.values())), bool, report, writable=existing)


def changed_keys(returning: FileReturn, present: Manifest) -> list[str]:
    """Return the keys that have another value in the earlier `.env` than in that of the present deployment."""
    earlier, now = dict[str, str](), dict[str, str]()
    for text in returning.differences.texts.values():
        earlier |= env_file.values(text.removeprefix("\ufeff"))
    for file in ComposeProject(**present.project).variable_files:
        with suppress(OSError):
            now |= env_file.values(saved_text.decode(Path(file).read_bytes(), "replace"))
    return sorted(key for key in earlier.keys() | now.keys() if earlier.get(key) != now.get(key))


def link_to_release(manifest: Manifest) -> tuple[str, str] | None:
    """Return the link, such as `current`, that led to the earlier release and leads to another, and that release."""
    named = Path(manifest.project["folder"])
    if not manifest.folder or os.path.realpath(named) == manifest.folder:
        return None
    for link in (path for path in (named, *named.parents) if path.is_symlink()):
        if manifest.folder.endswith(inner := str(named).removeprefix(str(link))):
            return str(link), manifest.folder.removesuffix(inner)
    hint = "restore that link yourself; then repeat the command"
    raise Refused(f"{named} led to {manifest.folder} before the deployment, and no longer does", hint=hint)


def turn_link(link: str, release: str) -> None:
    """Let a symbolic link lead to another folder, in one step."""
    temporary = Path(f"{link}.haop-restore")
    is_relative = not Path(link).readlink().is_absolute()
    temporary.unlink(missing_ok=True)
    temporary.symlink_to(os.path.relpath(release, os.path.realpath(Path(link).parent)) if is_relative else release)
    temporary.replace(link)


def named(manifest: Manifest, path: str) -> str:
    """Return a path of the snapshots as the plan and `haop restore file` name it."""
    if not any(is_in(path, mount.path) for mount in manifest.mounts):  # It is the folder around a single file.
        return next(mount.name for mount in manifest.mounts if is_in(mount.path, path))
    mount = manifest.mount_of(path)
    return mount.name + path.removeprefix(mount.path)


def _uses(manifest: Manifest) -> Iterator[tuple[Mount, str, bool]]:
    """Yield each mount with a service that has it, and whether that may write. A file has no recorded targets."""
    for details in manifest.docker.all_containers:
        for used in details["Mounts"]:
            target, name = anonymous_name(used["Destination"], service_of(details)), Path(used["Source"]).name
            for mount in manifest.mounts:
                if target in mount.targets or (mount.is_file and name == Path(mount.source).name):
                    yield mount, service_of(details), used["RW"]


def _is_of_server(mount: Mount, service: str, manifest: Manifest) -> bool:
    """Not every server leaves a file by which a snapshot knows its folder."""
    is_other = service not in manifest.databases and not (
        mount.is_data or mount.is_file or mount.name == COMPOSE_FOLDER
    )
    return is_other and service in manifest.images and bool(DATABASE_IMAGE.search(manifest.images[service].name))


def _staying(manifest: Manifest, around: Surroundings) -> Iterator[str]:
    """Yield the patterns of the paths that never change: haop's, PostgreSQL's, the excluded ones, and later data."""
    today, known = around.selection, {mount.location for mount in manifest.mounts}
    later = (mount.location for mount in today.manifest.mounts if mount.is_data and mount.location not in known)
    own = [f"{manifest.folder}/{name}"] if (name := around.stack.own_files.folder_name) and manifest.folder else []
    yield from (glob.escape(snapshot_path(path)) for path in (*around.closed, *today.private, *later, *own))
    yield from (f"{glob.escape(snapshot_path(prefix))}*" for prefix in today.private_prefixes)
    for mount in manifest.mounts:
        patterns = excluded_in(mount.name, {*around.exclude, *manifest.left_out})
        yield from (f"{glob.escape(mount.path)}/{pattern}" for pattern in patterns)


def _tracked(folder: str) -> Iterator[str]:
    """Yield the files that git has checked out, which are code whatever their names are."""
    with suppress(HaopError, OSError):  # The folder is no checkout, or this machine has no git.
        if folder:
            names = programs.run(("git", "-c", "core.fsmonitor=", "-C", folder, "ls-files", "-z")).stdout
            yield from (snapshot_path(f"{folder}/{name}") for name in names.split("\0") if name)


def _env_paths(manifest: Manifest) -> Iterator[str]:
    project = ComposeProject(**manifest.project)
    for file in project.variable_files if manifest.has_compose_files else ():
        yield snapshot_path(
            manifest.folder + file.removeprefix(project.folder) if is_in(file, project.folder) else file
        )
