"""Gets the images that the application ran at the time of a snapshot, and starts it."""

import os
import re
import shlex
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any

from haop.application import compose_project, containers, images, recreation, services
from haop.application.compose_project import ComposeProject
from haop.application.docker_record import service_of
from haop.backup.files.file_kinds import is_code
from haop.backup.files.images import StoredImages
from haop.backup.files.manifest import CONFIGURATION, Manifest
from haop.clients.docker import helpers
from haop.clients.docker.daemon import Docker
from haop.errors import HaopError
from haop.model.application_report import Image
from haop.steps.follow import image_transfer
from haop.steps.follow.application.service_images import SourceImage
from haop.system.dialogue import Operator
from haop.system.progress import Progress
from haop.system.tolerance import tolerated


def configuration(project: ComposeProject, manifest: Manifest) -> dict[str, Any]:
    """Return the merged configuration with each service that had a container; empty without Compose files."""
    if not manifest.has_compose_files:
        return {}
    config = compose_project.configuration(project)
    known = {*manifest.running, *manifest.deployed_at} & {*compose_project.service_names(project)}
    if extra := sorted(known - config["services"].keys()):  # They have profiles.
        config = compose_project.configuration(project, *config["services"], *extra)
    return config


def provide(
    project: ComposeProject,
    config: Mapping[str, Any],
    names: Mapping[str, str],
    stored: StoredImages,
    operator: Operator,
    *,
    is_latest: bool,
) -> Iterator[str]:
    """Give each service's recorded image its name among `names`. Yield each reason not to start the application."""
    manifest, declared, by_name = stored.manifest, config.get("services", {}), dict[str, list[str]]()
    used = manifest.images.keys() & {*declared, *map(service_of, manifest.docker.all_containers)}
    for service in sorted(used, key=lambda service: (service not in manifest.running, service)):
        by_name.setdefault(names[service], []).append(service)
    for name, users in by_name.items():
        image = manifest.images[users[0]]
        builder = next((service for service in users if "build" in declared.get(service, {})), None)
        if manifest.database in users:  # Any image of its major version will do.
            if image.published or image.id in manifest.stored_images:
                with tolerated(f"{users[0]} gets the present {name}"), operator.step(f"get the image {name}") as report:
                    _get(image, name, stored, report)
            continue
        try:
            with operator.step(f"get the image {name}") as report:
                is_built = _get_or_build(image, name, stored, report, project=project, builder=builder)
        except HaopError as error:
            yield f"cannot get {image.name} for {', '.join(users)}: {error.reason}; {_way_out(image, name, builder)}"
            continue
        if not Docker().has_image(name) and declared:
            operator.caution(
                f"no registry has {name}, and Docker forgets the digest of an image that it loads from a backup; "
                f"before the next docker compose up, give {', '.join(users)} the image {_without_digest(name, image)}"
            )
        elif is_built and builder:
            operator.remark(f"{name} is a new build from the restored files")
            newer = None if is_latest else _newer_code(config, builder, manifest.deployed_at.get(builder))
            if newer:
                yield f"{name} may be a later version: {os.path.relpath(newer)} changed after the last deployment"


def create_unrecorded_networks(config: Mapping[str, Any], operator: Operator) -> None:
    """Create the external networks that the record lacks, because no container had them, or 0.6.0 has written it."""
    docker = Docker()
    for name in (network["name"] for network in config.get("networks", {}).values() if network.get("external")):
        if not docker.have_networks(name):
            helpers.ensure_network(docker, name)
            operator.caution(
                f"created the external network {name}; its other containers, such as a proxy, are not here"
            )


def start(project: ComposeProject, manifest: Manifest, progress: Progress) -> None:
    """Start the services that ran, or if none did those of a plain start."""
    docker, declared = Docker(), _to_start(project, manifest)
    with progress.step("start the application"):
        present = containers.of_project(docker, project.name)
        hashes = {service: details["Config"]["Labels"].get(CONFIGURATION) for service, details in present.items()}
        if others := [
            name for name in declared if not hashes.get(name) or hashes[name] != manifest.configurations.get(name)
        ]:
            compose_project.create(project, *others, keeps_images=True)
        # `docker compose up` runs the hooks of a service, but would fail to pull an image that is known only by its ID.
        is_pullable = not any(details["Config"]["Image"].startswith("sha256:") for details in present.values())
        if declared and is_pullable:
            compose_project.start(project, *declared, keeps_images=True, keeps_containers=True)
        rest = {*recorded_services(manifest), *declared} - {*manifest.databases, *(declared if is_pullable else ())}
        recreation.start(docker, containers.all_of_project(docker, project.name), rest, besides=manifest.databases)


def require_running(project: ComposeProject, manifest: Manifest, progress: Progress) -> list[str]:
    """Observe the services that `start` has started. Return the others."""
    declared, ran = _to_start(project, manifest), recorded_services(manifest)
    if names := {*declared, *ran}:
        # A job such as a migration may have been running, and ends by itself.
        servers = [name for name in ran if declared.get(name, {}).keys() & {"ports", "expose", "healthcheck"}]
        services.require_running(project, names, servers if declared else ran & {*manifest.running}, progress)
    usual = compose_project.configuration(project)["services"] if manifest.has_compose_files else ()
    return [name for name in usual if name not in {*names, manifest.database}]


def recorded_services(manifest: Manifest) -> set[str]:
    """Return the services to start without Compose: those that ran, or all of a stack without files that was down."""
    ran = {*manifest.running} - {*manifest.databases}
    if ran or manifest.has_compose_files:
        return ran
    return {*map(service_of, manifest.docker.all_containers)} - {*manifest.databases}


def _to_start(project: ComposeProject, manifest: Manifest) -> dict[str, Any]:
    """Return the configuration of each service that Compose starts: those that ran, and those that they need."""
    if not manifest.has_compose_files:
        return {}
    ran = [name for name in compose_project.service_names(project) if name in {*manifest.running} - {manifest.database}]
    declared = compose_project.configuration(project, *ran)["services"]
    return {name: keys for name, keys in declared.items() if name != manifest.database}


def _get_or_build(
    image: Image,
    name: str,
    stored: StoredImages,
    report: Callable[[str], None],
    *,
    project: ComposeProject,
    builder: str | None,
) -> bool:
    """Give the recorded image this name, or else build one. Return whether it was built."""
    try:
        _get(image, name, stored, report)
    except HaopError:
        if not builder or SourceImage(name=name, image=image, services=()).names_other_version:
            raise
        report("build it")
        compose_project.build(project, builder)
        return True
    return False


def _get(image: Image, name: str, stored: StoredImages, report: Callable[[str], None]) -> None:
    """Find the recorded image on this machine, in its registry, or in the backup."""
    docker = Docker()
    if images.has_same_image(docker, name, image):
        return
    if SourceImage(name=name, image=image, services=()).names_other_version:
        raise HaopError(f"the Compose files name another version, {name}")
    try:
        image_transfer.provide(docker, stored, image, name, report)
    except HaopError:
        if "@" not in name or image.id not in stored.manifest.stored_images:
            raise
        image_transfer.provide(docker, stored, image, _without_digest(name, image), report)


def _without_digest(name: str, image: Image) -> str:
    """Return a name for an image that is pinned by its digest, which no other version has."""
    repository = re.sub(r"(:[^:/@]*)?@.*", "", name)
    return f"{repository}:restored-{image.fingerprint[:12]}"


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
