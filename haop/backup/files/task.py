"""The file backup of one cluster, and its jobs. Each job records its result in the status."""

import hashlib
import math
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, replace
from typing import Any, Self

from haop.application import data_mounts, images
from haop.application.containers import settings_digest
from haop.application.data_directory import patterns_in
from haop.application.data_mounts import SERVICE
from haop.application.declared import ComposeLocation
from haop.application.mount_limits import is_in
from haop.application.mount_names import COMPOSE_FOLDER, excluded_in
from haop.backup.config import Archive, Offsite, archive_with_files
from haop.backup.files import deployed, emptied, jobs, mounts
from haop.backup.files.jobs import FileRepository
from haop.backup.files.manifest import CONFIGURATION, Manifest, Mount, outermost, snapshot_path
from haop.backup.files.protocol import (
    HOST,
    NAME,
    PAIRED,
    PREVIOUS,
    PREVIOUS_END,
    REHEARSAL,
    WAL_POSITION,
    Check,
    Inspect,
    Prune,
    RetainedBackup,
    SnapshotsLost,
    Take,
    Taken,
)
from haop.backup.files.records import SELECTION, Selection, Status
from haop.backup.files.status import StatusStore
from haop.backup.files.survey import Survey, Surveyed
from haop.clients.docker import file_workers, listing, volumes
from haop.clients.docker.containers import ADOPTED_SERVICE_OF
from haop.clients.docker.daemon import Docker
from haop.core.cluster import Cluster
from haop.core.project.names import ID_KEY
from haop.errors import HaopError
from haop.guard import config as guard
from haop.model.application_report import Image

DAY = 24 * 3600
SNAPSHOT, INCOMPLETE, PRUNE, TEST = "snapshot", "incomplete", "prune", "test"  # the keys of `Status.problems`

Report = Callable[[str], None]
Retained = Callable[[], tuple[RetainedBackup, ...]]  # see `retention.of_cluster`
Listed = Sequence[Mapping[str, Any]]  # containers


@dataclass(frozen=True, slots=True, kw_only=True)
class Task:
    """All that the jobs need of a cluster's configuration."""

    repository: FileRepository
    selection: Selection
    archive: Archive
    status: StatusStore
    tags: Mapping[str, str]  # of all its snapshots

    @classmethod
    def of(cls, cluster: Cluster) -> Self | None:
        """Return the task of a cluster; None unless this machine backs up its application's files."""
        project = cluster.project
        if not ((archive := archive_with_files(project.spec.sidecars)) and (selection := SELECTION.read(project))):
            return None
        return cls(
            repository=repository_of(cluster),
            selection=selection,
            archive=archive,
            status=StatusStore.of(project),
            tags={
                tag: "yes"
                for tag, applies in ((REHEARSAL, project.spec.rehearsal), (PAIRED, project.spec.has_link))
                if applies
            },
        )

    @property
    def digest(self) -> str:
        """A digest that changes with the set of paths that `haop up` has selected."""
        return hashlib.sha256(ascii((*_paths(self.selection), self.archive.exclude)).encode()).hexdigest()

    def latest(self, status: Status) -> Selection:
        """Return the mounts of the newest snapshot, unless `haop up` has selected others since."""
        return status.latest if status.latest and status.selection == self.digest else self.selection

    def new_mounts(self, status: Status, containers: Listed) -> tuple[str, ...]:
        """Return the containers' mounts that are not backed up, and that the operator has not accepted as such."""
        return mounts.new_mounts(self.selection, self.latest(status), containers)

    def containers(self) -> Listed:
        """List the application's containers, the oldest first, without an adopted service."""
        docker, project = Docker(), self.selection.manifest.project
        with closing(docker.client):
            found = data_mounts.containers_of(docker, ComposeLocation(project["folder"], project["name"]))
        return [each for each in reversed(found) if ADOPTED_SERVICE_OF not in each["Labels"]]

    def take_snapshot(
        self,
        position: Callable[[], str],
        report: Report,
        *,
        name: str = "",
        rereads: bool = False,
        repairs: bool = False,
        checks: bool = False,
    ) -> Taken:
        """Take a snapshot; `position` asks for the WAL's. Raises `HaopError` if there is none afterwards."""
        while self.repository.is_busy():  # the manifest would be outdated after a long wait
            report("wait for the job that is running")
            time.sleep(1)
        began, before = time.time(), self.status.read()
        with self._recording(SNAPSHOT):
            containers = self.containers()
            selection, problems = self._follow(self.latest(before), containers, report)
            manifest = self._manifest(selection, containers, before)
            tags = {
                NAME: name,
                WAL_POSITION: position(),
                PREVIOUS: before.snapshot,
                PREVIOUS_END: before.wal_at_end,
                **self.tags,
            }
            has_same_paths = before.selection == self.digest and _paths(selection) == _paths(self.latest(before))
            job = Take(
                manifest=replace(manifest, problems=(*problems, *manifest.problems)),
                skipped=tuple(map(snapshot_path, selection.private)),
                excluded=tuple(
                    (each.path, pattern)
                    for each in manifest.mounts
                    for pattern in (
                        *excluded_in(each.name, self.archive.exclude),
                        *patterns_in(each.location, selection.private_prefixes),
                    )
                ),
                tags={key: value for key, value in tags.items() if value},
                known_sqlite_files=before.sqlite_files,
                examined_at=before.taken_at if has_same_paths and not rereads and before.taken_at < began else 0,
                contents=before.contents,
                emptied=before.emptied,
                missing=tuple(each.name for each in selection.manifest.mounts if each not in manifest.mounts),
                rereads=rereads,
                checks=checks,
                inspection=None if repairs else _inspection(before),
            )
            sources = {each.location: each.path for each in outermost(manifest.mounts)}
            try:
                taken = self.repository.run(job, Taken, report, read_only=sources)
            except SnapshotsLost as error:
                self._record_loss(error)
                job = replace(job, inspection=Inspect(is_loss_reported=True))
                taken = self.repository.run(job, Taken, report, read_only=sources)
        ended, end = math.ceil(time.time()), position()  # a restore's target has whole seconds
        self.status.update(
            lambda status: replace(
                with_problem(status, INCOMPLETE, "; ".join(taken.problems)),
                taken_at=began,
                listed_at=taken.began,
                snapshot=taken.snapshot,
                wal_at_end=end,
                files=taken.files,
                bytes=taken.bytes,
                selection=self.digest,
                latest=selection,
                versions={**status.versions, **versions(containers)},
                images=manifest.images,
                contents=tuple(replace(each, at=ended) for each in taken.contents),
                emptied=tuple(dict.fromkeys((*status.emptied, *taken.emptied))),
                names_loss=bool(taken.lacking),
                sqlite_files=taken.sqlite_files,
                refuses_deletion=taken.refuses_deletion,
                damage=taken.check.damage or status.damage,
            )
        )
        return taken

    def inspect(self, report: Report) -> None:
        """List the repository, as each snapshot does first. A loss makes a snapshot due."""
        try:
            self.repository.run(_inspection(self.status.read()), bool, report)
        except SnapshotsLost as error:
            self._record_loss(error)

    def _record_loss(self, error: SnapshotsLost) -> None:
        """Record that no snapshot counts until the next one, which may take hours."""
        self.status.update(
            lambda old: replace(old, loss=error.message, lost_at=time.time(), taken_at=0, snapshot="", damage="")
        )

    def prune(self, retained: Retained, report: Report) -> int:
        """Remove the snapshots that no backup of the database and no emptied mount needs, and return their number."""
        before = self.status.read()
        held = {each.at for each in (*before.emptied, *before.contents)}
        removed, keep_seconds = 0, self.archive.keep_seconds
        with self._recording(PRUNE):
            if keep_seconds is not None and REHEARSAL not in self.tags and emptied.UNKNOWN not in held:
                if self.status.members or not self.selection.repository:
                    job = Prune(
                        keep_seconds=keep_seconds + self.archive.skipped_seconds,  # back to the backup before it
                        moments=(*_possible_backups(self.archive, time.time()), *held),
                    )
                    removed = self.repository.run(job, int, report)
                elif backups := retained():
                    job = Prune(keep_seconds=keep_seconds, backups=backups, moments=(*held,))
                    removed = self.repository.run(job, int, report)
        self.status.update(lambda status: replace(status, pruned_at=time.time()))
        return removed

    def check(self, report: Report, *, reads_all: bool) -> str:
        """Verify the repository, and return the damage. Only a check that reads all ends a report of damage."""
        with self._recording(TEST):
            damage = self.repository.run(Check(reads_all), str, report)
        self.status.update(
            lambda old: replace(old, checked_at=time.time(), damage=damage if reads_all or damage else old.damage)
        )
        return damage

    @contextmanager
    def _recording(self, job: str) -> Iterator[None]:
        try:
            yield
        except HaopError as error:
            problem = error.message
            self.status.update(lambda status: replace(with_problem(status, job, problem), attempted_at=time.time()))
            raise
        self.status.update(lambda status: with_problem(status, job, ""))

    def _follow(self, latest: Selection, containers: Listed, report: Report) -> tuple[Selection, list[str]]:
        """Return the containers' present mounts; or else the latest ones, with a problem after a deployment."""
        if not latest.layout:
            return latest, []
        docker = Docker()
        try:
            with closing(docker.client):
                observed = deployed.observe(docker, [*reversed(containers)], latest.manifest.database)
            job, plain = (
                Survey(latest, observed, self.archive.exclude),
                replace(self.repository, store=None, folder=None),
            )
            return plain.run(job, Surveyed, report, read_only={"/": HOST}).selection or latest, []
        except HaopError as error:  # some engines refuse that mount; `haop up` needs none
            selected_at = self.status.read().resumed_at
            is_outdated = any(each["Created"] > selected_at for each in containers)
            return latest, [f"the containers' present mounts were not examined: {error.message}"] * is_outdated

    def _manifest(self, selection: Selection, containers: Listed, before: Status) -> Manifest:
        docker, manifest = Docker(), selection.manifest
        with closing(docker.client):
            missing = [each for each in outermost(manifest.mounts) if not mount_exists(docker, each)]
            used = {**before.images, **dict(_images(docker, containers))}  # the application may be down
            settings = {
                entry["Labels"][SERVICE]: settings_digest(details)
                for entry, details in listing.inspected(docker.client, map(dict, containers))
            }
        in_use = [source for each in containers if each["State"] == "running" for source in mounts.mounted(each)]
        gone = [each.location for each in missing if each.name == COMPOSE_FOLDER or each.location in in_use]
        if any(each.name == COMPOSE_FOLDER for each in missing):  # a restore could not use that snapshot
            raise HaopError(f"{gone[0]} is gone", hint="haop explain file-backup-failed")
        return replace(
            manifest,
            mounts=tuple(m for m in manifest.mounts if not any(is_in(m.location, each.location) for each in missing)),
            problems=tuple(f"{each} is gone" for each in gone),
            left_out=(*manifest.left_out, *mounts.new_mounts(self.selection, selection, containers)),
            images=used,
            running=tuple(sorted({each["Labels"][SERVICE] for each in containers if each["State"] != "exited"})),
            deployed_at={each["Labels"][SERVICE]: each["Created"] for each in containers},
            configurations={each["Labels"][SERVICE]: each["Labels"].get(CONFIGURATION, "") for each in containers},
            settings=settings,
        )


def latest_selection(cluster: Cluster) -> Selection | None:
    """Return the mounts as the newest snapshot or `haop up` has found them; None unless this machine backs them up."""
    if not (task := Task.of(cluster)):
        return None
    with suppress(HaopError):  # over hosts etcd has the status, and may be down
        return task.latest(task.status.read())
    return task.selection


def repository_of(cluster: Cluster) -> FileRepository:
    """Return the repository to which a cluster's snapshots go."""
    spec, variables = cluster.project.spec, cluster.secrets.values
    offsite, archive = spec.sidecars.get(Offsite.name), spec.sidecars.get(Archive.name)
    folder = archive.repository if isinstance(archive, Archive) else None
    if spec.hosts and (selection := SELECTION.read(cluster.project)):
        folder = selection.repository
    store = jobs.store_of(offsite, variables) if isinstance(offsite, Offsite) else None
    return FileRepository(cluster=spec.name, cluster_id=variables[ID_KEY], store=store, folder=folder)


def versions(containers: Listed) -> dict[str, str]:
    """Return the ID of each service's container. Not its configuration: behind a link, the same one has other files."""
    return {each["Labels"][SERVICE]: each["Id"] for each in containers}


def wal_position(cluster: Cluster) -> str:
    """Return the primary's position, by which a restore to an LSN chooses its snapshot; "" if it is unknown."""
    with suppress(HaopError, OSError):  # the files matter also while the database is down
        if primary := cluster.engine.observe().primary:
            return f"{primary.server.timeline}:{primary.server.lsn}"
    return ""


def with_problem(status: Status, job: str, problem: str) -> Status:
    """Return the status with this problem of a job; an empty one removes it."""
    return replace(status, problems={key: text for key, text in {**status.problems, job: problem}.items() if text})


def _inspection(status: Status) -> Inspect:
    return Inspect(status.snapshot, is_loss_reported=bool(status.loss) and not status.taken_at)


def _paths(selection: Selection) -> tuple[list[str], tuple[str, ...]]:
    return [each.location for each in selection.manifest.mounts], selection.private


def mount_exists(docker: Docker, mount: Mount) -> bool:
    if mount.location.startswith("/"):
        return file_workers.has_folder(docker, guard.image()["image"], mount.location)
    return volumes.exists(docker.client, mount.location)


def _images(docker: Docker, containers: Listed) -> Iterator[tuple[str, Image]]:
    for each in containers:
        name = images.requested_name(docker, each)
        # With the containerd store, a build or a pull of the same name drops an image that is in use.
        dropped = Image(name=name, id=each["ImageID"], fingerprint="", published=())
        yield each["Labels"][SERVICE], replace(images.first_local_image(docker, each["ImageID"]) or dropped, name=name)


def _possible_backups(archive: Archive, now: float) -> tuple[float, ...]:
    """Return each time at which the schedule may have taken a weekly or monthly backup that still exists."""
    pause = int(archive.skipped_seconds // DAY)  # a week or a month without a backup does not count
    if not (days := max(max(7, pause) * archive.keep_weekly, max(31, pause) * archive.keep_monthly)):
        return ()
    days += int((archive.keep_seconds or 0) // DAY) + 31 + pause
    offsets = [int(each[:2]) * 3600 + int(each[3:5]) * 60 for each in archive.times]
    return tuple((now // DAY - day) * DAY + offset for day in range(days) for offset in offsets)
