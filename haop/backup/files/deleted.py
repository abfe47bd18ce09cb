"""Finds the uploads that an application may have deleted together with some rows."""

from collections.abc import Sequence
from contextlib import closing
from dataclasses import dataclass

from haop.backup.files import choice, restore
from haop.backup.files.manifest import Mount, outermost
from haop.backup.files.protocol import DeletedUploads, FindDeleted, Snapshot
from haop.backup.files.task import Task, mount_exists
from haop.clients.docker.daemon import Docker
from haop.system.progress import Progress

_BEFORE_SECONDS = 10  # an application may delete the files before its commit
_AFTER_SECONDS = 60  # or in a job after it


@dataclass(frozen=True, slots=True)
class Deleted:
    """Uploads that are gone, and the snapshot that has them."""

    snapshot: Snapshot
    files: int
    paths: Sequence[str]  # some of them, or their folders if those are gone too, as `haop restore file` takes them
    mounts: Sequence[str]  # that have these paths, likewise


def find(task: Task, first: float, last: float, progress: Progress) -> Deleted | None:
    """Return the uploads that may have gone between two times; None if the snapshot before them has no such file."""
    docker, manifest = Docker(), task.latest(task.status.read()).manifest
    with closing(docker.client):
        uploads = outermost(mount for mount in manifest.mounts if mount.is_data and not mount.is_file)
        image = task.repository.image(docker)
        mounts = [mount for mount in uploads if mount_exists(docker, image, mount)]  # Docker would create a missing one
    if not mounts:
        return None
    listing = restore.list_snapshots(task.repository, None, progress)
    snapshots = choice.of_cluster(listing.snapshots, task.repository.cluster_id, None)
    if not (earlier := [snapshot for snapshot in snapshots if snapshot.ended <= first]):
        return None
    job = FindDeleted(
        snapshot=earlier[-1].id,
        later=next((snapshot.id for snapshot in snapshots if snapshot.began > last + _AFTER_SECONDS), None),
        mounts=tuple(mount.path for mount in mounts),
        since=first - _BEFORE_SECONDS,
    )
    with progress.step("look for uploads that were deleted with the rows") as report:
        sources = {mount.location: mount.path for mount in mounts}
        gone = task.repository.run(job, DeletedUploads, report, read_only=sources)
    places = {path: mount for mount in mounts for path in gone.paths if path.startswith(f"{mount.path}/")}
    paths = [_name(mount) + path.removeprefix(mount.path) for path, mount in places.items()]
    return Deleted(earlier[-1], gone.files, paths, [*dict.fromkeys(map(_name, places.values()))]) if paths else None


def _name(mount: Mount) -> str:
    return mount.location if mount.location.startswith("/") else mount.name
