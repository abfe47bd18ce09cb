"""Gets the images of an earlier version, and creates and starts its containers from Docker's record."""

import re
from collections.abc import Collection, Iterator, Mapping
from contextlib import closing, suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from haop.application import compose_project, containers, images, logins, recreation, services, shell_variables
from haop.application.compose_project import ComposeProject
from haop.application.docker_record import service_of
from haop.application.recreation import Renaming
from haop.backup.files.images import StoredImages
from haop.backup.files.jobs import FileRepository
from haop.backup.files.manifest import Manifest
from haop.clients.docker.daemon import Docker
from haop.clients.docker.engine import translate_errors
from haop.errors import HaopError
from haop.restore.deployment.history import container_ids
from haop.restore.deployment.overview import described
from haop.restore.machine import version
from haop.restore.machine.containers import Recreation, has_injected_files
from haop.restore.outcome import Remark, Verdict
from haop.restore.preflight import Preflight
from haop.steps.follow import image_transfer
from haop.system.dialogue import Operator
from haop.system.progress import Progress
from haop.system.tolerance import tolerated

_DONE_BY_COMPOSE = re.compile(rb"secrets|configs|post_start")  # Docker's record has no trace of these.
_UPDATERS = re.compile(r"watchtower|ouroboros|whats-up-docker|getwud/")


def to_replace(earlier: Manifest, present: Manifest) -> list[str]:
    """Return the services whose present containers are not those of the earlier version. Pure."""
    ids = {details["Id"] for details in present.docker.containers}
    names = earlier.service_versions.keys() | present.service_versions.keys()
    return sorted(name for name in names if container_ids(earlier, name) != container_ids(present, name) & ids)


def has_other_password(earlier: Manifest, present: Manifest) -> bool:
    """Return whether a variable of a service has another password for a database in the earlier version. Pure."""
    old, new = (
        {
            (service_of(details), name): value
            for details in manifest.docker.all_containers
            for name, value in containers.environment(details).items()
            if logins.without_password(name, value) != value and service_of(details) not in manifest.databases
        }
        for manifest in (earlier, present)
    )
    return any(old[key] != new[key] for key in old.keys() & new.keys())


def has_other_version_run(manifest: Manifest, since: float, *, has_files: bool) -> bool:
    """Return whether a container has started since a time with another version's image, settings or files."""
    docker, versions = Docker(), manifest.service_versions
    with closing(docker.client):
        present = containers.all_of_project(docker, manifest.project["name"])
    return any(
        not has_files or versions.get(service_of(details)) != (details["Image"], containers.settings_digest(details))
        for details in present
        if service_of(details) not in manifest.databases
        and datetime.fromisoformat(details["State"]["StartedAt"]) > datetime.fromtimestamp(since, UTC)
    )


def stage(repository: FileRepository, manifest: Manifest, operator: Operator) -> None:
    """Get the images, networks and volumes of the earlier version. No name moves yet. Raises `HaopError`."""
    docker, stored = Docker(), StoredImages(repository, manifest)
    with closing(docker.client):
        for service in manifest.service_versions:
            if images.find_local(docker, image := manifest.images[service]):
                continue
            with operator.step(f"get the earlier image {image.name}") as report:
                try:
                    if image.id in manifest.stored_images:  # A registry may hang, or may have limits.
                        stored.fetch_image(image.id, report)
                    image_transfer.fetch(docker, None, image, report)
                except HaopError as error:
                    hint = f"load or build {described(image)} yourself; then repeat the command"
                    raise HaopError(f"cannot get the earlier image of {service}: {error.reason}", hint=hint) from error
    if problems := [*_recreation(manifest, ()).create_networks_and_volumes(operator)]:
        raise HaopError(problems[0], hint="correct that; then repeat the command")


def replace(manifest: Manifest, progress: Progress) -> None:
    """Give the earlier images their names, and their services the earlier containers. It is safe to repeat."""
    docker = Docker()
    with closing(docker.client), progress.step("create the containers"):
        of_databases = {manifest.images[service].name for service in manifest.images.keys() & {*manifest.databases}}
        for image in (manifest.images[service] for service in manifest.service_versions):
            is_movable = (
                "@" not in image.name and not image.name.startswith("sha256:") and image.name not in of_databases
            )
            if is_movable and (reference := images.find_local(docker, image)):
                docker.tag(reference, image.name)
        recorded = {details["Id"] for details in manifest.docker.all_containers}
        for details in containers.all_of_project(docker, manifest.project["name"]):
            if service_of(details) not in manifest.databases and details["Id"] not in recorded:
                with translate_errors(f"remove the later container of {service_of(details)}"):
                    docker.client.remove_container(details["Id"], force=True)
        if problems := [*_recreation(manifest, _for_compose(manifest)).create_containers(manifest.service_versions)]:
            raise HaopError(problems[0])


def start(manifest: Manifest, progress: Progress) -> None:
    """Start the services that `running` names, each after those on which it depends."""
    if _for_compose(manifest):
        with tolerated("Compose has not started the application, so it may lack its secrets"):
            version.start(ComposeProject(**manifest.project), manifest, progress)
            return
    docker = Docker()
    with closing(docker.client), progress.step("start the application"):
        present = containers.all_of_project(docker, manifest.project["name"])
        recreation.start(docker, present, manifest.running, besides=manifest.databases)


def verify(manifest: Manifest, checks: Preflight, progress: Progress) -> None:
    """Wait for the health checks, and tell `checks` of a failure. A service without a port or a check may be a job."""
    servers = [
        service_of(details)
        for details in manifest.docker.all_containers
        if details["Config"].get("ExposedPorts") or details["Config"].get("Healthcheck")
    ]
    try:
        services.require_running(ComposeProject(**manifest.project), manifest.running, servers, progress)
    except HaopError as error:
        checks.missing(f"the application does not work: {error.message}", error.hint)


def threats(manifest: Manifest, bad_images: Mapping[str, str], later_folder: str) -> Iterator[Remark]:
    """Say what would bring the later version back, and how to prevent that."""
    declared, docker = _configuration(manifest).get("services", {}), Docker()
    with closing(docker.client):
        for service in declared.keys() & manifest.service_versions.keys():
            name = declared[service].get("image") or f"{manifest.project['name']}-{service}"
            if not images.has_same_image(docker, name, image := manifest.images[service]):
                message = f"the next docker compose up gives {service} {name}, which is not {described(image)}"
                yield Remark(Verdict.MISSING, message, f"give {service} the earlier image in its Compose file")
        with translate_errors("list containers"):
            updaters = [
                listed["Names"][0][1:] for listed in docker.client.containers() if _UPDATERS.search(listed["Image"])
            ]
    for service in (name for name in manifest.service_versions if manifest.images[name].name in bad_images.values()):
        image, keys = manifest.images[service], declared.get(service, {})
        if "build" in keys:
            message = f"a checkout and a build of the later code would bring it back to {service}"
            yield Remark(Verdict.NOTE, message, "to prevent that, revert the change where you deploy from")
            continue
        policy = (
            f", and with pull_policy: {keys['pull_policy']} each start" if keys.get("pull_policy") == "always" else ""
        )
        pin = (
            image.published[0]
            if image.published
            else f"{image.name}-pinned, after: docker tag {image.id[7:19]} {image.name}-pinned"
        )
        message = f"a pull or an updater{policy} would bring the later {image.name} back to {service}"
        yield Remark(Verdict.NOTE, message, f"to prevent that, give {service} the image {pin}")
    if bad_images and updaters:
        message = f"{', '.join(updaters)} may update the application again at any moment"
        yield Remark(Verdict.NOTE, message, f"until the image is pinned: docker stop {' '.join(updaters)}")
    if later_folder != manifest.folder:
        message = f"docker compose up in {later_folder} would deploy the later version; use {manifest.folder}"
        yield Remark(Verdict.NOTE, message)
    elif Path(manifest.folder or "/", ".git").exists():
        yield Remark(Verdict.NOTE, "git still has the later commit, so it shows the earlier files as changes")


def _recreation(manifest: Manifest, for_compose: Collection[str]) -> Recreation:
    names = {service: image.name for service, image in manifest.images.items()}
    same_place = Renaming(project=manifest.project["name"])
    return Recreation(manifest=manifest, renaming=same_place, image_names=names, for_compose=for_compose)


def _for_compose(manifest: Manifest) -> list[str]:
    """Return the services that only Compose can create and start. Most stacks do not have to wait for its answer."""
    files = compose_project.existing_files(ComposeProject(**manifest.project)) if manifest.has_compose_files else ()
    if not any(_DONE_BY_COMPOSE.search(Path(file).read_bytes()) for file in files):
        return []
    declared = _configuration(manifest)
    services = declared.get("services", {}).items()
    return [name for name, keys in services if "post_start" in keys or has_injected_files(keys, declared)]


def _configuration(manifest: Manifest) -> dict[str, Any]:
    """Return the merged configuration of the earlier Compose files; empty if Compose cannot read them here."""
    project = ComposeProject(**manifest.project)
    with suppress(HaopError, OSError):  # The containers come from the record, and need no file.
        if manifest.has_compose_files:
            return compose_project.configuration(
                project, variables=shell_variables.of_project(project, manifest.docker).values
            )
    return {}
