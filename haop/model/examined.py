"""What `haop doctor` observed of a server, a data directory, a container and this machine. Values only."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from haop.model.hba import Rule
from haop.model.server import Slot
from haop.model.settings import Pending


@dataclass(frozen=True, slots=True, kw_only=True)
class ServerSeen:
    """What a server reports about itself, beyond `haop status`."""

    in_recovery: bool
    settings: Mapping[str, str]  # as pg_settings has them, sizes in bytes
    pending: tuple[Pending, ...] = ()  # take effect after a restart
    overridden: tuple[str, ...] = ()  # set by ALTER SYSTEM, not by haop
    rules: tuple[Rule, ...] = ()
    verifiers: Mapping[str, str] = field(default_factory=dict, repr=False)  # role to its password in pg_authid
    databases: Mapping[str, str] = field(default_factory=dict)  # name to owner
    powers: Mapping[str, str] = field(
        default_factory=dict
    )  # role to the privilege that gives it access to the server's files
    search_path: str | None = None  # set on the application's database
    definers: tuple[str, ...] = ()  # SECURITY DEFINER functions of a superuser without a search_path
    closed: str | None = None  # why the application's database could not be examined
    collations: tuple[str, ...] = ()  # objects whose collation version has changed
    slots: tuple[Slot, ...] = ()
    replay: str = "not paused"
    leftovers: tuple[str, ...] = ()  # folders that an interrupted clone left beside the data directory
    wal_bytes: int = 0  # size of pg_wal
    skew_seconds: float = 0.0  # its clock minus haop's
    skew_within_seconds: float = 0.0  # possible error of the skew: half of the query's duration


@dataclass(frozen=True, slots=True, kw_only=True)
class PlaceSeen:
    """The data directory of a node, and its disk."""

    filesystem: str  # the same for nodes that share a disk
    free_bytes: int
    size_bytes: int
    mode: int
    owned: bool  # by the user that runs the server


@dataclass(frozen=True, slots=True, kw_only=True)
class MountSeen:
    """A mount of a container."""

    kind: str  # volume, bind, tmpfs
    source: str  # a volume's name, a folder
    target: str


@dataclass(frozen=True, slots=True, kw_only=True)
class ContainerSeen:
    """What Docker reports about a container."""

    running: bool  # and not paused
    restart: str
    fence: str  # the content of its fence marker; "" if there is none
    stop_signal: str
    stop_seconds: int
    health: tuple[str, ...]  # the command of its health check
    mounts: tuple[MountSeen, ...]
    published: tuple[str, ...]  # "0.0.0.0:5432"
    leaking: tuple[str, ...]  # environment variables that hold a password of `.env`
    outdated: bool | None  # created from another stack/compose.yaml; None: unknown
    memory_bytes: int  # the limit; 0: none
    common_share: bool  # it is known to have one CPU share together with all other containers


@dataclass(frozen=True, slots=True, kw_only=True)
class VoterSeen:
    """What a member of etcd reports about itself."""

    version: str
    fsync_seconds: float  # the mean time to write to its disk


@dataclass(frozen=True, slots=True, kw_only=True)
class OutlookSeen:
    """What a node sees from its container, in a cluster over several hosts."""

    trips: Mapping[str, float]  # each service of the other hosts with its port, "db2:5432": seconds of a round trip
    closed: Mapping[str, str]  # the same, those that it cannot connect to: the reason
    packages: Mapping[str, str]  # what its image has installed, with versions
    watchdog: str = "missing"  # or read-only, other (no watchdog), idle, armed


@dataclass(frozen=True, slots=True, kw_only=True)
class MachineSeen:
    """This machine, and the programs that haop needs."""

    system: str  # "linux", "darwin"
    memory_bytes: int
    problems: tuple[tuple[str, str], ...] = ()  # missing or outdated programs, each with a hint
    engine: int | None = None  # the major version of Docker
