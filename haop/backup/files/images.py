"""Stores the images of a stack beside its snapshots, and loads them again. restic shares what their layers share."""

from collections.abc import Callable, Collection, Mapping
from contextlib import closing
from dataclasses import dataclass

from haop.application import images
from haop.application.mount_names import image_name
from haop.backup.files import attachments
from haop.backup.files.attachments import Attachments
from haop.backup.files.jobs import FileRepository
from haop.backup.files.manifest import Manifest
from haop.backup.files.protocol import SnapshotsLost
from haop.clients.docker import image_archives
from haop.clients.docker.daemon import Docker
from haop.errors import HaopError
from haop.model.application_report import Image

_MOST_COMPRESSION = 100


def wanted(by_service: Mapping[str, Image], exclude: Collection[str]) -> dict[str, Image]:
    """Return the images that the owner has not excluded, by their IDs."""
    return {image.id: image for service, image in by_service.items() if image_name(service) not in exclude}


def store(
    needed: Mapping[str, Image], known: Mapping[str, str], place: Attachments
) -> tuple[dict[str, str], list[str]]:
    """Store the images that are not known. Return the attachment of each image by its ID, and the problems."""
    stored, problems = {id_: known[id_] for id_ in needed.keys() & known.keys()}, []
    docker = image_archives.patient_docker()
    with closing(docker.client):
        for image in (image for id_, image in needed.items() if id_ not in stored):
            if not docker.has_image(image.id):  # The containerd store drops an image whose name has moved.
                problems.append(f"Docker no longer has the image {image.name} that runs; create its containers again")
                continue
            try:
                with closing(image_archives.save(docker, image.id)) as archive:
                    snapshot, size = place.store(f"image {image.name}", archive)
            except SnapshotsLost:
                raise
            except HaopError as error:
                problems.append(f"the image {image.name} was not stored: {error.message}")
                continue
            # The containerd store may write an archive without its layers, and report no error (moby issue 49473).
            if size * _MOST_COMPRESSION < (image_archives.size(docker, image.id) or 0):
                problems.append(f"Docker has saved the image {image.name} without its layers; pull it again")
            else:
                stored[image.id] = snapshot
    return stored, problems


@dataclass(frozen=True, slots=True)
class StoredImages:
    """The images of a snapshot."""

    repository: FileRepository
    manifest: Manifest

    def fetch_image(self, image: str, report: Callable[[str], None]) -> None:
        """Load the image with this ID into Docker. Raises `HaopError`."""
        if image not in self.manifest.stored_images:
            raise HaopError("neither a registry nor the backup has it")
        docker, snapshot = image_archives.patient_docker(), self.manifest.stored_images[image]
        with closing(docker.client), closing(attachments.fetch(self.repository, snapshot, report)) as archive:
            image_archives.load(docker, archive)


def provide(
    docker: Docker, repository: FileRepository, manifest: Manifest, service: str, report: Callable[[str], None]
) -> str:
    """Return a reference to the image that a service ran, which is loaded if this machine lacks it."""
    image = manifest.images[service]
    if not images.find_local(docker, image):
        StoredImages(repository, manifest).fetch_image(image.id, report)
    if not (reference := images.find_local(docker, image)):
        raise HaopError(f"the image {image.name} has not arrived", hint="repeat the command")
    return reference
