"""Finds the stacks of this Docker engine, and haop's projects for them. It asks no server, and reads no user's file."""

import pwd
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, field
from functools import lru_cache
from pathlib import Path

from haop.application import docker_record
from haop.application.compose_project import ComposeProject
from haop.application.mount_names import is_anonymous
from haop.application.recreation import FOLDER, HASH, PROJECT
from haop.backup.config import Archive, archive_with_files
from haop.backup.files.manifest import Manifest
from haop.backup.files.records import SELECTION, STATUS
from haop.backup.store.access import STORE, project_variables
from haop.clients.docker import listing, other_project, swarm
from haop.clients.docker.containers import ADOPTED_SERVICE_OF, IDENTITY
from haop.clients.docker.engine import connect, translate_errors
from haop.clients.docker.listing import Entry
from haop.core.operations.other_machine import parse_spec
from haop.core.project import CONFIG, ENV, identity
from haop.core.state.records.configuration import ADOPTION, APPLIED_CONFIGURATION
from haop.errors import HaopError
from haop.machine.records import Machine, Network, Step
from haop.model import saved_text
from haop.model.config.spec import ClusterSpec
from haop.steps.protect.detection import may_be_postgres

_ONE_OFF = "com.docker.compose.oneoff"
_BUILDER = re.compile(r"/buildx_buildkit_")  # Its volume is a cache.
_parse_spec = lru_cache(maxsize=64)(parse_spec)


@dataclass(frozen=True, slots=True)
class FoundStack:
    """A Compose project, or a container without Compose and its companions."""

    project: str  # as in `Member`
    containers: Sequence[Entry]  # The newest comes first.

    @property
    def name(self) -> str:
        return self.project.removeprefix("/")

    @property
    def runs(self) -> bool:
        return any(map(other_project.runs, self.containers))

    @property
    def compose(self) -> ComposeProject:
        """The project as its newest container was started."""
        if self.project.startswith("/"):
            return ComposeProject.around(self.name)
        labels = max(self.containers, key=other_project.runs)["Labels"]
        files, env_files = (
            labels.get(f"{PROJECT}.{key}", "").split(",") for key in ("config_files", "environment_file")
        )
        return ComposeProject(
            name=self.project,
            folder=labels.get(FOLDER, ""),
            files=tuple(filter(None, files)),
            env_files=tuple(filter(None, env_files)),
        )

    @property
    def mounts(self) -> list[str]:
        """The paths and named volumes of its containers."""
        mounts = (mount for container in self.containers for mount in _file_mounts(container))
        return sorted({source for mount in mounts if not is_anonymous(source := mount.get("Name") or mount["Source"])})


@dataclass(frozen=True, slots=True, kw_only=True)
class FoundProject:
    """A project of haop, as its last `haop up` has applied it."""

    spec: ClusterSpec
    id: str
    root: str
    owner: str
    project: str  # of its stack, as in `Member`; its own name if it has no application, or that has no container
    store: Mapping[str, str] = field(repr=False)
    has_guard: bool  # that runs

    @property
    def step(self) -> Step:
        return (
            Step.PROTECTED if self.spec.container else Step.ADOPTED if self.spec.application.service else Step.CLUSTER
        )

    @property
    def lacks_files(self) -> bool:
        """Whether it has an application, and takes no snapshots of it."""
        return self.step is not Step.CLUSTER and not archive_with_files(self.spec.sidecars)

    @property
    def why_left_out(self) -> str:
        """Why this machine is not the one that backs the project's stack up; "" if it is."""
        if self.spec.rehearsal:
            return "it is a copy or a rehearsal"
        if self.spec.follows:
            return "it follows another machine, which takes the backups"
        if self.step is Step.CLUSTER and Archive.name not in self.spec.sidecars:
            return "it is a copy, or a cluster whose haop.toml has no backups"
        return ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Engine:
    """What is on a Docker engine."""

    stacks: Mapping[str, FoundStack]  # by their projects
    projects: Sequence[FoundProject]
    cluster_ids: Collection[str]  # of all projects, also of those that cannot be read
    manifests: Mapping[str, Manifest]  # of the newest snapshot, by the ID of a project or a member
    networks: Mapping[str, Entry]
    swarm_services: Sequence[str]  # whose tasks have writable mounts here
    without_data: Sequence[str]  # the names of the running containers without Compose that write to no mount

    def projects_of(self, stack: str) -> list[FoundProject]:
        return [project for project in self.projects if project.project == stack]

    def networks_of(self, stack: FoundStack) -> dict[str, Network]:
        """Return the networks of a stack that neither Docker nor haop has made."""
        endpoints = [
            pair for entry in stack.containers for pair in (entry["NetworkSettings"]["Networks"] or {}).items()
        ]
        fixed = {name for name, endpoint in endpoints if any((endpoint.get("IPAMConfig") or {}).values())}
        networks = {}
        for name in sorted({name for name, _ in endpoints} & self.networks.keys() - listing.BUILT_IN_NETWORKS):
            labels = {key: value for key, value in (self.networks[name]["Labels"] or {}).items() if key != HASH}
            if IDENTITY not in labels:
                settings = {**docker_record.settings_of(self.networks[name]), "Labels": labels}
                networks[name] = Network(settings=settings, needs_subnet=name in fixed)
        return networks


def discover(machine: Machine) -> Engine:
    """Ask Docker, and read the applied configurations. A stack that the machine knows keeps its first container."""
    with closing(connect()) as client, translate_errors("list containers and networks"):
        listed, networks = client.containers(all=True), client.networks()
    state_directories = identity.state_directories()
    projects = [project for folder in state_directories if (project := _project(folder, listed))]
    replaced = {(ADOPTION.read_if_intact(folder) or {}).get("id") for folder in state_directories}
    of_user = [
        entry
        for entry in listed
        if not _is_of_haop(entry) and (other_project.runs(entry) or entry["Id"] not in replaced)
    ]
    tasks = [entry for entry in of_user if swarm.service_of(entry["Labels"])]
    by_project = dict[str, list[Entry]]()
    for entry in (entry for entry in of_user if _ONE_OFF in entry["Labels"]):
        by_project.setdefault(entry["Labels"][PROJECT], []).append(entry)
    lone = [entry for entry in of_user if _ONE_OFF not in entry["Labels"] and entry not in tasks]
    known = {*machine.skipped, *(member.project for member in machine.active), *(found.project for found in projects)}
    by_project |= dict(_groups(lone, known))
    records = {member.id: member.records for member in machine.active if member.step is Step.FILES}
    records |= {folder.name: folder for folder in state_directories}
    grouped = {entry["Id"] for entries in by_project.values() for entry in entries}
    return Engine(
        stacks={project: FoundStack(project, entries) for project, entries in sorted(by_project.items())},
        projects=projects,
        cluster_ids={
            *(folder.name for folder in state_directories),
            *(entry["Labels"].get(IDENTITY, "") for entry in listed),
        }
        - {""},
        manifests={id_: manifest for id_, folder in records.items() if (manifest := _manifest(folder))},
        networks={network["Name"]: network for network in networks},
        swarm_services=sorted({str(swarm.service_of(task["Labels"])) for task in tasks if _writes(task)}),
        without_data=sorted(
            name_of(entry) for entry in lone if entry["Id"] not in grouped and other_project.runs(entry)
        ),
    )


def engine_id() -> str:
    """Return the ID that Docker has given itself."""
    with closing(connect()) as client, translate_errors("ask Docker for its settings"):
        return str(client.info()["ID"])


def name_of(container: Entry) -> str:
    """Return a container's own name. Docker lists those of its links, too."""
    return str(min(container["Names"], key=lambda name: name.count("/"))[1:])


def _groups(lone: Sequence[Entry], known: set[str]) -> Iterator[tuple[str, list[Entry]]]:
    """Yield a stack for each container that writes to a mount, unless it is the companion of another one."""

    def rank(entry: Entry) -> tuple[bool, bool, int]:
        return f"/{name_of(entry)}" not in known, not may_be_postgres(entry), entry["Created"]

    grouped = set[str]()
    for entry in sorted(lone, key=rank):
        project = f"/{name_of(entry)}"
        if project in known or (_writes(entry) and entry["Id"] not in grouped):
            companions = [*listing.companions(lone, project)]
            grouped |= {companion["Id"] for companion in companions}
            yield project, companions


def _is_of_haop(container: Entry) -> bool:
    """Return whether haop has made the container, or Docker has for a single command or for its builds."""
    labels = container["Labels"]
    is_temporary = (
        labels.get(PROJECT) == "" or labels.get(_ONE_OFF) == "True" or any(map(_BUILDER.match, container["Names"]))
    )
    return is_temporary or (ADOPTED_SERVICE_OF not in labels and any(name.startswith("io.haop.") for name in labels))


def _file_mounts(container: Entry) -> list[Entry]:
    return [mount for mount in container["Mounts"] or () if mount["Type"] in {"bind", "volume"}]


def _writes(container: Entry) -> bool:
    return any(mount["RW"] for mount in _file_mounts(container))


def _project(state_directory: Path, listed: Sequence[Entry]) -> FoundProject | None:
    folder = APPLIED_CONFIGURATION.path(state_directory)
    with suppress(OSError, ValueError, HaopError):  # `haop list` reports a project that cannot be read.
        config, env = (saved_text.decode((folder / name).read_bytes()) for name in (CONFIG, ENV))
        spec, variables = _parse_spec(config), project_variables(config, env)
        adopted = (entry["Labels"][PROJECT] for entry in listed if entry["Labels"].get(ADOPTED_SERVICE_OF) == spec.name)
        own = (entry for entry in listed if entry["Labels"].get(IDENTITY) == state_directory.name)
        guards = [entry for entry in own if entry["Labels"].get("com.docker.compose.service") == "guard"]
        container = spec.container
        return FoundProject(
            spec=spec,
            id=state_directory.name,
            root=str(identity.project_folder_of(state_directory) or ""),
            owner=_owner(state_directory),
            project=(container.project or f"/{container.name}") if container else next(adopted, spec.name),
            store=variables if STORE in variables else {},
            has_guard=any(entry["State"] == "running" for entry in guards) or not spec.guard.service,
        )
    return None


def _manifest(records: Path) -> Manifest | None:
    status = STATUS.read_if_intact(records)
    selection = (status and status.latest) or SELECTION.read_if_intact(records)
    return selection.manifest if selection else None


def _owner(folder: Path) -> str:
    """Return the name of a folder's owner; "" in the guard's container, which knows only its own users."""
    with suppress(KeyError):
        return pwd.getpwuid(folder.stat().st_uid).pw_name
    return ""
