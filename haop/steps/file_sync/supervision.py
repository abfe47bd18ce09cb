"""The guard's job for the file sync: keeps the follower's container running, and starts the source's for each sync.

The source's container is short-lived, so that it keeps no disk mounted, and sees a folder that was replaced.
"""

import json
import select
import socket
import threading
import time
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import asdict
from importlib.resources import files

from haop.clients.docker import file_workers, temporary
from haop.clients.docker.containers import Containers
from haop.core.cluster import Cluster
from haop.core.state.records import pairing
from haop.core.state.records.pairing import PAIRING, Stage
from haop.errors import HaopError, Refused
from haop.guard.config import image
from haop.model.config.sidecar import LINK
from haop.steps.file_sync import container_mounts, containers, sync_status, synced_mounts
from haop.steps.file_sync.protocol import (
    DAEMON_PORT,
    SILENT_SECONDS,
    ContainerMount,
    InheritedFiles,
    RsyncModule,
    SourceDaemon,
    SyncTask,
)
from haop.steps.file_sync.records import SYNC_SOCKET
from haop.steps.peer import channel
from haop.system.tolerance import tolerated

_PAUSE_SECONDS = 3.0
_CAPABILITIES = ("DAC_OVERRIDE", "SYS_CHROOT", "SETUID", "SETGID")


def supervise(cluster: Cluster, until: threading.Event) -> None:
    """Reconcile the receiver's container and serve requests for files, until the event is set or the pairing ends."""
    project, docker = cluster.project, cluster.runtime.containers(LINK)
    name = sync_status.container_name(project.spec.name)
    if not PAIRING.exists(project.records):
        until.wait(_PAUSE_SECONDS)
        return
    temporary.remove(docker.client, _daemon_name(cluster))
    applied: list[SyncTask | None] = []
    (path := SYNC_SOCKET.path(project)).unlink(missing_ok=True)
    with closing(socket.socket(socket.AF_UNIX)) as listener:
        listener.bind(str(path))
        listener.listen()
        listener.settimeout(_PAUSE_SECONDS)
        while not until.is_set():
            with tolerated("the application's files are not copied", HaopError, OSError):
                containers.record_term_as_source(project)
                task = containers.receiver_task(project)
                # Only for a reason: a command may have newer settings than this guard.
                if applied != [task] or (task and not file_workers.running_version(docker, name)):
                    containers.reconcile(cluster)
                    applied = [task]
            if not path.exists():  # the pairing has ended, or the state directory was lost
                return
            with suppress(TimeoutError):
                _serve(cluster, listener.accept()[0], listener)


def _serve(cluster: Cluster, connection: socket.socket, listener: socket.socket) -> None:
    """Run the rsync daemon until the follower's sync ends, or the follower begins another.

    Nothing that the follower sends is interpreted.
    """
    with connection, suppress(OSError):
        try:
            connection.sendall(channel.encode_line(asdict(_start_daemon(cluster))))
            while select.select([connection, listener], [], [], SILENT_SECONDS)[0] == [connection]:
                if not connection.recv(1024):
                    break
        except HaopError as error:
            connection.sendall(channel.encode_line(channel.refusal(error)))
        finally:
            temporary.remove(cluster.runtime.containers(LINK).client, _daemon_name(cluster))


def _start_daemon(cluster: Cluster) -> SourceDaemon:
    project, docker = cluster.project, cluster.runtime.containers(LINK)
    if pairing.stage_of(project.records) not in {Stage.SOURCE, Stage.YIELDED}:
        raise Refused("the other machine does not take the writes")
    if not (synced := synced_mounts.read_if_enabled(project)):
        raise Refused("the copy is off on the source")
    mounts = container_mounts.for_project(project, synced)
    # A volume by its folder: `docker compose down --volumes` could not remove one that a container has by its name.
    folders = {}
    for mount in mounts:
        if folder := mount.mount if mount.mount.startswith("/") else file_workers.volume_folder(docker, mount.mount):
            folders[folder] = mount.mount_point
    try:
        _create_daemon(cluster, docker, mounts, folders)
    except HaopError:
        existing = {path: at for path, at in folders.items() if file_workers.has_folder(docker, image()["image"], path)}
        _create_daemon(cluster, docker, mounts, existing)
    file_workers.start(docker, _daemon_name(cluster))
    modules: dict[str, RsyncModule | None] = {mount.name: None for mount in synced.places}
    modules |= {mount.name: RsyncModule(index=index, hidden=mount.hidden) for index, mount in enumerate(mounts)}
    return SourceDaemon(
        at=time.time(),
        user=synced.user,
        group=synced.group,
        modules=modules,
        inherited=InheritedFiles.of(project.records),
        acknowledged=sync_status.acknowledged(project.records),
    )


def _create_daemon(
    cluster: Cluster, docker: Containers, mounts: Sequence[ContainerMount], folders: Mapping[str, str]
) -> None:
    program = (files("haop.steps.file_sync") / "sender.py").read_text(encoding="utf-8")
    modules = json.dumps([(mount.path, mount.hidden) for mount in mounts])
    docker.inspect(LINK)  # it may have been replaced
    worker = file_workers.Worker(
        name=_daemon_name(cluster),
        image=image()["image"],
        argv=("python3", "-ISc", program, "/dev/shm", str(DAEMON_PORT), modules),  # noqa: S108 - the container's own
        capabilities=_CAPABILITIES,
        network=f"container:{docker.id(LINK)}",
        read_only=folders,
    )
    file_workers.create(docker, worker)


def _daemon_name(cluster: Cluster) -> str:
    return f"{sync_status.container_name(cluster.project.spec.name)}-source"
