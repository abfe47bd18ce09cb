"""A service that a runtime runs, and its state: the interface between engines and runtimes."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime
from enum import StrEnum
from pathlib import Path, PurePosixPath

from haop.model.hint import Hint


class Kind(StrEnum):
    """The kind of a service."""

    NODE = "node"  # a PostgreSQL server
    SIDECAR = "sidecar"  # any other service


@dataclass(frozen=True, slots=True, kw_only=True)
class HealthCheck:
    """A script of the rendered stack that exits with 0 while the service is healthy. Durations as in Compose."""

    script: str
    arguments: tuple[str, ...] = ()
    interval: str = "5s"
    timeout: str = "5s"
    retries: int = 3
    start_period: str | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Volume:
    """A service's data volume: its mount point, and its source if haop did not create it."""

    target: str
    source: str | None = None  # the name of a volume, or a folder of this machine
    is_created: bool = False  # Over hosts, Docker creates that folder if it is missing.


@dataclass(frozen=True, slots=True, kw_only=True)
class Service:
    """Everything that a runtime needs to know about a service.

    The local runtime ignores what only containers have (image, user, volume, capabilities). Paths of secrets are
    relative to the service's own folder of secrets, scripts and files to the rendered stack.
    """

    name: str
    kind: Kind = Kind.SIDECAR
    image: str | None = None
    build: str | None = None  # a folder with a Dockerfile; with an image, that one is built there if it is missing
    arguments: Mapping[str, str] = field(default_factory=dict)  # of the build
    fallback_base: str | None = None  # the argument BASE of a second attempt, if the build fails
    script: str | None = None  # its entrypoint; None: the image's own
    script_text: str | None = field(
        default=None, repr=False
    )  # A single call runs this in place of the installed script.
    entrypoint: tuple[str, ...] = ()  # another one than the image's, if there is no script
    command: tuple[str, ...] = ()  # arguments of the entrypoint
    environment: Mapping[str, str] = field(default_factory=dict)  # never a secret
    # Path to content; mounted as files that only the service can read.
    secrets: Mapping[PurePosixPath, str] = field(default_factory=dict, repr=False)
    runs_haop: bool = False  # it gets haop's code beside its secrets: see `haop.system.package`
    files: Mapping[str, Path] = field(default_factory=dict)  # copied into the stack
    address: str = "127.0.0.1"  # of this machine, on which its port is published
    port: int  # on this machine
    listens_on: int  # inside the container
    aliases: tuple[str, ...] = ()  # more names on the applications' network
    is_adopted: bool = False  # another Compose project creates and removes its container
    on_host_network: bool = False  # on Compose: in its machine's network, and in none of the stack's
    # It has Docker's socket, the machine's processes, the nodes' volumes and the cluster's state directory.
    supervises: bool = False
    is_internal: bool = False  # haop adds and removes it by itself: it is never an orphan
    volume: Volume | None = None
    on_default_network: bool = False  # on Compose: in Docker's default network, so that the stack needs none
    has_queue: bool = False  # on Compose: it gets the lock of the machine's queue
    has_cluster_folder: bool = False  # on Compose: a sidecar gets the volume that the nodes share
    # To their mount points; read-only. Over hosts they are paths of its host, on Compose folders among the records.
    folders: Mapping[str, str] = field(default_factory=dict)
    writable_folders: Mapping[str, str] = field(default_factory=dict)  # on Compose: among the records, too
    init_scripts: str | None = None  # a folder, relative to the stack, whose scripts run in a new cluster
    devices: Mapping[str, str] = field(default_factory=dict)  # of its host, to their paths in the container
    user: str | None = None
    reloads: bool = False  # it notices changed secrets by itself, and needs no restart for them
    # It needs an init process: its program does not reap children, or as process 1 would ignore an early stop signal.
    # As process 1, PostgreSQL would also inherit every orphan, and take its death for the crash of a session.
    reaps: bool = False
    is_urgent: bool = False  # queries or a failover wait for it, so it gets the share of the CPU that a node has
    capabilities: tuple[str, ...] = ()  # Linux capabilities; all others are dropped
    health: HealthCheck | None = None
    stop_signal: str | None = None
    stop_grace: str | None = None  # the time until it is killed

    @property
    def has_secrets(self) -> bool:
        return bool(self.secrets) or self.runs_haop

    def is_based_on(self, image: str | None) -> bool:
        """Return whether the service runs a script of haop in `image`, or has an image that haop builds on `image`."""
        return image is not None and image in {self.image if self.script else None, self.arguments.get("BASE")}


@dataclass(frozen=True, slots=True, kw_only=True)
class Job:
    """A shell script that runs once on a node's disk, whether or not the node runs.

    The runtime adds to its environment: HAOP_VOLUME (the node's folder), PGDATA, HAOP_CLUSTER, HAOP_BINDIR, and
    HAOP_SECRETS (only with `has_network`). In a container it runs as root. Its stdin closes when haop exits.
    """

    name: str  # jobs that run at the same time have different names
    script: str
    arguments: tuple[str, ...]
    environment: Mapping[str, str]  # never a secret
    has_network: bool = False  # it reaches the nodes as their peers do
    image: str | None = None  # that the engine has built for the nodes


class State(StrEnum):
    """The state of a service as the runtime knows it, without a connection to the server."""

    RUNNING = "running"
    PAUSED = "paused"
    STOPPED = "stopped"
    ABSENT = "absent"  # it has no data yet
    UNKNOWN = "unknown"  # its host does not answer


class Problem(StrEnum):
    """A problem of a service that its runtime can detect."""

    OUT_OF_MEMORY = "out of memory: the kernel killed it"
    CUT_OFF = "disconnected from the network"
    NOT_MOUNTED = "its folder is missing, or its disk is not mounted"
    PORT_IN_USE = "another program uses its port"
    RULES_REMOVED = "a reload of the firewall has removed Docker's rules"
    UNHEALTHY = "unhealthy"  # its own health check failed


_BEFORE_A_START: Mapping[Problem | None, str] = {
    # If the power fails while Docker starts a container, Docker itself keeps the container's port after the boot.
    Problem.PORT_IN_USE: "stop the program that has its port (after a power cut, restart Docker)",
    Problem.RULES_REMOVED: "restart Docker",
}


def start_hint(problem: Problem | None, hint: str) -> str:
    """Return the hint that starts a service, after any step that `problem` needs from the machine's administrator.

    >>> start_hint(Problem.RULES_REMOVED, "haop up"), start_hint(None, "haop up")
    ('restart Docker; then haop up', 'haop up')
    """
    return Hint(f"{_BEFORE_A_START[problem]}; then {hint}", includes=[hint]) if problem in _BEFORE_A_START else hint


@dataclass(frozen=True, slots=True)
class LeftVolume:
    """The volume or folder with the data of a protected container's backups, which the container does not use."""

    volume: str
    container: str | None  # It runs on another volume in its place.
    project: str | None  # The volume is named after this Compose project, and not after a new name.


@dataclass(frozen=True, slots=True)
class ServiceState:
    """The state of one service, and what else the runtime knows about it."""

    state: State
    fenced: bool = False
    remark: str | None = None  # how it stopped, or its problem while it is running
    image: str | None = None  # name and digest, of a container
    origin: str | None = None  # the project's folder that it was started from, while it is running
    files_missing: bool = False  # its files in that folder are gone: it cannot be restarted
    intruder: str | None = None  # the process or container that runs on its fenced data
    needs_rebuild: bool = False  # it is fenced, and only a new clone can make it a standby
    put_back: bool = False  # it is fenced, because its owner has put other files into its adopted volume
    other_data: str | None = None  # why a protected container's data are not those of the backups
    other_version: int | None = None  # the major version of such data, if it is not that of the backups
    left_volume: LeftVolume | None = None
    problem: Problem | None = None  # `remark` has the details
    has_failed: bool = False  # it was not stopped on purpose, and the runtime will not start it again
    is_restarting: bool = False  # the runtime will, after a pause
    mounts_left_out: tuple[str, ...] = ()  # SOURCE:TARGET; its container lacks them, because Docker could not make them


@dataclass(frozen=True, slots=True)
class LastExit:
    """The last unexpected exit of a service."""

    at: datetime
    service: str
    how: str


ENDED = "its process ended"


class Request(StrEnum):
    """What somebody has asked Docker to do with a node."""

    STOP = "stop"
    START = "start"
    REPLACE = "replace"  # Compose has created its next container, and will stop this one


@dataclass(frozen=True, slots=True)
class Exit:
    """The exit of a service's process, reported by the runtime at once."""

    service: str
    at: float  # monotonic clock, seconds
    how: str  # "exit code 137, out of memory"; ENDED if the runtime knows no more
    already_reported: bool = False  # whether this exit was reported before, without the reason


@dataclass(frozen=True, slots=True, order=True)
class LogLine:
    """One entry of a node's log; continuation lines belong to the entry that they continue."""

    at: datetime
    node: str
    level: str
    message: str
    code: str | None = None  # SQLSTATE of an error
    client: str | None = None  # application_name of the session
    is_decision: bool = False  # written by haop or its node script, not by the server


@dataclass(frozen=True, slots=True)
class Endpoint:
    """A host and a TCP port, as the client sees them."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"{self.host}:{self.port}"


@dataclass(frozen=True, slots=True, kw_only=True)
class DiskFacts:
    """The data directory of a node, and its disk."""

    filesystem: str  # the same for nodes that share a disk
    free_bytes: int
    size_bytes: int
    mode: int
    owned: bool  # by the user that runs the server
