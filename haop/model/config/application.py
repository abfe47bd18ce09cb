"""What a cluster shares with the Compose project of its application."""

from collections.abc import Mapping
from dataclasses import dataclass

from haop.model.config.sidecar import Sidecar


@dataclass(frozen=True, slots=True, kw_only=True)
class ApplicationSpec:
    """The Docker resources of a cluster that belong to the application. A cluster may have none of them.

    An adopted container leaves a volume and no service. After a move to hosts there is a service and no volume. With
    `endpoint.network` an endpoint runs beside an application that was never adopted.
    """

    volumes: Mapping[str, str]  # by node: the volumes that haop never deletes
    service: str | None  # the adopted service, which the endpoint runs as
    stops_nodes: bool  # whether the nodes stop and start with that service
    sidecars: frozenset[str]  # on one machine: those whose containers belong to the application's Compose project
    hosts_endpoint: Sidecar | None  # over hosts: the endpoint that runs wherever the application does
    endpoint_volume: str  # has the files of that endpoint; its name is not that of an orphan

    @property
    def is_adopted(self) -> bool:
        """Whether the application had its database before haop."""
        return bool(self.volumes or self.service)

    @property
    def shares_machine(self) -> bool:
        """Whether the adopted service runs on the cluster's one machine."""
        return bool(self.sidecars)


def endpoint_volume_of(cluster: str) -> str:
    """Return the name of the Docker volume with the files of a cluster's endpoint."""
    return f"haop-endpoint-{cluster}"
