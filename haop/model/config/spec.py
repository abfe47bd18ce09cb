"""The specification of a cluster: `haop.toml`, validated.

`ClusterSpec.from_toml` takes what `tomllib` read and returns a complete, frozen specification, or raises `SpecError`
with the key and what was expected. Nothing here reads a file.
"""

import re
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace
from enum import StrEnum
from typing import Any, Self

from haop.model.config import container, defaults, limits
from haop.model.config.application import ApplicationSpec, endpoint_volume_of
from haop.model.config.container import ContainerSpec
from haop.model.config.databases import (
    EXISTING_NAME,
    EXISTING_NAME_RULE,
    SQL_NAME,
    SQL_NAME_RULE,
    DatabaseSpec,
    parse_databases,
    parse_extensions,
    parse_roles,
    password_key,
)
from haop.model.config.deployment import COMPOSE, DEPLOYMENTS, HOSTS, Deployment
from haop.model.config.drills import PAGES, Objectives, PagesSpec
from haop.model.config.endpoint import PRIMARY_NAME, REPLICA_NAME, ProxySpec
from haop.model.config.endpoint import TABLE as ENDPOINT
from haop.model.config.hba import parse_hba
from haop.model.config.hosts import (
    NO_HOSTS,
    PROXY,
    TUNNEL,
    VOTER,
    WATCHER,
    HostsSpec,
    check_fast_failover,
    check_ports,
    check_sidecars,
)
from haop.model.config.sections import (
    CONTAINER_SETTINGS,
    ComposeSpec,
    GuardSpec,
    ImageLayout,
    check_limits,
    check_zero_loss,
    image_layout,
    notifies,
    parse_parameters,
)
from haop.model.config.sidecar import LINK, Sidecar
from haop.model.config.sidecar_roles import (
    ChoosesHost,
    HasStandbys,
    MadeFromEndpoint,
    ReadsReports,
    ReceivesWal,
    RunsGuard,
    RunsOnEachHost,
    UsesSlots,
    WorksInGuard,
    adopted_service_of,
)
from haop.model.config.sizing import parse_sizing
from haop.model.config.table import SpecError, Table
from haop.model.versions import POSTGRES_VERSIONS as POSTGRES_VERSIONS  # noqa: PLC0414 - exported
from haop.model.versions import VERSIONS

NODES_AT_LEAST, NODES_AT_MOST = 2, 9
RUNTIMES = ("compose", "local", "hosts", "container")
ENVIRONMENTS = ("test", "production")

_IGNORED = {
    "local": (),
    "compose": ("local",),
    "hosts": ("guard", "local"),
    "container": ("local",),
}  # tables, by runtime
_OF_HOSTS = ("hosts", "etcd", "patroni")
_WORD = re.compile(r"[A-Za-z]+")
_ANY_FOLDER = re.compile(r".+", re.DOTALL)
_NODE_NAME = re.compile(r"[a-z][a-z0-9-]{0,30}")
_VOLUME = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9_.-]*|/[^\n:]+")


class Durability(StrEnum):
    """When a commit is acknowledged: once the primary has flushed it, or once a standby has too."""

    ASYNC = "async"
    SYNC = "sync"


@dataclass(frozen=True, slots=True)
class NodeSpec:
    """One node: a name that is independent of its role, and the port its clients use."""

    name: str
    port: int
    volume: str | None = None  # a volume name or a folder that haop did not create
    host: str | None = None  # with several hosts: where it runs

    @property
    def slot(self) -> str:
        """The name of its physical replication slot (slots allow no hyphen)."""
        return slot_of(self.name)


def slot_of(node: str) -> str:
    """Return the name of a node's replication slot, even if haop.toml no longer names the node.

    >>> slot_of("db-3")
    'db_3'
    """
    return node.replace("-", "_")


@dataclass(frozen=True, slots=True)
class LocalSpec:
    """Settings of the local runtime; None: haop detects them."""

    user: str | None = None
    bindir: str | None = None
    log_bytes: int = 10 * 2**20  # the size at which a node's log is rotated
    log_files: int = 5  # log files per node, including the current one

    @classmethod
    def from_table(cls, table: Table) -> Self:
        parsed = cls(
            user=table.text("user", None),
            bindir=table.folder("bindir", _ANY_FOLDER, "a folder"),
            log_bytes=table.size("log_size", 10 * 2**20, at_least=2**16),
            log_files=table.integer("log_files", at_least=2, at_most=1000, default=5),
        )
        table.close()
        return parsed


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterSpec:
    """The specification of a cluster."""

    name: str
    postgres: int
    nodes: tuple[NodeSpec, ...]
    runtime: str = "local"
    engine: str = "streaming"
    durability: Durability = Durability.ASYNC
    sync_strict: bool = False  # commits wait while no standby confirms them; otherwise they fall back to async
    environment: str = "test"
    rehearsal: bool = False  # restored from an offsite store, and not confirmed as the successor of production
    database: str = "app"
    owner: str = "app"
    extensions: tuple[str, ...] = ()  # of that database
    databases: tuple[DatabaseSpec, ...] = ()  # further ones
    roles: tuple[str, ...] = ()  # further ones, with the owners of the further databases
    require_tls: bool = False  # of all clients
    hba: tuple[str, ...] = ()  # who may log in to which database; empty: every role to every one
    objectives: Objectives = field(default_factory=Objectives)
    drill_every_seconds: float = 0.0  # the intended interval between drills; 0: none
    parameters: Mapping[str, str]
    sizing: Mapping[str, str] = field(default_factory=dict)  # for this machine; `parameters` override it
    guard: GuardSpec = field(default_factory=GuardSpec)
    notify: bool = False  # whether haop.toml has [notify]
    local: LocalSpec = LocalSpec()
    compose: ComposeSpec = field(default_factory=ComposeSpec)
    sidecars: Mapping[str, Sidecar] = field(default_factory=dict)  # by name, in the order in which they start
    endpoint: ProxySpec | None = None
    _hosts_endpoint: Sidecar | None = None  # see `application`
    pages: PagesSpec | None = None  # the application's pages that a drill requests
    hosts: HostsSpec = NO_HOSTS
    container: ContainerSpec | None = None  # the user's own, which is then the only node
    ignored_keys: tuple[str, ...] = ()  # of haop.toml: valid, but without effect with this runtime
    whole: ClusterSpec | None = None  # of a follower: the cluster that it becomes

    def as_follower(self) -> Self:
        """Return the specification that a follower runs: the first node, and the sidecars that watch or serve."""
        return replace(
            self,
            whole=self,
            nodes=self.nodes[:1],
            sidecars={name: sidecar for name, sidecar in self.sidecars.items() if sidecar.runs_on_follower},
            durability=Durability.ASYNC,
            sync_strict=False,
            endpoint=self.endpoint and replace(self.endpoint, stop_with_stack=False),
        )

    @property
    def follows(self) -> bool:
        return self.whole is not None

    @property
    def managed_nodes(self) -> tuple[NodeSpec, ...]:
        """The nodes that haop runs: all but a protected container."""
        return self.nodes if self.deployment.manages_nodes else ()

    @property
    def resting(self) -> tuple[str, ...]:
        """The nodes and sidecars of `haop.toml` that a follower does not run."""
        if not self.whole:
            return ()
        sidecars = (name for name in self.whole.sidecars if name not in self.sidecars)
        return (*(node.name for node in self.whole.nodes[1:]), *sidecars)

    @property
    def has_link(self) -> bool:
        return LINK in self.sidecars

    def host_of(self, service: str) -> str:
        """Return the host of a service.

        A node names its host, sidecars share one, other services have it in their name.
        """
        hosts = {node.name: node.host for node in self.nodes}
        if self.hosts and (sidecar := self.sidecars.get(service)):
            if isinstance(sidecar, RunsOnEachHost | ChoosesHost) and sidecar.host:
                return sidecar.host
            return _shared_host(self.sidecars.values(), self.hosts)
        prefix = next((each for each in (VOTER, WATCHER, PROXY, TUNNEL) if service.startswith(each)), "")
        return hosts.get(service) or service.removeprefix(prefix)

    @property
    def voters(self) -> tuple[str, ...]:
        """The etcd member services, those on hosts with a node first; none on one machine."""
        node_hosts = {node.host for node in self.nodes}
        names = sorted(self.hosts.voters, key=lambda name: name not in node_hosts)
        return tuple(f"{VOTER}{name}" for name in names)

    @property
    def watched_hosts(self) -> tuple[str, ...]:
        """The hosts with a watcher: those of the nodes; of all sidecars, too, if one of them reads the reports."""
        reported = self.sidecars if ReadsReports.among(self.sidecars) else ()
        watched = (*(node.name for node in self.nodes), *reported) if self.hosts and self.hosts.watch else ()
        return tuple(dict.fromkeys(map(self.host_of, watched)))

    @property
    def tunnel_hosts(self) -> tuple[str, ...]:
        return tuple(dict.fromkeys(str(node.host) for node in self.nodes if self.hosts.tunnels))

    @property
    def watchers_and_tunnels(self) -> tuple[str, ...]:
        return (*(WATCHER + host for host in self.watched_hosts), *(TUNNEL + host for host in self.tunnel_hosts))

    @property
    def logical(self) -> bool:
        """Whether haop.toml turns logical replication on."""
        return self.parameters.get("wal_level") == "logical"

    @property
    def copies_slots(self) -> bool:
        """Whether standbys copy the primary's logical slots."""
        setting = self.parameters.get("sync_replication_slots", "on" if self.logical else "off")
        return VERSIONS[self.postgres].failover_slots and setting.lower() in {"on", "true", "yes", "1"}

    @property
    def has_archive(self) -> bool:
        return bool(ReceivesWal.among(self.sidecars))

    @property
    def sidecar_slots(self) -> tuple[str, ...]:
        """The replication slots that the sidecars need on every node."""
        return tuple(slot for sidecar in UsesSlots.among(self.sidecars).values() for slot in sidecar.slots)

    @property
    def has_guard_threads(self) -> bool:
        """Whether a feature works in the guard."""
        return any(sidecar.has_guard_threads for sidecar in WorksInGuard.among(self.sidecars).values())

    @property
    def advances_archive_slot(self) -> bool:
        """Whether the archive streams without its slot, and advances it by SQL.

        Until its restart, a node may run Patroni 4, whose strict mode would let the archive confirm commits.
        """
        return bool(self.hosts) and self.sync_strict and self.has_archive

    @property
    def zero_loss(self) -> bool:
        """Whether commits wait for the archive."""
        return any(archive.zero_loss for archive in ReceivesWal.among(self.sidecars).values())

    @property
    def synchronous(self) -> bool:
        """Whether commits wait for another server: a standby, the archive, or both."""
        return self.durability is Durability.SYNC or self.zero_loss

    @property
    def guard_is_service(self) -> bool:
        """Whether the guard is a service of the stack: `haop.toml` and this machine both allow it."""
        return bool(RunsGuard.among(self.sidecars))

    @property
    def deployment(self) -> Deployment:
        return DEPLOYMENTS[self.runtime]

    @property
    def application(self) -> ApplicationSpec:
        endpoint = self.endpoint or ProxySpec()
        return ApplicationSpec(
            volumes={node.name: node.volume for node in self.nodes if node.volume},
            service=endpoint.service,
            stops_nodes=endpoint.stop_with_stack,
            sidecars=frozenset(name for name, sidecar in self.sidecars.items() if adopted_service_of(sidecar)),
            hosts_endpoint=self._hosts_endpoint,
            endpoint_volume=endpoint_volume_of(self.name),
        )

    @property
    def layout(self) -> ImageLayout:
        """The paths in the containers of the nodes."""
        return image_layout(self.postgres, adopted=bool(self.application.volumes))

    @property
    def own_sidecars(self) -> tuple[str, ...]:
        """The sidecars that haop's own stack runs."""
        return tuple(name for name, sidecar in self.sidecars.items() if not adopted_service_of(sidecar))

    @property
    def all_sidecars(self) -> Mapping[str, Sidecar]:
        """The sidecars, with the one that runs on no host of `haop.toml`."""
        if endpoint := self._hosts_endpoint:
            return {**self.sidecars, endpoint.name: endpoint}
        return self.sidecars

    @property
    def all_databases(self) -> tuple[DatabaseSpec, ...]:
        """The application's database, then the further ones."""
        return DatabaseSpec(self.database, self.owner, self.extensions), *self.databases

    def password_key(self, role: str) -> str:
        """Return the key of `.env` with the password of the owner, or of a further role."""
        return "DATABASE_PASSWORD" if role == self.owner else password_key(role)

    def database_and_role(self, database: str | None, role: str | None) -> tuple[str, str]:
        """Return the database and the role for a command, with a default for whichever is not given.

        A database's role is its owner, and a role's database is the first that it owns.

        Where there is none, it is the application's.
        """
        database = database or next((each.name for each in self.all_databases if each.owner == role), self.database)
        return database, role or next((each.owner for each in self.databases if each.name == database), self.owner)

    def node(self, name: str) -> NodeSpec:
        """Return the node of that name.

        Raises:
            KeyError: there is none.
        """
        return next((node for node in self.nodes if node.name == name), None) or _raise(KeyError(name))

    @classmethod
    def from_toml(
        cls, document: Mapping[str, Any], kinds: Iterable[type[Sidecar]] | None = None, left_off: Collection[str] = ()
    ) -> Self:
        """Validate a parsed `haop.toml`.

        Args:
            document: what `tomllib` read.
            kinds: the kinds of sidecars; None: ignore sidecars and their tables.
            left_off: the keys of `defaults.py` that are off on this machine if they are missing.

        Raises:
            SpecError: a key is missing, unknown, or has a value that cannot be used.
        """
        top = Table("", document)
        cluster, database = top.table("cluster"), top.table("database")
        postgres, drills = top.table("postgres", required=False), top.table("drills", required=False)
        runtime = cluster.choice("runtime", RUNTIMES, "local")
        top.values = defaults.with_defaults(document, DEPLOYMENTS[runtime], left_off)
        top.over_hosts = runtime == HOSTS.runtime
        if not (manages_nodes := DEPLOYMENTS[runtime].manages_nodes):
            container.refuse_cluster_keys(document)
        engine = (cluster.matching("engine", _WORD, "the name of an engine") or "streaming").lower()
        _check_engine(engine, runtime)
        if runtime != HOSTS.runtime and (key := next((name for name in _OF_HOSTS if name in top.values), None)):
            raise SpecError(key, 'only with runtime = "hosts" and engine = "patroni"; to get there: haop move')
        require_tls = database.flag("require_tls", default=top.over_hosts)
        hosts_spec = HostsSpec.from_tables(top, require_tls=require_tls) if top.over_hosts else NO_HOSTS
        sidecars = _sidecars(top, kinds or (), runtime, hosts_spec)
        nodes = _nodes(top, hosts_spec) if manages_nodes else ()
        for name in (node.name for node in nodes if node.name.startswith("notify-")):
            sidecars.pop(name, None)  # The node keeps that name, and its host does without a notifier.
        hosts_endpoint = sidecars.pop(ENDPOINT, None) if hosts_spec else None  # no host of haop.toml is its own
        name_rule = (SQL_NAME, SQL_NAME_RULE) if manages_nodes else (EXISTING_NAME, EXISTING_NAME_RULE)
        first = DatabaseSpec(
            database.name("name", *name_rule),
            database.name("owner", SQL_NAME, SQL_NAME_RULE),
            parse_extensions(database),
        )
        databases = top.tables("databases", required=False)
        # Between machines, no salvage brings the last commits back.
        usual_durability = "sync" if top.over_hosts else "async"
        is_strict_by_default = top.over_hosts and "durability" not in cluster.values and len(nodes) > NODES_AT_LEAST
        spec = cls(
            name=cluster.name("name", _NODE_NAME, "a-z, 0-9 and hyphens, starting with a letter, at most 31"),
            postgres=cluster.choice("postgres", POSTGRES_VERSIONS),
            runtime=runtime,
            engine=engine,
            durability=Durability(cluster.choice("durability", tuple(map(str, Durability)), usual_durability)),
            sync_strict=cluster.flag("sync_strict", default=is_strict_by_default),
            rehearsal=cluster.flag("rehearsal", default=False),
            database=first.name,
            owner=first.owner,
            extensions=first.extensions,
            databases=parse_databases(databases, first),
            roles=parse_roles(top.tables("roles", required=False), databases, first.owner),
            require_tls=require_tls,
            hba=parse_hba(database) if manages_nodes else (),
            nodes=nodes,
            hosts=hosts_spec,
            objectives=Objectives.from_table(top.table("objectives", required=False)),
            drill_every_seconds=drills.duration("every", 0.0),
            parameters=parse_parameters(postgres.table("parameters", required=False)),
            sizing=parse_sizing(postgres.table("sizing", required=False)),
            guard=GuardSpec.from_table(top.table("guard", required=False)),
            notify=notifies(top, has_keys=bool(hosts_spec)),
            local=LocalSpec.from_table(top.table("local", required=False)),
            compose=ComposeSpec.from_table(top.table("compose", required=False)),
            sidecars=sidecars,
            endpoint=hosts_spec.endpoint if hosts_spec else _endpoint(top, runtime),
            _hosts_endpoint=hosts_endpoint,
            pages=PagesSpec.of(top, sidecars, runtime) if kinds is not None else None,
            ignored_keys=_ignored_keys(document, runtime),
        )
        usual_environment = "production" if spec.application.is_adopted else "test"
        spec = replace(spec, environment=cluster.choice("environment", ENVIRONMENTS, usual_environment))
        spec = spec if manages_nodes else _with_container(spec, top)
        if spec.sync_strict and spec.durability is not Durability.SYNC:
            raise SpecError("cluster.sync_strict", 'only with durability = "sync"; set that, or remove this key')
        check_fast_failover(hosts_spec, spec.nodes, sync_strict=spec.sync_strict)
        _check_notifier(spec)
        _check_names(spec, document)
        _check_adoption(spec)
        check_limits(spec.parameters, nodes=len(spec.nodes), archives=len(spec.sidecar_slots))
        if spec.zero_loss:
            check_zero_loss(spec.parameters, salvages=spec.guard.salvage)
        for table in (cluster, database, postgres, drills, *([] if kinds is None else [top])):
            table.close()
        return spec


def node_image(spec: ClusterSpec) -> str:
    """Return the image of the nodes: `compose.image`, or the official one."""
    return spec.compose.image or f"postgres:{spec.postgres}"


def platform_of(spec: ClusterSpec, image: str | None) -> str | None:
    """Return the platform for which to pull an image; None: the machine's."""
    return spec.compose.platform if image == node_image(spec) else None


def upgrade_hint(found: str, wanted: int) -> str:
    """Return a hint's suffix that suggests `haop upgrade`, if `haop.toml` names a newer version than the data have.

    >>> upgrade_hint("17", 18), upgrade_hint("18", 17)
    ('; then: haop upgrade --to 18', '')
    """
    return f"; then: haop upgrade --to {wanted}" if found.isdigit() and int(found) < wanted else ""


def _ignored_keys(document: Mapping[str, Any], runtime: str) -> tuple[str, ...]:
    """Return the written keys that have no effect with this runtime. Commands skip ids also without a guard."""
    written = (f"{table}.{key}" for table in _IGNORED[runtime] for key in document.get(table, ()))
    return tuple(key for key in written if key != "guard.skip_ids")


def _with_container[Spec: ClusterSpec](spec: Spec, top: Table) -> Spec:
    """Return the specification with the container of `[container]` as its only node."""
    return replace(
        spec,
        container=ContainerSpec.from_table(top.table(container.TABLE)),
        engine="observer",
        nodes=(NodeSpec(container.NODE, 5432),),
        compose=replace(spec.compose, image=container.image_name(spec.name, spec.postgres)),
    )


def _nodes(top: Table, hosts_spec: HostsSpec) -> tuple[NodeSpec, ...]:
    tables = top.tables("nodes")
    if not NODES_AT_LEAST <= len(tables) <= NODES_AT_MOST:
        raise SpecError("nodes", f"expected {NODES_AT_LEAST} to {NODES_AT_MOST} [[nodes]] tables, found {len(tables)}")
    hosts = tuple(host.name for host in hosts_spec.machines) if hosts_spec else ()
    nodes: list[NodeSpec] = []
    for table in tables:
        node = NodeSpec(
            table.name("name", _NODE_NAME, "a-z, 0-9 and hyphens, starting with a letter, at most 31"),
            table.integer("port", at_least=1, at_most=65535),
            table.folder("volume", _VOLUME, "the name of a volume, or an absolute path"),
            table.choice("host", hosts, hosts[0] if len(hosts) == 1 else None) if hosts else None,
        )
        if (duplicate := next((i for i, n in enumerate(nodes) if n.name == node.name), None)) is not None:
            raise SpecError(table.key("name"), f"'{node.name}' is already the name of nodes[{duplicate}]")
        if same_port := next((n for n in nodes if (n.port, n.host) == (node.port, node.host)), None):
            raise SpecError(table.key("port"), f"{node.port} is already the port of node '{same_port.name}'")
        if node.volume and (other := next((n.name for n in nodes if n.volume == node.volume), None)):
            raise SpecError(table.key("volume"), f"{node.volume} is already the volume of node '{other}'")
        table.close()
        nodes.append(node)
    return tuple(nodes)


def _sidecars(top: Table, kinds: Iterable[type[Sidecar]], runtime: str, hosts_spec: HostsSpec) -> dict[str, Sidecar]:
    """Return the sidecars in `haop.toml`."""
    found: dict[str, Sidecar] = {}
    for kind in kinds:
        table = kind.table or kind.name
        given = table in top.values
        if issubclass(kind, ReadsReports) and kind.needs_guard_service and not hosts_spec:
            if runtime not in kind.runtimes or not RunsGuard.among(found):
                continue
            notifies(top, has_keys=False)
        parsed: Sidecar | None = None
        if hosts_spec and issubclass(kind, MadeFromEndpoint):
            parsed = kind.from_hosts_endpoint(hosts_spec.endpoint) if hosts_spec.endpoint else None
        elif runtime in kind.runtimes:
            parsed = kind.from_table(top.table(table, required=False), given=given)
        elif given and table not in {PAGES, ENDPOINT, "guard"}:
            why = (
                f": {limits.APPLICATION.reason}; {limits.APPLICATION.instead}"
                if hosts_spec and kind.name != LINK
                else ""
            )
            raise SpecError(table, f'only with runtime = "{kind.runtimes[0]}", not {runtime!r}{why}')
        if hosts_spec and isinstance(parsed, RunsOnEachHost):
            found |= {f"{kind.name}-{host.name}": parsed.on(host.name) for host in hosts_spec.machines}
        elif parsed:
            found[kind.name] = parsed
            if hosts_spec and isinstance(parsed, HasStandbys):
                own = parsed.host or _shared_host(found.values(), hosts_spec)
                found |= parsed.standbys([host.name for host in hosts_spec.machines if host.name != own])
    return found


def _shared_host(sidecars: Iterable[Sidecar], hosts_spec: HostsSpec) -> str:
    """Return the host of the sidecars that run together."""
    wanted = (sidecar.host for sidecar in sidecars if not isinstance(sidecar, RunsOnEachHost | ChoosesHost))
    return next(filter(None, wanted), hosts_spec.machines[0].name)


def _endpoint(top: Table, runtime: str) -> ProxySpec | None:
    if found := ProxySpec.from_table(top.table(ENDPOINT, required=False), given=ENDPOINT in top.values):
        found.check_runtime(runtime)
    return found


def _check_engine(engine: str, runtime: str) -> None:
    """Check that the engine fits the runtime: Patroni needs several hosts, the guard needs one machine."""
    if (engine == "patroni") == DEPLOYMENTS[runtime].has_guard:
        wanted = '"hosts"' if engine == "patroni" else '"compose" or "local"'
        raise SpecError("cluster.engine", f"{engine!r} needs runtime = {wanted}, not {runtime!r}")


def _check_notifier(spec: ClusterSpec) -> None:
    """Check that the guard or the watcher is enabled if `[notify]` or `[monitoring]` is."""
    watches, key = (spec.hosts.watch, "patroni.watch") if spec.hosts else (spec.guard.enabled, "guard.enabled")
    watcher = "watcher" if spec.hosts else "guard"
    for table, given in (("notify", spec.notify), ("monitoring", "monitoring" in spec.sidecars)):
        if given and not watches:
            raise SpecError(table, f"[{table}] needs the {watcher}: set {key} = true, or remove the table")


def _check_adoption(spec: ClusterSpec) -> None:
    """Check the keys that `haop adopt` sets."""
    if spec.application.stops_nodes and not spec.guard.enabled:
        raise SpecError("endpoint.stop_with_stack", "it needs the guard: set guard.enabled = true, or remove this key")
    if spec.hosts and (key := next((key for key in CONTAINER_SETTINGS if getattr(spec.compose, key)), None)):
        raise SpecError(f"compose.{key}", 'only with runtime = "compose"')
    if spec.application.volumes and spec.deployment is not COMPOSE:
        raise SpecError("nodes", f'volume: only with runtime = "compose", not {spec.runtime!r}')


def _check_names(spec: ClusterSpec, document: Mapping[str, Any]) -> None:
    """Check that names and ports are unique, and that the local runtime has no container settings."""
    if "compose" in document and not spec.deployment.in_containers:
        raise SpecError("compose", f'only with runtime = "compose" or "hosts", not {spec.runtime!r}')
    check_sidecars(spec.hosts, spec.sidecars.values(), spec.nodes)
    if spec.hosts:
        hosts = ((spec.host_of(name), sidecar) for name, sidecar in spec.sidecars.items())
        check_ports(spec.hosts, spec.nodes, hosts)
    if spec.guard.service and not spec.deployment.in_containers:
        raise SpecError("guard.service", f'only with runtime = "compose", not {spec.runtime!r}')
    if spec.hosts:
        return
    taken = {node.port: f"node '{node.name}'" for node in spec.nodes}
    for name, sidecar in spec.sidecars.items():
        if adopted_service_of(sidecar) and sidecar.port in {node.port for node in spec.nodes}:
            continue  # the key only describes the service, and the node gets a spare port
        if sidecar.port in taken:
            key = f"{sidecar.table or name}.{sidecar.port_key}"
            raise SpecError(key, f"{sidecar.port} is already the port of {taken[sidecar.port]}")
        if sidecar.port:
            taken[sidecar.port] = f"[{sidecar.table or name}]"
    aliases = (PRIMARY_NAME, REPLICA_NAME) if spec.endpoint else ()
    for index, node in enumerate(spec.nodes):
        if node.name in {*spec.sidecars, *aliases, "cluster"}:
            raise SpecError(f"nodes[{index}].name", f"'{node.name}' is reserved; choose another name")


def _raise(error: Exception) -> Any:
    raise error
