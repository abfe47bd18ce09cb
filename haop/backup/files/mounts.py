"""Asks Compose and Docker for a stack's mounts, and finds those that are new. Changes nothing."""

import os
import platform
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from haop.application import (
    data_mounts,
    declared,
    input_files,
    mount_limits,
    relocation,
    shell_variables,
    without_override,
)
from haop.application.compose_project import ComposeProject
from haop.application.data_directory import DataDirectory
from haop.application.data_mounts import SERVICE
from haop.application.declared import ComposeLocation, DeclaredProject
from haop.application.nesting import is_in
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


def select(stack: Stack, repository: str, exclude: Sequence[str], earlier: Selection | None) -> Selection:
    """Return the mounts to back up. `repository` is the folder for backups.

    `earlier` adds what a stopped service or a former cluster no longer shows.
    """
    docker = Docker()
    stack = as_deployed(stack, Layout.of(earlier) if earlier else None)
    site, declared_project = ComposeLocation.of(stack.project), declarations(stack, earlier)
    containers = data_mounts.containers_of(docker, site)
    layout = _declared_layout(stack, declared_project, repository, earlier)
    layout = deployed.follow(layout, deployed.observe(docker, containers, stack.database_services))
    chosen = selection.choose(layout, exclude, earlier)
    known = {*chosen.known, *layout.limits.closed}
    known |= {source for container in containers for source in mount_sources(container)}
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
        return replace(stack, project=project)
    override = deployed_override(stack.override, project, stack.own_files.folder_name)
    return replace(stack, project=override.project, override=override)


def deployed_override(override: Override, project: ComposeProject, own_folder: str) -> Override:
    """Return an adoption's override with a deployment's folder and files. `own_folder` is the name of haop's."""
    moved = relocation.with_paths_in(Path(project.folder), override, own_folder)
    return replace(moved, project=replace(project, files=[*dict.fromkeys((*project.files, moved.file))]))


def declarations(stack: Stack, earlier: Selection | None) -> DeclaredProject:
    """Return the mounts in the user's Compose files, and the services that are no databases.

    A stack whose files were never on the disk declares nothing, and its containers show all.

    Raises:
        Refused: Compose cannot read the files, or they are gone.
    """
    project = stack.project
    if not deployed.is_on_disk(project):
        if not (earlier and earlier.manifest.has_compose_files):
            return DeclaredProject(project=project.name, mounts=(), services={})
        raise Refused(
            f"the application's Compose files are no longer in {project.folder}",
            hint="if they were moved, run in their folder: docker compose up --detach --force-recreate",
        )
    # This shell may lack what the one that has started the stack had.
    variables = shell_variables.of_project(project, stack.observe().record(Docker())).values
    try:
        if stack.override:
            return without_override.declarations(stack.override, *stack.database_services, variables=variables)
        return declared.read(project, *stack.database_services, variables=variables)
    except (CommandFailed, OSError, UnicodeError) as error:
        hint = f"in {project.folder}, this must work: docker compose config"
        raise Refused(f"haop cannot find the application's files: {error}", hint=hint) from error


def operator_ids(docker: Docker) -> tuple[int, int]:
    """Return the operator's user and group as a container sees them."""
    with translate_errors("ask Docker for its settings"):
        is_rootless = "name=rootless" in (docker.client.info().get("SecurityOptions") or ())
    return (0, 0) if is_rootless else (os.geteuid(), os.getegid())


def new_mounts(accepted: Selection, latest: Selection, containers: Sequence[Listed]) -> tuple[str, ...]:
    """Return the containers' mounts that neither `haop up` nor the latest snapshot has examined.

    An anonymous volume is no new mount: it comes with a new container, which makes a snapshot due.
    """
    others = (
        container for container in containers if container["Labels"].get(SERVICE) not in accepted.manifest.databases
    )
    sources = {source for container in others for source in mount_sources(container)}
    known = (*accepted.known, *latest.known)
    return tuple(sorted(source for source in sources if not any(is_in(source, path) for path in known)))


def new_mounts_hint(where: str = "run: ") -> Hint:
    """Return what to do about new mounts. `where` precedes the command."""
    return Hint(f"to add them, {where}haop backup; if that does not add them: haop up", "up")


def _declared_layout(stack: Stack, project: DeclaredProject, repository: str, earlier: Selection | None) -> Layout:
    """Return the layout as the Compose files and the machine give it."""
    docker = Docker()
    before = Layout.of(earlier) if earlier else None
    limits = mount_limits.of_machine(stack.own_files, stack.project, [repository])
    user, group = operator_ids(docker)
    layout = Layout(
        project=stack.project,
        has_compose_files=deployed.is_on_disk(stack.project),
        deployed_at=before.deployed_at if before else 0,
        declared=replace(project, services={name: _essentials(keys) for name, keys in project.services.items()}),
        limits=replace(limits, closed={**(earlier.closed if earlier else {}), **limits.closed}),
        users={name: tuple(service_users(docker, keys, ())) for name, keys in project.services.items()},
        inputs=tuple(input_files.find(stack.project)[0]),
        user=user,
        group=group,
        home=str(Path.home()),
        own_folder=stack.own_files.folder_name,
    )
    return layout.with_databases(
        {database.service: _data_directory(database, stack, project, before) for database in stack.databases}
    )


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
