"""The backup of one stack's files, and its jobs. Each job records its result in the status."""

import hashlib
import math
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path

from haop.application import docker_record
from haop.application.containers import settings_digest
from haop.application.data_directory import patterns_in
from haop.application.mount_names import COMPOSE_FOLDER, excluded_in
from haop.application.nesting import is_in
from haop.application.stack import Listed, ObservedStack, Stack, mount_sources, service_of
from haop.backup.config import Archive
from haop.backup.files import changes, deployed, emptied, images, mounts, retention
from haop.backup.files.attachments import Attachments
from haop.backup.files.database_backups import DatabaseBackups, have_other_data, wal_position
from haop.backup.files.dumps import taking
from haop.backup.files.jobs import FileRepository
from haop.backup.files.manifest import CONFIGURATION, Manifest, Mount, outermost, snapshot_path
from haop.backup.files.protocol import (
    DEPLOYED,
    HOST,
    INTERIM,
    NAME,
    PREVIOUS,
    PREVIOUS_END,
    REHEARSAL,
    WAL_POSITION,
    Check,
    Inspect,
    Opening,
    Prune,
    SnapshotsLost,
    Take,
    Taken,
)
from haop.backup.files.records import SNAPSHOT_LOCK, Dumped, Selection, Status
from haop.backup.files.status import StatusStore
from haop.backup.files.survey import Survey, Surveyed
from haop.backup.layout import PROVISIONAL
from haop.clients.docker import file_workers, volumes
from haop.clients.docker.daemon import Docker
from haop.core.project import locks
from haop.errors import HaopError

SNAPSHOT, INCOMPLETE, PRUNE, TEST = "snapshot", "incomplete", "prune", "test"  # The keys of `Status.problems`.

Report = Callable[[str], None]


@dataclass(frozen=True, slots=True, kw_only=True)
class Task:
    """A stack, the place for its snapshots, and the rules for them. The timer gets it as JSON."""

    stack: Stack
    repository: FileRepository
    selection: Selection  # The mounts that the operator has accepted.
    archive: Archive  # The intervals, the retention and the exclusions.
    status: StatusStore
    tags: Mapping[str, str] = field(default_factory=dict)  # Every snapshot gets these.
    # The restart policy of each container that a planned move has stopped, by its ID. A restore undoes that stop.
    paused: Mapping[str, str] = field(default_factory=dict)

    @property
    def digest(self) -> str:
        """A digest that changes with the set of paths that `haop up` has selected."""
        return hashlib.sha256(
            ascii((*_paths(self.selection), self.archive.exclude, *self.archive.before_snapshot.items())).encode()
        ).hexdigest()

    @property
    def is_rehearsal(self) -> bool:
        return REHEARSAL in self.tags

    def latest(self, status: Status) -> Selection:
        """Return the mounts of the newest snapshot, unless `haop up` has selected others since."""
        return status.latest if status.latest and status.selection == self.digest else self.selection

    def new_mounts(self, status: Status, containers: Sequence[Listed]) -> tuple[str, ...]:
        """Return the containers' mounts that are not backed up, and that the operator has not accepted as such."""
        return mounts.new_mounts(self.selection, self.latest(status), containers)

    def containers(self) -> Sequence[Listed]:
        """List the stack's containers, the oldest first."""
        return self.stack.observe().containers

    def awaits_snapshot(self) -> bool:
        """Return whether a drill would find what the next snapshot mends. After a failed job none may come."""
        status = self.status.read()
        is_current = status.selection == self.digest and versions(self.containers()).items() <= status.versions.items()
        return not (status.problems or (status.taken_at and is_current))

    @contextmanager
    def turn(self) -> Iterator[bool]:
        """Yield whether no other process takes a snapshot, which consists of several jobs; then none begins one."""
        if self.status.members:  # The timer shares no folder with the operator's commands.
            yield True
            return
        folder = Path(self.status.folder)
        with locks.locked(folder, SNAPSHOT_LOCK.path(folder), {}) as lock:
            yield bool(lock)

    def take_snapshot(
        self,
        databases: Sequence[DatabaseBackups],
        report: Report,
        *,
        name: str = "",
        rereads: bool = False,
        repairs: bool = False,
        checks: bool = False,
        is_interim: bool = False,
    ) -> Taken:
        """Take a snapshot of the mounts that the containers have now. Raises `HaopError` if that fails.

        An interim snapshot shares the dumps of the one before it, and the copies for which SQLite's writers would wait.
        """
        while self.repository.is_busy():  # The manifest would be outdated after a long wait in the queue.
            report("wait for the job that is running")
            time.sleep(1)
        provisional = {PROVISIONAL: "yes"} if have_other_data(databases) else {}
        began, before = time.time(), self.status.read()
        with self._recording(SNAPSHOT):
            observed = self.stack.observe()
            selection, problems = self._present_selection(self.latest(before), observed.containers, report)
            manifest = self._manifest(selection, observed, before, problems)
            has_same_paths = before.selection == self.digest and _paths(selection) == _paths(self.latest(before))
            tags = self._snapshot_tags(name, wal_position(databases), before) | provisional
            if not versions(observed.containers).items() <= before.versions.items():
                tags[DEPLOYED], is_interim = "yes", False
            job = Take(
                manifest=manifest,
                skipped=tuple(map(snapshot_path, selection.private)),
                excluded=tuple(self._excluded_patterns(manifest, selection)),
                tags=tags | ({INTERIM: "yes"} if is_interim else {}),
                known_sqlite_files=before.sqlite_files,
                examined_at=before.taken_at if has_same_paths and not rereads and before.taken_at < began else 0,
                contents=before.contents,
                emptied=before.emptied,
                missing=tuple(mount.name for mount in selection.manifest.mounts if mount not in manifest.mounts),
                rereads=rereads,
                checks=checks,
                opening=Opening(
                    is_behind_closed_folder=self.selection.is_behind_closed_folder,
                    takes_over=not self.is_rehearsal and (before.has_stood_by or not before.snapshot),
                    inspection=None if repairs else _inspection(before),
                ),
                removed_services=tuple(
                    sorted({*selection.services} & before.versions.keys() - {*map(service_of, observed.image_users)})
                ),
            )
            job, taken = self._store(job, report)
        ended = math.ceil(time.time())  # The target of a restore has whole seconds.
        wal_at_end = wal_position(databases)
        self.status.update(
            lambda status: replace(
                _with_result(status, taken, ended, is_provisional=bool(provisional)),
                taken_at=began,
                renewed_at=status.renewed_at if is_interim else began,
                seconds=status.seconds if is_interim else ended - began,
                looked_at=time.time(),
                sqlite_copies={
                    path: job.manifest.earlier_copies.get(path, taken.snapshot) for path in taken.waiting_sqlite_files
                },
                has_stood_by=self.is_rehearsal,
                wal_at_end=wal_at_end,
                selection=self.digest,
                latest=selection,
                versions={**status.versions, **versions(observed.containers)},
                images=manifest.images,
            )
        )
        return taken

    def inspect(self, report: Report) -> None:
        """List the repository, as each snapshot does first. A loss makes a snapshot due."""
        try:
            self.repository.run(_inspection(self.status.read()), bool, report)
        except SnapshotsLost as error:
            self._record_loss(error)

    def prune(self, databases: Sequence[DatabaseBackups], report: Report) -> int:
        """Remove the expired snapshots that no database's backup and no emptied mount needs; return their number."""
        before = self.status.read()
        with self._recording(PRUNE):
            job = self._prune_job(databases, before)
            removed = self.repository.run(job, int, report) if job else 0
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

    def _present_selection(
        self, latest: Selection, containers: Sequence[Listed], report: Report
    ) -> tuple[Selection, list[str]]:
        """Return the containers' present mounts, or else the latest ones; and the problems of that choice."""
        if not latest.layout:
            return latest, []
        docker = Docker()
        try:
            with closing(docker.client):
                observed = deployed.observe(docker, [*reversed(containers)], self.stack.database_services)
            job = Survey(latest, observed, self.archive.exclude)
            surveyed = self.repository.detached().run(job, Surveyed, report, read_only={"/": HOST})
        except HaopError as error:
            # Some engines refuse to mount the machine's root. `haop up` selects without that mount.
            selected_at = self.status.read().resumed_at
            if all(container["Created"] <= selected_at for container in containers):
                return latest, []
            return latest, [f"the containers' present mounts were not examined: {error.message}"]
        return surveyed.selection or latest, []

    def _manifest(
        self, selection: Selection, observed: ObservedStack, before: Status, problems: Sequence[str]
    ) -> Manifest:
        """Return the manifest with the mounts that exist, and with what the containers run."""
        docker, manifest, containers = Docker(), selection.manifest, observed.containers
        with closing(docker.client):
            image = self.repository.image(docker)
            missing = [mount for mount in outermost(manifest.mounts) if not mount_exists(docker, image, mount)]
            by_service = {**before.images}  # A service may have no container at the moment.
            for service, present in observed.images(docker).items():
                # The containerd store may have dropped the image since it was stored.
                is_known = not present.fingerprint and service in by_service and by_service[service].id == present.id
                by_service[service] = by_service[service] if is_known else present
            record = observed.record(docker).with_restart_policies(self.paused)
        for mount in missing:
            if mount.name == COMPOSE_FOLDER:  # No restore could use a snapshot without it.
                raise HaopError(f"{mount.location} is gone", hint="haop explain file-backup-failed")
        running = (container for container in containers if container["State"] == "running")
        in_use = {source for container in running for source in mount_sources(container)}
        return replace(
            manifest,
            mounts=tuple(
                mount for mount in manifest.mounts if not any(is_in(mount.location, gone.location) for gone in missing)
            ),
            problems=(*problems, *(f"{mount.location} is gone" for mount in missing if mount.location in in_use)),
            left_out=(*manifest.left_out, *mounts.new_mounts(self.selection, selection, containers)),
            images=by_service,
            running=tuple(
                sorted({service_of(c) for c in containers if c["State"] != "exited" or c["Id"] in self.paused})
            ),
            deployed_at={service_of(listed): listed["Created"] for listed in containers},
            configurations={service_of(listed): listed["Labels"].get(CONFIGURATION, "") for listed in containers},
            settings={docker_record.service_of(details): settings_digest(details) for details in record.containers},
            docker=record,
        )

    def _excluded_patterns(self, manifest: Manifest, selection: Selection) -> Iterator[tuple[str, str]]:
        for mount in manifest.mounts:
            of_operator = excluded_in(mount.name, self.archive.exclude)
            of_databases = patterns_in(mount.location, selection.private_prefixes)
            yield from ((mount.path, pattern) for pattern in (*of_operator, *of_databases))

    def _snapshot_tags(self, name: str, position: str, before: Status) -> dict[str, str]:
        tags = {NAME: name, WAL_POSITION: position, PREVIOUS: before.snapshot, PREVIOUS_END: before.wal_at_end}
        return {key: value for key, value in {**tags, **self.tags}.items() if value}

    def _store(self, job: Take, report: Report) -> tuple[Take, Taken]:
        """Store the job's snapshot. If the repository has lost objects, record that first, and then store all anew."""
        try:
            return self._store_with_attachments(job, report)
        except SnapshotsLost as error:
            self._record_loss(error)
            opening = replace(job.opening, inspection=Inspect(is_loss_reported=True))
            tags = {key: value for key, value in job.tags.items() if key != INTERIM}
            return self._store_with_attachments(replace(job, opening=opening, tags=tags), report)

    def _store_with_attachments(self, job: Take, report: Report) -> tuple[Take, Taken]:
        """Store the images and the dumps, and then the snapshot that names them. Return the job as it has run."""
        place, manifest, before = Attachments(self.repository, job.opening, report), job.manifest, self.status.read()
        is_interim = INTERIM in job.tags
        # A service without a container keeps its image, but that of a service which was dropped expires.
        services = {*manifest.deployed_at, *manifest.databases} - {*job.removed_services}
        used = {service: image for service, image in manifest.images.items() if service in services}
        kept = {manifest.images[service].id for service in job.removed_services if service in manifest.images}
        known = {} if job.rereads else before.stored_images
        stored, image_problems = images.store(images.wanted(used, self.archive.exclude), known, place)
        stored |= {id_: known[id_] for id_ in kept & known.keys()}
        self.status.update(lambda status: replace(status, stored_images=stored))
        dumped = self._dump(manifest, before.dumped if is_interim else Dumped(), place)
        manifest = replace(
            manifest,
            stored_images=stored,
            dumps=dumped.dumps,
            problems=(*manifest.problems, *dumped.problems.values()),
            earlier_copies=before.sqlite_copies if is_interim else {},
        )
        job, sources = (
            replace(job, manifest=manifest),
            {mount.location: mount.path for mount in outermost(manifest.mounts)},
        )
        began = time.time()
        taken = self.repository.run(job, Taken, report, read_only=sources)
        watch = changes.watch_after(job, taken, began)
        self.status.update(lambda status: replace(status, dumped=dumped, watch=watch))
        return job, replace(taken, problems=(*taken.problems, *image_problems))

    def _dump(self, manifest: Manifest, shared: Dumped, place: Attachments) -> Dumped:
        """Dump the other databases that run, except those that `shared` has."""
        running = dict.fromkeys(service_of(listed) for listed in self.containers() if listed["State"] == "running")
        docker, commands = Docker(), self.archive.before_snapshot
        services = [service for service in running if service not in manifest.databases or service in commands]
        with closing(docker.client):
            return taking.take(docker, manifest, services, commands, place, shared=shared)

    def _record_loss(self, error: SnapshotsLost) -> None:
        """Record that no snapshot counts until the next one, which may take hours."""
        self.status.update(lambda old: replace(old.without_snapshots(), loss=error.message, lost_at=time.time()))

    def _prune_job(self, databases: Sequence[DatabaseBackups], status: Status) -> Prune | None:
        """Return the job that removes the expired snapshots; None if all must stay."""
        held = {contents.at for contents in (*status.emptied, *status.contents)}
        if self.archive.keep_seconds is None or self.is_rehearsal or emptied.UNKNOWN in held:
            return None
        if not self.stack.databases:
            return retention.without_database(self.archive, held, time.time())
        if self.status.members or not self.selection.repository:
            return replace(retention.for_unknown_backups(self.archive, held, time.time()), kept=status.kept)
        backups = [database.retained_backups() for database in databases]
        if len(backups) < len(self.stack.databases) or not all(backups):
            return None  # A database that does not name its backups may need any snapshot.
        return retention.for_backups(self.archive, held, backups)


def versions(containers: Sequence[Listed]) -> dict[str, str]:
    """Return the ID of each service's container.

    The hash of its configuration would miss a release that is deployed by changing a symbolic link.
    """
    return {service_of(container): container["Id"] for container in containers}


def with_problem(status: Status, job: str, problem: str) -> Status:
    """Return the status with this problem of a job; an empty one removes it."""
    return replace(status, problems={key: text for key, text in {**status.problems, job: problem}.items() if text})


def mount_exists(docker: Docker, image: str, mount: Mount) -> bool:
    """Return whether Docker's machine has the path or the volume. Any image that it has will do."""
    if mount.location.startswith("/"):
        return file_workers.has_folder(docker, image, mount.location)
    return volumes.exists(docker.client, mount.location)


def _with_result(status: Status, taken: Taken, ended: float, *, is_provisional: bool) -> Status:
    result = replace(
        with_problem(status, INCOMPLETE, "; ".join(taken.problems)),
        listed_at=taken.began,
        snapshot=taken.snapshot,
        files=taken.files,
        bytes=taken.bytes,
        contents=tuple(replace(contents, at=ended) for contents in taken.contents),
        emptied=tuple(dict.fromkeys((*status.emptied, *taken.emptied))),
        names_loss=bool(taken.lacking),
        sqlite_files=taken.sqlite_files,
        refuses_deletion=taken.refuses_deletion,
        damage=taken.check.damage or status.damage,
    )
    # The first snapshot after the owner's choice is compared with the last one of the earlier data.
    return replace(result, contents=status.contents) if is_provisional else result


def _inspection(status: Status) -> Inspect:
    return Inspect(status.snapshot, is_loss_reported=bool(status.loss) and not status.taken_at)


def _paths(selection: Selection) -> tuple[list[str], tuple[str, ...]]:
    return [mount.location for mount in selection.manifest.mounts], selection.private
