"""Asks Compose and Docker for the application's mounts, and finds those that are new. Changes nothing."""

import os
import platform
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Self

from haop.application import data_mounts, declared, input_files, mount_limits, relocation, without_override
from haop.application.adoption_record import AdoptionRecord
from haop.application.compose_project import ComposeProject
from haop.application.data_directory import DataDirectory
from haop.application.data_mounts import SERVICE
from haop.application.declared import ComposeLocation, DeclaredProject, anonymous_name
from haop.application.mount_limits import is_in
from haop.application.omissions import Omission
from haop.application.override import Override
from haop.application.override_record import override_of
from haop.application.users import service_users
from haop.backup.files import deployed, selection
from haop.backup.files.layout import Layout
from haop.backup.files.records import Selection
from haop.clients.docker.daemon import Docker
from haop.clients.docker.engine import translate_errors
from haop.core.project import Project
from haop.core.state.records.configuration import PROTECTED_CONTAINER
from haop.errors import CommandFailed, Refused
from haop.model.config.spec import ClusterSpec
from haop.model.hint import Hint

_ANONYMOUS_MARK = f"({Omission.ANONYMOUS})"  # after the name of a new mount that `haop up` cannot add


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

    def as_deployed(self, known: Layout | None) -> Self:
        """Return the application with the folder and the Compose files of its latest deployment."""
        containers = data_mounts.containers_of(Docker(), ComposeLocation.of(self.project))
        found = deployed.latest_deployment(
            containers, known if known and known.project.name == self.project.name else None
        )
        project = found[0] if found else self.project
        if not self.override:
            return replace(self, project=project)
        override = deployed_override(self.override, project, self.root.name)
        return replace(self, project=override.project, override=override)

    def declarations(self) -> DeclaredProject:
        """Return the services and mounts of the user's Compose files. Refuses if Compose cannot read them."""
        if not deployed.is_on_disk(self.project):
            raise Refused(
                f"the application's Compose files are not on this machine's disk, in {self.project.folder}: a tool "
                "such as Coolify or Portainer may manage them, or they were moved",
                hint="to back up only the database: --no-backup-files; if the files were moved, first run in their "
                "folder: docker compose up --detach --force-recreate",
            )
        try:
            if self.override:
                return without_override.declarations(self.override)
            return declared.read(self.project, self.database)
        except (CommandFailed, OSError, UnicodeError) as error:
            hint = f"in {self.project.folder}, this must work: docker compose config"
            raise Refused(f"haop cannot find the application's files: {error}", hint=hint) from error


def deployed_override(override: Override, project: ComposeProject, own_folder: str) -> Override:
    """Return an adoption's override with a deployment's folder and files. `own_folder` is the name of haop's."""
    moved = relocation.with_paths_in(Path(project.folder), override, own_folder)
    return replace(moved, project=replace(project, files=[*dict.fromkeys((*project.files, moved.file))]))


def select(application: Application, repository: str, exclude: Sequence[str], earlier: Selection | None) -> Selection:
    """Return the mounts to back up. `earlier` adds what a stopped service or a former cluster no longer shows."""
    before = Layout.of(earlier) if earlier else None
    application = application.as_deployed(before)
    stack, site, docker = application.declarations(), ComposeLocation.of(application.project), Docker()
    containers = data_mounts.containers_of(docker, site)
    others = [each for each in containers if each["Labels"].get(SERVICE) != application.database]
    data = _data_directory(application, stack, before)
    limits = mount_limits.detect_limits(
        application.root, application.spec, application.project, data=None, repositories=[repository]
    )
    user, group = operator_ids(docker)
    layout = Layout(
        project=application.project,
        deployed_at=before.deployed_at if before else 0,
        declared=replace(stack, services={name: _essentials(each) for name, each in stack.services.items()}),
        database=application.database,
        data=data,
        limits=replace(limits, closed={**(earlier.closed if earlier else {}), **limits.closed}),
        users={name: tuple(service_users(docker, service, ())) for name, service in stack.services.items()},
        inputs=tuple(input_files.find(application.project)[0]),
        anonymous=tuple(_future_anonymous_volumes(docker, stack, site, others)),
        user=user,
        group=group,
        home=str(Path.home()),
        own_folder=application.root.name,
    )
    layout = deployed.follow(layout, deployed.observe(docker, containers, application.database))
    chosen = selection.choose(layout, containers, exclude, earlier)
    known = {*chosen.known, *layout.limits.closed, *(source for each in others for source in mounted(each))}
    known |= {site.real(each.volume or each.source) for each in stack.mounts if each.source}
    return replace(chosen, machine=platform.node(), known=tuple(sorted(known)))


def operator_ids(docker: Docker) -> tuple[int, int]:
    """Return the operator's user and group as a container sees them."""
    with translate_errors("ask Docker for its settings"):
        is_rootless = "name=rootless" in (docker.client.info().get("SecurityOptions") or ())
    return (0, 0) if is_rootless else (os.geteuid(), os.getegid())


def mounted(container: Mapping[str, Any]) -> list[str]:
    """Return the paths and the named volumes that a listed container mounts."""
    sources = (each.get("Name") or each["Source"] for each in container["Mounts"] if each["Type"] in {"bind", "volume"})
    return [each for each in sources if not data_mounts.is_anonymous(each)]


def new_mounts(accepted: Selection, latest: Selection, containers: Sequence[Mapping[str, Any]]) -> tuple[str, ...]:
    """Return the containers' mounts that neither `haop up` has accepted, nor the latest snapshot has covered."""
    others = [each for each in containers if each["Labels"].get(SERVICE) != accepted.manifest.database]
    sources = {source for each in others for source in mounted(each)}
    new = {each for each in sources if not any(is_in(each, known) for known in (*accepted.known, *latest.known))}
    anonymous = {
        anonymous_name(mount["Destination"], each["Labels"][SERVICE])
        for each in others
        for mount in each["Mounts"]
        if data_mounts.is_anonymous(mount.get("Name") or "")
    }
    return tuple(sorted(new | {f"{name} {_ANONYMOUS_MARK}" for name in anonymous - accepted.omitted.keys()}))


def new_mounts_hint(names: Sequence[str], where: str = "run: ") -> Hint:
    """Return what to do about new mounts. `where` precedes the command."""
    if any(each.endswith(_ANONYMOUS_MARK) for each in names):
        return Hint(f"give each anonymous volume that matters a name in the Compose file; then {where}haop up", "up")
    return Hint(
        f"to add them, {where}haop backup; if one cannot be added, this says why, and accepts it: haop up", "up"
    )


def _future_anonymous_volumes(
    docker: Docker, stack: DeclaredProject, site: ComposeLocation, containers: Sequence[Mapping[str, Any]]
) -> Iterator[str]:
    """Yield the volumes that the images declare for the services without a container, as after a restore."""
    for service in sorted(stack.services.keys() - {each["Labels"].get(SERVICE) for each in containers}):
        if docker.has_image(image := site.named(stack.services[service]["image"])):
            with translate_errors(f"examine the image {image}"):
                found = docker.client.inspect_image(image)  # type: ignore[no-untyped-call]
            targets = {os.path.normpath(each) for each in (found.get("Config") or {}).get("Volumes") or ()}
            targets -= {each.target for each in stack.mounts if each.service == service}
            yield from (anonymous_name(each, service) for each in sorted(targets))


def _data_directory(application: Application, stack: DeclaredProject, earlier: Layout | None) -> DataDirectory:
    """Return the database's place, for the case that no plain container of the database shows it."""
    site, known = ComposeLocation.of(application.project), earlier.data if earlier else None
    if application.override and (adoption := AdoptionRecord.read(application.root)):
        return DataDirectory.of_adoption(adoption)
    if known and application.data_volume in {None, known.volume}:
        return replace(known, has_node=bool(application.override))  # an adoption may have been undone
    own = (each for each in stack.mounts if each.service == application.database)
    declared = next((each.source for each in own if is_in(each.target, "/var/lib/postgresql")), "")
    return DataDirectory(application.data_volume or site.real(declared))


def _essentials(service: Mapping[str, Any]) -> dict[str, Any]:
    """Return the keys of a service that the selection needs. The others may have secrets."""
    volumes = [{key: each.get(key) for key in ("target", "read_only")} for each in service.get("volumes", ())]
    return {"image": service["image"], "volumes": volumes}
