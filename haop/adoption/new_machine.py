"""What an adopted cluster lacks after the loss of its machine: its image, and in a folder from git its record."""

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
    """Safe to repeat.

    Raises:
        Refused: Compose cannot read the application's files, or the image cannot be pulled or built.
    """
    root = cluster.project.root
    state = AdoptionRecord.read(root)
    try:
        lines = state.override if state else _override_in_folder(cluster.project)
        _provide_image(cluster, lines, progress)
        if lines and not state:
            _write_record(cluster, lines)
    except CommandFailed as error:
        hint = "copy the application's .env, too; try there: docker compose config, and docker compose build"
        raise Refused(f"Compose has failed in {root.parent}: {error.message}", hint=hint) from error


def _override_in_folder(project: Project) -> Override | None:
    root, service = project.root, project.spec.application.service
    if not (service and (file := override_file.find(root.parent))):
        return None
    stack = ComposeProject(name="", folder=str(root.parent), files=start_command.files_including(file, root.parent))
    copy = override_file.backup_path(str(file), root) if override_file.user_text(file).strip() else None
    lines = override_file.located(Override(project=stack, service=service, file=str(file), copy=copy, text=""), root)
    if override_file.named_folder(lines) != root:
        return None
    return replace(lines, project=replace(lines.project, name=compose_project.default_name(lines.project)))


def _provide_image(cluster: Cluster, lines: Override | None, progress: Progress) -> None:
    """No registry has the image of a service that Compose builds."""
    project = cluster.project
    containers, image = cluster.runtime.containers(project.spec.nodes[0].name), node_image(project.spec)
    if lines and image.startswith("haop-adopted-") and not containers.has_image(image):
        stack = relocation.after_rename(project.root, lines).project
        with progress.step(f"build {lines.service}"):
            compose_project.build(stack, lines.service)
        containers.tag(
            compose_project.service(stack, lines.service).get("image", f"{stack.name}-{lines.service}"), image
        )
    pull_missing(containers, image, progress.step, project.spec.compose.platform)


def _write_record(cluster: Cluster, lines: Override) -> None:
    """As if the service had been adopted with the cluster's present version and volume."""
    project, spec = cluster.project, cluster.project.spec
    node, volume = next(iter(spec.application.volumes.items()))
    service = without_override.service(lines, project.dot_haop)
    if not (
        place := destination.data_volume_of(cluster.runtime.containers(node), node_image(spec), service, spec.postgres)
    ):
        raise Refused(f"in your Compose files, {lines.service} has no volume for its PGDATA", hint=f"mount {volume}")
    is_made = cluster.secrets.admin_user == SUPERUSER != spec.owner  # else the application has had that role
    AdoptionRecord(
        container=service.get("container_name", f"{lines.project.name}-{lines.service}-1"),
        id=_NO_CONTAINER,
        taken=replace(place, volume=volume),
        accounts=(Account(name=SUPERUSER, made=is_made, password_key="POSTGRES_PASSWORD"),),  # noqa: S106 - its name
        undo=("haop adopt --undo",),
        override=relocation.write_names(lines, project.root),
        postgres=spec.postgres,
        image=service.get("image", ""),
    ).save(project.root, prepared=True, moved=True, done=True)
