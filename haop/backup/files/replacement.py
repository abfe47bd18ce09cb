"""Puts a path of a snapshot in place of the present one, while the containers that use the path are stopped.

The download comes first, so the application runs meanwhile. A record names what `finish` has to put right after an
error, after Ctrl-C, or in the next command after a kill.
"""

import glob
import logging
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, replace
from pathlib import PurePosixPath
from typing import Self

from haop.application.data_directory import DataDirectory, patterns_in
from haop.application.mount_limits import is_below, is_in
from haop.application.mount_names import excluded_in
from haop.application.omissions import Omission
from haop.backup.config import Archive
from haop.backup.files import mounts, path_users, restore
from haop.backup.files.choice import Choice
from haop.backup.files.jobs import FileRepository
from haop.backup.files.layout import Layout
from haop.backup.files.manifest import Manifest
from haop.backup.files.mounts import Application
from haop.backup.files.path_users import Users
from haop.backup.files.protocol import FindFiles, RestoredFiles, Settle, Swap
from haop.backup.files.records import REPLACEMENT, Replacement, Selection
from haop.backup.files.restore import Place
from haop.backup.files.task import repository_of
from haop.clients.docker import file_workers, listing
from haop.clients.docker.daemon import Docker
from haop.core.cluster import Cluster
from haop.core.state.records import pairing
from haop.errors import HaopError, Refused
from haop.model.hint import only_up
from haop.system.progress import Progress

_LOG = logging.getLogger(__name__)
_PLACE, _KEPT = "/place", "/kept"  # in the container


@dataclass(frozen=True, slots=True, kw_only=True)
class Surroundings:
    """What this machine has around the application's files today."""

    application: Application
    closed: Mapping[str, str]  # the paths of PostgreSQL and of haop, with the reason
    selection: Selection
    exclude: Sequence[str]

    @classmethod
    def of(cls, application: Application, archive: Archive, today: Selection | None) -> Self:
        """Examine the application. `today` is None if its files are no longer backed up."""
        selection = today or mounts.select(application, archive.repository, archive.exclude, None)
        closed = {**selection.closed, **dict.fromkeys(_database_paths(application), Omission.DATABASE_DATA)}
        if (override := application.override) and not override.copy:
            closed[override.file] = Omission.HAOP_FILES
        return cls(application=application, closed=closed, selection=selection, exclude=archive.exclude)

    def why_closed(self, path: str) -> str | None:
        """Return why a path must never be replaced; None if it may be."""
        if path.startswith(self.selection.private_prefixes):
            return Omission.DATABASE_DATA
        return next((why for closed, why in self.closed.items() if is_in(path, closed)), None)

    def users(self, place: Place, manifest: Manifest) -> Users:
        """Return the containers that use the place's wanted path; see `path_users.find`."""
        layout, application = Layout.of(self.selection), self.application
        bound, is_sqlite = layout.limits.bound if layout else {}, place.is_sqlite(manifest)
        return path_users.find(place, application.project.name, application.database, bound, is_sqlite=is_sqlite)


@dataclass(frozen=True, slots=True)
class Replaced:
    """The result of a replacement."""

    files: RestoredFiles
    users: Users
    has_kept: bool  # there were present files


def is_empty(cluster: Cluster, place: Place, today: Selection | None, progress: Progress) -> bool:
    """Return whether a mount that exists is a folder or volume without a file of the application."""
    if place.mount.is_file:
        return False
    with progress.step("look at the present files") as report:
        closed = _patterns(place.location, today.closed, today.private_prefixes) if today else ()
        job = FindFiles(top=_PLACE, closed=closed)
        return not _plain(cluster).run(job, bool, report, read_only={place.location: _PLACE})


def run(
    cluster: Cluster, chosen: Choice, manifest: Manifest, place: Place, *, around: Surroundings, progress: Progress
) -> Replaced | None:
    """Replace the place's wanted path, and keep the present files under the place's other name.

    The caller holds the project's lock. The result is None if the snapshot lacks the path.
    """
    project, record = cluster.project, _record(place, around.application.project.name)
    REPLACEMENT.write(project, record)
    try:
        files = restore.run(repository_of(cluster), chosen, manifest, [place], progress, stages_only=True)
        if not files.found:
            return None
        users = around.users(place, manifest)  # the download may have taken hours
        REPLACEMENT.write(project, record := replace(record, stopped=users.running))
        _stop(record, progress)
        with progress.step("put the files into place") as report:
            job = _swap_job(record, place, manifest, around)
            has_kept = _plain(cluster).run(job, bool, report, writable=record.mounts)
        _remove_unused_volume(record, has_kept=has_kept)
        REPLACEMENT.write(project, replace(record, is_settled=True))
        return Replaced(files, users, has_kept)
    except Refused:
        raise
    except HaopError as error:
        hint = "correct that, and repeat the command; without --replace, it restores a copy beside the present files"
        raise HaopError(f"{record.path} was not replaced: {error.message}", hint=hint) from error
    finally:
        finish(cluster, progress)


def finish(cluster: Cluster, progress: Progress) -> None:
    """End the recorded replacement, if there is one: take it back unless it is complete, and start its containers.

    The caller holds the project's lock.
    """
    project = cluster.project
    if not (record := REPLACEMENT.read(project)):
        return
    try:
        if not record.is_settled and restore.exists(next(iter(record.mounts))):
            _stop(record, progress)  # Docker may have started them at a boot
            with progress.step("clean up") as report:
                job = Settle(top=record.top, only=record.only, kept=record.kept)
                has_kept = _plain(cluster).run(job, bool, report, writable=record.mounts)
            _remove_unused_volume(record, has_kept=has_kept)
            if has_kept:
                _LOG.warning("the interrupted restore has replaced %s, and kept it as %s", record.path, record.kept_as)
        REPLACEMENT.write(project, replace(record, is_settled=True))
        stage = pairing.stage_of(project.records)
        if record.stopped and (stage is None or stage.claims_writes):
            with progress.step(f"start {record.services}"):
                path_users.start(record.project, record.stopped)
    except HaopError as error:
        message = f"the restore of {record.path} is not finished: {error.message}"
        raise HaopError(message, hint=only_up("correct that; then")) from error
    REPLACEMENT.remove(project)


def _database_paths(application: Application) -> Iterator[str]:
    """Yield the data directory that the database's container has now, which may be newer than the selection."""
    with closing(Docker().client) as client:
        container = listing.of_service(client, application.project.name, application.database)
        for _, details in listing.inspected(client, [container] if container else []):
            if data := DataDirectory.of_container(details):
                yield from data.paths(data.volume)


def _record(place: Place, project: str) -> Replacement:
    folder, only = PurePosixPath(place.folder), place.inner
    if only:
        writable, top, kept = {place.folder: _PLACE}, _PLACE, PurePosixPath(_PLACE, only).with_name(place.other_name)
    elif place.is_volume:
        writable, top, kept = {place.folder: _PLACE, place.other_name: _KEPT}, _PLACE, PurePosixPath(_KEPT)
    else:  # only within one mount can the container rename
        writable, top = {str(folder.parent): _PLACE}, f"{_PLACE}/{folder.name}"
        kept = PurePosixPath(_PLACE, place.other_name)
    path, kept_as = place.described(), place.described(place.other_name)
    return Replacement(path=path, kept_as=kept_as, project=project, mounts=writable, top=top, only=only, kept=str(kept))


def _swap_job(record: Replacement, place: Place, manifest: Manifest, around: Surroundings) -> Swap:
    def relative(path: str) -> str:
        return str(PurePosixPath(path).relative_to(place.folder))

    inner = [each for each in around.selection.manifest.mounts if is_in(each.location, place.folder)]
    exclude = {*around.exclude, *manifest.left_out}  # those of today, and those of the snapshot
    names = {place.mount.name: place.folder} | {each.name: each.location for each in inner}
    excluded = [
        f"{glob.escape(relative(top))}/{each}" for name, top in names.items() for each in excluded_in(name, exclude)
    ]
    return Swap(
        top=record.top,
        only=record.only,
        kept=record.kept,
        closed=_patterns(place.folder, around.closed, around.selection.private_prefixes),
        excluded=(*excluded, *_patterns(place.folder, around.selection.private)),
        mounts=tuple(relative(each.location) for each in inner),
        is_sqlite=place.is_sqlite(manifest),
    )


def _patterns(folder: str, paths: Iterable[str], prefixes: Iterable[str] = ()) -> tuple[str, ...]:
    """Return the patterns, relative to a folder, of these paths in it, and of its paths with these beginnings."""
    inner = (glob.escape(each.removeprefix(f"{folder}/")) for each in paths if is_below(each, folder))
    return (*inner, *patterns_in(folder, prefixes))


def _stop(record: Replacement, progress: Progress) -> None:
    if record.stopped:
        with progress.step(f"stop {record.services}"):
            path_users.stop(record.project, record.stopped)


def _remove_unused_volume(record: Replacement, *, has_kept: bool) -> None:
    for volume, target in record.mounts.items():
        if target == _KEPT and not has_kept:
            file_workers.remove_volume(Docker(), volume)


def _plain(cluster: Cluster) -> FileRepository:
    """Return the runner of the jobs that need no snapshot, and so must not fail with the store."""
    return replace(repository_of(cluster), store=None, folder=None)
