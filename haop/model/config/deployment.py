"""The deployments, and the table of their differences. Code asks for a property, not for a name."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class Deployment:
    """A runtime with the engine that runs on it."""

    runtime: str  # the value of cluster.runtime in haop.toml
    in_containers: bool  # whether the nodes are containers, which Docker starts without haop
    has_service_network: bool  # whether services reach each other by name, on the networks of one Compose project
    has_guard: bool  # whether haop's guard watches, and fails over; else Patroni does, and starts the servers
    manages_nodes: bool = True  # whether haop configures, starts and stops the servers; else it observes the user's
    feature: str | None = None  # the package whose module `deployment` has runtime and engine; None: the core has them

    @property
    def failover_by(self) -> str:
        return "the guard" if self.has_guard else "Patroni"


PROCESSES = Deployment(runtime="local", in_containers=False, has_service_network=False, has_guard=True)
COMPOSE = Deployment(runtime="compose", in_containers=True, has_service_network=True, has_guard=True)
HOSTS = Deployment(runtime="hosts", in_containers=True, has_service_network=False, has_guard=False)
CONTAINER = Deployment(
    runtime="container",
    in_containers=True,
    has_service_network=True,
    has_guard=True,
    manages_nodes=False,
    feature="haop.steps.protect",
)
DEPLOYMENTS = {deployment.runtime: deployment for deployment in (PROCESSES, COMPOSE, HOSTS, CONTAINER)}
