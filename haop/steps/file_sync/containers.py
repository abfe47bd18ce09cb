"""Runs the file sync's container on a follower, and lets a command wait for a sync."""

import hashlib
import json
import secrets
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import asdict, replace

from haop.application.adoption_record import AdoptionRecord
from haop.clients.docker import file_workers, placeholder_containers, volumes
from haop.clients.docker.containers import ADOPTED_SERVICE_OF, IDENTITY, Containers
from haop.core.cluster import Cluster
from haop.core.project import Project
from haop.core.state.records import pairing
from haop.core.state.records.pairing import LINK_FOLDER, Stage
from haop.errors import HaopError, Refused
from haop.guard.config import image, time_scale
from haop.model.application_report import FileSyncStatus, Obstacle
from haop.model.config.sidecar import LINK
from haop.model.config.spec import node_image
from haop.steps.file_sync import container_mounts, sync_status, synced_mounts
from haop.steps.file_sync.protocol import LAST_SYNC_PREFIX, STORE, TASK, SyncTask
from haop.steps.file_sync.records import CONTAINER_LOCK, SYNC_REQUEST, TERM_AS_SOURCE, TermAsSource
from haop.steps.peer.settings import RECORDS, link_of
from haop.system import package
from haop.system.progress import Progress, Work
from haop.system.tolerance import tolerated
from haop.system.waiting import wait_until

_VOLUME = "haop_files"
_CAPABILITIES = ("CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID")  # the last one for folders with setgid
_PROJECT = "com.docker.compose.project"
_STALLED_SECONDS = 180.0


def receiver_task(project: Project) -> SyncTask | None:
    """Return the settings of the follower's rsync container; None unless this machine is to receive files."""
    paired, link = pairing.read(project.records), link_of(project.spec)
    if not (paired and paired.stage is Stage.FOLLOWER and paired.peer_certificate and link and link.peer):
        return None
    if not (synced := synced_mounts.read_if_enabled(project)):
        return None
    adoption, as_source = AdoptionRecord.read(project.root), TERM_AS_SOURCE.read(project)
    override = adoption.override if adoption else None
    return SyncTask(
        host=link.peer.host,
        port=link.peer.port,
        term=paired.term,
        user=synced.user,
        group=synced.group,
        places=container_mounts.for_project(project, synced),
        served_term=as_source.term if as_source else None,
        served_since=as_source.since if as_source else 0,
        lines_file=override.file if override else "",
        lines=override.text if override else "",
    )


def record_term_as_source(project: Project) -> None:
    """Record the pairing's term, which each promotion raises, if this machine is the source.

    The application may then change the files here, and after a hand-over those changes are no edits of the user.
    """
    paired = pairing.read(project.records)
    if paired and paired.stage.claims_writes:
        as_source = TERM_AS_SOURCE.read(project)
        if not as_source or as_source.term != paired.term:
            TERM_AS_SOURCE.write(project, TermAsSource(paired.term, time.time()))


def reconcile(cluster: Cluster) -> None:
    """Start, replace or remove the receiver's container, as this machine's role and settings require."""
    project, docker = cluster.project, cluster.runtime.containers(LINK)
    name = sync_status.container_name(project.spec.name)
    with _locked(project):
        if not (task := receiver_task(project)):
            file_workers.stop(docker, name)
            record_term_as_source(project)
            with tolerated("a prune of volumes can delete the old versions of the synced files"):
                if volumes.exists(docker.client, store := f"{docker.project}_{_VOLUME}"):
                    placeholder_containers.keep_volume(docker, node_image(project.spec), store)
            return
        version = hashlib.sha256(f"{task} {project.records} {package.digest()}".encode()).hexdigest()[:16]
        running = file_workers.running_version(docker, name)
        if running == version or (running and not docker.has_image(image()["image"])):  # `haop up` builds it
            return
        file_workers.stop(docker, name)
        status = replace(sync_status.read_or_new(project.records, task.term), work="")
        if task.served_term is not None and not status.copied_at and (writers := _writers(project, docker, task)):
            problem = f"the application still runs on the follower: {', '.join(writers)}"
            sync_status.write(project.records, replace(status, obstacle=Obstacle.APPLICATION, problem=problem))
            return
        sync_status.write(project.records, replace(status, obstacle=None, problem=None))
        try:
            _start(project, docker, task, version)
        except HaopError as error:
            sync_status.write(project.records, replace(status, obstacle=Obstacle.OTHER, problem=error.message))
            raise


def set_aside_warning(project: Project) -> str:
    """Return the warning that names the volume where syncs have saved files that the source may never have had.

    It is for a command that ends the file sync, after which `haop status` no longer names those files.
    """
    volume = f"{project.spec.name}_{_VOLUME}"
    return f"files that only this machine had are in set-aside/ of the volume {volume}"


def sync_now(cluster: Cluster, progress: Progress, *, is_last: bool = False) -> FileSyncStatus:
    """Request a sync of the application's files to this follower, wait for its end, and return its status.

    A sync that is already running does not count. With `is_last`, before a promotion, it compares checksums, too.

    Raises:
        HaopError: the sync is not complete.
    """
    project, token = cluster.project, (LAST_SYNC_PREFIX if is_last else "") + secrets.token_hex(8)
    if not receiver_task(project):
        raise Refused("this machine receives no files", hint="on the follower: haop follow --files")
    name = sync_status.container_name(project.spec.name)
    seen: dict[str, int] = {}

    def ended() -> FileSyncStatus | None:
        status = sync_status.read(project.records)
        return status if status and (status.answered == token or status.obstacle is Obstacle.APPLICATION) else None

    def work() -> Iterator[Work]:
        if (status := sync_status.read(project.records)) and status.work:
            yield Work("files", seen.setdefault(f"{status.work} {status.advanced_at}", len(seen)), status.work)

    with progress.step("copy the application's files"):
        SYNC_REQUEST.write(project, token)
        reconcile(cluster)
        hint = f"see why: docker logs {name}"
        status = wait_until(ended, deadline=_STALLED_SECONDS, waiting_for="the files", hint=hint, progress=work)
        if status.obstacle:
            raise HaopError(f"not all files were copied: {status.problem}", hint=_HINTS[status.obstacle])
    return status


_HINTS = {
    Obstacle.SOURCE: "see haop status on the source; then repeat the command",
    Obstacle.DISK: "make room on this machine, or add to exclude under [follow]; then repeat the command",
    Obstacle.APPLICATION: "stop it on this machine; then repeat the command",
    Obstacle.OTHER: "remove the cause, or add that path to exclude under [follow]; then repeat the command",
}


def _start(project: Project, docker: Containers, task: SyncTask, version: str) -> None:
    synced, store = synced_mounts.read_if_enabled(project), f"{docker.project}_{_VOLUME}"
    assert synced
    mounted = {mount.mount: mount.mount_point for mount in task.places}
    for mount in synced.places:
        if mount.is_volume and mount.location in mounted:
            file_workers.ensure_volume(docker, mount.location, mount.labels)
    labels = {_PROJECT: docker.project, "com.docker.compose.volume": _VOLUME, IDENTITY: docker.identity or ""}
    file_workers.ensure_volume(docker, store, labels)
    link = str(LINK_FOLDER.path(project.records))
    worker = file_workers.Worker(
        name=sync_status.container_name(project.spec.name),
        image=image()["image"],
        argv=("python3", "-PBu", "-m", "haop.steps.file_sync.receiver"),
        capabilities=_CAPABILITIES,
        network="bridge",
        writable={**mounted, store: STORE, link: f"{RECORDS}/{LINK_FOLDER.name}"},
        required=(synced.folder, link),  # after a rename or a loss, the file sync would go on in a new folder of root's
        environment={"PYTHONPATH": f"{STORE}/{package.ARCHIVE}", "LC_ALL": "C.UTF-8", **time_scale()},
        version=version,
    )
    file_workers.create(docker, worker)
    files = {package.ARCHIVE: package.archive(), TASK: json.dumps(asdict(task)).encode()}
    file_workers.put(docker, worker.name, STORE, files)
    file_workers.start(docker, worker.name)
    placeholder_containers.release_volume(docker, store)


def _writers(project: Project, docker: Containers, task: SyncTask) -> list[str]:
    """Return the names of the application's running containers that can write to a synced mount."""
    adoption = AdoptionRecord.read(project.root)
    stack = adoption.override.project.name if adoption and adoption.override else ""
    found = (each for mount in task.places for each in volumes.writers(docker.client, mount.location))
    of_application = (
        each for each in found if each["Labels"].get(_PROJECT) == stack and ADOPTED_SERVICE_OF not in each["Labels"]
    )
    return sorted({each["Names"][0].lstrip("/") for each in of_application})


@contextmanager
def _locked(project: Project) -> Iterator[None]:
    """Hold the lock on the receiver's container during the block.

    Otherwise the guard could start the container just after a promotion has removed it.
    """
    from filelock import FileLock  # noqa: PLC0415 - `haop status` loads this module

    with FileLock(CONTAINER_LOCK.path(project)):
        yield
