"""Puts a path of a snapshot in place of the present one, while the containers that use the path are stopped.

The download comes first, so the application runs meanwhile. A record names what `finish` has to put right after an
error, after Ctrl-C, or in the next command after a kill.
"""

import glob
import logging
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, replace
from pathlib import Path, PurePosixPath
from typing import Self

from haop.application.data_directory import DataDirectory, patterns_in
from haop.application.mount_names import excluded_in
from haop.application.nesting import is_below, is_in
from haop.application.omissions import Omission
from haop.application.stack import Stack
from haop.backup.config import Archive
from haop.backup.files import mounts, path_users, restore
from haop.backup.files.choice import Choice
from haop.backup.files.jobs import FileRepository
from haop.backup.files.layout import Layout
from haop.backup.files.manifest import Manifest
from haop.backup.files.path_users import Users
from haop.backup.files.protocol import FindFiles, RestoredFiles, Settle, Swap
from haop.backup.files.records import REPLACEMENT, Replacement, Selection
from haop.backup.files.restore import Place
from haop.clients.docker import file_workers, listing
from haop.clients.docker.daemon import Docker
from haop.core.state.records import pairing
from haop.errors import HaopError, Refused
from haop.model.hint import only_up
from haop.system.progress import Progress

_LOG = logging.getLogger(__name__)
_PLACE, _KEPT = "/place", "/kept"  # These are mount points of the container.


@dataclass(frozen=True, slots=True, kw_only=True)
class Surroundings:
    """What this machine has around a stack's files today."""

    stack: Stack
    closed: Mapping[str, str]  # The paths of PostgreSQL and of haop, each with the reason.
    selection: Selection
    exclude: Sequence[str]

    @classmethod
    def of(cls, stack: Stack, archive: Archive, today: Selection | None) -> Self:
        """Examine the stack. `today` is None if its files are no longer backed up."""
        selection = today or mounts.select(stack, archive.repository, archive.exclude, None)
        closed = {**selection.closed, **dict.fromkeys(_database_paths(stack), Omission.DATABASE_DATA)}
        if (override := stack.override) and not override.copy:
            closed[override.file] = Omission.HAOP_FILES
        return cls(stack=stack, closed=closed, selection=selection, exclude=archive.exclude)

    def why_closed(self, path: str) -> str | None:
        """Return why a path must never be replaced; None if it may be."""
        if path.startswith(self.selection.private_prefixes):
            return Omission.DATABASE_DATA
        return next((why for closed, why in self.closed.items() if is_in(path, closed)), None)

    def users(self, place: Place, manifest: Manifest) -> Users:
        """Return the containers that use the place's wanted path; see `path_users.find`."""
        layout = Layout.of(self.selection)
        bound = layout.limits.bound if layout else {}
        return path_users.find(place, self.stack, bound, is_sqlite=place.is_sqlite(manifest))


@dataclass(frozen=True, slots=True)
class Replaced:
    """The result of a replacement."""

    files: RestoredFiles
    users: Users
    has_kept: bool  # The path had files, which are kept under the other name.


def is_empty(repository: FileRepository, place: Place, today: Selection | None, progress: Progress) -> bool:
    """Return whether a mount that exists is a folder or volume without a file of the application."""
    if place.mount.is_file:
        return False
    with progress.step("look at the present files") as report:
        closed = _patterns(place.location, today.closed, today.private_prefixes) if today else ()
        job = FindFiles(top=_PLACE, closed=closed)
        return not repository.detached().run(job, bool, report, read_only={place.location: _PLACE})


def run(
    repository: FileRepository,
    chosen: Choice,
    manifest: Manifest,
    place: Place,
    *,
    around: Surroundings,
    records: Path,
    progress: Progress,
    loaded: Mapping[str, str] | None = None,
) -> Replaced | None:
    """Replace the place's wanted path, and keep the present files under the place's other name.

    The caller holds the lock of the folder `records`. The result is None if the snapshot lacks the path.
    """
    record = _record(place, around.stack.project.name)
    REPLACEMENT.write(records, record)
    try:
        files = restore.run(repository, chosen, manifest, [place], progress, stages_only=True, loaded=loaded)
        if not files.found:
            return None
        users = around.users(place, manifest)  # the download may have taken hours
        REPLACEMENT.write(records, record := replace(record, stopped=users.running))
        _stop(record, progress)
        with progress.step("put the files into place") as report:
            job = _swap_job(record, place, manifest, around)
            has_kept = repository.detached().run(job, bool, report, writable=record.mounts)
        _remove_unused_volume(record, has_kept=has_kept)
        REPLACEMENT.write(records, replace(record, is_settled=True))
        return Replaced(files, users, has_kept)
    except Refused:
        raise
    except HaopError as error:
        hint = "correct that, and repeat the command; without --replace, it restores a copy beside the present files"
        raise HaopError(f"{record.path} was not replaced: {error.message}", hint=hint) from error
    finally:
        finish(repository, records, progress)


def finish(repository: FileRepository, records: Path, progress: Progress) -> None:
    """End the recorded replacement, if there is one: take it back unless it is complete, and start its containers.

    The caller holds the lock of the folder `records`.
    """
    if not (record := REPLACEMENT.read(records)):
        return
    try:
        if not record.is_settled and restore.exists(next(iter(record.mounts))):
            _stop(record, progress)  # Docker may have started them at a boot
            with progress.step("clean up") as report:
                job = Settle(top=record.top, only=record.only, kept=record.kept)
                has_kept = repository.detached().run(job, bool, report, writable=record.mounts)
            _remove_unused_volume(record, has_kept=has_kept)
            if has_kept:
                _LOG.warning("the interrupted restore has replaced %s, and kept it as %s", record.path, record.kept_as)
        REPLACEMENT.write(records, replace(record, is_settled=True))
        stage = pairing.stage_of(records)
        if record.stopped and (stage is None or stage.claims_writes):
            with progress.step(f"start {record.services}"):
                path_users.start(record.project, record.stopped)
    except HaopError as error:
        message = f"the restore of {record.path} is not finished: {error.message}"
        raise HaopError(message, hint=only_up("correct that; then")) from error
    REPLACEMENT.remove(records)


def _database_paths(stack: Stack) -> Iterator[str]:
    """Yield the data directories that the databases' containers have now, which may be newer than the selection."""
    with closing(Docker().client) as client:
        containers = (listing.of_service(client, stack.project.name, service) for service in stack.database_services)
        for _, details in listing.inspected(client, filter(None, containers)):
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

    inner = [mount for mount in around.selection.manifest.mounts if is_in(mount.location, place.folder)]
    exclude = {*around.exclude, *manifest.left_out}  # A path stays if it is excluded today, or was at the snapshot.
    tops = {place.mount.name: place.folder} | {mount.name: mount.location for mount in inner}
    excluded = [
        f"{glob.escape(relative(top))}/{pattern}"
        for name, top in tops.items()
        for pattern in excluded_in(name, exclude)
    ]
    return Swap(
        top=record.top,
        only=record.only,
        kept=record.kept,
        closed=_patterns(place.folder, around.closed, around.selection.private_prefixes),
        excluded=(*excluded, *_patterns(place.folder, around.selection.private)),
        mounts=tuple(relative(mount.location) for mount in inner),
        is_sqlite=place.is_sqlite(manifest),
    )


def _patterns(folder: str, paths: Iterable[str], prefixes: Iterable[str] = ()) -> tuple[str, ...]:
    """Return the patterns, relative to a folder, of these paths in it, and of its paths with these beginnings."""
    inner = (glob.escape(path.removeprefix(f"{folder}/")) for path in paths if is_below(path, folder))
    return (*inner, *patterns_in(folder, prefixes))


def _stop(record: Replacement, progress: Progress) -> None:
    if record.stopped:
        with progress.step(f"stop {record.services}"):
            path_users.stop(record.project, record.stopped)


def _remove_unused_volume(record: Replacement, *, has_kept: bool) -> None:
    for volume, target in record.mounts.items():
        if target == _KEPT and not has_kept:
            file_workers.remove_volume(Docker(), volume)
