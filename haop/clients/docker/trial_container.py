"""Runs a script in a temporary container that has the image, the limits and the mounts of a node."""

from pathlib import PurePosixPath
from typing import Any

from haop.clients.docker import temporary, volumes
from haop.clients.docker.containers import Containers
from haop.clients.docker.engine import translate_errors
from haop.clients.docker.files import packed
from haop.errors import HaopError, HostUnreachable
from haop.model.config.spec import ClusterSpec, node_image
from haop.model.values import parse_size

_SCRIPT = PurePosixPath("/haop-trial.sh")


def failure_output(containers: Containers, spec: ClusterSpec, script: str, seconds: int) -> str | None:
    """Return the output of the script, or of Docker, if either fails; None also if the machine lacks the image."""
    client, compose, image = containers.client, spec.compose, node_image(spec)
    name = f"{spec.name}-haop_trial"  # a container of this name is removed, so no owner may have chosen it
    if not containers.has_image(image):
        return None
    for source, _, _ in compose.mounts:  # Docker would create it, and Compose would not
        if not source.startswith("/") and not volumes.exists(client, source):
            return f"there is no volume {source}"
    host = {
        "binds": [*compose.volumes],
        "init": True,
        "mem_limit": parse_size(compose.memory) if compose.memory else None,
        "nano_cpus": int(compose.cpus * 1e9) if compose.cpus else None,
        "shm_size": parse_size(compose.shm_size),
    }
    settings: dict[str, Any] = {"name": name, "user": "postgres", "platform": compose.platform}
    try:
        with (
            translate_errors("try the configuration"),
            temporary.named(client, name),
            temporary.container(client, image, ("sh", str(_SCRIPT)), host, **settings) as created,
        ):
            client.put_archive(created, str(_SCRIPT.parent), packed({_SCRIPT: script}))
            code, output = temporary.run(client, created, seconds)
    except HostUnreachable:
        raise
    except HaopError as error:
        return error.reason
    return output if code else None
