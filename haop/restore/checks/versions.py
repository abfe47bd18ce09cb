"""Which version of each service of the application runs today, and which ran at an earlier time."""

from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, replace
from datetime import datetime
from functools import cached_property
from typing import Protocol

from haop.application import compose_project, containers, images
from haop.application.docker_record import Details
from haop.backup.config import archive_with_files
from haop.backup.files import choice, restore
from haop.backup.files.feature import repository_of, task_of
from haop.backup.files.jobs import FileRepository, SharedContainer
from haop.backup.files.manifest import CONFIGURATION, Manifest
from haop.backup.files.protocol import Listing, Snapshot
from haop.clients.docker.containers import ADOPTED_SERVICE_OF
from haop.clients.docker.daemon import Docker
from haop.clients.docker.engine import translate_errors
from haop.clients.docker.images import name_of
from haop.core.cluster import Cluster
from haop.core.project.names import ID_KEY
from haop.errors import HaopError
from haop.model.application_report import Image
from haop.model.config.container import IMAGE_PREFIX
from haop.restore.compose_service import ComposeService
from haop.system.progress import Progress

_COMPOSE = "com.docker.compose"


@dataclass(frozen=True, slots=True, kw_only=True)
class Version:
    """What a service runs. Without a container, as after `docker compose down`, only its last image is known."""

    service: str
    image: Image
    created_at: float | None = None  # of its container
    configuration: str = ""  # Compose's hash
    settings: str = ""  # haop's own digest
    has_rehashed_mounts: bool = False  # Compose 5 hashes a bind mount differently than its predecessors
    has_replaced: bool = False  # Compose has created the container in place of another one
    image_arrived_at: float = 0  # when the image was built or tagged, as far as Docker tells
    next_image: Image | None = None  # which the next `docker compose up` takes, if that is another one
    next_image_tagged_at: float = 0  # 0: Docker does not tell, as after a pull into its classic store


@dataclass(frozen=True, slots=True)
class Update:
    """A service has got another image."""

    at: float
    image: Image
    earlier: Image | None  # None: the service was new


class History(Protocol):
    def at(self, time: float) -> Manifest | None:
        """Return the manifest of the last snapshot before a time; None if there is none."""


def present(cluster: Cluster, database: ComposeService) -> list[Version]:
    """Return the versions of the application's services, without the database."""
    docker = Docker()
    with closing(docker.client):
        found = {
            service: _version(docker, service, details)
            for service, details in containers.of_project(docker, database.project).items()
            if ADOPTED_SERVICE_OF not in details["Config"]["Labels"]
        }
        last_known = task.status.read().images if (task := task_of(cluster)) else {}
        for service in last_known.keys() - found.keys():
            found[service] = Version(service=service, image=last_known[service])
        declared = _declared_images(database)
        return [
            _with_next_image(docker, found[service], declared.get(service) or found[service].image.name)
            for service in sorted(found.keys() - {database.name})
        ]


def last_update(version: Version, history: History, *, since: float, until: float) -> Update | None:
    """Return how a service has got the image that it had at `until`, if that was after `since`.

    The search goes from container to container: one may have been created again with the same image.
    """
    service, created_at, image = version.service, version.created_at, version.image
    if created_at is None or created_at > until:
        if not ((manifest := history.at(until)) and service in manifest.images):
            return None
        created_at, image = manifest.deployed_at.get(service), manifest.images[service]
    while created_at and created_at > since and (before := history.at(created_at)):
        if service not in before.images or before.images[service].id != image.id:
            return Update(created_at, image, before.images.get(service))
        earlier = before.deployed_at.get(service)
        created_at = earlier if earlier and earlier < created_at else None
    return None


def is_deployed_since(earlier: Manifest, version: Version) -> bool:
    """Return whether a service's image or settings are not those of a snapshot, as far as the snapshot tells."""
    service = version.service
    if service not in earlier.images:
        return version.created_at is not None
    if earlier.images[service].id != version.image.id:
        return True
    if earlier.configurations.get(service, version.configuration) == version.configuration or not version.settings:
        return False
    if service in earlier.settings:
        return earlier.settings[service] != version.settings
    return not version.has_rehashed_mounts


class Snapshots:
    """The manifests of the cluster's own snapshots, which are read when they are first needed."""

    def __init__(self, reader: SharedContainer | None, cluster_id: str, target: float, progress: Progress) -> None:
        self._reader, self._cluster_id, self._target, self._progress = reader, cluster_id, target, progress
        self._manifests: dict[str, Manifest] = {}

    def at(self, time: float) -> Manifest | None:
        """Return the manifest of the last snapshot before a time; None if there is none."""
        if not (self._reader and (own := choice.of_cluster(self._listing.snapshots, self._cluster_id, None))):
            return None
        if (chosen := choice.at_time(own, time)).is_late:
            return None
        if (key := chosen.snapshot.id) not in self._manifests:
            self._manifests[key] = restore.read_manifest(self._reader, self._listing, chosen.snapshot, self._progress)
        return self._manifests[key]

    @cached_property
    def _listing(self) -> Listing:
        assert self._reader
        return restore.list_snapshots(self._reader, datetime.fromtimestamp(self._target).astimezone(), self._progress)


@dataclass(frozen=True, slots=True)
class StoredSnapshots:
    """The manifests of a lost machine's snapshots."""

    repository: FileRepository
    snapshots: Sequence[Snapshot]
    progress: Progress

    def at(self, time: float) -> Manifest | None:
        """Return the manifest of the last snapshot before a time; None if there is none."""
        if (snapshot := choice.at_time(self.snapshots, time).snapshot).ended > time:
            return None
        return restore.read_manifest(self.repository, Listing((), {}), snapshot, self.progress)


@contextmanager
def snapshots(cluster: Cluster, target: float, progress: Progress) -> Iterator[History]:
    """Yield the history of the application, which is empty unless haop backs up its files."""
    if not archive_with_files(cluster.project.spec.sidecars):
        yield Snapshots(None, "", target, progress)
        return
    with closing(SharedContainer(repository_of(cluster), {})) as reader:
        yield Snapshots(reader, cluster.secrets.values[ID_KEY], target, progress)


def _version(docker: Docker, service: str, details: Details) -> Version:
    labels, name = details["Config"]["Labels"], name_of(details["Config"])
    # With the containerd store, a build or a pull of the same name drops an image that is in use.
    local = images.first_local_image(docker, details["Image"])
    image = replace(local, name=name) if local else Image(name=name, id=details["Image"], fingerprint="", published=())
    major = labels.get(f"{_COMPOSE}.version", "").lstrip("v").partition(".")[0]
    has_bind_mount = any(mount["Type"] == "bind" for mount in details["Mounts"])
    return Version(
        service=service,
        image=image,
        created_at=_seconds(details["Created"]),
        configuration=labels.get(CONFIGURATION, ""),
        settings=containers.settings_digest(details),
        has_rehashed_mounts=has_bind_mount and major.isdecimal() and int(major) >= 5,
        has_replaced=f"{_COMPOSE}.replace" in labels,
        image_arrived_at=max(_built_and_tagged_at(docker, image)) if local else 0,
    )


def _declared_images(database: ComposeService) -> dict[str, str | None]:
    """Return the name of each service's image in the Compose files, which may be on another machine."""
    with suppress(HaopError, OSError):  # The containers then tell the images.
        if database.files:
            services = compose_project.configuration(database.files)["services"]
            return {name: service.get("image") for name, service in services.items()}
    return {}


def _with_next_image(docker: Docker, version: Version, name: str) -> Version:
    named = images.first_local_image(docker, name)
    if not named or named.id == version.image.id:
        return version
    return replace(version, next_image=named, next_image_tagged_at=_built_and_tagged_at(docker, named)[1])


def _built_and_tagged_at(docker: Docker, image: Image) -> list[float]:
    with translate_errors("examine the image"):
        found = docker.client.inspect_image(image.id)  # type: ignore[no-untyped-call]
    # The image of a protected database gets a tag of haop's, whose time says nothing about an update.
    has_own_tag = any(tag.startswith(IMAGE_PREFIX) for tag in found.get("RepoTags") or ())
    times = (found.get("Created"), None if has_own_tag else (found.get("Metadata") or {}).get("LastTagTime"))
    return [max(_seconds(time), 0) if time else 0 for time in times]  # an unknown time is in the year 1


def _seconds(time: str) -> float:
    return datetime.fromisoformat(time).timestamp()
