"""Gets the images that the application ran at the time of a snapshot, and starts it."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

from haop.application import compose_project, images, services
from haop.application.compose_project import ComposeProject
from haop.application.declared import ComposeLocation
from haop.docker.containers import Containers
from haop.errors import HaopError
from haop.file_backup.manifest import Manifest
from haop.file_backup.mounts import Application
from haop.follow import image_transfer
from haop.follow.application.service_images import SourceImage
from haop.model.application_report import Image
from haop.system.progress import Progress
from haop.system.tolerance import tolerated


def provide_database_image(project: ComposeProject, manifest: Manifest, progress: Progress) -> None:
    """Pull a protected container's image by its digest: its tag may stand for another major version by now."""
    if (image := manifest.images.get(manifest.database)) and image.published:
        with tolerated(f"{manifest.database} gets the present image of its name"):
            if name := compose_project.image_of(compose_project.service_config(project, manifest.database)):
                with progress.step(f"get the image {name}") as report:
                    _pull(image, name, report)


def provide_images(application: Application, manifest: Manifest, progress: Progress) -> Iterator[str]:
    """Pull each service's image by its digest, or build it. Yield a sentence for each that this machine lacks."""
    declared, site = application.declarations().services, ComposeLocation.of(application.project)
    by_name: dict[str, list[str]] = {}
    for service in sorted(declared.keys() & manifest.images.keys(), key=lambda each: each not in manifest.running):
        if service in manifest.running or not declared[service].get("profiles"):
            by_name.setdefault(site.named(declared[service]["image"]), []).append(service)
    for name, users in by_name.items():
        image = manifest.images[users[0]]
        try:
            with progress.step(f"get the image {name}") as report:
                _pull_or_build(image, name, application.project, {each: declared[each] for each in users}, report)
        except HaopError as error:
            wanted = next(iter(image.published), f"{image.name} with the ID {image.id.rpartition(':')[2][:12]}")
            yield f"cannot get the image of {', '.join(users)}, {wanted}: {error.reason}"


def start(application: Application, manifest: Manifest, progress: Progress) -> None:
    """Start the services that ran, or else those of a plain start, and observe that they run."""
    project = application.project
    ran = [each for each in compose_project.service_names(project) if each in manifest.running]
    ran = [each for each in ran if each != application.database]
    if names := _with_dependencies(project, ran, application.database):
        with progress.step("start the application"):
            compose_project.start(project, *names, keeps_images=True)
        services.require_running(project, names, (), progress)


def _with_dependencies(project: ComposeProject, ran: Sequence[str], database: str) -> list[str]:
    """Return the services of a plain start too, because a snapshot may have been taken during a deployment."""
    found = {
        **compose_project.configuration(project)["services"],
        **compose_project.configuration(project, *ran)["services"],
    }
    return [name for name in found if name != database]


def _pull_or_build(
    image: Image,
    name: str,
    project: ComposeProject,
    users: Mapping[str, Mapping[str, Any]],
    report: Callable[[str], None],
) -> None:
    try:
        _pull(image, name, report)
    except HaopError:
        if not (builder := next((each for each, service in users.items() if "build" in service), None)):
            raise
        report("build it")
        compose_project.build(project, builder)


def _pull(image: Image, name: str, report: Callable[[str], None]) -> None:
    docker = Containers("", None)
    if images.has_same_image(docker, name, image):
        return
    if SourceImage(name=name, image=image, services=()).names_other_version:
        raise HaopError(f"the Compose files name {name}, but {image.name} was running")
    image_transfer.provide(docker, None, image, name, report)
