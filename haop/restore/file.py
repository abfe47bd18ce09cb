"""`haop restore file`: brings back one file, folder or volume, beside the present one or in its place."""

import logging
import math
import os
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager, nullcontext, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path, PurePosixPath

from haop.application import override_file, services
from haop.application.declared import ComposeLocation
from haop.application.mount_names import COMPOSE_FOLDER
from haop.application.nesting import is_below, is_in
from haop.application.omissions import Omission
from haop.application.stack import Stack
from haop.backup.choice import Target
from haop.backup.config import Archive
from haop.backup.files import choice, mounts, replacement, restore
from haop.backup.files.choice import Choice
from haop.backup.files.jobs import FileRepository, SharedContainer
from haop.backup.files.layout import Layout
from haop.backup.files.manifest import Manifest
from haop.backup.files.protocol import Listing, RestoredFiles
from haop.backup.files.records import REPLACEMENT, Selection
from haop.backup.files.replacement import Surroundings
from haop.backup.files.restore import Place
from haop.backup.repository import Repository
from haop.core.project import Project, locks
from haop.core.project.audit import AuditOutcome, audited
from haop.errors import HaopError, Refused
from haop.model.hint import Hint
from haop.model.text import counted
from haop.restore.checks import snapshot
from haop.restore.outcome import Check, Remark, RestoreOutcome, Verdict
from haop.restore.preflight import Preflight
from haop.restore.request import FileRequest
from haop.system.clock import SYSTEM_CLOCK
from haop.system.progress import Progress

_LOG = logging.getLogger(__name__)
_LONGEST_STEM = 50  # characters of up to four bytes, in a name of at most 255


@dataclass(frozen=True, slots=True, kw_only=True)
class BackedUpStack:
    """A stack, and the repositories with its snapshots."""

    stack: Stack
    archive: Archive
    today: Selection | None  # the mounts of the newest snapshot
    repository: FileRepository
    earlier: Sequence[tuple[FileRepository, float]]  # Each has the time of its end; 0 if that is unknown.
    records: Path  # They have the record of a replacement.
    project: Project | None = None  # It has the lock and the audit trail; without one, the caller holds a lock.


@dataclass(frozen=True, slots=True)
class Moment:
    """The request's target, as far as the database's backups have told its time."""

    target: Target
    backups: Repository = field(default_factory=Repository)


@dataclass(frozen=True, slots=True, kw_only=True)
class PathRestore:
    """A path, and the snapshot from which it comes."""

    records: Path
    project: Project | None
    request: FileRequest
    repository: FileRepository
    container: SharedContainer
    chosen: Choice
    manifest: Manifest
    place: Place
    site: ComposeLocation
    around: Surroundings | None = None  # only for a replacement
    is_beside: bool = False  # a whole mount has files, so the place is a new one

    def __str__(self) -> str:
        return f"{self.request.path} from the snapshot of {choice.moment(self.chosen.snapshot.began)}"

    @property
    def problems(self) -> list[str]:
        """Why the snapshot may lack files of this path."""
        return snapshot.problems_of(self.manifest, self.place.mount, self.place.only)

    @property
    def fuller_at(self) -> float | None:
        """The time of the last snapshot before the path's mount was emptied; None if it was not."""
        times = (snapshot.last_full(self.chosen, self.manifest, each) for each in self.problems)
        return max(filter(None, times), default=None)

    def check(self, checks: Preflight) -> None:
        """Check the snapshot for a whole mount. Only the restore shows whether an inner path is a file or a folder.

        Raises:
            Refused: the latest state of a mount that was emptied is asked for, as a whole or to replace files.
        """
        path = self.request.path
        if (at := self.fuller_at) and self.request.target == Target() and (self.around or not self.place.only):
            raise Refused(
                f"the latest snapshot of {path} is not complete: {'; '.join(self.problems)}",
                hint="get the files of before that: "
                + self._command(at)
                + "; for the latest ones nevertheless: "
                + self._command(self.chosen.snapshot.ended),
            )
        if not self.place.only:
            checks.run(Check.SNAPSHOT, lambda: snapshot.of_path(self.chosen, self.manifest, self.problems, path))

    def lines(self) -> list[str]:
        """Return what the restore will do. Refuses a replacement under a container that haop cannot stop."""
        dumps = self._dump_ages()
        if not self.around:
            return [f"restore {self}", *dumps]
        place, services = self.place, ", ".join(self.around.users(self.place, self.manifest).services)
        lines = [f"restore {self}, in place of {place.described()}", *dumps]
        lines.append(f"keep the present files as {place.described(place.other_name)}")
        if services:
            lines.append(f"stop {services} after the download, and start {services} again")
        if any(is_below(each, place.wanted) for each in self.around.closed):
            lines.append("leave PostgreSQL's data and haop's own files in it as they are")
        return lines

    def run(self, checks: Preflight, progress: Progress) -> RestoreOutcome:
        """Restore the path. Refuses a path that the snapshot lacks."""
        if self.around:
            with self._lock():
                replacement.finish(self.repository, self.records, progress)
                with audited(self.project, "replace files") if self.project else nullcontext(AuditOutcome()) as audit:
                    audit.detail = str(self)
                    return self._replace(self.around, checks, progress)
        if REPLACEMENT.exists(self.records):  # this restore would delete its staging folder
            self.container.close()  # the jobs of restores take turns
            with self._lock():
                replacement.finish(self.repository, self.records, progress)
        place = self.place
        with restore.loaded_dumps(self.repository, self.manifest, place, self.site, progress) as loaded:
            done = restore.run(self.container, self.chosen, self.manifest, [place], progress, loaded=loaded)
        if not done.found:
            raise self._no_path_error()
        if done.kept:
            raise HaopError(f"{done.kept[0]} is in the way", hint="restore that path as a whole, with --replace")
        checks.run(Check.SNAPSHOT, lambda: self._remarks(done))
        where = place.described(place.other_name if done.has_other_name else "")
        is_to_use = (self.is_beside or done.has_other_name) and not checks.is_amiss
        return checks.outcome(self._summary(done, where), self._use_of_copy() if is_to_use else None)

    def _lock(self) -> AbstractContextManager[None]:
        return locks.hold_project(self.project, "restore") if self.project else nullcontext()

    def _replace(self, around: Surroundings, checks: Preflight, progress: Progress) -> RestoreOutcome:
        place, application = self.place, around.stack
        with restore.loaded_dumps(self.repository, self.manifest, place, self.site, progress) as loaded:
            done = replacement.run(
                self.repository,
                self.chosen,
                self.manifest,
                place,
                around=around,
                records=self.records,
                progress=progress,
                loaded=loaded,
            )
        if not done:
            raise self._no_path_error()
        checks.run(Check.SNAPSHOT, lambda: self._remarks(done.files))
        if done.has_kept:
            kept = place.described(place.other_name)
            checks.note(f"the replaced files are kept as {kept}; delete that once the application works")
        if (override := application.override) and is_in(override.file, place.wanted):
            try:
                override_file.write(override)  # an earlier file may start a second server on the node's data
            except (HaopError, OSError) as error:
                hint = Hint(f"before any docker compose up: haop adopt {override.service}", "adopt")
                checks.missing(f"{override.file} lacks haop's override: {error}", hint)
        for name in sorted(done.users.others):
            checks.note(
                f"{name} reads these files too, and was not stopped", f"if it shows old ones: docker restart {name}"
            )
        if running := done.users.services:
            try:
                services.require_running(application.project, running, running, progress)
                checks.note(f"running again: {', '.join(running)}")
            except HaopError as error:
                checks.missing(f"the application does not work: {error.message}", error.hint)
        step = None
        if any(
            is_in(each, place.wanted) for each in (*application.project.files, f"{application.project.folder}/.env")
        ):
            step = (
                "to deploy the restored Compose files, in the application's folder: docker compose up --detach --build"
            )
        elif idle := sorted(done.users.idle - {*running}):
            checks.note(f"not running before the restore, and not started: {', '.join(idle)}")
        return checks.outcome(self._summary(done.files, place.described()), None if checks.is_amiss else step)

    def _summary(self, done: RestoredFiles, where: str) -> list[str]:
        return [f"{self} as {where}", *([counted(done.files, "file")] if done.is_folder else [])]

    def _command(self, at: float) -> str:
        """Return this command for the last snapshot that was complete at another time."""
        return snapshot.file_command(self.request.path, at) + (" --replace" if self.around else "")

    def _no_path_error(self) -> Refused:
        hint = "check the path; for a deleted file, name a time at which it existed: --to-time"
        if at := self.fuller_at:
            hint = "its mount was emptied; look before that: " + self._command(at)
        return Refused(f"cannot restore {self}: it has no such path", hint=hint)

    def _use_of_copy(self) -> str:
        path, chosen = self.request.path, self.chosen
        if self.place.mount.name == COMPOSE_FOLDER and not self.place.only:
            return (
                f"to deploy that version, copy its Compose files and code into {path}, and there: docker compose "
                "up --detach --build; in the copy's own folder, Compose would start a second stack without your data"
            )
        at = math.floor(chosen.until) if chosen.following and chosen.until else 0
        command = snapshot.file_command(path, max(at, chosen.snapshot.ended))
        return f"{path} was left as it is; to put that state into place: " + command + " --replace"

    def _remarks(self, done: RestoredFiles) -> Iterator[Remark]:
        # A single file that has come back is whole, whatever became of its neighbours.
        path, problems = self.request.path, [p for p in self.problems if done.is_folder or self.place.only in p]
        yield from snapshot.of_path(self.chosen, self.manifest, problems, path)
        if not (done.files or problems) and (fuller := self.chosen.fuller):
            hint = "look there: " + self._command(fuller.ended)
            yield Remark(Verdict.MISSING, f"{path} has no file in this snapshot; an earlier one is fuller", hint)
        yield from (Remark(Verdict.NOTE, each) for each in (*self.chosen.uncertainties(), *self._dump_ages()))

    def _dump_ages(self) -> list[str]:
        return [*choice.dump_ages(self.manifest, str(PurePosixPath(self.place.mount.path, self.place.only)))]


@contextmanager
def plan(
    files: BackedUpStack, request: FileRequest, moment: Moment, base: Path, progress: Progress
) -> Iterator[PathRestore]:
    """Find the snapshot and the place for a path that counts from `base`, or begins with a volume. Changes nothing.

    The plan can run during the block.
    """
    text, archive, today = request.path, files.archive, files.today
    application = mounts.as_deployed(files.stack, Layout.of(today) if today else None)
    site = ComposeLocation(os.path.realpath(application.project.folder), application.project.name)
    predicted = [] if request.replaces else _present_place(today, text, base, site)
    with ExitStack() as containers:
        writable = restore.mount_points(predicted)
        source = _choose(files, request, moment, writable=writable, containers=containers, progress=progress)
        repository, container, chosen = source.repository, source.container, source.chosen
        manifest = restore.read_manifest(container, source.listing, chosen.snapshot, progress)
        place, only = _find(text, base, [_as_today(each, today) for each in restore.places(manifest, site)])
        place, is_beside = replace(place, only=only), False
        around = Surroundings.of(application, archive, today) if request.replaces else None
        why = around.why_closed(place.wanted) if around else None
        if why == Omission.DATABASE_DATA or any(is_in(place.wanted, each) for each in _database_paths(today)):
            hint = Hint("to restore the database: haop restore cluster", "restore")
            raise Refused(f"{text} belongs to PostgreSQL's data", hint=hint)
        if why:
            raise Refused(f"{text} belongs to haop, and is never replaced", hint="name a path of the application")
        stamp = f"{SYSTEM_CLOCK.now().astimezone():%Y%m%d-%H%M%S}"
        other_name = name_beside(Path(place.wanted).name, f"{'replaced' if around else 'restored'}-{stamp}")
        if only or around:
            place = replace(place, other_name=other_name)
        elif is_beside := restore.exists(place.location) and not replacement.is_empty(
            repository, place, today, progress
        ):
            place = replace(place, location=str(Path(place.location).with_name(other_name)), labels={})
        yield PathRestore(
            records=files.records,
            project=files.project,
            request=request,
            repository=repository,
            container=container,
            chosen=chosen,
            manifest=manifest,
            place=place,
            site=site,
            around=around,
            is_beside=is_beside,
        )


def name_beside(name: str, mark: str) -> str:
    """Return the name of a copy. It keeps its suffix: a web server would show a script without it as text.

    >>> name_beside("config.php", "restored-1"), name_beside(".env", "replaced-1")
    ('config.restored-1.php', '.env.replaced-1')
    """
    path = PurePosixPath(name)
    return f"{path.stem[:_LONGEST_STEM]}.{mark}{path.suffix[:8]}"


def _database_paths(today: Selection | None) -> list[str]:
    return [path for path, why in today.closed.items() if why == Omission.DATABASE_DATA] if today else []


def _as_today(place: Place, today: Selection | None) -> Place:
    """Return the place in the volume that has the mount's name today, and without the database's present paths."""
    renamed = (each.location for each in (today.manifest.mounts if today else ()) if each.name == place.mount.name)
    location = next((each for each in renamed if place.is_volume and not each.startswith("/")), place.location)
    closed = (each.removeprefix(f"{location}/") for each in _database_paths(today) if is_below(each, location))
    return replace(place, location=location, closed=tuple(closed))


def _present_place(today: Selection | None, text: str, base: Path, site: ComposeLocation) -> list[Place]:
    """Return the place that has the path among today's mounts, if it exists: Docker would create a missing one."""
    with suppress(Refused):
        if today:
            place, only = _find(text, base, restore.places(today.manifest, site))
            if only and (restore.exists(place.location) if place.is_volume else os.path.isdir(place.location)):  # noqa: PTH112 - it never raises
                return [place]
    return []


@dataclass(frozen=True, slots=True)
class _Source:
    """A repository, and the snapshot that it has for the target."""

    repository: FileRepository
    container: SharedContainer
    listing: Listing
    chosen: Choice


def _choose(
    files: BackedUpStack,
    request: FileRequest,
    moment: Moment,
    *,
    writable: Mapping[str, str],
    containers: ExitStack,
    progress: Progress,
) -> _Source:
    """Return the snapshot for the target. An earlier repository is read only if it may have one that fits better."""
    now, target, times = SYSTEM_CLOCK.now(), moment.target, list[float]()
    sources: list[_Source] = []
    for repository, left_at in ((files.repository, math.inf), *files.earlier):
        best = max((source.chosen for source in sources), key=_fitness, default=None)
        if best and not best.is_late and (best.is_exact or target == Target() or best.snapshot.began >= left_at):
            continue
        for source in sources:
            source.container.close()  # The containers of restores take turns.
        container = containers.enter_context(closing(SharedContainer(repository, writable)))
        try:
            listing = restore.list_snapshots(container, target.time, progress)
        except HaopError as error:
            container.close()
            if repository is files.repository:
                raise
            _LOG.warning("the earlier snapshots in %s cannot be read: %s", repository.description, error.message)
            continue
        if snapshots := choice.of_cluster(listing.snapshots, repository.cluster_id, None):
            times += [snapshot.began for snapshot in snapshots]
            if not files.project:
                chosen = choice.without_database(snapshots, target)
            else:
                chosen = choice.for_target(snapshots, target, moment.backups, now)
            sources.append(_Source(repository, container, listing, chosen))
        else:
            container.close()
    if not sources:
        raise no_snapshot_error()
    if (time := request.target.time) and not int(min(times)) <= time.timestamp() <= now.timestamp():
        hint = f"the snapshots are from {choice.moment(min(times))} to {choice.moment(max(times))}"
        raise Refused(f"cannot restore files of {choice.moment(time.timestamp())}", hint=hint)
    fittest = max(sources, key=lambda source: _fitness(source.chosen))
    if fittest is not sources[-1]:
        sources[-1].container.close()
    return fittest


def _fitness(chosen: Choice) -> tuple[bool, bool, float]:
    """Rank a snapshot: the target's own, then the last one before the target, then the first one after it."""
    began = chosen.snapshot.began
    return chosen.is_exact, not chosen.is_late, -began if chosen.is_late else began


def _find(text: str, base: Path, places: list[Place]) -> tuple[Place, str]:
    """Return the place that has the path, and the path relative to that place."""
    first, _, rest = os.path.normpath(text).partition("/")
    for place in places:
        if place.is_volume and is_in(text, place.mount.name) and text.startswith("/"):  # It is an anonymous volume.
            return place, text.removeprefix(place.mount.name).lstrip("/")
        if place.is_volume and first in {place.mount.name, place.location} and not text.startswith("."):
            return place, rest
    path = Path(os.path.normpath(base.resolve() / os.path.expanduser(text)))  # noqa: PTH111 - it never raises
    for candidate in (os.path.realpath(path), str(path)):
        for place in sorted(places, key=lambda each: each.location, reverse=True):
            if is_in(candidate, place.location) and (candidate == place.location or not place.mount.is_file):
                return place, candidate.removeprefix(place.location).lstrip("/")
    names = ", ".join(each.mount.name if each.is_volume else each.location for each in places)
    raise Refused(f"{path} is not backed up", hint=f"name a path of this machine, not of a container, in: {names}")


def no_snapshot_error() -> Refused:
    hint = Hint("to back them up, set files = true under [backup] in haop.toml; then: haop up", "up")
    return Refused("there is no snapshot of the application's files", hint=hint)
