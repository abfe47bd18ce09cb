"""Examines a container for `haop protect`, and plans what is added to it. Changes nothing."""

import os
import os.path
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from haop.application import compose_project, exposed_backups, exposure
from haop.application.adoption_record import AdoptedVolume
from haop.application.compose_project import ComposeProject
from haop.application.mount_limits import OwnFiles
from haop.application.stack import Database, Stack
from haop.backup import default_folder
from haop.backup import folder as repository_folder
from haop.backup.layout import IDENTIFIER
from haop.backup.service import BackupService
from haop.clients.docker import helpers, volumes
from haop.clients.docker.containers import IDENTITY, Containers
from haop.clients.docker.engine import translate_errors
from haop.core.cluster import Cluster
from haop.core.project import loading, location
from haop.errors import HaopError, Refused
from haop.model.authentication import ADMIN
from haop.model.config.container import NODE, ContainerSpec
from haop.model.config.databases import EXISTING_NAME, EXISTING_NAME_RULE, SQL_NAME
from haop.model.config.deployment import CONTAINER
from haop.model.config.spec import ClusterSpec
from haop.model.hint import Hint
from haop.model.service import State
from haop.model.settings import ARCHIVE
from haop.model.versions import POSTGRES_VERSIONS, SUPPORTED
from haop.steps.adoption import problems
from haop.steps.adoption.container import connect_client
from haop.steps.adoption.facts import OldContainer, OldServer, Remark
from haop.steps.adoption.plan import default_name
from haop.steps.protect import client, setup
from haop.steps.protect.client import ContainerClient
from haop.steps.protect.setup import ServerFacts

_ROLES = ("haop_replicator", "haop_monitor")
_ORDINARY_OWNER = """SELECT rolname FROM pg_database JOIN pg_roles ON pg_roles.oid = datdba
    WHERE datname = 'haop_maintenance' AND NOT rolsuper"""


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """A container that can be protected, and the project for it."""

    root: Path
    container: OldContainer
    spec: ClusterSpec  # only for the templates of the new project
    facts: ServerFacts
    has_roles: bool  # of haop, as from a project whose folder is lost
    mounts_without_backup: tuple[str, ...]
    database_bytes: int
    roles: tuple[str, str] = _ROLES
    secrets: exposure.Move | None = None  # None: they stay in the project folder

    @property
    def application(self) -> Stack:
        return application_of(self.container, self.root, self.spec)


def application_of(container: OldContainer, root: Path, spec: ClusterSpec) -> Stack:
    """Return the application around a database's container."""
    data = AdoptedVolume.of(container.mounts, container.environment.get("PGDATA", ""), spec.postgres)
    volume = data.volume if data else None
    project, service = container.project, container.service
    if not (project and service):
        project, service = ComposeProject.around(container.name), container.name
    return Stack(project, (Database(service, volume),), OwnFiles.of(root, spec))


def find_container(reference: str, base: Path) -> OldContainer:
    """Return the container with that name, or that of the service in the Compose project of the folder `base`."""
    with connect_client() as docker:
        docker.require_capable(needs_host_network=True)
        found = docker.find(reference, base)
    is_here = found.project is not None and Path(found.project.folder).resolve() == base.resolve()
    if reference == found.service != found.name and not is_here and compose_project.default_file(base):
        raise Refused(
            f"this folder's Compose project has no container of {reference}; {found.name} belongs to another one",
            hint=f"start it: docker compose up --detach; for the other one: haop protect {found.name}",
        )
    if found.managed_by_haop:
        raise Refused(
            f"{found.name} belongs to a cluster of haop",
            hint=Hint("to see its backups, in its folder: haop backup list"),
        )
    return found


def selector(found: OldContainer) -> ContainerSpec:
    """Return how to find the container again. A service outlasts the names of its containers."""
    return (
        ContainerSpec(project=found.stack, service=found.service) if found.project else ContainerSpec(name=found.name)
    )


def project_folder(found: OldContainer, base: Path, name: str | None, backup: str | None) -> Path:
    """Return the folder that protects the container, or will. Within a protected project, that is the one."""
    if name:
        return base.resolve() / name
    if base.resolve() in location.protected_projects(base.resolve().parent):
        return base.resolve()
    for folder in location.protected_projects(base.resolve()):
        if protects(folder, found):
            return folder
    orphaned = [
        each for each in location.protected_projects(base.resolve()) if _may_be_renamed(each, found, base, backup)
    ]
    return orphaned[0] if len(orphaned) == 1 else base.resolve() / default_name(found)


def _may_be_renamed(folder: Path, found: OldContainer, base: Path, backup: str | None) -> bool:
    """Return whether a project's container is gone, and may be this one with another name or Compose project."""
    cluster = Cluster.of(loading.load(folder))
    wanted, present = cluster.project.spec.container, cluster.runtime.containers(NODE).inspect(NODE)
    if present:
        return bool(present["Id"] == found.id)
    state = cluster.runtime.state(NODE)
    return (
        bool(wanted and wanted.service == selector(found).service)
        and is_repository(BackupService.of(cluster, running=False).archive.repository, base, backup)
        and (state.state is State.ABSENT or bool(state.left_volume and state.left_volume.container))
    )


def protects(folder: Path, found: OldContainer) -> bool:
    """Return whether the project in a folder is that of the container."""
    project = loading.peek(folder)
    return project is not None and project.spec.container in {selector(found), ContainerSpec(name=found.name)}


def examine(found: OldContainer, root: Path, database: str | None, former: ClusterSpec | None = None) -> Plan:
    """Return the plan for a container that is not protected yet; `former` is its undone cluster.

    Raises:
        Refused: it cannot be protected; the hint has what to change.
    """
    for task in problems.swarm_problems(found):
        raise Refused(f"{found.name} cannot be protected: {task.message}", hint=task.hint)
    if not found.running:
        raise Refused(f"{found.name} does not run", hint=f"start it: {selector(found).start_command}")
    if found.version and found.needs_dump:
        raise Refused(
            f"{found.name} has PostgreSQL {found.version}; haop protects {SUPPORTED}",
            hint=Hint(
                "for hourly dumps, in its folder: haop protect; "
                f"or copy it into a cluster of a newer version: haop adopt {found.service or found.name}",
                "adopt",
            ),
        )
    name = former.name if former else root.name
    containers = Containers(name, "not made yet")
    if helpers.labelled(containers, f"com.docker.compose.project={name}"):
        raise Refused(
            f"there already is a Compose project named {name}",
            hint=f"if its folder is lost: haop join {name} --name {name}; else choose another name: --name",
        )
    inside = ContainerClient(containers, found.id)
    try:
        inside.shell("command -v postgres && id postgres")
    except HaopError as error:
        hint = "name the database's service or container: docker compose ps, or docker ps"
        raise Refused(f"{found.name} has no PostgreSQL that works like the official image", hint=hint) from error
    server = inside.docker.query_catalogue(found)
    facts = ServerFacts.read(inside)
    for problem, hint in _problems(found, server, facts):
        raise Refused(f"{found.name} cannot be protected: {problem}", hint=hint)
    if owner := inside.sql(_ORDINARY_OWNER).strip():
        message = f"{found.name} cannot be protected: {owner} has a database haop_maintenance, whose name haop needs"
        raise Refused(message, hint="rename it: ALTER DATABASE haop_maintenance RENAME TO ...")
    setup.require_possible(facts, found.name)
    _require_route(containers, found, server, facts)
    if former and not database and former.database in server.names:
        database = former.database
    has_roles = any(map(server.role, (ADMIN, *_ROLES, setup.GROUP)))
    return Plan(
        root=root,
        container=found,
        spec=spec_of(found, name, server, database),
        facts=facts,
        has_roles=has_roles,
        mounts_without_backup=inside.docker.mounts_without_backup(found, server),
        database_bytes=server.database_bytes,
        secrets=exposure.plan_for(root, found.project),
    )


def spec_of(found: OldContainer, name: str, server: OldServer, database: str | None) -> ClusterSpec:
    """Return the configuration from which the files of a protected container's project are rendered."""
    database, owner = _application(found, server, database)
    return ClusterSpec(
        name=name,
        postgres=server.major,
        runtime=CONTAINER.runtime,
        container=selector(found),
        database=database,
        owner=owner,
        nodes=(),
        parameters={},
    )


def _problems(found: OldContainer, server: OldServer, facts: ServerFacts) -> Iterator[tuple[str, str]]:
    if server.major not in POSTGRES_VERSIONS:
        yield f"it has PostgreSQL {server.major}", f"this haop protects {SUPPORTED}"
    if server.in_recovery:
        yield "it is a standby", "protect its primary"
    if server.tablespaces:
        yield (
            f"tablespaces cannot be backed up ({', '.join(server.tablespaces)})",
            "move their tables to pg_default, and drop them",
        )
    if Path(server.data) != Path(found.environment.get("PGDATA", "")):
        yield "PGDATA does not name its data directory", f"give the container this variable: PGDATA={server.data}"
    if ARCHIVE in facts.senders:
        yield "another project of haop protects it", "use the folder of that project; if it is lost: haop join"


def _require_route(containers: Containers, found: OldContainer, server: OldServer, facts: ServerFacts) -> None:
    with translate_errors(f"inspect {found.name}"):
        details = containers.client.inspect_container(found.id)
    if not client.routes(containers, details, server.port, is_local=False):
        hint = (
            "with rootless Docker, Docker in a virtual machine, or an overlay or macvlan network, "
            f'publish the port: ports: ["127.0.0.1::{server.port}"]'
        )
        if facts.value("listen_addresses") != "*":
            hint = "add this to the end of the container's command, and restart the container: -c listen_addresses='*'"
        raise Refused(f"{found.name} was not changed: this machine cannot reach its port {server.port}", hint=hint)


def _application(found: OldContainer, server: OldServer, requested: str | None) -> tuple[str, str]:
    """Return the default database and role of commands. All databases are backed up, so a doubt refuses nothing."""
    database = problems.application_database(found, server, requested, EXISTING_NAME, EXISTING_NAME_RULE)
    if isinstance(database, Remark):
        usable = [
            each for each in server.databases if EXISTING_NAME.fullmatch(each.name) and each.name not in server.closed
        ]
        if requested is not None or not usable:
            raise Refused(f"{found.name}: {database.message}", hint=database.hint)
        database = min(usable, key=lambda each: each.name == "postgres")
    owner = server.role(database.owner)
    return database.name, database.owner if owner and owner.login and SQL_NAME.fullmatch(owner.name) else found.login


def is_repository(repository: str | None, base: Path, backup: str | None) -> bool:
    """Return whether the option --backup is left out, or names this repository."""
    return backup is None or os.path.realpath(base / os.path.expanduser(backup)) == os.path.realpath(repository or "")  # noqa: PTH111 - it never raises


def default_repository(plan: Plan) -> Path | None:
    """Return the folder for backups without `--backup`: the one from before an undo, or else an unused one."""
    avoided = exposure.application_folders(plan.root, plan.container.project)
    if not (folder := default_folder.preferred(plan.spec.name, avoided)):
        return None
    if folder.is_dir() and repository_folder.has_backups(folder):
        with suppress(Refused):
            require_own_backups(plan, str(folder))
            return folder
    return default_folder.unused(folder)


def require_own_backups(plan: Plan, repository: str) -> None:
    """Refuse a repository that another project writes to, or that has the backups of another database.

    Also one within the database's own folder, which each backup would contain and a restore would move, and a new
    one within the application.
    """
    data = AdoptedVolume.of(plan.container.mounts, plan.facts.value("data_directory"), plan.spec.postgres)
    if data and data.volume.startswith("/") and Path(repository).is_relative_to(os.path.realpath(data.volume)):
        raise Refused(f"--backup: {repository} is within the database's own folder", hint="choose one elsewhere")
    if not (Path(repository).is_dir() and repository_folder.has_backups(Path(repository))):
        exposed_backups.require_outside(repository, plan.root, plan.container.project)
        return
    containers = Containers(plan.spec.name, None)
    is_used = any(IDENTITY in each["Labels"] for each in volumes.writers(containers.client, repository))
    if (
        is_used
        or (helpers.read_volume(containers, repository, IDENTIFIER) or b"").strip() != plan.facts.system.encode()
    ):
        hint = Hint(
            "; to restore them here, protect with an empty folder first, and name theirs under [backup] in the new "
            "haop.toml; then: haop up --yes, haop restore cluster --latest",
            "up",
            "restore",
        )
        raise Refused(
            f"--backup: {repository} has the backups of another database",
            hint="choose an empty folder" + ("" if is_used else hint),
        )
