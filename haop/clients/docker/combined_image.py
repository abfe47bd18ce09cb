"""Makes an image from two that an engine has. That needs no builder and no registry, which the guard lacks."""

from collections.abc import Sequence
from pathlib import PurePosixPath

from haop.clients.docker import temporary
from haop.clients.docker.daemon import Docker
from haop.clients.docker.engine import translate_errors


def create(docker: Docker, image: str, *, base: str, source: str, files: Sequence[str]) -> None:
    """Create an image that is `base` with these files of the image `source`. It gets its tag only when it is whole."""
    client, (name, _, tag) = docker.client, image.partition(":")
    with (
        translate_errors(f"create the image {image}"),
        temporary.container(client, source, temporary.NO_PROGRAM, {}) as origin,
        temporary.container(client, base, temporary.NO_PROGRAM, {}) as target,
    ):
        for file in files:
            archive, _ = client.get_archive(origin, file)
            client.put_archive(target, str(PurePosixPath(file).parent), archive)
        client.commit(target, repository=name, tag=tag)
