"""Where clients find the endpoint."""

from haop.endpoint.config import INNER_PORT
from haop.errors import Refused
from haop.model.config.endpoint import PORT, PRIMARY_NAME, REPLICA_NAME, WAIT_SECONDS
from haop.model.config.spec import ClusterSpec
from haop.model.service import Endpoint

__all__ = ["WAIT_SECONDS", "address", "is_published"]


def is_published(spec: ClusterSpec) -> bool:
    """Whether there is an endpoint with a port on this machine, or on each host."""
    return bool(spec.endpoint and spec.endpoint.port)


def address(spec: ClusterSpec, *, read: bool, network: bool) -> Endpoint:
    """That of the primary, or with `read` of a standby; with `network`, for containers of a Compose stack.

    Raises:
        Refused: there is none.
    """
    if not (endpoint := spec.endpoint):
        raise Refused(
            "this cluster has no endpoint", hint=f"add to haop.toml: [endpoint] and port = {PORT}; then: haop up"
        )
    if network and spec.deployment.has_service_network:
        return Endpoint(REPLICA_NAME if read else endpoint.service or PRIMARY_NAME, INNER_PORT)
    if port := endpoint.replica_port if read else endpoint.port:
        return Endpoint(endpoint.reached_at, port)
    hint = f"set {'replica_port' if read else 'port'} under [endpoint] in haop.toml, then: haop up"
    if endpoint.service and not read:
        hint = f"publish a port of {endpoint.service} in your Compose file, and set it under [endpoint] in haop.toml"
    other = "; for containers: --from network" if spec.deployment.has_service_network else ""
    raise Refused(f"the endpoint has no port{' for reads' if read else ''} on this machine", hint=hint + other)
