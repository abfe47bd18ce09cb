"""Finds the deployments: each snapshot has a digest of the version that the application ran."""

import os
import time
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass, replace
from itertools import groupby

from haop.application.compose_project import ComposeProject
from haop.application.containers import settings_digest
from haop.application.docker_record import service_of
from haop.application.mount_names import COMPOSE_FOLDER
from haop.application.stack import service_of as service_of_listed
from haop.backup.files import choice, deployed, restore
from haop.backup.files.jobs import SharedContainer
from haop.backup.files.layout import Layout
from haop.backup.files.manifest import Manifest
from haop.backup.files.protocol import VERSION, Snapshot
from haop.backup.files.task import Task
from haop.clients.docker.daemon import Docker
from haop.errors import Refused
from haop.restore.deployment.application import BY_HAND, Application
from haop.restore.deployment.records import RETURNS, Returns
from haop.system.progress import Progress

_UPDATE_SECONDS = 300  # An updater replaces the services of one update one after the other.


@dataclass(frozen=True, slots=True, kw_only=True)
class Step:
    """A change from one version of the application to another."""

    earlier: Sequence[Snapshot]  # The snapshots of the earlier version, the oldest first.
    before: Manifest
    after: Manifest
    services: frozenset[str]  # They have got a new container.
    created_at: float  # of the first of those; without any, the end of the last earlier snapshot
    is_return: bool  # haop has made it, by `haop restore deployment` or by the restore of a machine.

    @property
    def is_deployment(self) -> bool:
        """Whether the owner has deployed something; a service that has only lost its container is no deployment."""
        return not self.is_return and bool(self.services or self.before.folder != self.after.folder)


class History:
    """The versions that a stack has run. Manifests are read when they are first needed."""

    def __init__(self, task: Task, reader: SharedContainer, returns: Returns, progress: Progress) -> None:
        self.task, self.returns, self._reader, self._progress = task, returns, reader, progress
        self._listing = restore.list_snapshots(reader, None, progress)
        self._manifests = dict(self._listing.manifests)
        own = choice.of_cluster(self._listing.snapshots, task.repository.cluster_id, None)
        # A snapshot of 0.6.0 has neither the images nor the containers, so no version can return from it.
        self.snapshots = [snapshot for snapshot in own if VERSION in snapshot.tags]
        if not self.snapshots:
            raise Refused("no snapshot has the application's images and containers", hint=BY_HAND)
        self.present = _present(task, self.manifest(self.snapshots[-1]))

    def manifest(self, snapshot: Snapshot) -> Manifest:
        if snapshot.id not in self._manifests:
            self._manifests[snapshot.id] = restore.read_manifest(self._reader, self._listing, snapshot, self._progress)
        return self._manifests[snapshot.id]

    def pause(self) -> None:
        """Remove the container that reads, which would end by itself during a long wait."""
        self._reader.close()

    def steps(self) -> Iterator[Step]:
        """Yield the changes of the version, the newest first. The last one need not have a snapshot yet."""
        now, tags = time.time(), {VERSION: self.present.version}
        present = Snapshot(id="", began=now, ended=now, cluster_id=self.task.repository.cluster_id, tags=tags)
        self._manifests[present.id] = self.present
        snapshots = (*self.snapshots, present)
        runs = [[*run] for _, run in groupby(snapshots, lambda listed: (listed.cluster_id, listed.tags[VERSION]))]
        while len(runs) > 1:
            step = self._step(runs[-2], runs.pop()[0])
            while len(runs) > 1 and runs[-1][0].began > step.created_at - _UPDATE_SECONDS:
                if not (whole := joined(self._step(runs[-2], runs[-1][0]), step)):
                    break
                step = whole
                runs.pop()
            yield step

    def _step(self, earlier: Sequence[Snapshot], later: Snapshot) -> Step:
        return between(earlier, later, self.manifest(earlier[-1]), self.manifest(later), self.returns)


@contextmanager
def opened(application: Application, progress: Progress) -> Iterator[History]:
    """Yield the history of an application."""
    with closing(SharedContainer(application.task.repository, {})) as reader:
        yield History(application.task, reader, RETURNS.read(application.records) or Returns(), progress)


def between(earlier: Sequence[Snapshot], later: Snapshot, before: Manifest, after: Manifest, returns: Returns) -> Step:
    """Return the step from the snapshots of a version to the first one of the next. Pure."""
    old, new = before.service_versions, after.service_versions
    services = {service for service in new if old.get(service) != new[service]}
    if before.folder != after.folder:  # Behind a link, the containers of two releases have the same settings.
        services |= {service for service in new if container_ids(before, service) != container_ids(after, service)}
    times = (after.deployed_at[service] for service in services & after.deployed_at.keys())
    created_at = min(times, default=earlier[-1].ended)
    is_return = later.cluster_id != earlier[-1].cluster_id or any(
        begin <= later.began and max(earlier[-1].began, created_at) <= end for begin, end in returns.periods
    )
    return Step(
        earlier=earlier,
        before=before,
        after=after,
        services=frozenset(services),
        created_at=created_at,
        is_return=is_return,
    )


def joined(first: Step, second: Step) -> Step | None:
    """Return two steps as one if they are parts of one update, in which no service is replaced twice. Pure."""
    if first.is_return or second.is_return or first.services & second.services:
        return None
    if second.created_at - first.created_at > _UPDATE_SECONDS:
        return None
    created_at = first.created_at if first.services or not second.services else second.created_at
    return replace(first, after=second.after, services=first.services | second.services, created_at=created_at)


def container_ids(manifest: Manifest, service: str) -> set[str]:
    """Return the IDs of the containers that a service had at a snapshot."""
    return {details["Id"] for details in manifest.docker.all_containers if service_of(details) == service}


def _present(task: Task, newest: Manifest) -> Manifest:
    """Return the version that Docker shows now, as the next snapshot would record it."""
    docker, observed = Docker(), task.stack.observe()
    with closing(docker.client):
        record, images = observed.record(docker), observed.images(docker)
    deployment = deployed.latest_deployment(observed.containers[::-1], Layout.of(task.latest(task.status.read())))
    project = deployment[0] if deployment else ComposeProject(**newest.project)
    present = replace(
        newest,
        project={**newest.project, "folder": project.folder, "files": project.files, "env_files": project.env_files},
        mounts=tuple(
            replace(mount, location=os.path.realpath(project.folder)) if mount.name == COMPOSE_FOLDER else mount
            for mount in newest.mounts
        ),
        images={**newest.images, **images},
        settings={service_of(details): settings_digest(details) for details in record.containers},
        deployed_at={service_of_listed(listed): listed["Created"] for listed in observed.containers},
        docker=record,
    )
    return present.with_removed(newest, sorted(newest.service_versions.keys() - present.deployed_at.keys()))
