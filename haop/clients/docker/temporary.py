"""A container that exists for the duration of a block.

`create`, `container` and `run` raise Docker's own errors: the caller knows what they mean, and translates them.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from typing import Any

import docker
from docker.errors import APIError, NotFound

from haop.clients.docker.engine import translate_errors

NO_PROGRAM = ("none",)  # for a container that only gives access to files, and is never started

# In place of what an image declares for its server. An image that Compose has built has the labels of its service.
_SETTINGS = {"healthcheck": {"test": ["NONE"]}, "stop_signal": "SIGTERM", "working_dir": "/"}
LABELS = {"com.docker.compose.project": "", "com.docker.compose.service": ""}


@contextmanager
def container(
    client: docker.APIClient,
    image: str,
    argv: Sequence[str],
    host: Mapping[str, Any],
    *,
    keep_volumes: bool = False,
    **settings: Any,
) -> Iterator[str]:
    """Create a container for the block, and remove it afterwards; its anonymous volumes too, unless `keep_volumes`."""
    created = create(client, image, argv, host, **settings)
    try:
        yield created
    finally:
        with suppress(NotFound):  # `docker container prune` removes one that does not run
            client.remove_container(created, force=True, v=not keep_volumes)


@contextmanager
def named(client: docker.APIClient, name: str) -> Iterator[None]:
    """Remove the container of this name before and after a block that creates it, as with `docker compose run`."""
    remove(client, name)  # of a haop that was killed
    try:
        yield
    finally:
        remove(client, name)


def create(client: docker.APIClient, image: str, argv: Sequence[str], host: Mapping[str, Any], **settings: Any) -> str:
    """Create a container for a program, and return its ID. It has no network unless `host` names one.

    `host` has arguments of the SDK's `create_host_config`, and `settings` those of its `create_container`.
    """
    program, *arguments = argv
    settings = {**_SETTINGS, **settings, "labels": {**LABELS, **settings.get("labels", {})}}
    host_config = client.create_host_config(**{"network_mode": "none", **host})
    return str(
        client.create_container(image, arguments, entrypoint=[program], host_config=host_config, **settings)["Id"]
    )


def run(client: docker.APIClient, created: str, seconds: int | None = None) -> tuple[int, str]:
    """Start a container and wait for its end; returns its exit code and output."""
    client.start(created)
    code = client.wait(created, timeout=seconds)["StatusCode"]
    return code, client.logs(created).decode(errors="replace").strip()


def remove(client: docker.APIClient, name: str) -> None:
    """Remove a temporary container, unless it is missing or is removing itself."""
    with translate_errors(f"remove {name}"), suppress(APIError):
        client.remove_container(name, force=True, v=True)
