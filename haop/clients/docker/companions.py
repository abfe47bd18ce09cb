"""A container that has the mounts, the network and the rights of another one, but its own image.

It shares the other's processes, so it ends with that container. Docker then removes it.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any

import docker
from docker.errors import APIError, NotFound

from haop.clients.docker import temporary
from haop.clients.docker.engine import translate_errors
from haop.system.waiting import wait_until

_REMOVAL_SECONDS = 30.0


def start(
    client: docker.APIClient,
    name: str,
    beside: Mapping[str, Any],
    image: str,
    argv: Sequence[str],
    *,
    environment: Mapping[str, str],
    labels: Mapping[str, str],
) -> None:
    """Start a program as root beside an inspected container, unless another process has just taken the name."""
    own = beside["HostConfig"]
    host = {
        "volumes_from": [beside["Id"]],
        "pid_mode": f"container:{beside['Id']}",
        "network_mode": own["NetworkMode"],
        "cap_drop": own["CapDrop"],
        "cap_add": own["CapAdd"],
        "security_opt": own["SecurityOpt"],
        "shm_size": own["ShmSize"],
        "log_config": own["LogConfig"],
        "auto_remove": True,
    }
    with translate_errors(f"start {name}"):
        try:
            created = temporary.create(
                client, image, argv, host, name=name, user="0", environment=dict(environment), labels=labels
            )
        except APIError:
            if not inspect(client, name):
                raise
        else:
            with suppress(NotFound):  # Another process has replaced it.
                client.start(created)


def inspect(client: docker.APIClient, name: str) -> dict[str, Any] | None:
    """Return Docker's details of the container; None if there is none."""
    with translate_errors(f"inspect {name}"), suppress(NotFound):
        return dict(client.inspect_container(name))
    return None


def remove(client: docker.APIClient, name: str) -> None:
    """Remove the container, if there is one, and wait until it holds no volume."""
    if not (present := inspect(client, name)):
        return
    temporary.remove(client, present["Id"])
    wait_until(lambda: not inspect(client, present["Id"]), deadline=_REMOVAL_SECONDS, waiting_for=f"{name} to end")
