"""Brings the source's images to a follower, so that a promotion needs no registry."""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass

from haop.adoption import application
from haop.adoption.record import ComposeProject
from haop.docker import compose, engine, lineage
from haop.docker.containers import Containers
from haop.errors import CommandFailed, HaopError
from haop.follow.application.declared import Site
from haop.follow.remote import Remote
from haop.system.dialogue import Operator
from haop.system.progress import Progress


@dataclass(frozen=True, slots=True, kw_only=True)
class Image:
    name: str
    id: str
    layers: tuple[str, ...]
    published: tuple[str, ...]  # its names in registries, with their digests


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceImage:
    service: str
    name: str  # it may contain `declared.PROJECT`
    is_built: bool
    theirs: Image | None


def find(docker: Containers, *references: str) -> Image | None:
    """The first of these images that this machine has."""
    for name in filter(docker.has_image, references):
        with engine.translate_errors("examine the image"):
            found = docker.client.inspect_image(name)  # type: ignore[no-untyped-call]
        layers, published = tuple(found["RootFS"]["Layers"]), tuple(found["RepoDigests"] or ())
        return Image(name=name, id=found["Id"], layers=layers, published=published)
    return None


def provide_for_nodes(remote: Remote, image: Image, progress: Progress) -> str:
    """The name that the source's image has here. A tag may mean another image on this machine, which keeps it."""
    docker = Containers("", None)
    own_name = f"haop-follower:{image.id.rpartition(':')[2][:12]}"
    if name := next((each for each in (image.name, own_name) if _is_same(docker, each, image)), None):
        return name
    with progress.step(f"get the image {image.name}") as report:
        found = _fetch(docker, remote, image, report)
        is_free = not ("@" in image.name or docker.has_image(image.name))
        name = image.name if found == image.name or is_free else own_name
        if name != found:
            docker.tag(found, name)
    return name


def provide_for_service(remote: Remote, image: ServiceImage, project: ComposeProject, operator: Operator) -> None:
    """If possible the very image that the source runs: a newer one may not fit the data. A failure is a warning."""
    docker, name = Containers("", None), Site.of(project).named(image.name)
    try:
        is_outdated = image.is_built and image.theirs and not _is_same(docker, name, image.theirs)
        if docker.has_image(name) and not is_outdated:
            return
        with operator.step(f"get the image {name}") as report:
            if image.theirs and "@" not in name:  # only a pull gives an image its digest
                with suppress(HaopError):  # the next attempt reports its own failure
                    docker.tag(_fetch(docker, remote, image.theirs, report), name)
                    return
            if image.is_built:
                application.build(project, image.service)
            else:
                compose.pull(name, None, report)
    except HaopError as error:
        hint = f"in {project.folder}: docker compose {'build' if image.is_built else 'pull'} {image.service}"
        operator.warn(f"this machine lacks the image of {image.service}: {error.reason}", hint)


def _fetch(docker: Containers, remote: Remote, image: Image, report: Callable[[str], None]) -> str:
    """From its registry, or else through ssh. Returns a reference to it."""
    for published in image.published[:1]:
        with suppress(CommandFailed):
            compose.pull(published, None, report)
    for each in (image.name, *image.published[:1], image.id):
        if _is_same(docker, each, image):
            return each
    remote.fetch_image(image.id, report)
    for each in docker.client.images(quiet=True):
        if _is_same(docker, each, image):
            return str(each)
    raise HaopError(f"the image {image.name} has not arrived", hint="repeat the command")


def _is_same(docker: Containers, name: str, image: Image) -> bool:
    """By its layers: the ID of an image depends on the store of its engine."""
    found = lineage.of(docker, name)
    return found is not None and found.layers == image.layers
