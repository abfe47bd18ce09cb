"""Carries an image of the application through the link, so that a follower needs neither a registry nor ssh for it.

The follower asks the source's link for `images`. The guard there answers with the size of each image that it has
reported, reads one of these IDs, and sends that image's archive until it closes the connection.
"""

import socket
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

from haop.application import disk_space
from haop.clients.docker import image_archives
from haop.clients.docker.daemon import Docker
from haop.core.project import Project
from haop.core.state.records import pairing
from haop.core.state.records.pairing import Stage
from haop.errors import ConnectionFailed, HaopError, Refused
from haop.model.text import size
from haop.steps.follow.application import running_services
from haop.steps.follow.remote import Remote
from haop.steps.peer import channel
from haop.steps.peer.settings import link_of

_PROGRESS_SECONDS = 2.0
_LONGEST_ID = 200


@dataclass(frozen=True, slots=True)
class OtherMachine:
    """The paired machine, as a command gets images from it."""

    project: Project

    def fetch_image(self, image: str, report: Callable[[str], None]) -> None:
        """Copy an image to this machine's Docker. A former source, or one without a guard, answers only ssh."""
        try:
            fetch(self.project, image, report)
        except HaopError:
            if not ((paired := pairing.read(self.project.records)) and paired.url):
                raise
            Remote.parse(paired.url).fetch_image(image, report)


def fetch(project: Project, image: str, report: Callable[[str], None]) -> None:
    """Load the source's image with this ID into this machine's Docker.

    Raises:
        HaopError: the source does not answer or offer it, or a disk has no room for it.
    """
    link, docker = link_of(project.spec), image_archives.patient_docker()
    peer, request = link.peer if link else None, {"ask": "images"}
    session = channel.session(project.records, peer, request, image_archives.SILENT_SECONDS)
    with closing(docker.client), session as (connection, offer):
        if docker.has_image(image):  # The source answers one request at a time, and may have just sent it to the guard.
            return
        if image not in offer["sizes"]:
            raise Refused("the source no longer has that image")
        if offer["sizes"][image] > offer["room"]:
            raise Refused("Docker's disk on the source has no room to pack it")
        if not project.uses_folder and 2 * offer["sizes"][image] > _room_in_guard():  # Docker unpacks a whole copy.
            raise disk_space.NoRoom("it would take the disk's reserve for the database")
        connection.sendall(f"{image}\n".encode())
        image_archives.load(docker, _received(connection, report))


def serve(project: Project, connection: socket.socket) -> None:
    """Answer a follower's request in the source's guard. It gets no other image than those of the application."""
    docker = image_archives.patient_docker()
    with closing(docker.client), connection.makefile("rb") as requests:
        connection.settimeout(image_archives.SILENT_SECONDS)
        try:
            sizes = _offered_sizes(project, docker)
        except HaopError as error:
            connection.sendall(channel.encode_line(channel.refusal(error)))
            return
        connection.sendall(channel.encode_line({"sizes": sizes, "room": _room_in_guard()}))
        if (image := requests.readline(_LONGEST_ID).decode(errors="replace").strip()) in sizes:
            with closing(image_archives.save(docker, image)) as archive:
                for chunk in archive:
                    connection.sendall(chunk)


def _offered_sizes(project: Project, docker: Docker) -> dict[str, int]:
    paired = pairing.read(project.records)
    if not paired or paired.stage not in {Stage.SOURCE, Stage.YIELDED}:
        raise Refused("the other machine does not take the writes")
    report = running_services.read_own(project.records, paired.term)
    ids = {service.image.id for service in (report and report.services) or ()}
    return {image: count for image in ids if (count := image_archives.size(docker, image)) is not None}


def _room_in_guard() -> int:
    """Return the bytes that Docker's disk can spare. The root of the guard's container lies on that disk."""
    return disk_space.available(Path("/"))[0]


def _received(connection: socket.socket, report: Callable[[str], None]) -> Iterator[bytes]:
    count, reported_at = 0, time.monotonic()
    try:
        while chunk := connection.recv(image_archives.CHUNK):
            yield chunk
            count += len(chunk)
            if time.monotonic() - reported_at > _PROGRESS_SECONDS:
                reported_at = time.monotonic()
                report(f"{size(count)} received")
    except OSError as error:  # Docker's client would take it for a failure of Docker.
        raise ConnectionFailed(f"the source has stopped sending it: {channel.describe_error(error)}") from error
