"""The guard's job for the application's images: a source serves them, and a follower fetches each new one."""

import logging
import socket
import threading
import time
from contextlib import closing, suppress

from haop.application import images
from haop.clients.docker import image_archives
from haop.clients.docker.daemon import Docker
from haop.core.cluster import Cluster
from haop.core.project import Project, locks
from haop.core.state.records import pairing
from haop.core.state.records.pairing import PAIRING, Stage
from haop.errors import HaopError
from haop.model.application_report import ServicesReport
from haop.steps.file_sync import synced_mounts
from haop.steps.follow.application import image_link, running_services
from haop.steps.follow.application.service_images import ServiceImages, SourceImage
from haop.steps.follow.records import FETCHED_IMAGES, IMAGE_SOCKET, FetchedImage
from haop.system.clock import scaled
from haop.system.tolerance import tolerated

_LOG = logging.getLogger("haop.guard")
_PAUSE_SECONDS, _RETRY_SECONDS = 3.0, 120.0


def supervise(cluster: Cluster, until: threading.Event) -> None:
    """Serve and fetch images, until the event is set or the pairing ends."""
    project = cluster.project
    if not PAIRING.exists(project.records):
        until.wait(_PAUSE_SECONDS)
        return
    docker = image_archives.patient_docker()
    handled: ServicesReport | None = None
    retry_at = 0.0
    (path := IMAGE_SOCKET.path(project)).unlink(missing_ok=True)
    with closing(docker.client), closing(socket.socket(socket.AF_UNIX)) as listener:
        listener.bind(str(path))
        listener.listen()
        listener.settimeout(_PAUSE_SECONDS)
        while not until.is_set() and path.exists():
            report = running_services.read_source(project.records)
            # The same report is looked at again, because a transfer may have failed, or a prune removed an image.
            if report and (report != handled or time.monotonic() > retry_at) and _may_fetch(project):
                with tolerated("the application's images were not renewed", HaopError, OSError):
                    renew(project, docker)
                handled, retry_at = report, time.monotonic() + scaled(_RETRY_SECONDS)
            with (
                tolerated("an image was not sent to the follower", HaopError, OSError),
                suppress(TimeoutError),
                listener.accept()[0] as connection,
            ):
                image_link.serve(project, connection)


def renew(project: Project, docker: Docker) -> None:
    """Give this follower the images that the source runs, and remove the earlier ones that the guard has fetched."""
    service_images = ServiceImages(project, docker)
    if not (stale := service_images.stale()):
        return
    for wanted in stale:
        with tolerated(f"the source's image {wanted.name} was not fetched"):
            _provide(project, docker, wanted)
    if not service_images.stale():  # Until then a promotion may need an earlier one.
        _remove_superseded(project, docker)


def _may_fetch(project: Project) -> bool:
    """Return whether this is a follower with a copy of the application, on which no command may be getting images."""
    paired = pairing.read(project.records)
    is_follower = paired and paired.stage is Stage.FOLLOWER and not paired.is_ended
    return bool(is_follower and synced_mounts.read_if_enabled(project) and not locks.command_record(project))


def _provide(project: Project, docker: Docker, wanted: SourceImage) -> None:
    if "@" in wanted.name:  # Only a pull gives an image its digest.
        image_archives.pull(docker, wanted.name, wanted.image.platform)
        return
    if not (local := images.find_local(docker, wanted.image)):
        image_link.fetch(project, wanted.image.id, lambda _progress: None)
        if not (local := images.find_local(docker, wanted.image)):
            raise HaopError("it has not arrived")
        fetched = FetchedImage(wanted.name, docker.image_id(local) or local)
        FETCHED_IMAGES.update(project, lambda before: [*(before or ()), fetched])
    if pairing.stage_of(project.records) is Stage.FOLLOWER:  # After a promotion the name may be a new deployment's.
        docker.tag(local, wanted.name)
        _LOG.info("got the source's image %s", wanted.name)


def _remove_superseded(project: Project, docker: Docker) -> None:
    """Remove the fetched images that the source no longer runs, so that deployments do not fill the disk.

    An image stays if a container has it, or if it has got another name.
    """
    report, left = running_services.read_source(project.records), []
    current = {service.image.fingerprint for service in (report and report.services) or ()}
    for fetched in FETCHED_IMAGES.read_if_intact(project) or ():
        image = images.first_local_image(docker, fetched.id)
        names = {name.removesuffix(":latest") for name in image_archives.names(docker, fetched.id)}
        if image and image.fingerprint not in current and names <= {fetched.name}:
            image_archives.remove_if_unused(docker, fetched.id)
        if docker.has_image(fetched.id):
            left.append(fetched)
    FETCHED_IMAGES.write(project, left)
