"""The table `[endpoint]` of `haop.toml`: one address for the primary, and one for a standby."""

import ipaddress
import re
from dataclasses import dataclass
from typing import Self

from haop.model.config.table import SpecError, Table

TABLE = "endpoint"
LOOPBACK = "127.0.0.1"
EVERY_ADDRESS = "0.0.0.0"  # noqa: S104 - only where haop.toml asks for it
PORT = 5450
PRIMARY_NAME, REPLICA_NAME = "db", "db-replica"  # on the network of a Compose stack
WAIT_SECONDS = 30  # how long a new connection waits for a primary; Patroni may need 20 s
_LOWEST_PORT = 1024  # the proxy does not run as root
_SERVICE = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9._-]*")


@dataclass(frozen=True, slots=True, kw_only=True)
class ProxySpec:
    """The endpoint's listen address, ports and allowed clients. A port of 0 is not published."""

    port: int = PORT
    replica_port: int = PORT + 1
    listen: str = LOOPBACK
    allow: tuple[str, ...] = ()  # client networks, in addition to the endpoint's own
    service: str | None = None  # the service of the application's Compose project that the endpoint replaces
    stop_with_stack: bool = False  # the guard stops and starts the nodes with that service
    network: str | None = None  # over hosts: a network of Docker on which it is db and db-replica, as on one machine
    aliases: tuple[str, ...] = ()  # its further names there: those of the former nodes, and of the pooler

    @classmethod
    def from_table(cls, table: Table, *, given: bool) -> Self | None:
        """Validate the table; None without it, or with `enabled = false`.

        Raises:
            SpecError: a key cannot be used.
        """
        enabled = table.flag("enabled", default=True) and given
        port = table.integer("port", at_least=0, at_most=65534, default=PORT)
        spec = cls(
            port=port,
            replica_port=table.integer("replica_port", at_least=0, at_most=65535, default=port and port + 1),
            listen=table.text("listen", LOOPBACK) or LOOPBACK,
            allow=tuple(table.texts("allow")),
            service=table.matching("service", _SERVICE, "the name of a Compose service"),
            stop_with_stack=table.flag("stop_with_stack", default=False),
            network=table.matching("network", _SERVICE, "the name of a network of Docker"),
            aliases=tuple(table.texts("aliases")),
        )
        table.close()
        spec._check(table)
        return spec if enabled else None

    def _check(self, table: Table) -> None:
        if self.stop_with_stack and not self.service:
            raise SpecError(table.key("stop_with_stack"), "only for a service that haop adopt has taken over")
        if self.network and self.service:
            raise SpecError(table.key("network"), "expected network or service, not both")
        if self.aliases and not (self.network and all(map(_SERVICE.fullmatch, self.aliases))):
            raise SpecError(table.key("aliases"), 'only with network; expected host names, such as ["db1", "db2"]')
        if self.port and self.port == self.replica_port:
            raise SpecError(table.key("replica_port"), f"{self.port} is already {table.key('port')}")
        try:
            is_loopback = ipaddress.IPv4Address(self.listen).is_loopback
        except ValueError:
            raise SpecError(table.key("listen"), f"expected an IPv4 address, not {self.listen!r}") from None
        for network in self.allow:
            try:
                ipaddress.IPv4Network(network)
            except ValueError:
                problem = f"expected IPv4 networks such as 10.0.0.0/24, not {network!r}"
                raise SpecError(table.key("allow"), problem) from None
        if not is_loopback and not self.allow:
            problem = 'with listen, name the networks of the clients, such as ["10.0.0.0/24"]; all: ["0.0.0.0/0"]'
            raise SpecError(table.key("allow"), problem)

    def check_runtime(self, runtime: str) -> None:
        """Check the keys that depend on the runtime.

        Raises:
            SpecError: a key is invalid with that runtime.
        """
        if self.network and runtime != "hosts":
            raise SpecError(f"{TABLE}.network", 'only with runtime = "hosts"')
        if runtime == "compose":
            return
        if self.service and runtime != "hosts":
            raise SpecError(f"{TABLE}.service", 'only with runtime = "compose" or "hosts"')
        if self.service:  # the application's Compose file publishes its port
            if self.stop_with_stack or self.replica_port:
                key, value = ("stop_with_stack", "false") if self.stop_with_stack else ("replica_port", "0")
                raise SpecError(f"{TABLE}.{key}", f"over several hosts a service cannot have it; set {key} = {value}")
            return
        for key, port in (("port", self.port), ("replica_port", self.replica_port)):
            is_left_out = runtime == "hosts" and key == "replica_port" and not port
            if port < _LOWEST_PORT and not is_left_out:
                raise SpecError(f"{TABLE}.{key}", f"expected a port from {_LOWEST_PORT}, not {port}")
        if runtime == "hosts" and self.listen not in {LOOPBACK, EVERY_ADDRESS}:
            raise SpecError(f"{TABLE}.listen", f'it runs on each host: expected "{LOOPBACK}" or "{EVERY_ADDRESS}"')

    @property
    def adopted_service(self) -> str | None:
        """The endpoint's service name among the application's containers; None if it does not run there."""
        return self.service or (PRIMARY_NAME if self.network else None)

    @property
    def ports(self) -> tuple[int, ...]:
        """The ports that the endpoint publishes."""
        return tuple(filter(None, (self.port, self.replica_port)))

    @property
    def names(self) -> tuple[str, ...]:
        """The endpoint's host names besides localhost. TLS ends at the servers, so their certificates need them."""
        own = () if self.listen in {LOOPBACK, EVERY_ADDRESS} else (self.listen,)
        return PRIMARY_NAME, REPLICA_NAME, *filter(None, [self.service]), *self.aliases, *own

    @property
    def client_address(self) -> str:
        """The endpoint's address for clients on the same machine."""
        return LOOPBACK if self.listen == EVERY_ADDRESS else self.listen
