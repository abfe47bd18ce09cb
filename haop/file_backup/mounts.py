"""Finds the application's mounts as a follower does, and selects those that are backed up. Changes nothing."""

import os
import platform
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Any, Self

from haop.application import data_mounts, declared, input_files, mount_limits, without_override
from haop.application.adoption_record import AdoptionRecord
from haop.application.compose_project import ComposeProject
from haop.application.data_mounts import SERVICE, DataMount
from haop.application.declared import ComposeLocation, DeclaredProject, anonymous_name
from haop.application.mount_limits import MountLimits, is_in
from haop.application.mount_names import COMPOSE_FOLDER, is_excluded, unused_entries
from haop.application.omissions import WITH_FILES, Omission
from haop.application.override import Override
from haop.application.override_record import override_of
from haop.docker.containers import Containers
from haop.docker.engine import translate_errors
from haop.errors import CommandFailed, Refused
from haop.file_backup.manifest import Manifest, Mount
from haop.file_backup.records import Selection
from haop.file_sync.survey import service_users
from haop.model.config.spec import ClusterSpec
from haop.model.hint import Hint
from haop.project import Project
from haop.state.core.configuration import PROTECTED_CONTAINER

EXCLUDED = "excluded"
_ANONYMOUS_MARK = f"({Omission.ANONYMOUS})"  # after the name of a new mount that `haop up` cannot add
_OF_HAOP = (Omission.DATABASE_DATA, Omission.BACKUPS, Omission.HAOP_FILES)
# The system paths that hold an application's own settings, and not those of any machine.
_CONFIGURATION = re.compile(
    r"/usr/local/|/etc/(?!localtime|timezone|hosts|resolv|passwd|group|machine-id|ssl/certs|pki)"
)
_PROJECT_FILES = (".git", "Dockerfile", "Gemfile", "package.json", "manage.py", "pyproject.toml", "requirements.txt")
_DATABASE_IMAGE = re.compile(
    r"(^|/)(redis|valkey|keydb|dragonfly|mysql|mariadb|percona|mongo|postgres|postgis|pgvector|timescale|clickhouse"
    r"|elasticsearch|opensearch|meilisearch|typesense|solr|qdrant|influxdb|couchdb|cassandra|neo4j|rabbitmq|kafka)"
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Application:
    """The Compose project whose database haop protects or has adopted, or is about to."""

    root: Path  # haop's project folder
    spec: ClusterSpec
    project: ComposeProject
    database: str  # the service
    data_volume: str | None
    override: Override | None = None

    @classmethod
    def of(cls, project: Project) -> Self | None:
        """Return the application of a project; None if its database is no Compose service of this machine."""
        root, spec = project.root, project.spec
        if spec.container:
            found = PROTECTED_CONTAINER.read(project) or {}
            if not (found.get("project") and (service := spec.container.service)):
                return None
            compose = ComposeProject(**found["project"])
            return cls(root=root, spec=spec, project=compose, database=service, data_volume=found["volume"])
        if not (override := override_of(project)):
            return None
        volume = adoption.taken.volume if (adoption := AdoptionRecord.read(root)) else None
        compose, service = override.project, override.service
        return cls(root=root, spec=spec, project=compose, database=service, data_volume=volume, override=override)

    def declarations(self) -> DeclaredProject:
        """Return the services and mounts of the user's Compose files. Refuses if Compose cannot read them."""
        try:
            if self.override:
                return without_override.declarations(self.override)
            return declared.read(self.project, self.database)
        except (CommandFailed, OSError, UnicodeError) as error:
            hint = f"in {self.project.folder}, this must work: docker compose config"
            raise Refused(f"haop cannot find the application's files: {error}", hint=hint) from error


def select(application: Application, repository: str, exclude: Sequence[str], earlier: Selection | None) -> Selection:
    """Return the mounts to back up. `earlier` adds what a stopped service or a former cluster no longer shows."""
    stack, site, docker = application.declarations(), ComposeLocation.of(application.project), Containers("", None)
    limits = _limits(application, stack, repository, earlier)
    containers = data_mounts.containers_of(docker, site)
    others = [each for each in containers if each["Labels"].get(SERVICE) != application.database]
    folders, omitted = data_mounts.classify_mounts(stack, site, limits, others)
    omitted |= dict.fromkeys(_future_anonymous_volumes(docker, stack, site, others), Omission.ANONYMOUS)
    users = {
        name: {*service_users(docker, service, [each for each in others if each["Labels"].get(SERVICE) == name])}
        for name, service in stack.services.items()
    }
    found = [_folder(each, stack, users, earlier) for each in folders]
    inputs, contexts = input_files.find(application.project)
    found += _single_files(site, inputs, stack, limits, omitted=omitted, users=users)
    for source in (*inputs, *contexts):
        location = site.real(source)
        if os.path.lexists(location) and not any(is_in(location, each.location) for each in found):
            omitted[source] = limits.why_not(location) or "a build context outside the folder"
    chosen = tuple(each for each in found if not is_excluded(each.name, exclude))
    omitted |= {each.name: EXCLUDED for each in found}
    omitted = {name: why for name, why in omitted.items() if all(each.name != name for each in chosen)}
    locations = [each.location for each in chosen]
    unused = unused_entries(exclude, [each.name for each in found])
    left_out = [
        name
        for name, why in omitted.items()
        if why in WITH_FILES or name in {*inputs, *contexts} or _CONFIGURATION.match(name)
    ]
    user, group = operator_ids(docker)
    known = {*limits.closed, *limits.system, *(each.location for each in found)}
    known |= {site.real(each.volume or each.source) for each in stack.mounts if each.source}
    known |= {source for each in others for source in mounted(each)}
    return Selection(
        manifest=Manifest(
            project=asdict(application.project),
            project_name=stack.project,
            database=application.database,
            user=user,
            group=group,
            mounts=chosen,
            left_out=(*left_out, *(each for each in exclude if each not in unused)),
        ),
        private=tuple(
            sorted(limits.private(locations) | mount_limits.paths_inside((m.location for m in found), locations))
        ),
        omitted=omitted,
        machine=platform.node(),
        known=tuple(sorted(known)),
        closed={path: why for path, why in limits.closed.items() if why in _OF_HAOP},
        databases=tuple(each.mount.name for each in folders if _is_of_database(each, stack)),
    )


def operator_ids(docker: Containers) -> tuple[int, int]:
    """Return the operator's user and group as a container sees them."""
    with translate_errors("ask Docker for its settings"):
        is_rootless = "name=rootless" in (docker.client.info().get("SecurityOptions") or ())
    return (0, 0) if is_rootless else (os.geteuid(), os.getegid())


def mounted(container: Mapping[str, Any]) -> list[str]:
    """Return the paths and the named volumes that a listed container mounts."""
    sources = (each.get("Name") or each["Source"] for each in container["Mounts"] if each["Type"] in {"bind", "volume"})
    return [each for each in sources if not data_mounts.is_anonymous(each)]


def new_mounts(selection: Selection, containers: Sequence[Mapping[str, Any]]) -> tuple[str, ...]:
    """Return the paths and volumes that the application's containers have mounted since the selection."""
    others = [each for each in containers if each["Labels"].get(SERVICE) != selection.manifest.database]
    sources = {source for each in others for source in mounted(each)}
    new = {each for each in sources if not any(is_in(each, known) for known in selection.known)}
    anonymous = {
        anonymous_name(mount["Destination"], each["Labels"][SERVICE])
        for each in others
        for mount in each["Mounts"]
        if data_mounts.is_anonymous(mount.get("Name") or "")
    }
    return tuple(sorted(new | {f"{name} {_ANONYMOUS_MARK}" for name in anonymous - selection.omitted.keys()}))


def new_mounts_hint(names: Sequence[str], where: str = "run: ") -> Hint:
    """Return what to do about new mounts. `where` precedes the command."""
    if any(each.endswith(_ANONYMOUS_MARK) for each in names):
        return Hint(f"give each anonymous volume that matters a name in the Compose file; then {where}haop up", "up")
    return Hint(f"to add them, {where}haop up; to leave one out, first name it in backup.exclude", "up")


def _future_anonymous_volumes(
    docker: Containers, stack: DeclaredProject, site: ComposeLocation, containers: Sequence[Mapping[str, Any]]
) -> Iterator[str]:
    """Yield the volumes that the images declare for the services without a container, as after a restore."""
    for service in sorted(stack.services.keys() - {each["Labels"].get(SERVICE) for each in containers}):
        if docker.has_image(image := site.named(stack.services[service]["image"])):
            with translate_errors(f"examine the image {image}"):
                found = docker.client.inspect_image(image)  # type: ignore[no-untyped-call]
            targets = {os.path.normpath(each) for each in (found.get("Config") or {}).get("Volumes") or ()}
            targets -= {each.target for each in stack.mounts if each.service == service}
            yield from (anonymous_name(each, service) for each in sorted(targets))


def _limits(
    application: Application, stack: DeclaredProject, repository: str, earlier: Selection | None
) -> MountLimits:
    own = (each for each in stack.mounts if each.service == application.database)
    data = next((each.source for each in own if is_in(each.target, "/var/lib/postgresql")), "")
    volume = application.data_volume or ComposeLocation.of(application.project).real(data)
    limits = mount_limits.detect_limits(
        application.root, application.spec, application.project, data_volume=volume, repositories=[repository]
    )
    return replace(limits, closed={**(earlier.closed if earlier else {}), **limits.closed})


def _folder(
    found: DataMount, stack: DeclaredProject, users: Mapping[str, set[int]], earlier: Selection | None
) -> Mount:
    name = found.mount.name
    before = (each.users for each in (earlier.manifest.mounts if earlier else ()) if each.name == name)
    return Mount(
        name=name,
        source=found.leads_to,
        location=found.location,
        is_data=_is_written(name, stack) and not (_is_code(found) or _is_of_database(found, stack)),
        is_external=found.mount.is_external,
        is_private=found.is_private,
        users=tuple(sorted(set[int]().union(*before, *(users.get(each, ()) for each in found.services)))),
    )


def _is_written(name: str, stack: DeclaredProject) -> bool:
    return any(
        os.path.normpath(volume["target"]) == mount.target and not volume.get("read_only")
        for mount in stack.mounts
        if mount.name == name
        for volume in stack.services.get(mount.service, {}).get("volumes", ())
    )


def _is_code(found: DataMount) -> bool:
    """Return whether a mount is the Compose folder or a program's source, whose templates are code, too."""
    has_source = found.location.startswith("/") and any(
        os.path.lexists(f"{found.location}/{n}") for n in _PROJECT_FILES
    )
    return found.mount.name == COMPOSE_FOLDER or has_source


def _is_of_database(found: DataMount, stack: DeclaredProject) -> bool:
    images = (stack.services[each]["image"] for each in found.services if each)
    return any(map(_DATABASE_IMAGE.search, images)) and _is_written(found.mount.name, stack)


def _single_files(
    site: ComposeLocation,
    inputs: Sequence[str],
    stack: DeclaredProject,
    limits: MountLimits,
    *,
    omitted: Mapping[str, str],
    users: Mapping[str, set[int]],
) -> Iterator[Mount]:
    """Yield the mounted files, and Compose's own files outside its folder.

    A file within a folder is listed too, because it must keep its owner if a service runs as that user.
    """
    readers = dict[str, set[int]]()
    for mount in stack.mounts:
        if omitted.get(mount.name) == Omission.SINGLE_FILE or data_mounts.is_file(site.real(mount.source)):
            readers.setdefault(mount.source, set()).update(users.get(mount.service, ()))
    for source in inputs:
        if data_mounts.is_file(location := site.real(source)) and not is_in(location, limits.folder):
            readers.setdefault(source, set())
    for source, ids in readers.items():
        location = site.real(source)
        if omitted.get(source, Omission.SINGLE_FILE) == Omission.SINGLE_FILE and not limits.why_not(location):
            yield Mount(
                name=source,
                source=data_mounts.resolve_links(source, limits.folder),
                location=location,
                is_file=True,
                is_private=data_mounts.is_private(location),
                users=tuple(sorted(ids)),
            )
