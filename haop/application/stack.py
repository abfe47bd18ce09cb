"""A stack: a Compose project or a single container of the user, with none or several databases.

A stack needs no cluster. `stack_record` gives the stack whose database a project protects or has adopted.
"""

from collections.abc import Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, replace
from typing import Any

from haop.application import data_mounts, images
from haop.application.compose_project import ComposeProject
from haop.application.data_directory import DataDirectory
from haop.application.data_mounts import SERVICE
from haop.application.declared import ComposeLocation
from haop.application.docker_record import DockerRecord, volume_names
from haop.application.mount_limits import OwnFiles
from haop.application.mount_names import is_anonymous
from haop.application.override import Override
from haop.clients.docker import listing
from haop.clients.docker.containers import ADOPTED_SERVICE_OF
from haop.clients.docker.daemon import Docker
from haop.model.application_report import Image

Listed = Mapping[str, Any]  # A container as Docker lists it.

_RECORDED = ("Id", "Name", "Image", "Config", "HostConfig", "Mounts")  # The other fields describe its present run.


@dataclass(frozen=True, slots=True)
class Database:
    """A PostgreSQL service with backups of its own. No snapshot has its data, and no restore of files stops it."""

    service: str
    volume: str | None = None  # The volume or folder that has its data, if that is known without its container.
    adopted_data: DataDirectory | None = None  # The place of its data, if an adoption has recorded that.


@dataclass(frozen=True, slots=True)
class ObservedStack:
    """The containers of a stack at one moment, the oldest first."""

    containers: Sequence[Listed]
    adopted: Sequence[Listed] = ()  # haop creates these, so only their image counts, which is that of the nodes.

    @property
    def image_users(self) -> tuple[Listed, ...]:
        """The containers whose images a restore needs."""
        return (*self.adopted, *self.containers)

    def record(self, docker: Docker) -> DockerRecord:
        """Inspect the containers, and their networks and volumes."""
        containers = tuple(
            {**{key: details[key] for key in _RECORDED}, "Networks": details["NetworkSettings"]["Networks"] or {}}
            for _, details in listing.inspected(docker.client, map(dict, self.containers))
        )
        networks = {name for details in containers for name in details["Networks"]} - listing.BUILT_IN_NETWORKS
        volumes = {name for details in containers for name in volume_names(details)}
        return DockerRecord(
            containers=containers,
            networks=dict(listing.networks(docker.client, sorted(networks))),
            volumes=dict(listing.volumes(docker.client, sorted(volumes))),
        )

    def images(self, docker: Docker) -> dict[str, Image]:
        """Return the images by service, each under the name by which its container has asked for it."""
        return {service_of(container): _image_of(docker, container) for container in self.image_users}


@dataclass(frozen=True, slots=True)
class Stack:
    """A Compose project or a single container, and what haop has added to it."""

    project: ComposeProject
    databases: tuple[Database, ...] = ()
    own_files: OwnFiles = OwnFiles()  # noqa: RUF009 - it is frozen
    override: Override | None = None  # Set if a database is adopted in place.

    @property
    def database_services(self) -> tuple[str, ...]:
        """The names of the databases' services."""
        return tuple(database.service for database in self.databases)

    def observe(self) -> ObservedStack:
        """Ask Docker for the containers, also the stopped ones."""
        docker = Docker()
        with closing(docker.client):
            oldest_first = data_mounts.containers_of(docker, ComposeLocation.of(self.project))[::-1]
        adopted = [listed for listed in oldest_first if ADOPTED_SERVICE_OF in listed["Labels"]]
        return ObservedStack([listed for listed in oldest_first if listed not in adopted], adopted)


def service_of(container: Listed) -> str:
    """Return the service of a container, which is its name if Compose has not created it."""
    return str(container["Labels"][SERVICE])


def mount_sources(container: Listed) -> list[str]:
    """Return the paths and the named volumes that a container mounts."""
    mounts = (mount for mount in container["Mounts"] if mount["Type"] in {"bind", "volume"})
    sources = (mount.get("Name") or mount["Source"] for mount in mounts)
    return [source for source in sources if not is_anonymous(source)]


def _image_of(docker: Docker, container: Listed) -> Image:
    name = images.requested_name(docker, container)
    if image := images.first_local_image(docker, container["ImageID"]):
        return replace(image, name=name)
    # With the containerd store, a build or a pull of the same name drops an image that is in use.
    return Image(name=name, id=container["ImageID"], fingerprint="", published=())
