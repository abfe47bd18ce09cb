"""Confirms entries of Docker's list of containers.

The list is a copy that Docker updates after it has flushed a container's state. So it may still show a container whose
stop Docker has answered. An inspection waits for that update, so narrow the list first.
"""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from datetime import datetime
from typing import Any

import docker
from docker.errors import APIError, NotFound

from haop.clients.docker.engine import translate_errors

type Entry = dict[str, Any]

BUILT_IN_NETWORKS = {"bridge", "host", "none"}
_COMPOSE, _ONE_OFF = "com.docker.compose", "com.docker.compose.oneoff"


def running(client: docker.APIClient, listed: Iterable[Entry]) -> list[Entry]:
    """Return the listed containers that still run, are paused, or wait for a restart."""
    return [entry for entry, details in inspected(client, listed) if details["State"]["Running"]]


def existing(client: docker.APIClient, listed: Iterable[Entry]) -> list[Entry]:
    """Return the listed containers that are neither removed nor being removed."""
    return [entry for entry, details in inspected(client, listed) if details["State"]["Status"] != "removing"]


def of_service(client: docker.APIClient, project: str, service: str) -> Entry | None:
    """Return the newest existing container of a Compose service, except those of `docker compose run`; or None."""
    if project.startswith("/"):
        listed = [entry for entry in services_of(client, project) if entry["Labels"][f"{_COMPOSE}.service"] == service]
    else:
        labels = [f"{_COMPOSE}.{label}" for label in (f"project={project}", f"service={service}", "oneoff=False")]
        with translate_errors("list containers"):
            listed = client.containers(all=True, filters={"label": labels})
    return next(iter(existing(client, listed)), None)


def services_of(client: docker.APIClient, project: str) -> list[Entry]:
    """Return the containers of `of_stack` without those of `docker compose run`."""
    return [entry for entry in of_stack(client, project) if entry["Labels"][_ONE_OFF] == "False"]


def of_stack(client: docker.APIClient, project: str) -> list[Entry]:
    """Return the containers of a Compose project, the newest first, with those of `docker compose run`.

    In place of a project, `/NAME` means the container of that name and its companions, which then get Compose's labels.
    """
    with translate_errors(f"list the containers of {project}"):
        if not project.startswith("/"):
            # Any container of an image that Compose has built has the first label.
            return [*client.containers(all=True, filters={"label": [f"{_COMPOSE}.project={project}", _ONE_OFF]})]
        listed = client.containers(all=True)
    members = []
    for entry, details in inspected(client, companions(listed, project)):
        if details["Name"] == project or not details["HostConfig"]["AutoRemove"]:
            labels = {f"{_COMPOSE}.project": project, f"{_COMPOSE}.service": details["Name"][1:], _ONE_OFF: "False"}
            members.append({**entry, "Labels": {**entry["Labels"], **labels}})
    return members


def companions(listed: Sequence[Entry], name: str) -> Iterator[Entry]:
    """Yield a container, and those without Compose that share a network of the user's with it, or have a link to it."""

    def networks_of(entry: Entry) -> set[str]:
        return {*((entry["NetworkSettings"] or {}).get("Networks") or ())} - BUILT_IN_NETWORKS

    for own in (entry for entry in listed if name in entry["Names"]):
        linking = {alias.rpartition("/")[0] for alias in own["Names"]}  # A link from app is listed as /app/NAME.
        for entry in listed:
            is_plain = not any(label == _ONE_OFF or label.startswith("io.haop.") for label in entry["Labels"])
            is_near = networks_of(entry) & networks_of(own) or linking & {*entry["Names"]}
            if entry is own or (is_plain and is_near):
                yield entry


def by_address(client: docker.APIClient) -> dict[str, Entry]:
    """Return the running containers by each of their IP addresses."""
    with translate_errors("list containers"):
        listed = client.containers()
    networks = ((each, (each["NetworkSettings"] or {}).get("Networks") or {}) for each in listed)
    return {network["IPAddress"]: each for each, attached in networks for network in attached.values()}


def inspected(client: docker.APIClient, listed: Iterable[Entry]) -> Iterator[tuple[Entry, dict[str, Any]]]:
    """Pair each listed container with its details, unless the container is gone."""
    for entry in listed:
        with translate_errors("inspect a container"), suppress(NotFound):
            yield entry, client.inspect_container(entry["Id"])


def processes(client: docker.APIClient, container: str) -> list[str]:
    """Return the command lines in a container, the oldest first; none if it has ended, or its machine has no `ps`."""
    with translate_errors("list the processes of a container"), suppress(APIError):
        return [row[-1] for row in client.top(container)["Processes"] or ()]
    return []


def networks(client: docker.APIClient, names: Iterable[str]) -> Iterator[tuple[str, Entry]]:
    """Pair each network with its details but not its containers, unless the network is gone."""
    for name in names:
        with translate_errors(f"inspect the network {name}"), suppress(NotFound):
            yield name, {**client.inspect_network(name), "Containers": {}}


def volumes(client: docker.APIClient, names: Iterable[str]) -> Iterator[tuple[str, Entry]]:
    """Pair each volume with its details, unless the volume is gone."""
    for name in names:
        with translate_errors(f"inspect the volume {name}"), suppress(NotFound):
            yield name, client.inspect_volume(name)


def started_at(client: docker.APIClient, container: str) -> float:
    """Return when a container was last started; 0 if it is gone."""
    for _, details in inspected(client, [{"Id": container}]):
        return datetime.fromisoformat(details["State"]["StartedAt"]).timestamp()
    return 0
