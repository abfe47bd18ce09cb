"""Restores an adopted cluster's image on a new machine, and the adoption record that a git checkout lacks."""

from dataclasses import replace

from haop.adoption import destination
from haop.application import compose_project, override_file, relocation, start_command, without_override
from haop.application.adoption_record import Account, AdoptionRecord
from haop.application.compose_project import ComposeProject
from haop.application.override import Override
from haop.cluster import Cluster
from haop.errors import CommandFailed, Refused
from haop.model.config.spec import node_image
from haop.model.settings import SUPERUSER
from haop.project import Project
from haop.runtimes.compose.preflight import pull_missing
from haop.system.progress import Progress

_NO_CONTAINER = "0" * 64


def prepare(cluster: Cluster, progress: Progress) -> None:
    """Build or pull the nodes' image, and write the adoption record if it is missing. Idempotent.

    Raises:
        Refused: Compose cannot read the application's files, or the image cannot be pulled or built.
    """
    root = cluster.project.root
    record = AdoptionRecord.read(root)
    try:
        override = record.override if record else _override_in_folder(cluster.project)
        _build_or_pull_image(cluster, override, progress)
        if override and not record:
            _write_record(cluster, override)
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
        with progress.step(f"build {override.service}"):
            compose_project.build(application, override.service)
        containers.tag(
            compose_project.service_config(application, override.service).get(
                "image", f"{application.name}-{override.service}"
            ),
            image,
        )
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
        id=_NO_CONTAINER,
        taken=replace(data_volume, volume=volume),
        accounts=(Account(name=SUPERUSER, made=is_made, password_key="POSTGRES_PASSWORD"),),  # noqa: S106 - its name
        undo=("haop adopt --undo",),
        override=relocation.write_names(override, project.root),
        postgres=spec.postgres,
        image=service.get("image", ""),
    ).save(project.root, prepared=True, moved=True, done=True)
