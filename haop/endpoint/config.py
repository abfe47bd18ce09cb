"""The endpoint's services and addresses. One machine runs two HAProxys: `db` and `db-replica` use the same port."""

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import PurePosixPath
from typing import ClassVar, Self

from haop.errors import Refused
from haop.model import authentication
from haop.model.config.endpoint import (
    EVERY_ADDRESS,
    LOOPBACK,
    PORT,
    PRIMARY_NAME,
    REPLICA_NAME,
    TABLE,
    WAIT_SECONDS,
    ProxySpec,
)
from haop.model.config.sidecar import Sidecar, SidecarContext
from haop.model.config.spec import ClusterSpec
from haop.model.config.table import Table
from haop.model.service import Endpoint, Service
from haop.system.files import built, shipped, sources

INNER_PORT = 5432
_USER = "65534"  # templates/endpoint/container.sh has it, too
_QUEUED_CONNECTIONS = 2000  # queued connections beyond a server's max_connections

__all__ = ["WAIT_SECONDS", "address", "is_published"]


@dataclass(frozen=True, slots=True, kw_only=True)
class PrimaryEndpoint(Sidecar):
    """Routes connections to the primary."""

    name: ClassVar[str] = TABLE
    runtimes: ClassVar[tuple[str, ...]] = ("compose", "local")
    logs_as_node: ClassVar[bool] = True
    fits_version: ClassVar[bool] = True
    templates: ClassVar[tuple[str, ...]] = ("endpoint/endpoint.sh", "endpoint/follow.lua")
    leads_to: ClassVar[str] = "primary"
    alias: ClassVar[str] = PRIMARY_NAME

    settings: ProxySpec
    port: int
    image: str | None = None

    @classmethod
    def from_table(cls, table: Table, *, given: bool) -> Self | None:
        settings = ProxySpec.from_table(table, given=given)
        return cls.of(settings) if settings else None

    @classmethod
    def of_new_cluster(cls, free_port: Callable[[int], int], endpoint: ProxySpec | None) -> Self | None:
        return cls.of(endpoint) if endpoint else None

    @classmethod
    def of(cls, settings: ProxySpec) -> Self:
        return cls(settings=settings, port=settings.port)

    @property
    def guest_of(self) -> str | None:
        return self.settings.service

    def service(self, context: SidecarContext) -> Service:
        """The service logs in to the nodes as the monitoring role."""
        nodes = (
            # Qualified with the network's name: an adopted application's network may have its own db1.
            f"{name} {f'{name}.{context.cluster}' if context.own_network else node_address.host} {node_address.port}\n"
            for name, node_address in zip(context.nodes, context.endpoints, strict=True)
        )
        secrets = {"nodes": "".join(nodes), "password": f"{context.secrets['MONITOR_PASSWORD']}\n"}
        secrets |= {"ca.crt": context.authority} if context.authority else {}
        if self.guest_of:
            secrets |= {"passfile": _passfile(context), "stop_with_stack": "yes\n" * self.settings.stop_with_stack}
        dockerfile = shipped("compose") / "endpoint" / "Dockerfile"
        bind_addresses = (LOOPBACK, self.settings.listen) if self.settings.listen != EVERY_ADDRESS else (EVERY_ADDRESS,)
        return Service(
            name=self.name,
            image=built("haop-endpoint", dockerfile, base=context.image),
            build="./endpoint",
            arguments={"BASE": context.image},
            files={"endpoint/Dockerfile": dockerfile},
            script=self.templates[0],
            user=_USER,
            reloads=True,
            reaps=True,
            stop_signal="SIGINT",
            is_guest=bool(self.guest_of),
            address=self.settings.listen,
            port=self.port,
            listens_on=INNER_PORT,
            aliases=(self.alias,),
            environment={
                "HAOP_SECRETS": "/run/secrets",
                "HAOP_BINDIR": "",
                "HAOP_LEADS_TO": self.leads_to,
                "HAOP_BIND": EVERY_ADDRESS if context.own_network else " ".join(dict.fromkeys(bind_addresses)),
                "HAOP_PORT": str(INNER_PORT if context.own_network else self.port),
                "HAOP_ALLOW": " ".join(self.settings.allow),
                "HAOP_CONNECTIONS": str(_QUEUED_CONNECTIONS * (2 + context.max_connections // _QUEUED_CONNECTIONS)),
                "HAOP_WAIT": str(WAIT_SECONDS),
                "HAOP_MONITOR_USER": context.secrets["MONITOR_USER"],
                # A changed script needs a restart: the service then counts as outdated, and `haop up` asks.
                "HAOP_SCRIPT": built("endpoint", *sources("endpoint/endpoint.sh.j2", "endpoint/follow.lua.j2")),
            },
            secrets={PurePosixPath(name): text for name, text in secrets.items()},
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class ReplicaEndpoint(PrimaryEndpoint):
    """Routes connections to a standby while one streams, else to the primary."""

    name: ClassVar[str] = f"{TABLE}-replica"
    table: ClassVar[str] = TABLE
    port_key: ClassVar[str] = "replica_port"
    leads_to: ClassVar[str] = "standby"
    alias: ClassVar[str] = REPLICA_NAME

    @classmethod
    def of(cls, settings: ProxySpec) -> Self:
        return cls(settings=settings, port=settings.replica_port)

    @property
    def guest_of(self) -> None:
        """None: an adopted application uses only the primary's endpoint."""


SIDECARS = (PrimaryEndpoint, ReplicaEndpoint)


def is_published(spec: ClusterSpec) -> bool:
    """Whether there is an endpoint with a port on this machine, or on each host."""
    return bool(spec.endpoint and spec.endpoint.port)


def address(spec: ClusterSpec, *, read: bool, network: bool) -> Endpoint:
    """The endpoint for the primary, or with `read` for a standby; with `network`, as containers reach it.

    Raises:
        Refused: no such endpoint is configured.
    """
    if not (endpoint := spec.endpoint):
        raise Refused(
            "this cluster has no endpoint", hint=f"add to haop.toml: [endpoint] and port = {PORT}; then: haop up"
        )
    if network and spec.deployment.has_service_network:
        return Endpoint(REPLICA_NAME if read else endpoint.service or PRIMARY_NAME, INNER_PORT)
    if port := endpoint.replica_port if read else endpoint.port:
        return Endpoint(endpoint.client_address, port)
    hint = f"set {'replica_port' if read else 'port'} under [endpoint] in haop.toml, then: haop up"
    if endpoint.service and not read:
        hint = f"publish a port of {endpoint.service} in your Compose file, and set it under [endpoint] in haop.toml"
    other = "; for containers: --from network" if spec.deployment.has_service_network else ""
    raise Refused(f"the endpoint has no port{' for reads' if read else ''} on this machine", hint=hint + other)


def _passfile(context: SidecarContext) -> str:
    """A password file for psql, which needed none in the adopted container. client.sh expects haop's role first."""
    user, password = authentication.admin_of(context.secrets)
    accounts = {user: password, "postgres": context.secrets["POSTGRES_PASSWORD"]}
    accounts |= {context.owner: context.secrets["DATABASE_PASSWORD"]}
    lines = (
        authentication.passfile_host_line(host, user, password)
        for host in ("localhost", LOOPBACK)
        for user, password in accounts.items()
    )
    return "".join(f"{line}\n" for line in lines)
