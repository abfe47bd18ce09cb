"""The interface of sidecars: the services other than nodes, each with its own table in `haop.toml`.

`Sidecar` has what every kind has. What only some kinds do is a role in `sidecar_roles.py`.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import ClassVar, Self

from haop.model.config.table import Table
from haop.model.service import Endpoint, Service

LINK = "link"  # The sidecar of [follow].
LINK_ADDRESS = Endpoint(f"{LINK}.replication", 5432)  # Here a follower's node reaches the other machine's primary.


@dataclass(frozen=True, slots=True, kw_only=True)
class SidecarContext:
    """The facts about a cluster from which a sidecar builds its service."""

    cluster: str
    nodes: tuple[str, ...]
    endpoints: tuple[Endpoint, ...]  # The addresses at which a sidecar reaches the nodes.
    voters: tuple[Endpoint, ...]  # The members of etcd; one machine has none.
    tunnels: bool  # Endpoints reach the nodes through the tunnels of their hosts.
    own_network: bool  # The nodes are on a Compose network, and not on the host's.
    manages_nodes: bool = True  # Otherwise the node is the user's container, whose address only the guard knows.
    rehearsal: bool = False  # See `ClusterSpec`.
    image: str  # The nodes' image.
    postgres: int  # The nodes' major version.
    database: str
    owner: str
    databases: tuple[str, ...]  # All databases of haop.toml.
    max_connections: int  # The limit of each node.
    sidecars: Mapping[str, Sidecar]  # All sidecars by name, including this one.
    secrets: Mapping[str, str] = field(repr=False)  # The keys of `.env`, with their values.
    authority: str  # The certificate that clients trust, as PEM; "" if the servers have no TLS.
    require_tls: bool
    text_of: Callable[[str], str]  # Returns the text of haop.toml or .env.
    tls: Path  # The folder of the certificates.
    # Returns the certificate and key for a name, as PEM.
    certify: Callable[[str], tuple[str, str]] = field(repr=False)


class Sidecar:
    """An additional service. Each kind is a frozen dataclass in a feature's `config.py`, listed in its `SIDECARS`."""

    name: ClassVar[str]  # Its table, its service and its container have this name.
    table: ClassVar[str] = ""  # Set if it shares the table of another sidecar.
    port_key: ClassVar[str] = "port"
    runtimes: ClassVar[tuple[str, ...]] = ("compose",)  # Other runtimes refuse its table.
    keys: ClassVar[tuple[str, ...]] = ()  # Its passwords in `.env`, which `haop init` generates.
    templates: ClassVar[tuple[str, ...]] = ()  # Its files in `stack/`.

    serves_clients: ClassVar[bool] = True  # Its restart interrupts the cluster's clients.
    runs_on_follower: ClassVar[bool] = False  # Otherwise it waits for `haop promote`.
    keeps_data: ClassVar[bool] = False  # It has a volume.
    logs_as_node: ClassVar[bool] = False  # Its log has PostgreSQL's format, so `haop logs` shows it.

    host: str | None = None  # Over several hosts, the one that the sidecars share; None means the first.
    port: int  # Its port on this machine; 0 if it does not listen.
    image: str | None

    @classmethod
    def among(cls, sidecars: Mapping[str, Sidecar]) -> dict[str, Self]:
        """Return the sidecars of this kind, or with this role, by name."""
        return {name: sidecar for name, sidecar in sidecars.items() if isinstance(sidecar, cls)}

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
    def ports(self) -> int:
        """The number of consecutive ports, from `port`, that the sidecar uses on its host in a multi-host cluster."""
        return 1

    @property
    def programs(self) -> Mapping[str, str | None]:
        """The keys of its table that decide which program runs, with their values."""
        return {"image": self.image}

    @property
    def template_values(self) -> Mapping[str, object]:
        """The values that its `templates` need in addition to the cluster's."""
        return {}
