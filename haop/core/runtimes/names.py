"""What the name of a service says about it, also after `haop.toml` has lost the service."""

from haop import features
from haop.model.config.hosts import TUNNEL, VOTER, WATCHER
from haop.model.config.sidecar_roles import HasStandbys, RunsOnEachHost
from haop.model.config.spec import ClusterSpec


def service_of(name: str) -> str:
    """Return the service without its host: an orphan is named `SERVICE@ADDRESS` if another service has its name."""
    return name.partition("@")[0]


def is_node(spec: ClusterSpec, name: str) -> bool:
    """Return whether a service or an orphan is a PostgreSQL node.

    A name that no other kind of service has is a node's.
    """
    service = service_of(name)
    if any(node.name == service for node in spec.nodes):
        return True
    spread = (f"{kind.name}-" for kind in features.sidecar_kinds() if issubclass(kind, RunsOnEachHost | HasStandbys))
    belongs_to_host = bool(spec.hosts) and service.startswith((VOTER, WATCHER, TUNNEL, *spread))
    return not belongs_to_host and service not in features.sidecar_names()
