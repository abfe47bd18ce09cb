"""The nodes of a cluster: what every engine knows of them, and how it asks them."""

from collections.abc import Mapping
from contextlib import AbstractContextManager

from haop.engines.observation import observe_cluster
from haop.model.config.spec import Durability
from haop.model.server import Role, Server
from haop.model.service import Endpoint
from haop.model.status import ClusterStatus
from haop.postgres import observe
from haop.postgres.accounts import Accounts
from haop.postgres.connection import BoundedConnection, Sessions
from haop.project import Project, Secrets, moved
from haop.runtimes.base import Runtime


class Nodes:
    """The nodes of one project."""

    def __init__(self, project: Project, secrets: Secrets, runtime: Runtime, accounts: Accounts) -> None:
        self.project = project
        self.spec = project.spec
        self.runtime = runtime
        self.accounts = accounts
        self.secrets = secrets
        self.sync = project.spec.durability is Durability.SYNC
        self.sessions = Sessions()

    def places(self) -> Mapping[str, Endpoint]:
        """The address of each node for the other nodes; also of a cluster that they are filled from."""
        source = moved.source(self.project)
        own = {node.name: self.runtime.endpoint(node.name, peers=True) for node in self.spec.nodes}
        return {**own, moved.ELSEWHERE: source} if source else own

    def observe(self, silent: frozenset[str] = frozenset()) -> ClusterStatus:
        """Query all nodes at once, except `silent` ones, which are known not to answer."""
        return observe_cluster(self.spec, self.runtime, self._ask, self.role_on_disk, silent)

    def connected(self, name: str) -> AbstractContextManager[BoundedConnection]:
        """A session of the superuser on a node, which must leave its settings alone: see `Sessions`."""
        return self.sessions.connected(self.runtime.endpoint(name), self.accounts.admin)

    def _ask(self, name: str) -> Server:
        with self.connected(name) as session:
            return observe.ask(session)

    def role_on_disk(self, name: str) -> Role | None:  # noqa: ARG002 - an engine may know it
        """The role in which a node would start with its data; None: it has none, or nobody but the engine knows it."""
        return None
