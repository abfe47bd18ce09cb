"""The plan of `haop adopt`: reads the container, its server and its Compose project. Changes nothing.

For a version that is too old for a cluster, it pulls the new image and rehearses the dump.
"""

import os
import re
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from itertools import count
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
from haop.clients.postgres import roles
from haop.core.operations import init
from haop.core.operations.init import check_config, free_ports, name_from
from haop.core.project import CONFIG, adopted_projects, env_file, load, location, rendering
from haop.core.runtimes.compose import spare_ports
from haop.core.runtimes.local.processes import port_holder
from haop.errors import CommandFailed, Refused
from haop.model import saved_text
from haop.model.config.spec import node_image
from haop.model.hint import Hint
from haop.steps.adoption import dump, memory, override_placement, override_setup, problems, renamed, rules
from haop.steps.adoption.container import connect_client
from haop.steps.adoption.facts import Additions, AdoptionPlan, OldContainer, OldServer, Remark
from haop.steps.adoption.unfinished import outdated_folder
from haop.system.alongside import alongside
from haop.system.progress import NO_PROGRESS, Progress

_FIELD = r"(?:\\.|[^:\\])*"


@dataclass(frozen=True, slots=True, kw_only=True)
class AdoptOptions:
    """The command-line options; haop chooses a default for None."""

    name: str | None = None
    files: tuple[str, ...] = ()  # of --file, absolute
    nodes: int = 2
    first_port: int | None = None
    database: str | None = None
    postgres: int | None = None  # the version and the image for a dump
    image: str | None = None
    passwords: tuple[str, ...] = field(default=(), repr=False)  # of --passfile
    stop_with_stack: bool | None = None
    ask_to_stop_with_stack: Callable[[], bool] = lambda: False
    folder: Path | None = None  # of `haop protect`, also once its adoption has begun
    additions: Additions | None = None  # only while the container is protected


def plan(
    reference: str, base: Path, directory: Path | None, options: AdoptOptions, progress: Progress = NO_PROGRESS
) -> tuple[Path, AdoptionPlan | AdoptionRecord]:
    """Return the project folder with the adoption's plan, or with the record of an adoption that has begun there.

    A service of the Compose project in `base` is adopted in place, unless a folder is named.

    Raises:
        Refused: the container cannot be adopted; the message lists every reason.
    """
    if not (directory or options.additions) and (existing := _existing_in_place_record(reference, base)):
        return _resumed(*existing, options)
    with connect_client() as docker:
        docker.require_capable()
        old = docker.find(reference, base)
        is_here = old.project is not None and Path(old.project.folder).resolve() == base.resolve()
        in_place = is_here and reference == old.service and not directory
        if in_place or not (directory or options.folder):
            _require_local_files(old)
        if reference == old.service != old.name and not (is_here or directory) and compose_project.default_file(base):
            raise Refused(
                f"this folder's Compose project has no container of {reference}; {old.name} belongs to another one",
                hint=Hint(
                    f"start it: docker compose up --detach; for the other one: haop adopt {old.name} DIR", "adopt"
                ),
            )
        old = _with_files(old, options.files, in_place=in_place)
        name = options.name or (name_from(directory.resolve()) if directory else default_name(old))
        folder = options.folder or (base / (directory or name)).resolve()
        if (folder / CONFIG).exists() and not options.additions:
            return _resumed(folder, _existing_record(folder, old), options)
        _refuse(old, problems.container_problems(old))
        if not old.needs_dump and (options.image or options.postgres not in {None, int(old.version)}):
            hint = "adopt it without --postgres and --image; then: haop upgrade"
            raise Refused(f"{old.name} has PostgreSQL {old.version}, and is adopted with its own image", hint=hint)
        with alongside(check_version):
            old, server = docker.with_exact_image(old), docker.query_server(old)
            server = replace(
                server,
                connects_out=bool(old.networks) and docker.connects_out(old, server),
                mounts_without_backup=docker.mounts_without_backup(old, server),
            )
        obstacle = "Podman does not report that a service is asked to stop" if docker.is_podman else None
    server = options.additions.removed_from(server) if options.additions else server
    obstacle = obstacle if in_place else "only a service that is adopted in the folder of its Compose file can do that"
    if options.stop_with_stack and obstacle:
        raise Refused(f"--stop-with-stack: {obstacle}", hint="leave that option out")
    config = _service_config(old, has_named_files=bool(options.files)) if in_place else {}
    old = replace(old, image_name=config.get("image", old.image_name))  # Podman writes it out
    known = known_passwords(old, server, options.passwords)
    reasons = problems.server_problems(old, server, options.nodes, known)
    database = problems.application_database(old, server, options.database)
    if isinstance(database, Remark):
        reasons.append(database)
    elif in_place:
        unknown = rules.roles_with_new_password(old, server, database, known)
        reasons += problems.in_place_problems(old, server, unknown, config.get("network_mode", ""))
        sharing = (
            name
            for name, values in old.socket_users.items()
            if {*known.values()}.isdisjoint(logins.password_candidates(values))
        )
        reasons += problems.service_problems(old, config, [*sharing])
    if name == old.stack:
        message = f"the cluster cannot have the name of its Compose project, {name}"
        reasons.append(Remark(code="name", message=message, hint="choose another name: --name"))
    _refuse(old, reasons)
    assert not isinstance(database, Remark)
    choices = rules.Choices(
        name=name,
        ports=_node_ports(old, server, options, in_place=in_place),
        in_place=in_place,
        service=config,
        can_stop_with_stack=not obstacle,
        stop_with_stack=not obstacle
        and (options.ask_to_stop_with_stack() if options.stop_with_stack is None else options.stop_with_stack),
        # The next build of the service would take the image's name.
        image=f"haop-adopted-{name}:{old.id[:12]}" if "build" in config else None,
        dump=_dump_choices(name, old, server, options, progress, platform=config.get("platform"))
        if old.needs_dump
        else None,
    )
    adoption = memory.with_warning(
        _with_secrets_outside(rules.build_plan(old, server, choices, database, known), folder), reference
    )
    if in_place:
        adoption = _with_override(adoption, server, config, folder, options)
    if not options.additions:
        _check_project(folder, adoption)
    return folder, _with_rehearsed_dump(adoption, server, known, progress) if old.needs_dump else adoption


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
        with connect_client() as docker, suppress(Refused):  # the plan reports a missing container
            project = docker.find(service, base).project
            is_here = project is not None and Path(project.folder).resolve() == base.resolve()
    return base if is_here else paths[0].parent, tuple(dict.fromkeys(map(str, paths)))


def _with_files(old: OldContainer, files: Sequence[str], *, in_place: bool) -> OldContainer:
    if not files:
        return old
    if not (in_place and old.project):
        hint = "name the service, without DIR, and give -f as you give it to docker compose"
        raise Refused(f"-f is for a service that is adopted in its Compose project, and {old.name} is not", hint=hint)
    return replace(old, project=start_command.with_files(old.project, files))


def _with_override(
    adoption: AdoptionPlan, server: OldServer, config: Mapping[str, Any], folder: Path, options: AdoptOptions
) -> AdoptionPlan:
    old = adoption.container
    needed = database_image.image_for_override(adoption.spec, compose_project.image_of(config))
    override = override_setup.render(old, server, config, folder, adoption.spec, image=needed)
    if options.files and not compose_project.mounts_of_volume(config, adoption.taken.volume):
        message = f"with these files, {old.service} does not mount {adoption.taken.volume}, which has its data"
        raise Refused(message, hint="give -f as you give it to docker compose")
    chosen = override_placement.choose_file(
        override, override.project, adoption.taken.volume, folder, may_create=not options.files
    )
    remarks = (*chosen.remarks, *adoption.remarks)
    return replace(adoption, override=chosen.override, start=chosen.command, remarks=remarks)


def _with_secrets_outside(adoption: AdoptionPlan, folder: Path) -> AdoptionPlan:
    if not (move := exposure.plan_for(folder, adoption.container.project)):
        return adoption
    note = Remark(
        code="secrets-folder",
        message=f"haop keeps its passwords and keys {move.summary}",
        hint=f"{folder.name}/.env and {folder.name}/.haop are links; a copy for another machine must follow them",
    )
    return replace(
        adoption, secrets=move, remarks=(*(each for each in adoption.remarks if each.code != note.code), note)
    )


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


def _dump_choices(
    name: str, old: OldContainer, server: OldServer, options: AdoptOptions, progress: Progress, *, platform: str | None
) -> rules.DumpChoices:
    containers = Containers(name, None)
    target = dump.choose_target(containers, old, options.postgres, options.image, progress, platform=platform)
    volumes = (f"{name}_adopted{number if number > 1 else ''}" for number in count(1))  # --undo keeps its volume
    return rules.DumpChoices(
        postgres=target.postgres,
        image=target.image,
        volume=next(volume for volume in volumes if not exists(containers.client, volume)),
        rejected=dump.rejected_settings(containers, target, server.settings),
    )


def _with_rehearsed_dump(
    adoption: AdoptionPlan, server: OldServer, known: Mapping[str, str], progress: Progress
) -> AdoptionPlan:
    old, spec = adoption.container, adoption.spec
    containers = Containers(spec.name, None)
    transfer = dump.DumpTransfer(containers=containers, spec=spec, old=old, server=server, taken=adoption.taken)
    seconds, warnings = transfer.rehearse(known.get(old.login, ""), progress)
    planned = Dump(version=old.version, restart=old.restart, outage_seconds=seconds)
    return replace(adoption, dump=planned, remarks=(*adoption.remarks, *warnings))


def _resumed(folder: Path, found: AdoptionRecord, options: AdoptOptions) -> tuple[Path, AdoptionRecord]:
    """Return the folder and record of a begun adoption; refuse an outdated folder, or options that differ from it."""
    project = load(folder)
    if not found.released and (finding := outdated_folder(project)):
        raise Refused(finding.message, hint=finding.hint)
    if options.postgres or options.image:
        spec = project.spec
        if options.postgres not in {None, spec.postgres} or options.image not in {None, node_image(spec)}:
            hint = Hint("run it without --postgres and --image; or begin again after: haop adopt --undo", "adopt")
            raise Refused(f"the cluster in {folder} has the image {node_image(spec)} already", hint=hint)
    if options.stop_with_stack is not None and options.stop_with_stack != project.spec.application.stops_nodes:
        hint = Hint(f"set stop_with_stack under [endpoint] in {folder / CONFIG}, then: haop up", "up")
        raise Refused(f"{found.container} is adopted already", hint=hint)
    return folder, found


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
        adoption = _with_space(adoption, protection.backup, has_store=has_store)
    check_config(project_files(adoption)[CONFIG])
    return adoption


def _with_space(adoption: AdoptionPlan, repository: str, *, has_store: bool) -> AdoptionPlan:
    found = estimate_new(repository, adoption.database_bytes, has_store=has_store)
    short = [Remark(code="backup-space", message=found.shortage, hint=MORE_SPACE)] if found.shortage else []
    return replace(adoption, space=found, remarks=(*adoption.remarks, *short))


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


def _node_ports(old: OldContainer, server: OldServer, options: AdoptOptions, *, in_place: bool) -> tuple[int, ...]:
    """Return a port for each node: the old published port unless the endpoint gets it, then free ports."""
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


def _refuse(old: OldContainer, reasons: list[Remark]) -> None:
    if reasons:
        hints = "; ".join(dict.fromkeys(reason.hint for reason in reasons if reason.hint))
        raise Refused(f"{old.name} cannot be adopted: {'; '.join(r.message for r in reasons)}", hint=hints)


def _existing_in_place_record(service: str, base: Path) -> tuple[Path, AdoptionRecord] | None:
    """Find a started in-place adoption by its record, because the old container may be gone."""
    for config in sorted(base.glob(f"*/{CONFIG}")):
        if (found := AdoptionRecord.read(config.parent)) and found.override and found.override.service == service:
            renamed.require_same_folder(found.override, config.parent.resolve())
            return config.parent.resolve(), found
    return None


def _existing_record(folder: Path, old: OldContainer) -> AdoptionRecord:
    """Return the record of the container's adoption that was started in this folder.

    Raises:
        Refused: the folder belongs to another project.
    """
    if not (found := AdoptionRecord.read(folder)):
        raise Refused(f"{folder} is already a project", hint=Hint("choose a new folder: haop adopt NAME DIR", "adopt"))
    if found.id != old.id and not (found.override and found.container == old.name):
        raise Refused(f"{folder} belongs to the adopted {found.container}, not {old.name}", hint="choose a new folder")
    return found


def known_passwords(old: OldContainer, server: OldServer, given: Sequence[str]) -> dict[str, str]:
    """Return the password of each role, found by matching --passfile and the Compose variables against its hash."""
    candidates = [*dict.fromkeys(filter(None, (*given, old.password, *logins.password_candidates(old.variables))))]
    needed = {old.login, "postgres", *(database.owner for database in server.databases)}
    found = {}
    for role in server.roles:
        if role.login and role.verifier and (role.name in needed or role.verifier.startswith("md5")):
            matching = (each for each in candidates if roles.password_matches(role.verifier, role.name, each))
            if password := next(matching, None):
                found[role.name] = password
    return found


def read_passfile(passfile: Path) -> tuple[str, ...]:
    """Return the passwords in a file like libpq's `.pgpass`.

    Raises:
        Refused: the file cannot be read, or contains no password.
    """
    try:
        lines = saved_text.decode(passfile.read_bytes()).splitlines()
    except (OSError, UnicodeError) as error:
        raise Refused(f"cannot read {passfile}: {getattr(error, 'strerror', None) or error}") from error
    entries = (re.fullmatch(rf"(?!#)(?:{_FIELD}:){{4}}(.+)", line) for line in lines)
    if not (found := tuple(re.sub(r"\\(.)", r"\1", entry[1]) for entry in entries if entry)):
        raise Refused(f"{passfile} has no password", hint="write a line for each role: *:*:*:ROLE:PASSWORD")
    return found
