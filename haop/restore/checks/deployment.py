"""Does the target lie before a deployment, so that today's application may not fit the restored data?"""

import os
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import closing
from datetime import datetime
from typing import Any

from haop.application import data_mounts
from haop.application.data_mounts import SERVICE
from haop.application.declared import ComposeLocation
from haop.backup.config import archive_with_files
from haop.backup.files import choice, restore
from haop.backup.files.choice import Choice, moment
from haop.backup.files.jobs import SharedContainer
from haop.backup.files.manifest import CONFIGURATION, Manifest
from haop.backup.files.mounts import Application
from haop.backup.files.task import Task, repository_of
from haop.backup.recovery import Recovery
from haop.clients.docker.containers import ADOPTED_SERVICE_OF
from haop.clients.docker.daemon import Docker
from haop.core.cluster import Cluster
from haop.core.project.names import ID_KEY
from haop.model.application_report import Image
from haop.restore.checks.snapshot import file_command
from haop.restore.outcome import Remark, Verdict
from haop.system.progress import Progress

Listed = Mapping[str, Any]  # a container, as Docker lists it


def of_cluster(cluster: Cluster, recovery: Recovery, progress: Progress) -> Iterator[Remark]:
    """Name the deployment that a restore of the whole database crosses, and the way to the earlier application."""
    if not ((at := _crossing_time(recovery)) and (application := Application.of(cluster.project))):
        return
    containers = _containers(application)
    later = [each for each in containers if each["Created"] > at]
    removed = _removed(cluster, {application.database, *_services(containers)})
    if not (later or removed):
        return
    earlier = _manifest_at(cluster, at, progress)
    if earlier and (changed := changed_since(earlier, later)):
        folder = changed[0]["Labels"].get("com.docker.compose.project.working_dir", earlier.project["folder"])
        yield _crossed(_deployment(changed, "deployed"), _services(changed), earlier, folder, at)
    elif earlier and (
        names := [name for name, image in removed.items() if earlier.images.get(name, image).id != image.id]
    ):
        what = f"{', '.join(names)} got another image after the target"
        yield _crossed(what, names, earlier, earlier.project["folder"], at)
    elif later and not (earlier and earlier.configurations):
        message = f"{_deployment(later, 'created again')}, and no snapshot tells whether that was a new version"
        yield Remark(Verdict.UNKNOWN, message, "if it was, run its migrations again, or deploy the version of then")


def of_rows(cluster: Cluster, recovery: Recovery) -> Iterator[Remark]:
    """Note a deployment since the target of an undo or of a table's restore, which leave all other data as they are."""
    if not ((at := _crossing_time(recovery)) and (application := Application.of(cluster.project))):
        return
    if later := [each for each in _containers(application) if each["Created"] > at]:
        message = f"{_deployment(later, 'created again')}; if that was a new version, it may expect other rows"
        yield Remark(Verdict.NOTE, message)


def of_snapshot(chosen: Choice) -> Iterator[Remark]:
    """Report a lost machine's application that is newer than its database. Else the snapshot's version fits."""
    if chosen.is_late:
        yield Remark(Verdict.MISSING, "the files and the images are newer than the database")


def changed_since(earlier: Manifest, containers: Sequence[Listed]) -> list[Listed]:
    """Return the containers whose image or configuration is not that of a snapshot, as far as the snapshot tells."""

    def is_same(container: Listed) -> bool:
        service = container["Labels"][SERVICE]
        image, configuration = earlier.images.get(service), container["Labels"].get(CONFIGURATION, "")
        has_same_keys = earlier.configurations.get(service, configuration) == configuration
        return bool(image and image.id == container["ImageID"] and has_same_keys)

    return [each for each in containers if not is_same(each)]


def _crossed(deployment: str, services: Sequence[str], earlier: Manifest, folder: str, at: float) -> Remark:
    """Return the remark about deployed services, with the command for the folder of the snapshot `earlier`."""
    images = [f"{name}: {_pinned(earlier.images[name])}" for name in services if name in earlier.images]
    message = f"{deployment}, and may not fit the restored database"
    return Remark(
        Verdict.MISSING,
        message + (f"; the earlier images are {', '.join(images)}" if images else ""),
        "run the application's migrations again; or deploy the earlier folder, which this puts beside the present one: "
        + file_command(_as_typed(folder), at),
    )


def _crossing_time(recovery: Recovery) -> float | None:
    """Return the time of the target; None if nothing was committed after it, so that any version fits as today."""
    found = recovery.choice
    time: datetime = recovery.route.time or found.commit or found.backup.ended
    return None if found.open_ended else time.timestamp()


def _containers(application: Application) -> list[Listed]:
    docker = Docker()
    with closing(docker.client):
        found = data_mounts.containers_of(docker, ComposeLocation.of(application.project))
    own = (each for each in found if ADOPTED_SERVICE_OF not in each["Labels"])
    return [each for each in own if each["Labels"][SERVICE] != application.database]


def _removed(cluster: Cluster, present: Collection[str]) -> dict[str, Image]:
    """Return the last images of the services that have no container, as after `docker compose down`."""
    known = task.status.read().images if (task := Task.of(cluster)) else {}
    return {name: known[name] for name in sorted(known) if name not in present}


def _manifest_at(cluster: Cluster, at: float, progress: Progress) -> Manifest | None:
    if not archive_with_files(cluster.project.spec.sidecars):
        return None
    with closing(SharedContainer(repository_of(cluster), {})) as container:
        listing = restore.list_snapshots(container, datetime.fromtimestamp(at).astimezone(), progress)
        own = choice.of_cluster(listing.snapshots, cluster.secrets.values[ID_KEY], None)
        if not own or (chosen := choice.at_time(own, at)).is_late:
            return None
        return restore.read_manifest(container, listing, chosen.snapshot, progress)


def _services(containers: Sequence[Listed]) -> list[str]:
    return sorted({each["Labels"][SERVICE] for each in containers})


def _deployment(containers: Sequence[Listed], verb: str) -> str:
    services = _services(containers)
    subject = f"{', '.join(services)} {'was' if len(services) == 1 else 'were'}"
    return f"{subject} {verb} at {moment(max(each['Created'] for each in containers))}, after the target"


def _pinned(image: Image) -> str:
    return image.published[0] if image.published else f"{image.name} ({image.id.removeprefix('sha256:')[:12]})"


def _as_typed(folder: str) -> str:
    """Return a folder as `haop restore file` takes it in the current folder."""
    return "." if os.path.realpath(folder) == os.path.realpath(os.curdir) else folder
