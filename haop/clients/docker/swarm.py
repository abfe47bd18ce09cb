"""Recognises a task of Docker Swarm, such as every database of Dokploy.

Swarm replaces a task that stops by a new container on the same volume, so haop must neither stop nor start one.
"""

from collections.abc import Mapping
from typing import Any

_LABEL = "com.docker.swarm"


def service_of(labels: Mapping[str, str] | None) -> str | None:
    """Return the name of the Swarm service whose task has these labels; None for any other container."""
    return labels.get(f"{_LABEL}.service.name", "SERVICE") if labels and f"{_LABEL}.task.id" in labels else None


def is_ended_task(listed: Mapping[str, Any]) -> bool:
    """Return whether a listed container is a task that Swarm keeps only as history."""
    return bool(service_of(listed["Labels"])) and listed["State"] == "exited"


def problem(service: str) -> str:
    """Return why haop cannot work with a task of the service."""
    return f"it is a task of the Swarm service {service}, and Swarm replaces it with a new container whenever it stops"


def way_out(service: str, *, has_named_volume: bool) -> str:
    """Return how to get the service's data into a container that Swarm does not manage."""
    if not has_named_volume:  # Swarm deletes the other volumes with the task
        return "pg_dump it into a container of Compose or docker run, with a named volume"
    return f"take it out of Swarm: docker service rm {service}; run its image on the same volume with Compose"
