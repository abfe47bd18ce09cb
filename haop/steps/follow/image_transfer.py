"""Brings the source's images to a follower, so that a promotion needs no registry."""

from collections.abc import Callable
from typing import Protocol

from haop.application import compose_project, images
from haop.application.compose_project import ComposeProject
from haop.application.declared import ComposeLocation
from haop.application.images import ServiceImage
from haop.clients.docker import compose
from haop.clients.docker.daemon import Docker
from haop.errors import CommandFailed, HaopError
from haop.model.application_report import Image
from haop.steps.follow.remote import Remote
from haop.system.dialogue import Operator
from haop.system.progress import Progress


class ImageOrigin(Protocol):
    """A machine that has an image which no registry may have."""

    def fetch_image(self, image: str, report: Callable[[str], None]) -> None:
        """Copy the image with this ID to this machine's Docker. Raises `HaopError`."""


def provide_for_nodes(remote: Remote, image: Image, progress: Progress) -> str:
    """Get the image of the source's nodes, and return its name on this machine.

    A tag may mean another image on this machine, which then keeps the tag.
    """
    docker = Docker()
    own_name = f"haop-follower:{image.id.rpartition(':')[2][:12]}"
    if name := next((each for each in (image.name, own_name) if images.has_same_image(docker, each, image)), None):
        return name
    with progress.step(f"get the image {image.name}") as report:
        found = fetch(docker, remote, image, report)
        is_free = not ("@" in image.name or docker.has_image(image.name))
        name = image.name if found == image.name or is_free else own_name
        if name != found:
            docker.tag(found, name)
    return name


def provide(docker: Docker, remote: ImageOrigin | None, image: Image, name: str, report: Callable[[str], None]) -> None:
    """Give the source's image this name here. Raises `HaopError` if neither a registry nor `remote` has it."""
    if "@" in name:  # only a pull gives an image its digest
        compose.pull(name, None, report, image.platform)
    else:
        docker.tag(fetch(docker, remote, image, report), name)


def provide_for_idle_service(remote: Remote, image: ServiceImage, project: ComposeProject, operator: Operator) -> None:
    """Get the image of a service that the source does not run. A failure is a warning."""
    docker, name = Docker(), ComposeLocation.of(project).named(image.name)
    try:
        if images.has_same_image(docker, name, image.theirs) if image.theirs else docker.has_image(name):
            return
        with operator.step(f"get the image {name}") as report:
            if image.theirs:
                provide(docker, remote, image.theirs, name, report)
            elif image.is_built:
                compose_project.build(project, image.service)
            else:
                compose.pull(name, None, report)
    except HaopError as error:
        hint = f"in {project.folder}: docker compose {'build' if image.is_built else 'pull'} {image.service}"
        operator.warn(f"this machine lacks the image of {image.service}: {error.reason}", hint)


def fetch(docker: Docker, remote: ImageOrigin | None, image: Image, report: Callable[[str], None]) -> str:
    """Find the image on this machine, in its registry, or on the other machine. Returns a reference to it."""
    if found := images.find_local(docker, image):
        return found
    why = "no registry has it"
    for published in image.published:
        try:
            compose.pull(published, None, report, image.platform)
        except CommandFailed as error:
            why = error.reason
        if images.has_same_image(docker, published, image):
            return published
    if not remote:
        raise HaopError(why)
    remote.fetch_image(image.id, report)
    if found := images.find_local(docker, image):
        return found
    raise HaopError(f"the image {image.name} has not arrived", hint="repeat the command")
