"""`Cluster`, which every operation works on, and the checks that span runtime and engine.

Begin with `Cluster.of` in this file; `feature.py` has the hooks for features.
"""

from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from dataclasses import dataclass, replace
from functools import partial
from importlib import import_module
from pathlib import Path

from haop.clients.postgres.connection import BoundedConnection
from haop.core.accounts import Accounts
from haop.core.engines.base import Distributed, Engine, Replicating, Restorable
from haop.core.project import CONFIG, ENV, Edit, Project, Secrets, loading
from haop.core.runtimes.base import Runtime
from haop.errors import BadConfiguration, Refused
from haop.model.config.deployment import COMPOSE, HOSTS, Deployment
from haop.model.config.sections import HEARTBEAT, max_connections
from haop.model.config.sidecar import SidecarContext
from haop.model.config.sidecar_roles import ReadsReports
from haop.model.config.spec import node_image
from haop.model.config.table import did_you_mean
from haop.model.hint import Hint
from haop.model.server import Role
from haop.model.service import Endpoint, Service

type EngineFactory = Callable[[Project, Secrets, Runtime, Accounts], Engine]


@dataclass(frozen=True, slots=True)
class Cluster:
    """A project with its runtime and its replication engine."""

    project: Project
    secrets: Secrets
    accounts: Accounts
    runtime: Runtime
    engine: Engine
    # For one examination, whose parts then ask each backup service once: the answers, by its name.
    backup_answers: dict[str, str] | None = None

    @classmethod
    def of(cls, project: Project, *, exposed: bool = False, secrets: Secrets | None = None) -> Cluster:
        """Return the cluster of a project.

        With `exposed`, other users may be able to read `.env`; `secrets` replace it.

        Raises:
            BadConfiguration: `.env` is missing or invalid.
        """
        secrets = secrets or project.secrets(exposed=exposed)
        users = [secrets.replication_user, secrets.rewind_user, secrets.monitor_user, *{project.spec.owner, "postgres"}]
        if duplicates := sorted({user for user in users if users.count(user) > 1}):
            raise BadConfiguration(
                f"two roles are named '{duplicates[0]}': owner in {CONFIG}, the *_USER keys in {ENV} and 'postgres' "
                "must all differ",
                hint="rename one of them",
            )
        if project.spec.owner == "postgres" and secrets.database_password != secrets.postgres_password:
            raise BadConfiguration(
                f"{project.root / ENV}: DATABASE_PASSWORD differs from POSTGRES_PASSWORD, but the owner in {CONFIG} is "
                "postgres",
                hint="give both the same value",
            )
        accounts = Accounts(project, secrets)
        if feature := project.spec.deployment.feature:
            module = import_module(f"{feature}.deployment")
            return cls(project, secrets, accounts, *module.runtime_and_engine(project, secrets, accounts))
        if project.spec.engine not in ENGINES:
            known = " or ".join(ENGINES)
            raise BadConfiguration(
                f"{project.root / CONFIG}: cluster.engine: expected {known}, not '{project.spec.engine}'",
                hint=f"the comments in {CONFIG} explain each key",
            )
        runtime = _runtime(project, secrets)
        return cls(
            project, secrets, accounts, runtime, ENGINES[project.spec.engine](project, secrets, runtime, accounts)
        )

    def edited(self, *edits: Edit) -> Cluster:
        """Return the cluster with haop's own edits of its configuration files, which are yet to be applied.

        Raises `BadConfiguration` if the result is not valid.
        """
        return Cluster.of(loading.with_edits(self.project, *edits))

    def in_its_role(self) -> Cluster:
        """Return the cluster with its configuration evaluated again, after it has begun or ceased to be a follower."""
        return Cluster.of(loading.with_rebuilt_spec(self.project))

    @property
    def deployment(self) -> Deployment:
        return self.project.spec.deployment

    @property
    def replication(self) -> Replicating:
        """The engine, for work that needs standbys. Raises `Refused` if the engine has none."""
        if not isinstance(self.engine, Replicating):
            hint = Hint("make one: haop adopt", "adopt") if self.project.spec.container else None
            raise Refused("that needs a cluster", hint=hint)
        return self.engine

    def services(self) -> Mapping[str, Service]:
        """Return the definitions of all services by name: the nodes, then the sidecars."""
        return {**self.engine.services(), **{name: self.sidecar(name) for name in self.project.spec.sidecars}}

    def sidecar(self, name: str) -> Service:
        """Return the service of one sidecar.

        Much quicker than `services`, which checks the certificate of each node.
        """
        spec = self.project.spec
        ca_file = self.project.tls / "ca.crt"
        service_network = spec.deployment.has_service_network
        context = SidecarContext(
            cluster=spec.name,
            postgres=spec.postgres,
            nodes=tuple(node.name for node in spec.nodes),
            database=spec.database,
            owner=spec.owner,
            databases=tuple(database.name for database in spec.all_databases),
            endpoints=tuple(
                Endpoint(node.name, 5432) if service_network else self.runtime.endpoint(node.name)
                for node in spec.nodes
            ),
            voters=tuple(Endpoint(spec.hosts.host(name).address, spec.hosts.etcd_port) for name in spec.hosts.voters),
            tunnels=spec.hosts.tunnels,
            own_network=service_network,
            manages_nodes=spec.deployment.manages_nodes,
            rehearsal=spec.rehearsal,
            image=node_image(spec),
            max_connections=max_connections(spec.parameters),
            sidecars=spec.sidecars,
            secrets=self.secrets.values,
            authority=ca_file.read_text(encoding="utf-8") if ca_file.exists() else "",
            require_tls=spec.require_tls,
            text_of=self.project.text,
            tls=self.project.tls,
            certify=partial(_certificate, self.project.tls),
        )
        return replace(spec.all_sidecars[name].service(context), name=name)

    def restorable(self) -> Restorable:
        """Return the replication engine; raise `Refused` if it cannot start from restored data."""
        if not isinstance(self.engine, Restorable):
            hint = Hint("restore a table: haop restore table NAME", "restore")
            raise Refused("this engine cannot begin with restored data", hint=hint)
        return self.engine

    def connected(self, node: str) -> AbstractContextManager[BoundedConnection]:
        """Open a superuser session on a node, as a context.

        The caller must not change session settings: see `Sessions`.
        """
        return self.accounts.sessions.connected(self.runtime.endpoint(node), self.accounts.admin)

    def settings(self) -> str:
        """Return the rendered `postgresql.conf`; "" if haop configures no server."""
        return self._common().get("postgresql.conf", "")

    def stack(self) -> dict[str, str]:
        """Return the rendered files of `stack/`, for the current `haop.toml`."""
        runtime_files = self.runtime.render(self.services)
        common = dict(self._common())
        if not self.deployment.has_guard:
            del common["node.sh"]  # the engine starts its servers
        if self.project.spec.application.hosts_endpoint:
            from haop.core.project import rendering  # noqa: PLC0415 - takes 20 ms; only needed to write files

            common |= rendering.adopted_service_files()
        return {**common, **runtime_files}

    def script(self, name: str) -> str:
        """Return one rendered script of `stack/`. Unlike `stack`, this writes no certificate."""
        return self._common()[name]

    def _common(self) -> Mapping[str, str]:
        from haop.core.project import rendering  # noqa: PLC0415 - takes 20 ms; only needed to write files

        return rendering.stack_files(
            self.project.spec, self.peer_addresses(), self.runtime.networks, self.secrets.own_roles
        )

    def peer_addresses(self) -> Mapping[str, Endpoint]:
        """Return the address at which other nodes reach each node, and the source cluster of a move."""
        return self.engine.peer_endpoints()

    def may_be_primary(self, name: str) -> bool:
        """Return whether a node is primary, or would start as one: it has a primary's data and is not fenced."""
        if not self.deployment.has_guard:  # Patroni's election decides the next primary
            return (primary := self.engine.observe().primary) is not None and primary.name == name
        return self.engine.role_on_disk(name) is Role.PRIMARY and not self.runtime.state(name).fenced

    @property
    def guarded(self) -> bool:
        """Whether a guard should run: haop.toml enables the guard, and the engine does not promote by itself."""
        has_work = self.engine.guard_operations is not None or not self.deployment.manages_nodes
        return self.project.spec.guard.enabled and has_work

    @property
    def is_monitored(self) -> bool:
        """Whether metrics, notifications or a heartbeat are configured."""
        spec, heartbeat = self.project.spec, self.secrets.values.get(HEARTBEAT)
        return bool(spec.guard.metrics or spec.notify or heartbeat or ReadsReports.among(spec.sidecars))

    def require_node(self, name: str) -> str:
        """Return the name, if there is a node with that name.

        Raises:
            Refused: there is none.
        """
        names = [node.name for node in self.project.spec.nodes]
        if name not in names:
            raise Refused(f"there is no node '{name}'{did_you_mean(name, names)}", hint=f"nodes: {', '.join(names)}")
        return name


def _runtime(project: Project, secrets: Secrets) -> Runtime:
    """Return the runtime that `haop.toml` names. Imports only its libraries, to start faster."""
    if project.spec.deployment is COMPOSE:
        from haop.core.runtimes.compose.runtime import ComposeRuntime  # noqa: PLC0415 - see above

        return ComposeRuntime(project, secrets.cluster_id)
    if project.spec.deployment is HOSTS:
        from haop.core.runtimes.hosts.runtime import HostsRuntime  # noqa: PLC0415 - see above

        return HostsRuntime(project, secrets.cluster_id)
    from haop.core.runtimes.local.runtime import LocalRuntime  # noqa: PLC0415 - see above

    return LocalRuntime(project)


def _certificate(folder: Path, name: str) -> tuple[str, str]:
    from haop.core.project import certificates  # noqa: PLC0415 - takes 30 ms

    return certificates.issue(folder, name)


def _streaming(project: Project, secrets: Secrets, runtime: Runtime, accounts: Accounts) -> Replicating:
    from haop.core.engines.streaming.engine import StreamingEngine  # noqa: PLC0415 - a megabyte that other engines spare

    return StreamingEngine(project, secrets, runtime, accounts)


def _patroni(project: Project, secrets: Secrets, runtime: Runtime, accounts: Accounts) -> Distributed:
    from haop.core.engines.patroni.engine import PatroniEngine  # noqa: PLC0415 - takes a tenth of a second, with Docker

    return PatroniEngine(project, secrets, runtime, accounts)


ENGINES: dict[str, EngineFactory] = {"streaming": _streaming, "patroni": _patroni}
