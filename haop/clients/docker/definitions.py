"""Creates a removed container again from Docker's own description of it: the guard has no Compose file."""

from collections.abc import Mapping
from http import HTTPStatus
from typing import Any

from docker.errors import APIError

from haop.clients.docker import images
from haop.clients.docker.containers import IDENTITY, Containers
from haop.clients.docker.engine import translate_errors
from haop.clients.docker.volumes import exists
from haop.system.waiting import wait_until

_CREATION_SECONDS = 10.0


def from_inspection(containers: Containers, container: Mapping[str, Any]) -> dict[str, Any]:
    """Return the part of a result of `docker inspect` from which `create` can create the container again."""
    own = {container["Id"][:12]}
    mounted = [mount["Name"] for mount in container["Mounts"] if mount["Type"] == "volume"]
    with translate_errors("list networks and volumes"):
        volumes = containers.client.volumes(filters={"label": f"{IDENTITY}={containers.identity}"})["Volumes"] or ()
        networks = containers.client.networks(filters={"label": f"{IDENTITY}={containers.identity}"})
    return {
        "id": container["Id"],
        "name": container["Name"].lstrip("/"),
        "image": container["Image"],
        "volumes": mounted,
        "volume_labels": {each["Name"]: each["Labels"] for each in volumes if each["Name"] in mounted},
        "networks": {each["Name"]: {"internal": each["Internal"], "labels": each["Labels"]} for each in networks},
        "config": {key: value for key, value in container["Config"].items() if key != "MacAddress"},
        "host_config": container["HostConfig"],
        "aliases": {
            network: [alias for alias in endpoint.get("Aliases") or () if alias not in own]
            for network, endpoint in container["NetworkSettings"]["Networks"].items()
        },
    }


def image(containers: Containers, definition: Mapping[str, Any]) -> str | None:
    """Return a reference to the image that the container ran; None if that is gone."""
    name = images.name_of(definition["config"])
    if "image" not in definition:  # an earlier release has stored it
        return name
    return images.recover(containers, name, definition["image"])


def create(containers: Containers, service: str, definition: Mapping[str, Any], reference: str) -> None:
    """Create the container from this image without starting it, and those of the cluster's networks that are gone."""
    first, aliases = definition["host_config"]["NetworkMode"], definition["aliases"]
    networks = {"EndpointsConfig": {first: {"Aliases": aliases[first]}} if first in aliases else {}}
    config = {**definition["config"], "HostConfig": definition["host_config"], "NetworkingConfig": networks}
    config |= {"Image": reference, "Labels": {**config["Labels"], images.NAME: images.name_of(config)}}
    with translate_errors(f"create the container of {service}"):
        for name, settings in definition.get("networks", {}).items():
            if not containers.network_id(name):
                containers.client.create_network(name, check_duplicate=True, **settings)
        for name, labels in definition.get("volume_labels", {}).items():
            if not exists(containers.client, name):  # Docker would create it without labels, and haop refuse it
                containers.client.create_volume(name, labels=labels)
        try:
            containers.client.create_container_from_config(config, definition["name"])  # type: ignore[no-untyped-call]
        except APIError as error:
            if error.status_code != HTTPStatus.CONFLICT:
                raise
            # Another thread or a command creates it, too. Docker reserves the name before it lists the container.
            wait_until(lambda: containers.exists(service), deadline=_CREATION_SECONDS, waiting_for=definition["name"])
            return
    containers.exists(service)  # forgets the ID of a predecessor
    for network in filter(containers.network_id, aliases.keys() - {first}):  # another project's may be gone
        containers.connect(service, network, aliases[network])
