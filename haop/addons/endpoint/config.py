"""The endpoint's services and addresses.

One machine runs two of them, because `db` and `db-replica` use the same port. Over several hosts each host has one with
both ports, unless the endpoint is a service of the application's Compose project.
"""

from base64 import b64encode
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import PurePosixPath
from typing import ClassVar, Self

from haop.addons.endpoint import adopted_service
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
from haop.model.config.hosts import PROXY, REST_PORT_OFFSET, TUNNEL_PORT_OFFSET
from haop.model.config.sections import max_connections
from haop.model.config.sidecar import SidecarContext
from haop.model.config.sidecar_roles import InNewCluster, MadeFromEndpoint, RoutesClients, RunsOnEachHost
from haop.model.config.spec import ClusterSpec
from haop.model.config.table import Table
from haop.model.hint import Hint
from haop.model.service import Endpoint, Service
from haop.system.files import built_image_tag, shipped, template_sources

INNER_PORT = 5432
_USER = "65534"  # templates/endpoint/container.sh has it, too
_HOST_USER = "99"  # the container of an earlier release must be able to read its files until it is replaced
_SOURCES = ("endpoint/endpoint.sh.j2", "endpoint/follow.lua.j2")
_QUEUED_CONNECTIONS = 2000  # queued connections beyond a server's max_connections

__all__ = ["WAIT_SECONDS", "address", "is_published"]


@dataclass(frozen=True, slots=True, kw_only=True)
class PrimaryEndpoint(RoutesClients, MadeFromEndpoint, InNewCluster):
    """Routes connections to the primary."""

    name: ClassVar[str] = TABLE
    runtimes: ClassVar[tuple[str, ...]] = ("compose", "local")
    logs_as_node: ClassVar[bool] = True
    runs_on_follower: ClassVar[bool] = True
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
    def default_for_new_cluster(cls, free_port: Callable[[int], int], endpoint: ProxySpec | None) -> Self | None:
        return cls.of(endpoint) if endpoint else None

    @classmethod
    def from_hosts_endpoint(cls, endpoint: ProxySpec) -> Self | None:
        return cls.of(endpoint) if endpoint.adopted_service and cls is PrimaryEndpoint else None

    @classmethod
    def of(cls, settings: ProxySpec) -> Self:
        return cls(settings=settings, port=settings.port)

    @property
    def adopted_service(self) -> str | None:
        return self.settings.adopted_service

    def service(self, context: SidecarContext) -> Service:
        """Return the definition of the endpoint's service, which logs in to the nodes as the monitoring role."""
        nodes = (
            # Qualified with the network's name: an adopted application's network may have its own db1.
            f"{name} {f'{name}.{context.cluster}' if context.own_network else node_address.host} {node_address.port}\n"
            for name, node_address in zip(context.nodes, context.endpoints, strict=True)
        )
        secrets = {"nodes": "".join(nodes), "password": f"{context.secrets['MONITOR_PASSWORD']}\n"}
        secrets |= {"ca.crt": context.authority} if context.authority else {}
        if self.adopted_service:
            secrets["passfile"] = _passfile(context)
            secrets["stop_with_stack"] = "yes\n" if self.settings.stop_with_stack else ""
        secrets |= _secrets_over_hosts(context)
        has_own_network = context.own_network or bool(self.adopted_service)
        dockerfile = shipped("compose") / "endpoint" / "Dockerfile"
        bind_addresses = (LOOPBACK, self.settings.listen) if self.settings.listen != EVERY_ADDRESS else (EVERY_ADDRESS,)
        environment = {
            "HAOP_SECRETS": "/run/secrets",
            "HAOP_BINDIR": "",
            "HAOP_LEADS_TO": self.leads_to,
            "HAOP_BIND": EVERY_ADDRESS if has_own_network else " ".join(dict.fromkeys(bind_addresses)),
            "HAOP_PORT": str(INNER_PORT if has_own_network else self.port),
            "HAOP_ALLOW": " ".join(self.settings.allow),
            "HAOP_CONNECTIONS": str(_connections(context.max_connections)),
            "HAOP_WAIT": str(WAIT_SECONDS),
            "HAOP_MONITOR_USER": context.secrets["MONITOR_USER"],
            # A changed script needs a restart: the service then counts as outdated, and `haop up` asks.
            "HAOP_SCRIPT": built_image_tag("endpoint", *template_sources(*_SOURCES)),
            **_environment_over_hosts(context),
        }
        if self.adopted_service:
            secrets["settings"] = adopted_service.settings(environment)
        return Service(
            name=self.name,
            image=built_image_tag("haop-endpoint", dockerfile, base=context.image),
            build="./endpoint",
            arguments={"BASE": context.image},
            files={"endpoint/Dockerfile": dockerfile},
            script=self.templates[0],
            user=_USER,
            reloads=True,
            reaps=True,
            is_urgent=True,
            stop_signal="SIGINT",
            is_adopted=bool(self.adopted_service),
            address=self.settings.listen,
            port=self.port,
            listens_on=INNER_PORT,
            aliases=(self.alias,),
            environment=environment,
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
    def adopted_service(self) -> None:
        """The adopted service that this endpoint runs as: None, since only the primary's endpoint is one."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HostEndpoint(PrimaryEndpoint, RunsOnEachHost):
    """Routes connections to the primary and to a standby, on one of several hosts."""

    name: ClassVar[str] = PROXY.rstrip("-")
    table: ClassVar[str] = TABLE
    runtimes: ClassVar[tuple[str, ...]] = ("hosts",)

    host: str | None = None

    @classmethod
    def from_hosts_endpoint(cls, endpoint: ProxySpec) -> Self | None:
        return None if endpoint.service else cls.of(endpoint)

    @property
    def adopted_service(self) -> None:
        """The adopted service that this endpoint runs as: None, since it is in its host's own network."""

    def on(self, host: str) -> Self:
        return replace(self, host=host)

    @property
    def ports(self) -> int:
        """The number of the sidecar's own ports: 0, since `check_ports` knows those of `[endpoint]`."""
        return 0

    def service(self, context: SidecarContext) -> Service:
        made = PrimaryEndpoint.service(self, context)
        replica = {"HAOP_REPLICA_PORT": str(self.settings.replica_port)} if self.settings.replica_port else {}
        return replace(made, user=_HOST_USER, environment={**made.environment, **replica, "HAOP_ON_HOST": "yes"})


SIDECARS = (PrimaryEndpoint, ReplicaEndpoint, HostEndpoint)


def to_primary(spec: ClusterSpec) -> list[str]:
    """Return the names of the endpoint sidecars that lead to the primary."""
    return [name for name, endpoint in PrimaryEndpoint.among(spec.sidecars).items() if endpoint.leads_to == "primary"]


def settings_checksum(spec: ClusterSpec) -> str:
    """Return a checksum of the scripts and settings that an endpoint reads only at its start."""
    assert spec.endpoint
    values = [*spec.endpoint.allow], _connections(max_connections(spec.parameters)), bool(spec.tunnel_hosts)
    return built_image_tag("endpoint", *template_sources(*_SOURCES), base=repr(values)).partition(":")[2]


def is_published(spec: ClusterSpec) -> bool:
    """Return whether there is an endpoint with a port on this machine, or on each host."""
    return bool(spec.endpoint and spec.endpoint.port)


def address(spec: ClusterSpec, *, read: bool, network: bool) -> Endpoint:
    """Return the address of the endpoint for the primary, or with `read` for a standby.

    With `network`, it is the address that containers use.

    Raises:
        Refused: no such endpoint is configured.
    """
    if not (endpoint := spec.endpoint):
        raise Refused(
            "this cluster has no endpoint",
            hint=Hint(f"add to haop.toml: [endpoint] and port = {PORT}; then: haop up", "up"),
        )
    if network and (spec.deployment.has_service_network or endpoint.network or (endpoint.service and not read)):
        return Endpoint(REPLICA_NAME if read else endpoint.service or PRIMARY_NAME, INNER_PORT)
    if port := endpoint.replica_port if read else endpoint.port:
        return Endpoint(endpoint.client_address, port)
    hint: str = Hint(f"set {'replica_port' if read else 'port'} under [endpoint] in haop.toml, then: haop up", "up")
    if endpoint.service and not read:
        hint = f"publish a port of {endpoint.service} in your Compose file, and set it under [endpoint] in haop.toml"
    other = "; for containers: --from network" if spec.deployment.has_service_network else ""
    raise Refused(f"the endpoint has no port{' for reads' if read else ''} on this machine", hint=hint + other)


def _connections(of_server: int) -> int:
    return _QUEUED_CONNECTIONS * (2 + of_server // _QUEUED_CONNECTIONS)


def _secrets_over_hosts(context: SidecarContext) -> dict[str, str]:
    """Return the files with which an endpoint reaches etcd, Patroni and the tunnels."""
    if not context.voters:
        return {}
    return {
        "voters": "".join(f"{voter.host} {voter.port}\n" for voter in context.voters),
        "client.pem": "".join((context.tls / name).read_text(encoding="utf-8") for name in ("haop.crt", "haop.key")),
    }


def _environment_over_hosts(context: SidecarContext) -> dict[str, str]:
    if not context.voters:
        return {}
    from haop.core.project import certificates  # noqa: PLC0415 - takes 30 ms

    return {
        "HAOP_LEADER_KEY": b64encode(f"/haop/{context.cluster}/leader".encode()).decode(),
        "HAOP_REST_OFFSET": str(REST_PORT_OFFSET),
        "HAOP_CA_UNTIL": certificates.expiry_year(context.authority),  # HAProxy reads it only at its start
        **({"HAOP_TUNNEL_OFFSET": str(TUNNEL_PORT_OFFSET)} if context.tunnels else {}),
    }


def _passfile(context: SidecarContext) -> str:
    """Return a password file for psql, which needed none in the adopted container.

    client.sh expects haop's role first.
    """
    user, password = authentication.admin_credentials(context.secrets)
    accounts = {user: password, "postgres": context.secrets["POSTGRES_PASSWORD"]}
    accounts |= {context.owner: context.secrets["DATABASE_PASSWORD"]}
    lines = (
        authentication.passfile_host_line(host, user, password)
        for host in ("localhost", LOOPBACK)
        for user, password in accounts.items()
    )
    return "".join(f"{line}\n" for line in lines)
