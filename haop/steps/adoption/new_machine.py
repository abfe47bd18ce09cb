"""Restores an adopted cluster's image, override and adoption record on a new machine."""

import logging
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

from haop.application import compose_project, override_file, relocation, start_command, start_scripts, without_override
from haop.application.adoption_record import Account, AdoptionRecord
from haop.application.compose_project import ComposeProject
from haop.application.override import Override
from haop.core.cluster import Cluster
from haop.core.project import Project
from haop.core.runtimes.compose.preflight import pull_missing
from haop.errors import CommandFailed, Refused
from haop.model.config.spec import node_image
from haop.model.settings import SUPERUSER
from haop.steps.adoption import destination, override_placement, override_setup
from haop.system.progress import Progress

NO_CONTAINER = "0" * 64
_LOG = logging.getLogger(__name__)


def prepare(cluster: Cluster, progress: Progress) -> None:
    """Build or pull the nodes' image, and write the adoption record if it is missing. Idempotent.

    Raises:
        Refused: Compose cannot read the application's files, or the image cannot be pulled or built.
    """
    root = cluster.project.root
    record = AdoptionRecord.read(root)
    with _explaining_compose_errors(root):
        override = record.override if record else _override_in_folder(cluster.project)
        _build_or_pull_image(cluster, override, progress)
        if override and not record:
            _write_record(cluster, override)


def restore_override(project: Project, progress: Progress) -> None:
    """Write the override again if the application's Compose files lack it.

    Without it, `docker compose up` would start a plain server on the first node's volume.

    Raises:
        Refused: Compose cannot read the application's files.
    """
    root, record = project.root, AdoptionRecord.read(project.root)
    recorded = record.override if record else None
    override = recorded and relocation.with_paths_in(root.parent, recorded, root.name)
    if override_file.is_written(override_file.as_on_disk(override, root)) if override else _override_in_folder(project):
        return
    with _explaining_compose_errors(root):
        if not (started := _user_project(root.parent, override)):
            command = f"haop adopt {override.service}" if override else "haop up"
            _LOG.warning("%s has no Compose file; copy the application's there, then: %s", root.parent, command)
            return
        override = override or override_setup.render_from_files(started, root, project.spec)
        volume = record.taken.volume if record else next(iter(project.spec.application.volumes.values()))
        may_create = not Path(override.file).is_file()
        placed = override_placement.choose_file(override, started, volume, root, may_create=may_create).override
        with progress.step(f"write haop's override into {Path(placed.file).name}"):
            override_setup.install(placed, volume)
    if record and recorded:  # with the former folder, from which `renamed.py` moves all other paths
        replace(record, override=relocation.with_paths_in(Path(recorded.project.folder), placed, root.name)).save(root)


def _user_project(folder: Path, override: Override | None) -> ComposeProject | None:
    """Return the application's Compose project with the files that the folder has; None if it has none."""
    if override and compose_project.existing_files(override.project):
        return override.project
    if default := compose_project.default_file(folder):
        usual = (default, *compose_project.override_files(folder)[:1])
        files = start_command.files_including(default, folder) or [*map(str, usual)]
    else:
        only = [*map(str, folder.glob("*compose*.y*ml"))]
        files = next(([*call.files] for call in start_scripts.compose_calls(folder)), only if len(only) == 1 else [])
    if not files:
        return None
    if override:
        return replace(override.project, files=files)
    project = ComposeProject(name="", folder=str(folder), files=files)
    return replace(project, name=compose_project.default_name(project))


@contextmanager
def _explaining_compose_errors(root: Path) -> Iterator[None]:
    try:
        yield
    except CommandFailed as error:
        hint = "copy the application's .env, too; try there: docker compose config, and docker compose build"
        raise Refused(f"Compose has failed in {root.parent}: {error.message}", hint=hint) from error


def _override_in_folder(project: Project) -> Override | None:
    root, service = project.root, project.spec.application.service
    if not (service and (file := override_file.file_with_override(root.parent))):
        return None
    application = ComposeProject(
        name="", folder=str(root.parent), files=start_command.files_including(file, root.parent)
    )
    backup = override_file.backup_path(str(file), root) if override_file.user_text(file).strip() else None
    override = override_file.as_on_disk(
        Override(project=application, service=service, file=str(file), copy=backup, text=""), root
    )
    if override_file.named_folder(override) != root:
        return None
    return replace(override, project=replace(override.project, name=compose_project.default_name(override.project)))


def _build_or_pull_image(cluster: Cluster, override: Override | None, progress: Progress) -> None:
    """Get the nodes' image if it is missing: build it if Compose builds the service, else pull it."""
    project = cluster.project
    containers, image = cluster.runtime.containers(project.spec.nodes[0].name), node_image(project.spec)
    if override and image.startswith("haop-adopted-") and not containers.has_image(image):
        application = relocation.after_rename(project.root, override).project
        declared = compose_project.service_config(application, override.service)
        name = declared.get("image", f"{application.name}-{override.service}")
        if not containers.has_image(name):  # A restore has loaded the image that ran.
            with progress.step(f"build {override.service}"):
                compose_project.build(application, override.service)
        containers.tag(name, image)
    pull_missing(containers, image, progress.step, project.spec.compose.platform)


def _write_record(cluster: Cluster, override: Override) -> None:
    """Write an adoption record as if the service had been adopted with the cluster's present version and volume."""
    project, spec = cluster.project, cluster.project.spec
    node, volume = next(iter(spec.application.volumes.items()))
    service = without_override.service(override, project.dot_haop)
    if not (
        data_volume := destination.data_volume_of(
            cluster.runtime.containers(node), node_image(spec), service, spec.postgres
        )
    ):
        raise Refused(f"in your Compose files, {override.service} has no volume for its PGDATA", hint=f"mount {volume}")
    is_made = cluster.secrets.admin_user == SUPERUSER != spec.owner  # else the application has had that role
    AdoptionRecord(
        container=service.get("container_name", f"{override.project.name}-{override.service}-1"),
        id=NO_CONTAINER,
        taken=replace(data_volume, volume=volume),
        accounts=(Account(name=SUPERUSER, made=is_made, password_key="POSTGRES_PASSWORD"),),  # noqa: S106 - its name
        undo=("haop adopt --undo",),
        override=relocation.write_names(override, project.root),
        postgres=spec.postgres,
        image=service.get("image", ""),
    ).save(project.root, prepared=True, moved=True, done=True)
