"""The tables `[[hosts]]`, `[etcd]` and `[patroni]` of `haop.toml`: a cluster over several machines."""

import ipaddress
import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Protocol, Self
from urllib.parse import urlsplit

from haop.model.config import endpoint as endpoint_config
from haop.model.config import limits
from haop.model.config.endpoint import ProxySpec
from haop.model.config.sidecar import Sidecar
from haop.model.config.sidecar_roles import ReceivesWal
from haop.model.config.table import SpecError, Table

_NAME = re.compile(r"[a-z][a-z0-9-]{0,30}")
_ADDRESS = re.compile(r"[A-Za-z0-9][A-Za-z0-9.:-]*")
_ENGINE = re.compile(
    r"unix://(/[^\s:]+)|ssh://(?:[\w.-]+@)?[\w.-]+(?::(?:[1-9]\d{0,3}|[1-5]\d{4}|6[0-4]\d{3}|65[0-4]\d\d|655[0-2]\d|6553[0-5]))?(?:/[^\s:]*)?"
)
_VERSION = re.compile(r"3\.\d{1,3}\.\d{1,3}")
_WATCHDOG = re.compile(r"/dev/(?:[\w-]+/)*watchdog\d*")  # Patroni writes to it: no other device
_WITNESS = "add a small third one as a witness, which needs no node; or keep a copy on the second one: haop follow"
VOTER = "etcd-"  # service prefix, followed by the host's name: an etcd member
WATCHER = "watch-"  # likewise: releases the leader key in etcd when the primary's container exits
PROXY = "proxy-"  # likewise: the endpoint, which routes to the primary
TUNNEL = "tunnel-"  # likewise: passes the sessions that endpoints send by mutual TLS to the host's nodes
TUNNEL_PORT_OFFSET = 3000  # the tunnel to a node listens on the node's port plus this
REST_PORT_OFFSET = 2576  # Patroni of a node listens on the node's port plus this: 8008 for 5432
LOCAL_DOCKER = "unix:///var/run/docker.sock"
ALL_ADDRESSES = "0.0.0.0"  # noqa: S104 - see HostSpec.listen_address
SOCKET = "/run/docker.sock"  # in a container: /var/run is a link, below which some engines cannot copy files
WATCHDOG = "/dev/watchdog"  # in a container: Patroni uses it if it is there
ETCD_VERSION = "3.6.14"
MAXIMUM_LAG = 2**20  # Patroni's own default

_HIGHEST = 65535


@dataclass(frozen=True, slots=True)
class HostSpec:
    """A machine with a Docker engine."""

    name: str
    docker: str  # how haop reaches its engine: ssh://user@host or unix:///path
    address: str  # how clients and the other hosts reach it

    @property
    def socket(self) -> str:
        """The path of the Docker socket on the host."""
        return urlsplit(self.docker).path or urlsplit(LOCAL_DOCKER).path

    @property
    def listen_address(self) -> str:
        """The listen address of the host's servers: its IP address, or all addresses if it has a name."""
        try:
            return f"[{self.address}]" if ipaddress.ip_address(self.address).version == 6 else self.address
        except ValueError:
            return ALL_ADDRESSES  # the name may be that of any of its addresses; certificates are required


@dataclass(frozen=True, slots=True)
class PatroniTimeouts:
    """Patroni's timeouts for failure detection, in seconds (its documentation, "Dynamic Configuration Settings").

    etcd sends a heartbeat every 100 ms, and may need that long for a round trip (its documentation, "Tuning").
    """

    ttl: int  # of the leader key in etcd
    loop_wait: int
    retry_timeout: int
    round_trip: float  # between two hosts, at most


# A leader keeps its key if it needs one loop and two retries for its renewal; both leave five seconds.
PACES = {"lan": PatroniTimeouts(20, 5, 5, 0.05), "calm": PatroniTimeouts(30, 5, 10, 0.1)}


@dataclass(frozen=True, slots=True, kw_only=True)
class HostsSpec:
    """The machines of a cluster, and which of them are members of etcd. Empty, and false, unless runtime = "hosts"."""

    machines: tuple[HostSpec, ...]
    voters: tuple[str, ...]  # hosts with a member of etcd
    etcd_port: int = 2379  # the client port; the peer port is the next one
    etcd_version: str = ETCD_VERSION
    pace: str = "lan"
    # Client networks, besides hosts and operators. Only an earlier release has applied None, which is every address.
    allow: tuple[str, ...] | None = None
    watchdog: str | None = None  # the device of each host
    followers: tuple[str, ...] = ()  # nodes of another cluster, for which WAL is kept
    watch: bool = True  # whether a primary whose container has exited is replaced at once
    fast_failover: bool = False  # whether the standbys end the lease of a primary whose host is silent
    maximum_lag_on_failover: int = MAXIMUM_LAG  # bytes; Patroni promotes no standby that is further behind
    endpoint: ProxySpec | None = None  # on each host
    tunnels: bool = False  # whether the endpoint's clients may do without TLS, or are in containers

    def __bool__(self) -> bool:
        return bool(self.machines)

    def host(self, name: str) -> HostSpec:
        return next(host for host in self.machines if host.name == name)

    def on(self, host: str) -> dict[str, bool]:
        """Return the services of a host other than its nodes, and whether each is enabled there."""
        return {
            f"{VOTER}{host}": host in self.voters,
            f"{WATCHER}{host}": self.watch,
            f"{PROXY}{host}": bool(self.endpoint and not self.endpoint.service),
            f"{TUNNEL}{host}": self.tunnels,
        }

    @classmethod
    def of(cls, hosts: tuple[HostSpec, ...], *, etcd_port: int = 2379) -> Self:
        """Return a new cluster's defaults for these hosts: as many etcd members as possible, and no other network.

        Raises:
            SpecError: the hosts cannot form a quorum.
        """
        return cls(
            machines=hosts, voters=_voters((), tuple(host.name for host in hosts)), etcd_port=etcd_port, allow=()
        )

    @classmethod
    def from_tables(cls, top: Table, *, require_tls: bool) -> Self:
        """Parse `[[hosts]]`, `[etcd]` and `[patroni]`.

        Raises:
            SpecError: a key cannot be used, or the hosts cannot form a quorum.
        """
        etcd, patroni = top.table("etcd", required=False), top.table("patroni", required=False)
        hosts = _hosts(top)
        names, endpoint = tuple(host.name for host in hosts), _endpoint(top)
        if not (require_tls or endpoint):
            problem = "over several hosts only the clients of an endpoint can do without TLS; add [endpoint]"
            raise SpecError("database.require_tls", f"{problem}, or remove this key")
        spec = cls(
            machines=hosts,
            voters=_voters(etcd.texts("hosts"), names),
            etcd_port=etcd.integer("port", at_least=1024, at_most=65534, default=2379),
            etcd_version=etcd.matching("version", _VERSION, f"a version such as {ETCD_VERSION}") or ETCD_VERSION,
            pace=patroni.choice("pace", tuple(PACES), "lan"),
            allow=_allowed(patroni),
            watchdog=patroni.matching("watchdog", _WATCHDOG, f"a watchdog device such as {WATCHDOG}"),
            watch=patroni.flag("watch", default=True),
            fast_failover=patroni.flag("fast_failover", default=False),
            maximum_lag_on_failover=patroni.size("maximum_lag_on_failover", MAXIMUM_LAG, at_least=2**10),
            followers=tuple(patroni.texts("followers")),
            endpoint=endpoint,
            tunnels=bool(endpoint and (endpoint.adopted_service or not require_tls)),
        )
        etcd.close()
        patroni.close()
        return spec


NO_HOSTS = HostsSpec(machines=(), voters=())


def parse_hosts(texts: Iterable[str]) -> tuple[HostSpec, ...]:
    """Parse the values of `--host`.

    Raises:
        SpecError: a text has another form.

    >>> parse_hosts(["h1=ssh://ops@h1,10.0.0.1"])
    (HostSpec(name='h1', docker='ssh://ops@h1', address='10.0.0.1'),)
    """
    hosts = []
    for text in texts:
        name, _, rest = text.partition("=")
        docker, _, address = rest.partition(",")
        if not (_NAME.fullmatch(name) and _ENGINE.fullmatch(docker) and _ADDRESS.fullmatch(address)):
            raise SpecError("--host", f"expected a host such as h1=ssh://ops@h1,10.0.0.1, not {text!r}")
        hosts.append(HostSpec(name, docker, address))
    return tuple(hosts)


def is_address(text: str) -> bool:
    """Return whether the text is an IP address that other machines can use, and not a name.

    >>> is_address("10.0.0.1"), is_address("h1"), is_address("fe80::1%eth0")
    (True, False, False)
    """
    try:
        ipaddress.ip_address(text)
    except ValueError:
        return False
    return "%" not in text


def watchdog_hint(device: str) -> str:
    """Return the hint that explains how to set up a watchdog device for a node."""
    return f"on the host, as root and at each boot: modprobe softdog (unless it has a watchdog); chown 999 {device}"


def _allowed(patroni: Table) -> tuple[str, ...] | None:
    networks = patroni.texts("allow")
    for network in networks:
        try:
            ipaddress.ip_network(network.replace("%", " "))  # Python takes any text as the name of an interface
        except ValueError:
            raise SpecError(patroni.key("allow"), f"expected networks such as 10.0.0.0/24, not {network!r}") from None
    return networks if "allow" in patroni.values else None


def _endpoint(top: Table) -> ProxySpec | None:
    endpoint = ProxySpec.from_table(
        top.table(endpoint_config.TABLE, required=False), given=endpoint_config.TABLE in top.values
    )
    if endpoint:
        endpoint.check_runtime("hosts")
    return endpoint


def _hosts(top: Table) -> tuple[HostSpec, ...]:
    hosts: list[HostSpec] = []
    for table in top.tables("hosts"):
        host = HostSpec(
            table.name("name", _NAME, "a-z, 0-9 and hyphens, starting with a letter, at most 31"),
            table.matching("docker", _ENGINE, "ssh://user@host or unix:///path") or LOCAL_DOCKER,
            table.matching("address", _ADDRESS, "an IP address or a host name") or "127.0.0.1",
        )
        table.close()
        if (duplicate := next((i for i, each in enumerate(hosts) if each.name == host.name), None)) is not None:
            raise SpecError(table.key("name"), f"'{host.name}' is already the name of hosts[{duplicate}]")
        if other := next((each.name for each in hosts if each.address == host.address), None):
            raise SpecError(table.key("address"), f"{host.address} is already the address of host '{other}'")
        hosts.append(host)
    return tuple(hosts)


def _voters(wanted: Sequence[str], hosts: Sequence[str]) -> tuple[str, ...]:
    """Return the hosts with an etcd member: those in `haop.toml`, else the largest odd number of them."""
    if unknown := [name for name in wanted if name not in hosts]:
        raise SpecError("etcd.hosts", f"there is no host '{unknown[0]}'; hosts: {', '.join(hosts)}")
    voters = tuple(dict.fromkeys(wanted)) or tuple(hosts if len(hosts) % 2 else hosts[:-1])
    if len(hosts) == 2 or len(voters) % 2 == 0:
        raise SpecError(
            "hosts" if len(hosts) == 2 else "etcd.hosts",
            f"{len(voters) if wanted else 2} hosts cannot vote: without one of them there is no majority, and so no "
            f"primary; {'name an odd number of different hosts' if len(hosts) > 2 else _WITNESS}",
        )
    return voters


class _NodeLike(Protocol):
    """A node with its host and port."""

    @property
    def name(self) -> str: ...

    @property
    def host(self) -> str | None: ...

    @property
    def port(self) -> int: ...


def ports_on(host: HostSpec, hosts_spec: HostsSpec, nodes: Iterable[_NodeLike]) -> dict[str, tuple[int, ...]]:
    """Return the ports of each service that listens on a host."""
    own = [node for node in nodes if node.host == host.name]
    ports: dict[str, tuple[int, ...]] = {}
    if host.name in hosts_spec.voters:
        ports[f"{VOTER}{host.name}"] = hosts_spec.etcd_port, hosts_spec.etcd_port + 1
    ports |= {node.name: (node.port, node.port + REST_PORT_OFFSET) for node in own}
    if hosts_spec.tunnels and own:
        ports[f"{TUNNEL}{host.name}"] = tuple(node.port + TUNNEL_PORT_OFFSET for node in own)
    return ports


def check_ports(hosts_spec: HostsSpec, nodes: Iterable[_NodeLike], sidecars: Iterable[tuple[str, Sidecar]]) -> None:
    """Check that every service has an address and a port of its own.

    Args:
        hosts_spec: the hosts.
        nodes: the nodes.
        sidecars: the sidecars, each with its host.

    Raises:
        SpecError: two services would collide, or a host is unreachable for the others.
    """
    _check_addresses(hosts_spec)
    taken = {
        (host, port): "etcd" for host in hosts_spec.voters for port in (hosts_spec.etcd_port, hosts_spec.etcd_port + 1)
    }
    if hosts_spec.endpoint:
        for machine in hosts_spec.machines:
            for port in hosts_spec.endpoint.ports:
                if (machine.name, port) in taken:
                    raise SpecError("endpoint.port", f"{port} is already the port of etcd on {machine.name}")
                taken[machine.name, port] = "the endpoint"
    for sidecar_host, sidecar in sidecars:
        for port in range(sidecar.port, sidecar.port + sidecar.ports if sidecar.port else 0):
            if other := taken.get((sidecar_host, port)):
                raise SpecError(f"{sidecar.name}.port", f"{port} is already the port of {other} on {sidecar_host}")
            taken[sidecar_host, port] = f"[{sidecar.name}]"
    for index, node in enumerate(nodes):
        name, host, port = node.name, node.host, node.port
        users = {0: f"node '{name}'", REST_PORT_OFFSET: f"Patroni of '{name}'"}
        users |= {TUNNEL_PORT_OFFSET: f"the tunnel to '{name}'"} if hosts_spec.tunnels else {}
        for offset, user in users.items():
            if (number := port + offset) > _HIGHEST:
                raise SpecError(f"nodes[{index}].port", f"expected at most {_HIGHEST - offset}: {user} uses {number}")
            if other := taken.get((str(host), number)):
                raise SpecError(f"nodes[{index}].port", f"{user} would use port {number} of {host}, as {other} does")
            taken[str(host), number] = user


def check_fast_failover(hosts_spec: HostsSpec, nodes: Sequence[_NodeLike], *, sync_strict: bool) -> None:
    """Check what `patroni.fast_failover` requires, if it is on.

    Raises:
        SpecError: names the first requirement that is not met.
    """
    if not hosts_spec.fast_failover:
        return
    hosts = [hosts_spec.host(str(node.host)) for node in nodes]
    if not sync_strict:
        needs = 'durability = "sync" and sync_strict = true under [cluster]'
    elif not hosts_spec.watch:
        needs = "the watchers (watch = true)"
    elif len(hosts) < 3 or len({*hosts}) < len(hosts):  # with two, the new primary has no standby, and commits wait
        needs = "three nodes or more, each on a host of its own"
    elif other := next((host for host in hosts if ":" in host.address or not is_address(host.address)), None):
        needs = f"an IPv4 address for each host with a node, not {other.address}"
    else:
        return
    raise SpecError("patroni.fast_failover", f"only with {needs}; change that, or remove this key")


def check_sidecars(hosts_spec: HostsSpec, sidecars: Iterable[Sidecar], nodes: Iterable[_NodeLike]) -> None:
    """Check the hosts and names of the sidecars; `hosts_spec` is empty on one machine.

    Raises:
        SpecError: a host is unknown, a name is taken, or a sidecar needs a setting that Patroni controls.
    """
    hosts = [host.name for host in hosts_spec.machines] if hosts_spec else []
    taken = {node.name for node in nodes}
    for sidecar in sidecars:
        if sidecar.host and not hosts_spec:
            raise SpecError(f"{sidecar.name}.host", 'only with runtime = "hosts"; remove it')
        if sidecar.host and sidecar.host not in hosts:
            raise SpecError(f"{sidecar.name}.host", f"there is no host '{sidecar.host}'; hosts: {', '.join(hosts)}")
        if hosts_spec and isinstance(sidecar, ReceivesWal) and sidecar.zero_loss:
            problem = f"{limits.ZERO_LOSS.reason}; {limits.ZERO_LOSS.instead}"
            raise SpecError(f"{sidecar.name}.zero_loss", problem)
        if hosts_spec and sidecar.name in taken and sidecar.table != endpoint_config.TABLE:
            raise SpecError("nodes", f"name: '{sidecar.name}' is reserved; choose another name")


def _check_addresses(hosts_spec: HostsSpec) -> None:
    engines: dict[str, str] = {}
    for index, host in enumerate(hosts_spec.machines):
        if other := engines.get(host.docker):
            raise SpecError(f"hosts[{index}].docker", f"{host.docker} is already the Docker engine of host '{other}'")
        engines[host.docker] = host.name
        try:
            address = ipaddress.ip_address(host.address)
        except ValueError:
            if ":" in host.address or re.fullmatch(r"[\d.]+", host.address):
                raise SpecError(f"hosts[{index}].address", f"{host.address} is no IP address") from None
            continue
        if address.is_unspecified or (address.is_loopback and len(hosts_spec.machines) > 1):
            raise SpecError(f"hosts[{index}].address", f"the other hosts cannot reach {host.address}")
