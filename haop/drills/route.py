"""How the clients of a drill reach the cluster: through the endpoint, as most applications do, or directly."""

import socket
from dataclasses import dataclass

from haop.cluster import Cluster
from haop.endpoint.config import INNER_PORT, PrimaryEndpoint, ReplicaEndpoint
from haop.errors import Refused
from haop.model.service import Endpoint
from haop.runtimes.base import Addressable

_CONNECT_SECONDS = 1.0


@dataclass(frozen=True, slots=True)
class Route:
    """The addresses of the endpoint; None: clients have a list of all nodes."""

    writes: Endpoint | None = None
    reads: Endpoint | None = None

    @property
    def name(self) -> str:
        """As `--route` has it."""
        return "endpoint" if self.writes else "direct"


DIRECT = Route()


def choose(cluster: Cluster, wanted: str | None) -> Route:
    """The route of that name; without a name, the endpoint if this machine can reach one.

    Raises:
        Refused: the endpoint is wanted, and cannot be used.
    """
    spec = cluster.project.spec
    if wanted != "direct" and (writes := _address(cluster, PrimaryEndpoint.name)):
        return Route(writes, _address(cluster, ReplicaEndpoint.name))
    if wanted != "endpoint":
        return DIRECT
    if spec.places:
        raise Refused("over several hosts, drills connect directly to the nodes", hint="omit --route")
    if not spec.endpoint:
        raise Refused(
            "this cluster has no endpoint", hint="omit --route; or add [endpoint] to haop.toml, then: haop up"
        )
    raise Refused("the endpoint cannot be reached from this machine", hint="haop status; or use --route direct")


def _address(cluster: Cluster, name: str) -> Endpoint | None:
    """Its port on this machine, else its container; None if neither answers."""
    spec, runtime = cluster.project.spec, cluster.runtime
    if not spec.endpoint or name not in spec.sidecars:
        return None
    places = [Endpoint(spec.endpoint.reached_at, port)] if (port := spec.sidecars[name].port) else []
    if isinstance(runtime, Addressable) and (container := runtime.address(name)):
        places.append(Endpoint(container, INNER_PORT))
    return next(filter(_answers, places), None)


def _answers(place: Endpoint) -> bool:
    try:
        socket.create_connection((place.host, place.port), _CONNECT_SECONDS).close()
    except OSError:
        return False
    return True
