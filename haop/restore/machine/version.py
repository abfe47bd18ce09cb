"""Gets the images that the application ran at the time of a snapshot, and starts it."""

import os
import shlex
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any

from haop.application import compose_project, images, services
from haop.application.compose_project import ComposeProject
from haop.backup.files.file_kinds import is_code
from haop.backup.files.manifest import Manifest
from haop.clients.docker import helpers
from haop.clients.docker.daemon import Docker
from haop.errors import HaopError
from haop.model.application_report import Image
from haop.steps.follow import image_transfer
from haop.steps.follow.application.service_images import SourceImage
from haop.system.dialogue import Operator
from haop.system.progress import Progress
from haop.system.tolerance import tolerated


def provide(project: ComposeProject, manifest: Manifest, operator: Operator, *, is_latest: bool) -> Iterator[str]:
    """Get the images and external networks for the user's Compose files. Yield each reason not to start them."""
    config = compose_project.configuration(project)
    if extra := [each for each in _ran(project, manifest) if each not in config["services"]]:  # they have profiles
        config = compose_project.configuration(project, *config["services"], *extra)
    _create_networks(config, operator)
    declared, by_name = config["services"], dict[str, list[str]]()
    for service in sorted(declared.keys() & manifest.images.keys(), key=lambda each: each not in manifest.running):
        by_name.setdefault(declared[service].get("image") or f"{config['name']}-{service}", []).append(service)
    for name, users in by_name.items():
        image, builder = manifest.images[users[0]], next((each for each in users if "build" in declared[each]), None)
        if manifest.database in users:  # any image of its major version will do
            if image.published:
                with tolerated(f"{users[0]} gets the present {name}"), operator.step(f"get the image {name}") as report:
                    _pull_or_build(image, name, project, None, report)
            continue
        try:
            with operator.step(f"get the image {name}") as report:
                is_built = _pull_or_build(image, name, project, builder, report)
        except HaopError as error:
            yield f"cannot get {image.name} for {', '.join(users)}: {error.reason}; {_way_out(image, name, builder)}"
            continue
        if is_built and builder:
            operator.remark(f"{name} is a new build from the restored files")
            newer = None if is_latest else _newer_code(config, builder, manifest.deployed_at.get(builder))
            if newer:
                yield f"{name} may be a later version: {os.path.relpath(newer)} changed after the last deployment"


def start(project: ComposeProject, manifest: Manifest, progress: Progress) -> None:
    """Start the services that ran, or if none did those of a plain start."""
    declared = compose_project.configuration(project, *_ran(project, manifest))["services"]
    if names := [name for name in declared if name != manifest.database]:
        with progress.step("start the application"):
            compose_project.start(project, *names, keeps_images=True)


def require_running(project: ComposeProject, manifest: Manifest, progress: Progress) -> list[str]:
    """Observe the services that `start` has started. Return the others."""
    ran = _ran(project, manifest)
    declared = compose_project.configuration(project, *ran)["services"]
    if names := [name for name in declared if name != manifest.database]:
        # A job such as a migration may have been running, and ends by itself.
        servers = [each for each in ran if declared[each].keys() & {"ports", "expose", "healthcheck"}]
        services.require_running(project, names, servers, progress)
    return [
        each for each in compose_project.configuration(project)["services"] if each not in {*names, manifest.database}
    ]


def _ran(project: ComposeProject, manifest: Manifest) -> list[str]:
    return [
        each for each in compose_project.service_names(project) if each in {*manifest.running} - {manifest.database}
    ]


def _create_networks(config: Mapping[str, Any], operator: Operator) -> None:
    docker = Docker()
    for name in (each["name"] for each in config.get("networks", {}).values() if each.get("external")):
        if not docker.have_networks(name):
            helpers.ensure_network(docker, name)
            operator.caution(
                f"created the external network {name}; its other containers, such as a proxy, are not here"
            )


def _pull_or_build(
    image: Image, name: str, project: ComposeProject, builder: str | None, report: Callable[[str], None]
) -> bool:
    """Give the recorded image this name, or else build one. Return whether it was built."""
    docker = Docker()
    if images.has_same_image(docker, name, image):
        return False
    if SourceImage(name=name, image=image, services=()).names_other_version:
        raise HaopError(f"the Compose files name another version, {name}")
    try:
        image_transfer.provide(docker, None, image, name, report)
    except HaopError:
        if not builder:
            raise
        report("build it")
        compose_project.build(project, builder)
        return True
    return False


def _way_out(image: Image, name: str, builder: str | None) -> str:
    if SourceImage(name=name, image=image, services=()).names_other_version:
        return f"name {image.name} there"
    if image.published:
        digest = shlex.quote(image.published[0])
        return f"to get that version: docker pull {digest}" + ("" if "@" in name else f" && docker tag {digest} {name}")
    return f"to see why: docker compose build {builder}" if builder else "build or load that version yourself"


def _newer_code(config: Mapping[str, Any], service: str, deployed_at: float | None) -> Path | None:
    """Return a file of a service's build context that has changed since its deployment, as by git pull.

    Mounted files do not count: they were in use at once.
    """
    mounted = {each.get("source") for one in config["services"].values() for each in one.get("volumes", ())}
    context = config["services"][service]["build"]["context"]
    if deployed_at is None or context in mounted:
        return None
    for folder, folders, files in os.walk(context):
        folders[:] = [each for each in folders if each != ".git" and f"{folder}/{each}" not in mounted]
        for path in (Path(folder, name) for name in files if is_code(name) and f"{folder}/{name}" not in mounted):
            if path.lstat().st_mtime > deployed_at + 1:  # Docker lists whole seconds
                return path
    return None
