"""The smallest engine: one server without failover. The other nodes stay unused."""

from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path, PurePosixPath

from haop.clients.postgres import observe
from haop.clients.postgres.connection import connected
from haop.core.accounts import Accounts
from haop.core.project import Project, Secrets
from haop.core.runtimes.base import Runtime
from haop.errors import ConnectionFailed
from haop.model.config.sections import image_layout
from haop.model.config.spec import node_image
from haop.model.finding import Finding
from haop.model.server import Role
from haop.model.service import Endpoint, Kind, Service, Volume
from haop.model.settings import Restarts
from haop.model.status import ClusterStatus, NodeStatus, Reachable, Unreachable
from haop.system.clock import SYSTEM_CLOCK
from haop.system.progress import Progress
from haop.system.waiting import wait_until


class Single:
    guard_operations = None

    def __init__(self, project: Project, secrets: Secrets, runtime: Runtime, accounts: Accounts) -> None:
        self.spec, self.secrets, self.runtime, self.accounts = project.spec, secrets, runtime, accounts

    def services(self) -> Mapping[str, Service]:
        node, script = self.spec.nodes[0], Path(__file__).with_suffix(".sh")
        return {
            node.name: Service(
                name=node.name,
                kind=Kind.NODE,
                image=node_image(self.spec),
                script=script.name,
                files={script.name: script},
                secrets={PurePosixPath("password"): self.secrets.postgres_password},
                port=node.port,
                listens_on=5432,
                volume=Volume(target=image_layout(self.spec.postgres).mount),
                capabilities=("CHOWN", "SETGID", "SETUID"),
            )
        }

    def peer_endpoints(self) -> Mapping[str, Endpoint]:
        return {node.name: self.runtime.endpoint(node.name, peers=True) for node in self.spec.nodes}

    def observe(self, *_: object) -> ClusterStatus:
        return ClusterStatus(tuple(self._node(node.name) for node in self.spec.nodes), SYSTEM_CLOCK.now())

    def _node(self, name: str) -> NodeStatus:
        place, service = self.runtime.endpoint(name), self.runtime.state(name)
        try:
            with connected(place, replace(self.accounts.admin, ca=None)) as session:
                server = observe.server_state(session)
        except ConnectionFailed as error:
            return Unreachable(name=name, endpoint=place, service=service, reason=error.message)
        return Reachable(name=name, endpoint=place, service=service, server=server)

    def converge(self, services: Mapping[str, Service], progress: Progress, **_: object) -> str:
        with progress.step("start the server"):
            for service in services.values():
                self.runtime.start(service)
            wait_until(lambda: self.observe().primary, deadline=60, waiting_for="the server")
        return f"started {', '.join(services)}"

    def stop(self, node: str) -> None:
        self.runtime.stop(node)

    def pending(self, *_: object) -> Restarts:
        return Restarts(settings={})

    def role_on_disk(self, node: str) -> Role | None:
        return Role.PRIMARY if node == self.spec.nodes[0].name else None

    def check(self, *_: object) -> None:
        pass

    def findings(self, *_: object) -> tuple[Finding, ...]:
        return ()
