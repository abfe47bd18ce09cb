"""Idle containers that keep a stopped stack's images, networks and volumes in use, so that no prune removes them.

There is one for each image. A prune does remove the stopped containers, which are then created again from their
definitions. Those may have passwords, so no label has them: monitoring tools publish labels.
"""

from collections.abc import Collection, Iterable, Mapping
from typing import Any

from haop.clients.docker import definitions, helpers, images, temporary
from haop.clients.docker.containers import IDENTITY, Containers
from haop.clients.docker.engine import translate_errors
from haop.clients.docker.volumes import INTERNAL

_PLACEHOLDER = "io.haop.keeper"
_IDLE = ("sleep", str(2**31 - 1))  # not every BusyBox knows `infinity`
_NOBODY = "65534:65534"


def start(containers: Containers, services: Mapping[str, Mapping[str, Any]], volumes: Collection[str]) -> None:
    """Start placeholder containers in place of any earlier ones.

    Args:
        containers: the stack's containers.
        services: the definition of each service, a node's first: only its image gets the volumes and networks.
        volumes: to keep besides the cluster's own and those of the services, if they exist.
    """
    remove(containers)
    client = containers.client
    wanted = (definitions.image(containers, each) or images.name_of(each["config"]) for each in services.values())
    networks = {name for each in services.values() for name in each.get("networks", ())}
    mounted = {*volumes, *(name for each in services.values() for name in each.get("volumes", ()))}
    with translate_errors("start a placeholder container"):
        for number, image in enumerate(filter(containers.has_image, dict.fromkeys(wanted)), start=1):
            if number == 1:
                first, *others = sorted(filter(containers.network_id, networks)) or ["none"]
                host = {"network_mode": first, "binds": _binds(containers, mounted)}
                placeholder = _create(containers, number, image, host)
                for network in others:
                    client.connect_container_to_network(placeholder, network)
            else:
                placeholder = _create(containers, number, image, {})
            client.start(placeholder)


def exist(containers: Containers) -> bool:
    return bool(helpers.labelled(containers, f"{_PLACEHOLDER}={containers.identity}"))


def remove(containers: Containers) -> None:
    helpers.remove_labelled(containers, f"{_PLACEHOLDER}={containers.identity}")


def keep_volume(containers: Containers, image: str, volume: str) -> None:
    """Keep a volume in use whose own container is gone, or may be removed by another project, until `release_volume`.

    The placeholder belongs to no stack: `haop down` leaves it. Without the image there is none.
    """
    client = containers.client
    if not (image_id := containers.image_id(image)):
        return
    with translate_errors(f"start a placeholder container for the volume {volume}"):
        running = client.containers(filters={"label": f"{_PLACEHOLDER}={volume}"})
        if [each["ImageID"] for each in running] == [image_id]:
            return
        release_volume(containers, volume)
        host = {"binds": [f"{volume}:/kept:ro"]}
        client.start(_create_idle(containers, f"{volume}-keeper", image, host, {_PLACEHOLDER: volume}))


def release_volume(containers: Containers, volume: str) -> None:
    helpers.remove_labelled(containers, f"{_PLACEHOLDER}={volume}")


def keep_data(containers: Containers, services: Iterable[str], image: str) -> None:
    """Keep the volumes of a cluster in use while it has no containers, until `release_data`.

    The placeholder has the image of the first of these services that has a container, or else `image`. It belongs to
    no stack. Without any image or volume there is none.
    """
    client, name = containers.client, _data_placeholder(containers)
    wanted = [*(found["Image"] for found in map(containers.inspect, services) if found), image]
    with translate_errors(f"start the placeholder container {name}"):
        if client.containers(filters={"label": f"{_PLACEHOLDER}={name}"}):
            return
        binds = _binds(containers, containers.adopted.values())
        if binds and (present := next(filter(containers.has_image, wanted), None)):
            release_data(containers)  # It was stopped.
            client.start(_create_idle(containers, name, present, {"binds": binds}, {_PLACEHOLDER: name}))


def release_data(containers: Containers) -> None:
    helpers.remove_labelled(containers, f"{_PLACEHOLDER}={_data_placeholder(containers)}")


def _data_placeholder(containers: Containers) -> str:
    return f"{containers.project}-keeper"


def _binds(containers: Containers, others: Collection[str]) -> list[str]:
    """Return read-only mounts of the cluster's volumes and of `others`, if they exist.

    Docker would create a missing volume empty.
    """
    return [
        f"{volume['Name']}:/kept/{volume['Name']}:ro"
        for volume in containers.client.volumes()["Volumes"] or ()
        if volume["Name"] in others or (volume["Labels"] or {}).get(IDENTITY) == containers.identity
    ]


def _create(containers: Containers, number: int, image: str, host: Mapping[str, Any]) -> str:
    """Create a placeholder container, and return its ID.

    It is an internal service that `haop.toml` does not name, so `haop up` and `haop down` remove it.
    """
    service = f"haop_keeper_{number}"
    labels = {
        "com.docker.compose.project": containers.project,
        "com.docker.compose.service": service,
        "com.docker.compose.oneoff": "False",
        IDENTITY: containers.identity,
        INTERNAL: "true",
        _PLACEHOLDER: containers.identity,
    }
    return _create_idle(containers, f"{containers.project}-{service}-1", image, host, labels)


def _create_idle(
    containers: Containers, name: str, image: str, host: Mapping[str, Any], labels: Mapping[str, str | None]
) -> str:
    return temporary.create(
        containers.client,
        image,
        _IDLE,
        {
            **host,
            "cap_drop": ["ALL"],
            "security_opt": ["no-new-privileges:true"],
            "read_only": True,
            "restart_policy": {"Name": "unless-stopped"},
        },
        name=name,
        user=_NOBODY,
        stop_signal="SIGKILL",  # as process 1 it ignores the others, and would delay a shutdown
        labels={"com.centurylinklabs.watchtower.enable": "false", "wud.watch": "false", **labels},
    )
