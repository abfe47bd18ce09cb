"""Plans and restores the application's folder, volumes and files on the new machine."""

import os
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from haop.application import compose_project, mount_limits
from haop.application.compose_project import ComposeProject
from haop.application.data_directory import DataDirectory
from haop.application.declared import PROJECT, ComposeLocation
from haop.application.mount_limits import MountLimits
from haop.application.mount_names import COMPOSE_FOLDER
from haop.application.nesting import is_in
from haop.backup import defaults
from haop.backup.choice import Target
from haop.backup.config import archive_with_files
from haop.backup.files import choice, restore, setup
from haop.backup.files.jobs import FileRepository
from haop.backup.files.manifest import Manifest, Mount
from haop.backup.files.restore import Place
from haop.backup.files.status import StatusStore
from haop.backup.recovery import Recovery
from haop.backup.service import as_of
from haop.backup.store.client import StoreClient
from haop.clients.docker import volumes
from haop.clients.docker.daemon import Docker
from haop.core.operations import other_machine
from haop.core.project import ENV, Project, env_file
from haop.core.project.names import ID_KEY
from haop.errors import HaopError, Refused
from haop.model.config.spec import ClusterSpec
from haop.model.hint import Hint
from haop.model.text import abridged_list, one_line, size
from haop.restore.checks.snapshot import file_command
from haop.restore.machine.emptied_mounts import StoredFiles, refilled
from haop.restore.machine.stored import StoredProject
from haop.restore.preflight import Preflight
from haop.restore.request import Source
from haop.system.clock import SYSTEM_CLOCK
from haop.system.dialogue import Operator
from haop.system.progress import Progress
from haop.system.tolerance import tolerated

TO_GET = "to get the backup's beside them: haop restore file PATH, with your target"
_USUAL_DELAY_SECONDS = 900  # of the WAL in the store
_WAYS_OUT = "if objects were deleted or overwritten: --store-as-of TIME; to restore only the database: --no-files"


@dataclass(frozen=True, slots=True, kw_only=True)
class FileRestore:
    """A snapshot, and the places of its mounts on this machine."""

    stored: StoredFiles
    site: ComposeLocation
    places: Sequence[Place]
    declined: Mapping[str, str]  # paths that this machine does not let haop write, with the reason

    def lines(self) -> Iterator[str]:
        """Yield what the restore will do with files."""
        return map(one_line, self._lines())

    def _lines(self) -> Iterator[str]:
        chosen, manifest = self.stored.chosen, self.stored.manifest
        snapshot = f"{choice.moment(chosen.snapshot.began)}, {size(chosen.snapshot.bytes)}"
        yield f"restore the application's files of {snapshot}; no file that exists is replaced"
        for each in self.places:
            if each.mount.name == COMPOSE_FOLDER:
                yield f"the application's folder goes into {each.location}"
            elif each.is_volume:
                exists = volumes.exists(Docker().client, each.location)
                yield f"{each.mount.name} goes into the volume {each.location}{', which exists already' * exists}"
            elif not is_in(each.location, self.site.folder):
                yield f"outside the folder: {each.location}{', which exists already' * os.path.lexists(each.location)}"
        yield from (f"not restored: {path} is {why} here" for path, why in self.declined.items())
        if manifest.left_out:
            yield f"not in the backup: {', '.join(manifest.left_out)}"
        yield from chosen.remarks()
        yield from choice.dump_ages(manifest)
        if manifest.images:
            yield f"get these images as they were then: {', '.join(self.image_names(with_digests=False))}"

    def image_names(self, *, with_digests: bool) -> list[str]:
        """Return the names of the images that the application ran."""
        used = self.stored.manifest.images.values()
        return sorted({each.published[0] if with_digests and each.published else each.name for each in used})

    def require_unused(self) -> None:
        """Refuse if a running container writes to one of the places: that may be production."""
        client = Docker().client
        for place in (each for each in self.places if each.mount.name != COMPOSE_FOLDER):
            for container in volumes.writers(client, place.location):
                hint = "stop it; or restore only the database: --no-files"
                raise Refused(f"the container {container['Names'][0][1:]} uses {place.location}", hint=hint)

    def require_no_database(self, spec: ClusterSpec) -> None:
        """Refuse an adopted volume that has more than the files which the restore has put beside the data directory."""
        data = _data_directory(self.stored.manifest, spec)
        if data and not data.is_whole:
            nested = ((data.volume, each.location) for each in self.places)
            is_restored = any(is_in(a, b) or is_in(b, a) for a, b in nested)
            # Only a container could look into a named volume; the recovery refuses one with a node's data.
            if is_restored and not any(each[0] == "/" and os.path.lexists(each) for each in data.paths(data.volume)):
                return
        other_machine.require_empty_volume(spec)

    def run(self, progress: Progress) -> Sequence[str]:
        """Restore the files, and return a sentence for each way in which they differ from the snapshot."""
        stored = self.stored
        try:
            done = restore.run(
                stored.repository,
                stored.chosen,
                stored.manifest,
                self.places,
                progress,
                is_resumable=True,
                refills=stored.refills,
            )
        except HaopError as error:
            hint = f"to go on, repeat the command; {_WAYS_OUT}"
            raise HaopError(f"the files were not restored: {error.message}", hint=hint) from error
        differences = []
        if paths := [os.path.relpath(each) if each.startswith("/") else each for each in done.kept]:
            names = abridged_list(paths, len(paths))
            differences.append(f"these files were here, differ from the backup, and stay: {names}; {TO_GET}")
        for refill in (each for each in stored.refills if each.path in done.unfilled):
            name, reason = stored.manifest.mount_of(refill.path).name, done.unfilled[refill.path]
            command = file_command(name, next(each.ended for each in stored.snapshots if each.id == refill.snapshot))
            differences.append(f"{name} was emptied, and its earlier files were not restored: {reason}; try: {command}")
        if done.outdated:
            mounts = ((stored.manifest.mount_of(path), path) for path in done.outdated)
            paths = [mount.name + path.removeprefix(mount.path) for mount, path in mounts]
            command = file_command(paths[0], stored.chosen.snapshot.ended)
            differences.append(
                "these files are as before their mount was emptied, and the last snapshot has other versions: "
                f"{abridged_list(paths, len(paths))}; to get one: {command}"
            )
        return differences

    def load_dump(self, mount: Mount, progress: Progress) -> str | None:
        """Load the dump of a mount, once its server's settings are back. Return why it was not loaded."""
        stored, place = self.stored, Place(mount, self.site.real(mount.source), {})
        if any(is_in(place.location, path) for path in self.declined):
            return None
        try:
            with restore.loaded_dumps(stored.repository, stored.manifest, place, self.site, progress) as loaded:
                chosen = replace(stored.chosen, following=None)
                done = restore.run(stored.repository, chosen, stored.manifest, [place], progress, loaded=loaded)
        except HaopError as error:
            command = file_command(mount.name, stored.chosen.snapshot.ended)
            return f"{mount.name} lacks its database: {error.message}; to try again: {command} --replace"
        return f"{mount.name} has the files of a database already, which stay; {TO_GET}" if done.kept else None

    def fit_to_database(self, recovery: Recovery, checks: Preflight, operator: Operator) -> None:
        """Add the next snapshot's uploads for a target whose time only the recovery has shown, and report a gap."""
        stored, chosen = self.stored, self.stored.chosen
        commit = (recovery.choice.commit or recovery.choice.backup.ended).timestamp()
        position = choice.wal_position(chosen.snapshot)
        is_ahead = position and position[1] > recovery.choice.end
        if is_ahead and chosen.snapshot.began > commit + _USUAL_DELAY_SECONDS and recovery.choice.open_ended:
            checks.note(f"the files are newer than the database, whose last commit is of {choice.moment(commit)}")
        if chosen.following and chosen.until is None:
            hint = Hint(f'get them: haop restore file PATH --to-time "{choice.moment(commit)}"', "restore")
            if chosen.following.ended < commit:
                checks.missing(f"the uploads after {choice.moment(chosen.following.began)} are not restored", hint)
            chosen = replace(chosen, until=commit)
            try:
                restore.run(stored.repository, chosen, stored.manifest, self.places, operator, only_additions=True)
            except (HaopError, OSError) as error:
                checks.missing(f"the uploads between the snapshot and the target were not restored: {error}", hint)


def find(stored: StoredProject, source: Source, operator: Operator) -> StoredFiles | None:
    """Choose the snapshot; None if the project has not backed up its files. Refuses snapshots that cannot be read."""
    spec, access = stored.spec, stored.access
    is_on = bool(spec and archive_with_files(spec.sidecars))
    # The first snapshot may have reached the store before the configuration that `haop up` has turned it on in.
    if spec and not (is_on or defaults.are_files_undecided(spec)):
        return None
    name = spec.name if spec else "haop"
    repository = FileRepository.in_store(name, "restore", access.offsite, access.variables, source.store_time)
    try:
        if not (is_on or StoreClient(access).run(*as_of(source.store_time), "has_files").strip()):
            return None
    except HaopError as error:
        raise Refused(f"the snapshots of the files cannot be read: {error.message}", hint=_WAYS_OUT) from error
    return refilled(choose(repository, stored, source, operator), operator)


def expect_later(project: Project, stored: StoredProject, source: Source, operator: Operator) -> None:
    """Let this machine's snapshots name the last one with the files, for as long as they lack those.

    Otherwise the next restore would take a snapshot of empty mounts for the application's latest state.
    """
    with tolerated("haop cannot tell whether this machine lacks files of the last snapshot", HaopError, OSError):
        if left_out := find(stored, source, operator):
            setup.expect(StatusStore.of(project), left_out.manifest, left_out.chosen.snapshot.ended)


def choose(repository: FileRepository, stored: StoredProject, source: Source, progress: Progress) -> StoredFiles:
    """Choose the snapshot that fits the target. Refuses if there is none that can be read."""
    lineage, cluster_id = stored.lineage, env_file.values(stored.text(ENV)).get(ID_KEY)
    try:
        listing = restore.list_snapshots(repository, source.target.time, progress)
        if snapshots := choice.of_cluster(listing.snapshots, cluster_id, lineage.restored_at):
            end = lineage.last_write or SYSTEM_CLOCK.now()
            chosen = choice.for_target(snapshots, source.target, lineage.repository, end)
            manifest = restore.read_manifest(repository, listing, chosen.snapshot, progress)
            return StoredFiles(repository, chosen, manifest, source.target == Target(), snapshots)
    except HaopError as error:
        raise Refused(f"the snapshots of the files cannot be read: {error.message}", hint=_WAYS_OUT) from error
    raise Refused("the store has no snapshot of the application's files", hint=_WAYS_OUT)


def plan(stored: StoredFiles, root: Path, spec: ClusterSpec) -> FileRestore:
    """Return the plan for the folder around haop's folder `root`. Changes nothing."""
    manifest, folder = stored.manifest, str(root.parent)
    name = manifest.project_name.replace(PROJECT, compose_project.name_for_folder(folder) or manifest.project["name"])
    site, project = ComposeLocation(folder, name), ComposeProject(name=name, folder=folder, files=())
    limits = mount_limits.detect_limits(root, spec, project, data=_data_directory(manifest, spec), repositories=())
    return plan_within(stored, site, limits)


def plan_within(stored: StoredFiles, site: ComposeLocation, limits: MountLimits) -> FileRestore:
    """Return the plan for a site, without the places that this machine's limits close."""
    limits, places = replace(limits, is_for_snapshots=True), restore.places(stored.manifest, site)
    declined = {each.location: why for each in places if (why := limits.why_not(each.location))}
    if why := declined.get(os.path.realpath(site.folder)):
        problem = f"the application's folder cannot be {site.folder}: that is {why}"
        raise Refused(problem, hint="restore in a new folder")
    allowed = [each for each in places if each.location not in declined]
    return FileRestore(stored=stored, site=site, places=allowed, declined=declined)


def _data_directory(manifest: Manifest, spec: ClusterSpec) -> DataDirectory | None:
    volume = next(iter(spec.application.volumes.values()), None)
    return DataDirectory(volume, manifest.data_path, has_node=True) if volume else None
