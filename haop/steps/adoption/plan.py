"""The plan of `haop adopt`: reads the container, its server and its Compose project. Changes nothing.

For a version that is too old for a cluster, it pulls the new image and rehearses the dump.
"""

import os
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from itertools import chain, count
from pathlib import Path
from typing import Any

from haop.application import (
    adoption_record,
    compose_project,
    database_image,
    exposure,
    gitignore,
    logins,
    start_command,
)
from haop.application.adoption_record import AdoptionRecord, Dump
from haop.backup.folder import estimate_new
from haop.backup.space import MORE_SPACE
from haop.clients.docker.compose import check_version
from haop.clients.docker.containers import Containers
from haop.clients.docker.volumes import exists
from haop.core.operations import init
from haop.core.operations.init import check_config, free_ports, name_from
from haop.core.project import CONFIG, adopted_projects, env_file, location, rendering
from haop.core.runtimes.compose import spare_ports
from haop.core.runtimes.local.processes import port_holder
from haop.errors import CommandFailed, Refused
from haop.model.hint import Hint
from haop.steps.adoption import begun, dump, memory, override_placement, override_setup, problems, rules
from haop.steps.adoption.container import OldContainerClient, connect_client
from haop.steps.adoption.facts import AdoptionPlan, OldContainer, OldDatabase, OldServer, Remark
from haop.steps.adoption.old_passwords import known_passwords
from haop.steps.adoption.options import AdoptOptions
from haop.system.alongside import alongside
from haop.system.progress import NO_PROGRESS, Progress


@dataclass(frozen=True, slots=True, kw_only=True)
class _Target:
    """The container that the operator has named, and the cluster that it is to become."""

    container: OldContainer
    name: str
    folder: Path
    in_place: bool  # The container's service stays in its Compose project, and leads to the cluster.


@dataclass(frozen=True, slots=True, kw_only=True)
class _Source:
    """What the container, its server and its Compose files say."""

    container: OldContainer
    server: OldServer
    service: Mapping[str, Any]  # Its keys in the Compose files; empty unless it is adopted in place.
    passwords: Mapping[str, str] = field(repr=False)  # By role, as far as they are known.
    can_stop_with_stack: bool


def plan(
    reference: str, base: Path, directory: Path | None, options: AdoptOptions, progress: Progress = NO_PROGRESS
) -> tuple[Path, AdoptionPlan | AdoptionRecord]:
    """Return the project folder with the adoption's plan, or with the record of an adoption that has begun there.

    A service of the Compose project in `base` is adopted in place, unless a folder is named.

    Raises:
        Refused: the container cannot be adopted; the message lists every reason.
    """
    if not (directory or options.additions) and (resumed := begun.in_place(reference, base, options)):
        return resumed
    with connect_client() as docker:
        docker.require_capable()
        target = _find_target(docker.find(reference, base), reference, base, directory, options)
        if (target.folder / CONFIG).exists() and not options.additions:
            return target.folder, begun.in_folder(target.folder, target.container, options)
        _require_adoptable_container(target.container, options)
        source = _examine(docker, target, options)
    database = _adoptable_database(source, target, options)
    choices = _choose(source, target, options, progress)

    adoption = rules.build_plan(source.container, source.server, choices, database, source.passwords)
    adoption = _with_secrets_outside(adoption, target.folder)
    adoption = memory.with_warning(adoption, reference)
    if target.in_place:
        adoption = _with_override(adoption, source, target.folder, options.files)
    if not options.additions:
        _check_project(target.folder, adoption)
    if source.container.needs_dump:
        adoption = _with_rehearsed_dump(adoption, source, progress)
    return target.folder, adoption


def resolve_compose_files(service: str, base: Path, names: Sequence[Path]) -> tuple[Path, tuple[str, ...]]:
    """Return the folder of the Compose project, and the absolute paths of --file.

    As for Compose, it is the folder of the first file, unless the stack was started with `--project-directory`.

    Raises:
        Refused: a file does not exist.
    """
    paths = [(base / name).parent.resolve() / name.name for name in names]
    if missing := [path for path in paths if not path.is_file()]:
        raise Refused(f"there is no file {missing[0]}", hint="give -f as you give it to docker compose")
    is_here = not paths or bool(adopted_projects(base))
    if not is_here:
        with connect_client() as docker, suppress(Refused):  # The plan reports a missing container.
            is_here = _was_started_in(docker.find(service, base), base)
    folder = base if is_here else paths[0].parent
    return folder, tuple(dict.fromkeys(map(str, paths)))


def with_protection(adoption: AdoptionPlan, protection: init.Protection, *, has_store: bool = False) -> AdoptionPlan:
    """Return the plan with the chosen backups and alerts.

    Raises:
        Refused: the settings of the old server do not allow them.
    """
    adoption = replace(adoption, protection=protection)
    if protection.is_same_disk and not has_store:
        message = f"{protection.backup} is on the disk of the database: if it fails, both are gone"
        hint = "--offsite copies the backups elsewhere, also later"
        adoption = replace(adoption, remarks=(*adoption.remarks, Remark(code="same-disk", message=message, hint=hint)))
    if protection.backup and not adoption.was_protected:
        adoption = _with_space(adoption, has_store=has_store)
    check_config(project_files(adoption)[CONFIG])
    return adoption


def system_identifier(adoption: AdoptionPlan) -> str | None:
    """Return the system identifier that the cluster will have; None if a dump gives it a new one."""
    if adoption.dump:
        return None
    with connect_client() as docker:
        return docker.sql(adoption.container, "SELECT system_identifier FROM pg_control_system()").strip()


def project_files(adoption: AdoptionPlan) -> dict[str, str]:
    """Return the content of the new project's files, by name."""
    rendered = init.with_protection(rendering.project_files(adoption.spec), adoption.protection)
    if adoption.override:
        rendered[gitignore.NAME] = gitignore.text(adoption.spec)
    return {**rendered, ".env": env_file.with_values(rendered[".env"], adoption.environment)}


def default_name(old: OldContainer) -> str:
    """Return the default cluster name. It always differs from the Compose project's name, however long that is."""
    return f"{name_from(Path(old.stack or old.name))[:28].rstrip('-')}-ha"


def _find_target(
    container: OldContainer, reference: str, base: Path, directory: Path | None, options: AdoptOptions
) -> _Target:
    """Decide whether the container is adopted in place, and name the cluster and its folder."""
    is_here = _was_started_in(container, base)
    is_named_by_service = reference == container.service
    in_place = is_here and is_named_by_service and not directory
    if in_place or not (directory or options.folder):
        _require_local_files(container)
    is_of_other_project = is_named_by_service and reference != container.name and not is_here
    if is_of_other_project and not directory and compose_project.default_file(base):
        hint = Hint(
            f"start it: docker compose up --detach; for the other one: haop adopt {container.name} DIR", "adopt"
        )
        raise Refused(
            f"this folder's Compose project has no container of {reference}; {container.name} belongs to another one",
            hint=hint,
        )
    with_files = _with_files(container, options.files, in_place=in_place)
    name = options.name or (name_from(directory.resolve()) if directory else default_name(with_files))
    folder = options.folder or (base / (directory or name)).resolve()
    return _Target(container=with_files, name=name, folder=folder, in_place=in_place)


def _was_started_in(container: OldContainer, folder: Path) -> bool:
    return container.project is not None and Path(container.project.folder).resolve() == folder.resolve()


def _require_local_files(old: OldContainer) -> None:
    """Refuse a container whose Compose files are not on this machine's disk.

    Portainer and Coolify keep the Compose files in their own containers, and write them again at each deployment.
    """
    if old.project and not all(map(os.path.exists, (old.project.folder, *old.project.files))):
        raise Refused(
            f"the Compose files of {old.name} are not on this machine's disk, in {old.project.folder}: a tool such as "
            "Portainer or Coolify may manage them, or they were moved",
            hint=Hint(
                f"adopt it into a folder of its own: haop adopt {old.name} DIR; then, in that tool, remove the "
                "service, and attach the application to the cluster's network, where db:5432 leads to the primary. If "
                "they were moved, first run in their folder: docker compose up --detach --force-recreate",
                "adopt",
            ),
        )


def _with_files(old: OldContainer, files: Sequence[str], *, in_place: bool) -> OldContainer:
    if not files:
        return old
    if not (in_place and old.project):
        hint = "name the service, without DIR, and give -f as you give it to docker compose"
        raise Refused(f"-f is for a service that is adopted in its Compose project, and {old.name} is not", hint=hint)
    return replace(old, project=start_command.with_files(old.project, files))


def _require_adoptable_container(old: OldContainer, options: AdoptOptions) -> None:
    _refuse(old, problems.container_problems(old))
    if not old.needs_dump and (options.image or options.postgres not in {None, int(old.version)}):
        hint = "adopt it without --postgres and --image; then: haop upgrade"
        raise Refused(f"{old.name} has PostgreSQL {old.version}, and is adopted with its own image", hint=hint)


def _examine(docker: OldContainerClient, target: _Target, options: AdoptOptions) -> _Source:
    """Read the container's image, its server and its Compose files."""
    with alongside(check_version):
        container = docker.with_exact_image(target.container)
        queried = docker.query_server(target.container)
        server = replace(
            queried,
            connects_out=bool(container.networks) and docker.connects_out(container, queried),
            mounts_without_backup=docker.mounts_without_backup(container, queried),
        )
    if options.additions:
        server = options.additions.removed_from(server)
    obstacle = _why_not_stop_with_stack(is_podman=docker.is_podman, in_place=target.in_place)
    if options.stop_with_stack and obstacle:
        raise Refused(f"--stop-with-stack: {obstacle}", hint="leave that option out")
    service = _service_config(container, has_named_files=bool(options.files)) if target.in_place else {}
    return _Source(
        # Podman adds the registry to the image's name, and the Compose files have the name as the user wrote it.
        container=replace(container, image_name=service.get("image", container.image_name)),
        server=server,
        service=service,
        passwords=known_passwords(container, server, options.passwords),
        can_stop_with_stack=not obstacle,
    )


def _why_not_stop_with_stack(*, is_podman: bool, in_place: bool) -> str | None:
    if not in_place:
        return "only a service that is adopted in the folder of its Compose file can do that"
    if is_podman:
        return "Podman does not report that a service is asked to stop"
    return None


def _service_config(old: OldContainer, *, has_named_files: bool) -> Mapping[str, Any]:
    assert old.project
    assert old.service
    try:
        return compose_project.service_config(old.project, old.service)
    except CommandFailed as error:
        hint = "set the variables that `docker compose config` needs in this shell"
        if has_named_files:
            hint = f"give every -f that you give to docker compose, in the same order; or {hint}"
        raise Refused(f"Compose cannot read the files of {old.project.name}: {error.message}", hint=hint) from error


def _adoptable_database(source: _Source, target: _Target, options: AdoptOptions) -> OldDatabase:
    """Return the application's database; or refuse with every reason why the server cannot be adopted."""
    old, server = source.container, source.server
    reasons = problems.server_problems(old, server, options.nodes, source.passwords)
    database = problems.application_database(old, server, options.database)
    if isinstance(database, Remark):
        reasons.append(database)
    else:
        reasons += rules.hba_problems(old, server, database, source.passwords, in_place=target.in_place)
        reasons += _in_place_problems(source, database) if target.in_place else ()
    if target.name == old.stack:
        message = f"the cluster cannot have the name of its Compose project, {target.name}"
        reasons.append(Remark(code="name", message=message, hint="choose another name: --name"))
    _refuse(old, reasons)
    assert not isinstance(database, Remark)
    return database


def _in_place_problems(source: _Source, database: OldDatabase) -> list[Remark]:
    old, server, known = source.container, source.server, {*source.passwords.values()}
    roles_without_password = rules.roles_with_new_password(old, server, database, source.passwords)
    socket_users_without_password = [
        name for name, variables in old.socket_users.items() if known.isdisjoint(logins.password_candidates(variables))
    ]
    return [
        *problems.in_place_problems(old, server, roles_without_password, source.service.get("network_mode", "")),
        *problems.service_problems(old, source.service, socket_users_without_password),
    ]


def _refuse(old: OldContainer, reasons: list[Remark]) -> None:
    if reasons:
        hints = "; ".join(dict.fromkeys(reason.hint for reason in reasons if reason.hint))
        raise Refused(f"{old.name} cannot be adopted: {'; '.join(reason.message for reason in reasons)}", hint=hints)


def _choose(source: _Source, target: _Target, options: AdoptOptions, progress: Progress) -> rules.Choices:
    """Fill in what the options leave open. This may ask the operator, and pull the image for a dump."""
    old = source.container
    return rules.Choices(
        name=target.name,
        ports=_node_ports(old, source.server, options, in_place=target.in_place),
        in_place=target.in_place,
        service=source.service,
        stop_with_stack=source.can_stop_with_stack and options.stop_with_stack is not False,
        # A built image gets a name of its own, because the service's next build would take the present one.
        image=f"haop-adopted-{target.name}:{old.id[:12]}" if "build" in source.service else None,
        dump=_dump_choices(source, target.name, options, progress) if old.needs_dump else None,
    )


def _node_ports(old: OldContainer, server: OldServer, options: AdoptOptions, *, in_place: bool) -> tuple[int, ...]:
    """Return a port for each node. The old published port goes to the first node, or in place to the endpoint."""
    published = server.port if old.host_network else old.published.get(server.port, ("", 0))[1]
    inherited = 0 if in_place else published
    lowest = spare_ports.FIRST_PORT if in_place else 5432
    first = options.first_port or inherited or free_ports(1, max(published + 1, lowest))
    holder = old.name if first == published else port_holder(first)
    if first != inherited and holder:
        raise Refused(f"port {first} is in use by {holder}", hint="choose another port: --first-port")
    ports = [first]
    while len(ports) < options.nodes:
        following = free_ports(1, ports[-1] + 1)
        ports.append(following if following != published else free_ports(1, published + 1))
    return tuple(ports)


def _dump_choices(source: _Source, name: str, options: AdoptOptions, progress: Progress) -> rules.DumpChoices:
    containers, platform = Containers(name, None), source.service.get("platform")
    new = dump.choose_target(containers, source.container, options.postgres, options.image, progress, platform=platform)
    # An earlier adoption that was undone has left its volume, so the first name may be taken.
    volumes = chain([f"{name}_adopted"], (f"{name}_adopted{number}" for number in count(2)))
    return rules.DumpChoices(
        postgres=new.postgres,
        image=new.image,
        volume=next(volume for volume in volumes if not exists(containers.client, volume)),
        rejected=dump.rejected_settings(containers, new, source.server.settings),
    )


def _with_secrets_outside(adoption: AdoptionPlan, folder: Path) -> AdoptionPlan:
    if not (move := exposure.plan_for(folder, adoption.container.project)):
        return adoption
    note = Remark(
        code="secrets-folder",
        message=f"haop keeps its passwords and keys {move.summary}",
        hint=f"{folder.name}/.env and {folder.name}/.haop are links; a copy for another machine must follow them",
    )
    return replace(
        adoption, secrets=move, remarks=(*(remark for remark in adoption.remarks if remark.code != note.code), note)
    )


def _with_override(adoption: AdoptionPlan, source: _Source, folder: Path, files: Sequence[str]) -> AdoptionPlan:
    old, config = adoption.container, source.service
    needed = database_image.image_for_override(adoption.spec, compose_project.image_of(config))
    override = override_setup.render(old, source.server, config, folder, adoption.spec, image=needed)
    if files and not compose_project.mounts_of_volume(config, adoption.taken.volume):
        message = f"with these files, {old.service} does not mount {adoption.taken.volume}, which has its data"
        raise Refused(message, hint="give -f as you give it to docker compose")
    chosen = override_placement.choose_file(
        override, override.project, adoption.taken.volume, folder, may_create=not files
    )
    remarks = (*chosen.remarks, *adoption.remarks)
    return replace(adoption, override=chosen.override, start=chosen.command, remarks=remarks)


def _check_project(folder: Path, adoption: AdoptionPlan) -> None:
    """Refuse a folder that is not empty, and a name that is in use."""
    spec, rendered = adoption.spec, project_files(adoption)
    location.require_trusted_destination(folder)
    check_config(rendered[CONFIG])
    existing = [name for name in (*rendered, "stack") if (folder / name).exists() and name != ".gitignore"]
    if existing and not adoption_record.path(folder).exists():
        hint = (
            "choose another name: --name"
            if adoption.override
            else Hint("choose a new folder: haop adopt NAME DIR", "adopt")
        )
        raise Refused(f"{folder} already has a {existing[0]}", hint=hint)
    containers = Containers(spec.name, "not made yet")
    containers.check_all()
    for name in (*(node.name for node in spec.nodes), "cluster"):
        containers.volume_exists(name)
    if containers.have_networks(spec.name):
        raise Refused(f"there already is a network named {spec.name}", hint="choose another name: --name")


def _with_rehearsed_dump(adoption: AdoptionPlan, source: _Source, progress: Progress) -> AdoptionPlan:
    old, spec = adoption.container, adoption.spec
    containers = Containers(spec.name, None)
    transfer = dump.DumpTransfer(containers=containers, spec=spec, old=old, server=source.server, taken=adoption.taken)
    seconds, warnings = transfer.rehearse(source.passwords.get(old.login, ""), progress)
    planned = Dump(version=old.version, restart=old.restart, outage_seconds=seconds)
    return replace(adoption, dump=planned, remarks=(*adoption.remarks, *warnings))


def _with_space(adoption: AdoptionPlan, *, has_store: bool) -> AdoptionPlan:
    space = estimate_new(adoption.protection, adoption.database_bytes, has_store=has_store)
    short = [Remark(code="backup-space", message=space.shortage, hint=MORE_SPACE)] if space.shortage else []
    return replace(adoption, space=space, remarks=(*adoption.remarks, *short))
