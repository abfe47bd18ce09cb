"""The records of the runtimes: local processes, Compose, and several hosts."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from typing import Any

from haop.core.state.record import Deleted, Entry, Kind, Location, Record
from haop.model.config.hosts import HostSpec
from haop.model.hint import Hint


@dataclass(frozen=True, slots=True)
class DeployedHosts:
    """The hosts on which haop has created parts of a cluster."""

    hosts: tuple[HostSpec, ...] = ()  # all that may have a container or a volume of the cluster
    has_database: bool = False  # the cluster has had a primary since the last `haop down --volumes`

    def with_hosts(self, hosts: Iterable[HostSpec]) -> DeployedHosts:
        """A copy with these hosts added. They replace entries with the same Docker engine."""
        return replace(self, hosts=tuple({host.docker: host for host in (*self.hosts, *hosts)}.values()))

    def without(self, hosts: Iterable[HostSpec]) -> DeployedHosts:
        gone = set(hosts)
        return replace(self, hosts=tuple(host for host in self.hosts if host not in gone))


DEPLOYED_HOSTS = Record(
    "hosts.json",
    DeployedHosts,
    about="Over hosts: the hosts that may have containers or volumes of the cluster.",
    location=Location.PROJECT,
    repair=Hint("delete it, then: haop up", "up"),
)


@dataclass(frozen=True, slots=True)
class SharedFiles:
    """One version of `.env` and the certificate authority, by their paths in the project folder."""

    version: int
    files: Mapping[str, str]


SHARED_FILES = Record(
    "shared.json",
    SharedFiles,
    about="Over hosts: the version of `.env` and the certificate authority that this folder has last written or read.",
    location=Location.PROJECT,
    secret=True,
    repair=Hint("delete it, then: haop up", "up"),
)
METRICS_FOLDER = Entry(
    "metrics", about="The folder that the guard shares with the notifier's container.", kind=Kind.FOLDER, moved=False
)
PLANNED_GUARD_EXIT = Record(
    "guard/planned-exit", str, about="The period in which the guard's container last exited on purpose.", durable=False
)
NODE_FOLDERS = Entry(
    "local",
    about="With local processes: the data, the log and the secrets of each service.",
    kind=Kind.TREE,
    location=Location.PROJECT,
    secret=True,
)
EMPTY_REPOSITORY = Entry(
    ".git",
    about="With local processes: an empty git repository, because `git clean` spares a folder that has one.",
    kind=Kind.TREE,
    location=Location.PROJECT,
    deleted=Deleted.BY_USER,
    durable=False,
)
PROCESS_FOLDER = Entry(
    "processes",
    about="With local processes: the process ID and start time of each service.",
    kind=Kind.TREE,
    location=Location.PROJECT,
    durable=False,
)
POSTGRES_PROGRAMS = Entry(
    "postgres-*",
    about="A copy of PostgreSQL's pip package, if the servers' user cannot read the original.",
    kind=Kind.TREE,
    location=Location.PROJECT,
    deleted=Deleted.BY_USER,
)
SERVICE_SECRETS = Entry(
    "secrets/*",
    about="On Compose: a folder with the passwords, certificates and code of one service.",
    kind=Kind.TREE,
    location=Location.PROJECT,
    secret=True,
    durable=False,
)
BUNDLE = Record(
    "secrets/bundle.tar",
    bytes,
    about="Everything that the service `haop_apply` copies into the volumes.",
    location=Location.PROJECT,
    secret=True,
    durable=False,
)
BUNDLE_VARIABLES = Record(
    "secrets/bundle.env",
    str,
    about="The variables of the service `haop_apply`.",
    location=Location.PROJECT,
    secret=True,
    durable=False,
)
DOCKER_RESOURCES = Record(
    "guard/parts.json",
    dict[str, list[tuple[str, str]]],
    about="The kind and name of each service's Docker resources, so that `haop status` can name a removed one.",
    durable=False,
)
CONTAINER_DEFINITION = Record(
    "guard/containers/*.json",
    dict[str, Any],
    about="Docker's definition of a container, from which the guard creates a removed one again.",
    secret=True,
)
PROTECTED_DEFINITIONS = Record(
    "guard/kept.json",
    dict[str, dict[str, Any]],
    about="The definitions of the services for which placeholder containers run.",
    secret=True,
)


@dataclass(frozen=True, slots=True, kw_only=True)
class SparePort:
    """The port that a node has because its port in `haop.toml` was taken."""

    port: int
    instead_of: int


SPARE_PORTS = Record(
    "guard/ports.json",
    dict[str, SparePort],
    about="The spare port of each node of an adopted cluster whose own port was taken.",
    deleted=Deleted.WITH_CONFIGURATION,
)
