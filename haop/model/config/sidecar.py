"""The interface of sidecars: the services other than nodes, each with its own table in `haop.toml`."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path, PurePosixPath
from typing import ClassVar, Self

from haop.model.config.endpoint import ProxySpec
from haop.model.config.table import Table
from haop.model.service import Endpoint, Service

LINK = "link"  # the sidecar of [follow]
LINK_ADDRESS = Endpoint(f"{LINK}.replication", 5432)  # at which a follower's node reaches the other machine's primary


@dataclass(frozen=True, slots=True, kw_only=True)
class SidecarContext:
    """The facts about a cluster from which a sidecar builds its service."""

    cluster: str
    nodes: tuple[str, ...]
    endpoints: tuple[Endpoint, ...]  # of the nodes, as a sidecar reaches them
    voters: tuple[Endpoint, ...]  # the members of etcd; none on one machine
    tunnels: bool  # whether endpoints reach the nodes through the tunnels of their hosts
    own_network: bool  # whether the nodes are on a Compose network, not on the host's network
    manages_nodes: bool = True  # else the node is the user's container, whose address only the guard knows
    rehearsal: bool = False  # see `ClusterSpec`
    image: str  # of the nodes
    postgres: int  # their major version
    database: str
    owner: str
    databases: tuple[str, ...]  # all of haop.toml
    max_connections: int  # of each node
    sidecars: Mapping[str, "Sidecar"]  # all sidecars by name, including itself
    secrets: Mapping[str, str] = field(repr=False)  # the keys of `.env`, with their values
    authority: str  # the certificate that clients trust, as PEM; "" if the servers have no TLS
    require_tls: bool
    text_of: Callable[[str], str]  # haop.toml or .env
    tls: Path  # the folder of the certificates
    # The certificate and key for a name, as PEM.
    certify: Callable[[str], tuple[str, str]] = field(repr=False)


class Sidecar:
    """An additional service. Each kind is a frozen dataclass in a feature's `config.py`, listed in its `SIDECARS`."""

    name: ClassVar[str]  # of its table, its service and its container
    table: ClassVar[str] = ""  # set if it shares the table of another sidecar
    port_key: ClassVar[str] = "port"
    runtimes: ClassVar[tuple[str, ...]] = ("compose",)  # other runtimes refuse its table
    per_host: ClassVar[bool] = False  # multi-host: one instance on each host, named after the host
    has_standbys: ClassVar[bool] = False  # multi-host: other hosts have instances, too, named after the host
    may_have_own_host: ClassVar[bool] = False  # multi-host: it may run on another host than the other sidecars
    serves_clients: ClassVar[bool] = True  # whether its restart interrupts the cluster's clients
    leads_to: ClassVar[str] = ""  # "primary" or "standby", if clients connect to a node through it
    fits_version: ClassVar[bool] = False  # its script or its programs are those of the nodes' version
    scrapes: ClassVar[bool] = False  # whether it reads the metrics of the guard
    is_guard: ClassVar[bool] = False  # the guard's feature starts, replaces and reports it
    needs_guard_service: ClassVar[bool] = False  # on one machine a guard that is a process does its work
    runs_on_follower: ClassVar[bool] = False  # the others wait for `haop promote`
    keeps_data: ClassVar[bool] = False
    slots: ClassVar[tuple[str, ...]] = ()  # replication slots that it uses, on every node
    logs_as_node: ClassVar[bool] = False  # its log has PostgreSQL's format: `haop logs` shows it
    keys: ClassVar[tuple[str, ...]] = ()  # passwords in `.env`, which `haop init` generates
    templates: ClassVar[tuple[str, ...]] = ()  # files of `stack/`

    host: str | None = None  # multi-host: the host of all sidecars; None: the first host
    zero_loss: bool = False  # whether commits wait until it has their WAL
    include_configuration: bool = False  # on one machine, its secrets include the whole applied configuration
    port: int  # on this machine; 0: none
    image: str | None

    @classmethod
    def from_table(cls, table: Table, *, given: bool) -> Self | None:
        """Parse the sidecar's table of `haop.toml`; None if the table disables the sidecar.

        Args:
            table: the table of its name; empty if `haop.toml` has none.
            given: whether `haop.toml` has that table.

        Raises:
            SpecError: a key cannot be used.
        """
        raise NotImplementedError

    @classmethod
    def default_for_new_cluster(cls, free_port: Callable[[int], int], endpoint: ProxySpec | None) -> Self | None:
        """Return the default sidecar that `haop init` writes to `haop.toml`; None if it adds none of this kind."""
        return None

    @classmethod
    def from_hosts_endpoint(cls, endpoint: ProxySpec) -> Self | None:
        """Build the sidecar from the parsed `[endpoint]` of a cluster over several hosts.

        This replaces `from_table`, because that table has a former name, too.
        """
        raise NotImplementedError

    def on(self, host: str) -> Self:
        """Return the instance on that host, for a sidecar that runs on each host."""
        raise NotImplementedError

    def standbys(self, hosts: Sequence[str]) -> Mapping[str, "Sidecar"]:
        """Return the sidecar's standby instances on some of `hosts`, by name; they go on if its own host is lost."""
        return {}

    def service(self, context: SidecarContext) -> Service:
        """Return the definition of the service that runs this sidecar.

        Raises:
            BadConfiguration: a secret is missing, or cannot be used.
        """
        raise NotImplementedError

    @property
    def required_keys(self) -> tuple[str, ...]:
        """The `keys` that `.env` must have, each on one line."""
        return self.keys

    @property
    def adopted_service(self) -> str | None:
        """The service of another Compose project that this sidecar runs as; that project manages its container."""
        return None

    @property
    def ports(self) -> int:
        """The number of consecutive ports, from `port`, that the sidecar uses on its host in a multi-host cluster."""
        return 1

    @property
    def programs(self) -> Mapping[str, str | None]:
        """The keys of its table that decide which program runs, with their values."""
        return {"image": self.image}

    @property
    def has_guard_threads(self) -> bool:
        """Whether a feature works in the guard for this sidecar. Without one, the guard imports no feature's hooks."""
        return False

    @property
    def wal(self) -> PurePosixPath | None:
        """The folder with the cluster's WAL, as its service sees it; None: it receives none."""
        return None

    @property
    def template_values(self) -> Mapping[str, object]:
        """The values that its `templates` need in addition to the cluster's."""
        return {}

    @property
    def folders(self) -> Mapping[str, str]:
        """The keys that name folders which must exist, relative to the project's folder."""
        return {}

    @property
    def variables(self) -> Mapping[str, str]:
        """The environment variables from `haop.toml`."""
        return {}

    @property
    def shows_passwords(self) -> bool:
        """Whether `haop.toml` puts passwords into its environment."""
        return False
