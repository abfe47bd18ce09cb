"""Creates a removed container again from Docker's own description of it: the guard has no Compose file."""

from collections.abc import Mapping
from typing import Any

from haop.docker.containers import Containers
from haop.docker.engine import translate_errors


def of(container: Mapping[str, Any]) -> dict[str, Any]:
    """What `create` needs of the result of `docker inspect`."""
    own = {container["Id"][:12]}
    return {
        "id": container["Id"],
        "name": container["Name"].lstrip("/"),
        "config": {key: value for key, value in container["Config"].items() if key != "MacAddress"},
        "host_config": container["HostConfig"],
        "aliases": {
            network: [alias for alias in endpoint.get("Aliases") or () if alias not in own]
            for network, endpoint in container["NetworkSettings"]["Networks"].items()
        },
    }


def create(containers: Containers, service: str, definition: Mapping[str, Any]) -> None:
    """Create the container without starting it."""
    first, aliases = definition["host_config"]["NetworkMode"], definition["aliases"]
    networks = {"EndpointsConfig": {first: {"Aliases": aliases[first]}} if first in aliases else {}}
    config = {**definition["config"], "HostConfig": definition["host_config"], "NetworkingConfig": networks}
    with translate_errors(f"create the container of {service}"):
        containers.client.create_container_from_config(config, definition["name"])  # type: ignore[no-untyped-call]
    for network in aliases.keys() - {first}:
        containers.connect(service, network, aliases[network])
