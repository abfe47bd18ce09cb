"""What `haop doctor` observes: servers, containers, hosts and this machine."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from haop.model.server import Slot
from haop.model.settings import PendingSetting


@dataclass(frozen=True, slots=True, kw_only=True)
class HbaRule:
    """A line of `pg_hba.conf`, from `pg_hba_file_rules`."""

    line: int
    kind: str  # local, host, hostssl, ...
    databases: tuple[str, ...]
    address: str  # "" for a local line
    method: str
    error: str | None
    text: str  # type, databases, users, addresses

    @property
    def weak(self) -> bool:
        """Whether the method is weaker than scram-sha-256; `peer` is fine on the Unix socket."""
        strong = {"scram-sha-256", "reject"} | ({"peer"} if self.kind == "local" else set())
        return not self.error and self.method not in strong


def hba_problems(rules: Sequence[HbaRule]) -> tuple[str, ...]:
    """Describe each line of `pg_hba.conf` that is weak, or that the server cannot read.

    >>> hba_problems([HbaRule(line=3, kind="host", databases=("all",), address="10.0.0.0", method="trust", error=None,
    ...                   text="host all all 10.0.0.0 255.0.0.0")])
    ('line 3: host all all 10.0.0.0 255.0.0.0 trust',)
    """
    weak = (f"line {rule.line}: {rule.text} {rule.method}".rstrip() for rule in rules if rule.weak)
    broken = (f"line {rule.line}: {rule.error}" for rule in rules if rule.error)
    return (*weak, *broken)


@dataclass(frozen=True, slots=True, kw_only=True)
class ServerFacts:
    """A server's state, beyond the facts of `haop status`."""

    in_recovery: bool
    settings: Mapping[str, str]  # as pg_settings has them, sizes in bytes
    pending: tuple[PendingSetting, ...] = ()  # take effect after a restart
    overridden: tuple[str, ...] = ()  # set by ALTER SYSTEM, not by haop
    rules: tuple[HbaRule, ...] = ()
    verifiers: Mapping[str, str] = field(default_factory=dict, repr=False)  # role to its password in pg_authid
    databases: Mapping[str, str] = field(default_factory=dict)  # name to owner
    # Role to the privilege that gives it access to the files of the server.
    privileges: Mapping[str, str] = field(default_factory=dict)
    # Where ALTER ROLE or ALTER DATABASE lets commits wait for no standby, as SQL: "ROLE ALL IN DATABASE shop".
    asynchronous_roles: tuple[str, ...] = ()
    bootstrap_role: str = "postgres"  # the superuser that initdb has created
    search_path: str | None = None  # set on the application's database
    definers: tuple[str, ...] = ()  # SECURITY DEFINER functions of a superuser without a search_path
    closed: str | None = None  # why the application's database could not be examined
    collations: tuple[str, ...] = ()  # objects whose collation version has changed
    ascii_ctype: tuple[str, ...] = ()  # databases whose LC_CTYPE classifies only ASCII
    slots: tuple[Slot, ...] = ()
    replay: str = "not paused"
    leftovers: tuple[str, ...] = ()  # folders that an interrupted clone left next to the data directory
    wal_bytes: int = 0  # size of pg_wal
    skew_seconds: float = 0.0  # its clock minus haop's
    skew_within_seconds: float = 0.0  # possible error of the skew: half of the query's duration


@dataclass(frozen=True, slots=True, kw_only=True)
class MountFacts:
    """A mount of a container."""

    kind: str  # volume, bind, tmpfs
    source: str  # a volume's name, a folder
    target: str


@dataclass(frozen=True, slots=True, kw_only=True)
class ContainerFacts:
    """A container's state, from `docker inspect`."""

    running: bool  # and not paused
    restart: str
    fence: str  # the content of its fence marker; "" if there is none
    stop_signal: str
    stop_seconds: int
    health: tuple[str, ...]  # the command of its health check
    mounts: tuple[MountFacts, ...]
    published: tuple[str, ...]  # "0.0.0.0:5432"
    leaking: tuple[str, ...]  # environment variables that hold a password of `.env`
    outdated: bool | None  # created from another stack/compose.yaml; None: unknown
    memory_bytes: int  # the limit; 0: none
    common_share: bool  # it is known to have one CPU share together with all other containers
    image_id: str = ""
    digest: str = ""  # of its image in a registry; the ID if it came from none


@dataclass(frozen=True, slots=True, kw_only=True)
class EtcdMemberFacts:
    """The version and disk latency of an etcd member."""

    version: str
    fsync_seconds: float  # the mean time to write to its disk


@dataclass(frozen=True, slots=True, kw_only=True)
class HostFacts:
    """Connectivity, packages and watchdog, probed from a node's container in a multi-host cluster."""

    round_trips: Mapping[str, float]  # round-trip seconds, by service and port on other hosts ("db2:5432")
    closed: Mapping[str, str]  # the connection error, by unreachable service and port
    packages: Mapping[str, str]  # the packages in its image, with their versions
    narrow: tuple[str, ...] = ()  # the addresses of the hosts that get none of its large packets
    watchdog: str = "missing"  # or read-only, other (no watchdog), idle, armed


@dataclass(frozen=True, slots=True, kw_only=True)
class MachineFacts:
    """This machine, and the programs that haop needs."""

    system: str  # "linux", "darwin"
    memory_bytes: int
    problems: tuple[tuple[str, str], ...] = ()  # missing or outdated programs, each with a hint
    engine: int | None = None  # the major version of Docker
