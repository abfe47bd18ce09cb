"""`haop restore file`: brings back one file or folder, beside the present one."""

import os
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path, PurePosixPath

from haop.application.declared import ComposeLocation
from haop.application.mount_limits import is_below, is_in
from haop.application.mount_names import COMPOSE_FOLDER
from haop.application.omissions import Omission
from haop.backup import commands
from haop.backup.choice import Target
from haop.backup.config import Archive
from haop.backup.files import choice, restore
from haop.backup.files.choice import Choice
from haop.backup.files.jobs import SharedContainer
from haop.backup.files.layout import Layout
from haop.backup.files.manifest import Manifest
from haop.backup.files.mounts import Application
from haop.backup.files.protocol import RestoredFiles
from haop.backup.files.records import Selection
from haop.backup.files.restore import Place
from haop.backup.files.task import latest_selection, repository_of
from haop.backup.recovery import Recovery
from haop.backup.repository import Repository
from haop.clients.docker import file_workers, volumes
from haop.clients.docker.daemon import Docker
from haop.core.cluster import Cluster
from haop.core.project.names import ID_KEY
from haop.errors import HaopError, Refused
from haop.guard import config as guard
from haop.model.hint import Hint
from haop.restore.checks import snapshot
from haop.restore.outcome import Check, Remark, RestoreOutcome, Verdict
from haop.restore.preflight import Preflight
from haop.system.clock import SYSTEM_CLOCK
from haop.system.progress import Progress

_LONGEST_STEM = 50  # characters of up to four bytes, in a name of at most 255


@dataclass(frozen=True, slots=True)
class PathRestore:
    """A path, and the snapshot from which it comes."""

    text: str  # as the operator has written it
    container: SharedContainer
    chosen: Choice
    manifest: Manifest
    place: Place
    present: str = ""  # the folder or volume beside which a whole mount is restored

    def __str__(self) -> str:
        return f"{self.text} from the snapshot of {choice.moment(self.chosen.snapshot.began)}"

    @property
    def problems(self) -> list[str]:
        """Why the snapshot may lack files of this path."""
        return snapshot.problems_of(self.manifest, self.place.mount, self.place.only)

    @property
    def fuller_at(self) -> float | None:
        """The time of the last snapshot before the path's mount was emptied; None if it was not."""
        times = (snapshot.last_full(self.chosen, self.manifest, each) for each in self.problems)
        return max(filter(None, times), default=None)

    def check(self, checks: Preflight, target: Target) -> None:
        """Check the snapshot for a whole mount. Only the restore shows whether an inner path is a file or a folder.

        Raises:
            Refused: the latest state of a mount is asked for, and that mount was emptied.
        """
        if self.place.only:
            return
        if (at := self.fuller_at) and target == Target():
            emptied = snapshot.file_command(self.text, self.chosen.snapshot.ended)
            hint = "get the files of before that: " + snapshot.file_command(self.text, at)
            raise Refused(
                f"the latest snapshot of {self.text} is not complete: {'; '.join(self.problems)}",
                hint=hint + "; for the latest ones nevertheless: " + emptied,
            )
        checks.run(Check.SNAPSHOT, lambda: snapshot.of_path(self.chosen, self.manifest, self.problems, self.text))

    def run(self, checks: Preflight, progress: Progress) -> RestoreOutcome:
        """Restore the path. Refuses a path that the snapshot lacks."""
        place = self.place
        done = restore.run(self.container, self.chosen, self.manifest, [place], progress)
        if not done.found:
            hint = "check the path; for a deleted file, name a time at which it existed: --to-time"
            if at := self.fuller_at:
                hint = "its mount was emptied; look before that: " + snapshot.file_command(self.text, at)
            raise Refused(f"cannot restore {self}: it has no such path", hint=hint)
        if done.kept:
            raise HaopError(f"{done.kept[0]} is in the way", hint="restore that path as a whole")
        inner = PurePosixPath(place.only).with_name(place.other_name) if done.has_other_name else place.only
        where = str(Path(place.location, inner))
        if place.is_volume:
            where = f"{inner} in the volume {place.location}" if inner else f"the volume {place.location}"
        checks.run(Check.SNAPSHOT, lambda: self._remarks(done))
        restored = [
            f"{self} as {where}",
            *([f"{done.files:,} file{'s' * (done.files != 1)}"] if done.is_folder else []),
        ]
        is_to_move = (self.present or done.has_other_name) and not checks.is_amiss
        return checks.outcome(restored, self._use_of_copy() if is_to_move else None)

    def _use_of_copy(self) -> str:
        if self.place.mount.name == COMPOSE_FOLDER and not self.place.only:
            return (
                f"to deploy that version, copy its Compose files and code into {self.text}, and there: docker compose "
                "up --detach --build; in the copy's own folder, Compose would start a second stack without your data"
            )
        if self.present and self.place.is_volume:
            mounts = f"-v {self.place.location}:/from:ro -v {self.present}:/to"
            command = f"docker run --rm -u 0 {mounts} --entrypoint cp {guard.image()['image']} -a /from/. /to"
            return f"to use the copy, write it over the volume's files while the application is stopped: {command}"
        return f"{self.text} was left as it is; to use the copy, stop the application, and move the copy into its place"

    def _remarks(self, done: RestoredFiles) -> Iterator[Remark]:
        # A single file that has come back is whole, whatever became of its neighbours.
        problems = [each for each in self.problems if done.is_folder or self.place.only in each]
        yield from snapshot.of_path(self.chosen, self.manifest, problems, self.text)
        if not (done.files or problems) and (fuller := self.chosen.fuller):
            hint = "look there: " + snapshot.file_command(self.text, fuller.ended)
            yield Remark(Verdict.MISSING, f"{self.text} has no file in this snapshot; an earlier one is fuller", hint)
        yield from (Remark(Verdict.NOTE, each) for each in self.chosen.uncertainties())


@contextmanager
def plan(cluster: Cluster, text: str, base: Path, target: Target, progress: Progress) -> Iterator[PathRestore]:
    """Find the snapshot and the place for a path that counts from `base`, or begins with a volume. Changes nothing.

    The plan can run during the block.
    """
    if not text.strip():
        raise Refused("no path is named", hint="for example: ./uploads/logo.png")
    application = Application.of(cluster.project)
    if not (application and Archive.name in cluster.project.spec.sidecars):
        raise _no_snapshot_error()
    today = latest_selection(cluster)
    project = application.as_deployed(Layout.of(today) if today else None).project
    site = ComposeLocation(os.path.realpath(project.folder), project.name)
    # For any other target haop first reads the database's backups, which may take longer than the container waits.
    predicted = _present_place(today, text, base, site) if target.time or target == Target() else []
    with closing(SharedContainer(repository_of(cluster), restore.mount_points(predicted))) as container:
        chosen, manifest = _choose(cluster, container, target, progress)
        place, only = _find(text, base, [_as_today(each, today) for each in restore.places(manifest, site)])
        if any(is_in(str(PurePosixPath(place.location, only)), each) for each in _database_paths(today)):
            raise Refused(
                f"{text} belongs to PostgreSQL's data",
                hint=Hint("to restore the database: haop restore cluster", "restore"),
            )
        stamp = f"{SYSTEM_CLOCK.now().astimezone():%Y%m%d-%H%M%S}"
        other_name = name_beside(Path(place.location, only).name, stamp)
        if only:
            place = replace(place, only=only, other_name=other_name)
        if present := place.location if not only and _exists(place) else "":
            place = replace(place, location=str(Path(place.location).with_name(other_name)), labels={})
        yield PathRestore(text, container, chosen, manifest, place, present)


def name_beside(name: str, stamp: str) -> str:
    """Return the name of a restored copy. It keeps its suffix: a web server would show a script without it as text.

    >>> name_beside("config.php", "1"), name_beside(".env", "1")
    ('config.restored-1.php', '.env.restored-1')
    """
    path = PurePosixPath(name)
    return f"{path.stem[:_LONGEST_STEM]}.restored-{stamp}{path.suffix[:8]}"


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
            if only and (_exists(place) if place.is_volume else os.path.isdir(place.location)):  # noqa: PTH112 - it never raises
                return [place]
    return []


def _choose(
    cluster: Cluster, container: SharedContainer, target: Target, progress: Progress
) -> tuple[Choice, Manifest]:
    now, listing = SYSTEM_CLOCK.now(), restore.list_snapshots(container, target.time, progress)
    if not (snapshots := choice.of_cluster(listing.snapshots, cluster.secrets.values[ID_KEY], None)):
        raise _no_snapshot_error()
    if target.time and not int(snapshots[0].began) <= target.time.timestamp() <= now.timestamp():
        hint = f"the snapshots are from {choice.moment(snapshots[0].began)} to {choice.moment(snapshots[-1].began)}"
        raise Refused(f"cannot restore files of {choice.moment(target.time.timestamp())}", hint=hint)
    backups = Repository() if target.time or target == Target() else commands.contents(cluster)
    if (target.lsn or target.before) and (at := Recovery.plan_for_running(cluster, target, progress).choice.commit):
        target = Target(time=at)
    chosen = choice.for_target(snapshots, target, backups, now)
    return chosen, restore.read_manifest(container, listing, chosen.snapshot, progress)


def _find(text: str, base: Path, places: list[Place]) -> tuple[Place, str]:
    """Return the place that has the path, and the path relative to that place."""
    first, _, rest = os.path.normpath(text).partition("/")
    for place in places:
        if place.is_volume and first in {place.mount.name, place.location} and not text.startswith("."):
            return place, rest
    path = Path(os.path.normpath(base.resolve() / os.path.expanduser(text)))  # noqa: PTH111 - it never raises
    for candidate in (os.path.realpath(path), str(path)):
        for place in sorted(places, key=lambda each: each.location, reverse=True):
            if is_in(candidate, place.location) and (candidate == place.location or not place.mount.is_file):
                return place, candidate.removeprefix(place.location).lstrip("/")
    names = ", ".join(each.mount.name if each.is_volume else each.location for each in places)
    raise Refused(f"{path} is not backed up", hint=f"name a path of this machine, not of a container, in: {names}")


def _exists(place: Place) -> bool:
    docker = Docker()
    if place.is_volume:
        return volumes.exists(docker.client, place.location)
    return file_workers.has_folder(docker, guard.image()["image"], place.location)


def _no_snapshot_error() -> Refused:
    hint = Hint("to back them up, set files = true under [backup] in haop.toml; then: haop up", "up")
    return Refused("there is no snapshot of the application's files", hint=hint)
