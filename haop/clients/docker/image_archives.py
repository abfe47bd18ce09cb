"""Moves images through Docker's API alone, for the guard, whose container has no `docker` command."""

from collections.abc import Generator, Iterable, Iterator, Mapping
from contextlib import suppress
from typing import Any

from docker.errors import APIError, NotFound

from haop.clients.docker.daemon import Docker
from haop.clients.docker.engine import connect, translate_errors
from haop.errors import HaopError

SILENT_SECONDS = 900  # Docker prepares a whole archive before its first byte, and unpacks it after its last one.
CHUNK = 2**18


def patient_docker() -> Docker:
    """Return a connection to Docker that waits long enough for a large image."""
    return Docker(connect=lambda: connect(seconds=SILENT_SECONDS))


def size(docker: Docker, image: str) -> int | None:
    """Return the bytes of an image; None if it is not on this machine."""
    with translate_errors(f"inspect the image {image}"), suppress(NotFound):
        return int(docker.client.inspect_image(image)["Size"])  # type: ignore[no-untyped-call]
    return None


def save(docker: Docker, image: str) -> Generator[bytes]:
    """Yield an image's archive, as `docker save` writes it."""
    with translate_errors(f"read the image {image}"):
        yield from docker.client.get_image(image, CHUNK)


def load(docker: Docker, archive: Iterator[bytes]) -> None:
    """Load an image's archive, as `docker load` does."""
    with translate_errors("load the image"):
        _require_success(docker.client.load_image(archive), "load the image")  # type: ignore[no-untyped-call]


def pull(docker: Docker, image: str, platform: str | None) -> None:
    """Pull an image, without the logins of the `docker` command."""
    with translate_errors(f"pull {image}"):
        _require_success(docker.client.pull(image, stream=True, decode=True, platform=platform), f"pull {image}")


def remove_if_unused(docker: Docker, reference: str) -> None:
    """Remove an image's name, and with its last name the image, unless a container needs it."""
    with translate_errors(f"remove the image {reference}"), suppress(APIError):
        docker.client.remove_image(reference)


def names(docker: Docker, image: str) -> list[str]:
    """Return the tags of an image; none if it is not on this machine."""
    with translate_errors(f"inspect the image {image}"), suppress(NotFound):
        return [*(docker.client.inspect_image(image)["RepoTags"] or ())]  # type: ignore[no-untyped-call]
    return []


def _require_success(messages: Iterable[Mapping[str, Any]], what: str) -> None:
    """Read Docker's progress to its end, where it reports an error after it has answered with success."""
    for message in messages:
        if "error" in message:
            raise HaopError(f"cannot {what}: {message['error']}")
