"""Confirms entries of Docker's list of containers.

The list is a copy that Docker updates after it has flushed a container's state. So it may still show a container whose
stop Docker has answered. An inspection waits for that update, so narrow the list first.
"""

from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Any

import docker
from docker.errors import NotFound

from haop.clients.docker.engine import translate_errors

type Entry = dict[str, Any]


def running(client: docker.APIClient, listed: Iterable[Entry]) -> list[Entry]:
    """Return the listed containers that still run, are paused, or wait for a restart."""
    return [entry for entry, details in inspected(client, listed) if details["State"]["Running"]]


def existing(client: docker.APIClient, listed: Iterable[Entry]) -> list[Entry]:
    """Return the listed containers that are neither removed nor being removed."""
    return [entry for entry, details in inspected(client, listed) if details["State"]["Status"] != "removing"]


def of_service(client: docker.APIClient, project: str, service: str) -> Entry | None:
    """Return the newest existing container of a Compose service, except those of `docker compose run`; or None."""
    labels = [f"com.docker.compose.{each}" for each in (f"project={project}", f"service={service}", "oneoff=False")]
    with translate_errors("list containers"):
        listed = client.containers(all=True, filters={"label": labels})
    return next(iter(existing(client, listed)), None)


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
