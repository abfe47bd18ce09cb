"""Asks Compose and Docker for a stack's mounts, and finds those that are new. Changes nothing."""

import os
import platform
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from haop.application import data_mounts, declared, input_files, mount_limits, relocation, without_override
from haop.application.compose_project import ComposeProject
from haop.application.data_directory import DataDirectory
from haop.application.data_mounts import SERVICE
from haop.application.declared import ComposeLocation, DeclaredProject, anonymous_name
from haop.application.mount_limits import is_in
from haop.application.omissions import Omission
from haop.application.override import Override
from haop.application.stack import Database, Listed, Stack, mount_sources
from haop.application.users import service_users
from haop.backup.files import deployed, selection
from haop.backup.files.layout import Layout
from haop.backup.files.records import Selection
from haop.clients.docker.daemon import Docker
from haop.clients.docker.engine import translate_errors
from haop.errors import CommandFailed, Refused
from haop.model.hint import Hint

_ANONYMOUS_MARK = f"({Omission.ANONYMOUS})"  # It follows the name of a new mount that `haop up` cannot add.


def select(stack: Stack, repository: str, exclude: Sequence[str], earlier: Selection | None) -> Selection:
    """Return the mounts to back up. `repository` is the folder for backups.

    `earlier` adds what a stopped service or a former cluster no longer shows.
    """
    docker = Docker()
    stack = as_deployed(stack, Layout.of(earlier) if earlier else None)
    site, declared_project = ComposeLocation.of(stack.project), declarations(stack)
    containers = data_mounts.containers_of(docker, site)
    others = _without_databases(containers, stack.database_services)
    layout = _declared_layout(stack, declared_project, others, repository, earlier)
    layout = deployed.follow(layout, deployed.observe(docker, containers, stack.database_services))
    chosen = selection.choose(layout, containers, exclude, earlier)
    # The operator sees this selection, and so accepts also the mounts that it leaves out.
    known = {*chosen.known, *layout.limits.closed}
    known |= {source for container in others for source in mount_sources(container)}
    known |= {site.real(mount.volume or mount.source) for mount in declared_project.mounts if mount.source}
    return replace(chosen, machine=platform.node(), known=tuple(sorted(known)))


def as_deployed(stack: Stack, known: Layout | None) -> Stack:
    """Return the stack with the folder and the Compose files of its latest deployment."""
    if known and known.project.name != stack.project.name:
        known = None
    containers = data_mounts.containers_of(Docker(), ComposeLocation.of(stack.project))
    deployment = deployed.latest_deployment(containers, known)
    project = deployment[0] if deployment else stack.project
    if not stack.override:
        return replace(stack, origin=project)
    override = deployed_override(stack.override, project, stack.own_files.folder_name)
    return replace(stack, origin=override.project, override=override)


def deployed_override(override: Override, project: ComposeProject, own_folder: str) -> Override:
    """Return an adoption's override with a deployment's folder and files. `own_folder` is the name of haop's."""
    moved = relocation.with_paths_in(Path(project.folder), override, own_folder)
    return replace(moved, project=replace(project, files=[*dict.fromkeys((*project.files, moved.file))]))


def declarations(stack: Stack) -> DeclaredProject:
    """Return the mounts in the user's Compose files, and the services that are no databases.

    Raises:
        Refused: Compose cannot read the files.
    """
    project = stack.project
    if not deployed.is_on_disk(project):
        raise Refused(
            f"the application's Compose files are not on this machine's disk, in {project.folder}: a tool "
            "such as Coolify or Portainer may manage them, or they were moved",
            hint="to back up only the database: --no-backup-files; if the files were moved, first run in their "
            "folder: docker compose up --detach --force-recreate",
        )
    try:
        if stack.override:
            return without_override.declarations(stack.override, *stack.database_services)
        return declared.read(project, *stack.database_services)
    except (CommandFailed, OSError, UnicodeError) as error:
        hint = f"in {project.folder}, this must work: docker compose config"
        raise Refused(f"haop cannot find the application's files: {error}", hint=hint) from error


def operator_ids(docker: Docker) -> tuple[int, int]:
    """Return the operator's user and group as a container sees them."""
    with translate_errors("ask Docker for its settings"):
        is_rootless = "name=rootless" in (docker.client.info().get("SecurityOptions") or ())
    return (0, 0) if is_rootless else (os.geteuid(), os.getegid())


def new_mounts(accepted: Selection, latest: Selection, containers: Sequence[Listed]) -> tuple[str, ...]:
    """Return the containers' mounts that neither `haop up` has accepted, nor the latest snapshot has covered."""
    others = _without_databases(containers, accepted.manifest.databases)
    sources = {source for container in others for source in mount_sources(container)}
    new = {source for source in sources if not any(is_in(source, known) for known in (*accepted.known, *latest.known))}
    anonymous = {
        anonymous_name(mount["Destination"], container["Labels"][SERVICE])
        for container in others
        for mount in container["Mounts"]
        if data_mounts.is_anonymous(mount.get("Name") or "")
    }
    return tuple(sorted(new | {f"{name} {_ANONYMOUS_MARK}" for name in anonymous - accepted.omitted.keys()}))


def new_mounts_hint(names: Sequence[str], where: str = "run: ") -> Hint:
    """Return what to do about new mounts. `where` precedes the command."""
    if any(name.endswith(_ANONYMOUS_MARK) for name in names):
        return Hint(f"give each anonymous volume that matters a name in the Compose file; then {where}haop up", "up")
    return Hint(
        f"to add them, {where}haop backup; if one cannot be added, this says why, and accepts it: haop up", "up"
    )


def _without_databases(containers: Sequence[Listed], databases: Sequence[str]) -> list[Listed]:
    return [container for container in containers if container["Labels"].get(SERVICE) not in databases]


def _declared_layout(
    stack: Stack, project: DeclaredProject, containers: Sequence[Listed], repository: str, earlier: Selection | None
) -> Layout:
    """Return the layout as the Compose files and the machine give it."""
    docker, site = Docker(), ComposeLocation.of(stack.project)
    before = Layout.of(earlier) if earlier else None
    limits = mount_limits.of_machine(stack.own_files, stack.project, [repository])
    user, group = operator_ids(docker)
    layout = Layout(
        project=stack.project,
        deployed_at=before.deployed_at if before else 0,
        declared=replace(project, services={name: _essentials(keys) for name, keys in project.services.items()}),
        limits=replace(limits, closed={**(earlier.closed if earlier else {}), **limits.closed}),
        users={name: tuple(service_users(docker, keys, ())) for name, keys in project.services.items()},
        inputs=tuple(input_files.find(stack.project)[0]),
        anonymous=tuple(_future_anonymous_volumes(docker, project, site, containers)),
        user=user,
        group=group,
        home=str(Path.home()),
        own_folder=stack.own_files.folder_name,
    )
    return layout.with_databases(
        {database.service: _data_directory(database, stack, project, before) for database in stack.databases}
    )


def _future_anonymous_volumes(
    docker: Docker, project: DeclaredProject, site: ComposeLocation, containers: Sequence[Listed]
) -> Iterator[str]:
    """Yield the volumes that the images declare for the services without a container, as after a restore."""
    for service in sorted(project.services.keys() - {container["Labels"].get(SERVICE) for container in containers}):
        if docker.has_image(image := site.named(project.services[service]["image"])):
            with translate_errors(f"examine the image {image}"):
                details = docker.client.inspect_image(image)  # type: ignore[no-untyped-call]
            targets = {os.path.normpath(path) for path in (details.get("Config") or {}).get("Volumes") or ()}
            targets -= {mount.target for mount in project.mounts if mount.service == service}
            yield from (anonymous_name(target, service) for target in sorted(targets))


def _data_directory(
    database: Database, stack: Stack, project: DeclaredProject, earlier: Layout | None
) -> DataDirectory:
    """Return a database's place, for the case that no plain container of the database shows it."""
    if database.adopted_data:
        return database.adopted_data
    known = earlier.databases.get(database.service) if earlier else None
    if known and database.volume in {None, known.volume}:
        # An adoption may have been undone since.
        return replace(known, has_node=bool(stack.override and stack.override.service == database.service))
    mounts = (mount for mount in project.mounts if mount.service == database.service)
    source = next((mount.source for mount in mounts if is_in(mount.target, "/var/lib/postgresql")), "")
    return DataDirectory(database.volume or ComposeLocation.of(stack.project).real(source))


def _essentials(service: Mapping[str, Any]) -> dict[str, Any]:
    """Return the keys of a service that the selection needs. The others may have secrets."""
    volumes = [{key: volume.get(key) for key in ("target", "read_only")} for volume in service.get("volumes", ())]
    return {"image": service["image"], "volumes": volumes}
