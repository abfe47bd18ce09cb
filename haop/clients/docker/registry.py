"""Whether an image came from a registry, its references, and how another machine gets it."""

import re
from collections.abc import Callable
from contextlib import suppress

import docker
from docker.auth import INDEX_NAME, resolve_repository_name
from docker.utils import parse_repository_tag

from haop.clients.docker.compose import pull, send
from haop.clients.docker.containers import Containers
from haop.clients.docker.engine import podman_version, translate_errors
from haop.errors import CommandFailed

_DEFAULTS = ("docker.io/", "library/")  # Podman writes them, Docker does not
_ABSENT = re.compile(r"manifest unknown|name unknown|sha256:\w+: not found")
_DENIED = re.compile(r"pull access denied|access to the resource is denied")


def tag_of(reference: str) -> str | None:
    """Return the reference without its digest; None if it names no tag.

    >>> tag_of("postgres:17@sha256:01"), tag_of("host:5000/postgres@sha256:01"), tag_of("postgres")
    ('postgres:17', None, 'postgres:latest')
    """
    name, has_digest, _ = reference.partition("@")
    return name if parse_repository_tag(name)[1] else None if has_digest else f"{name}:latest"


def published_digest(client: docker.APIClient, name: str, image: str, engine: str | None = None) -> str | None:
    """Return the digest of an image in the repository of `name`; None if it did not come from there.

    The containerd store and Podman also give a digest to an image that was built here. Then only the registry can
    tell; a pull by digest transfers nothing, and cannot get a stranger's image of that name. `engine` is the address
    of the client's engine, if that is not the default one.

    Raises:
        CommandFailed: only the registry can tell, and it has not.
    """
    repository = parse_repository_tag(name.partition("@")[0])[0]
    with translate_errors(f"inspect the image {name}"):
        found = client.inspect_image(image)  # type: ignore[no-untyped-call]
        known = found["RepoDigests"] or ()
        is_certain = "containerd.snapshotter" not in str(client.info().get("DriverStatus"))
    is_certain = is_certain and not podman_version(client)
    own = (each.partition("@")[2] for each in known if _short(each.partition("@")[0]) == _short(repository))
    if (digest := next(own, None)) and not is_certain:
        try:
            platform = "/".join(filter(None, map(found.get, ("Os", "Architecture", "Variant"))))
            pull(f"{repository}@{digest}", engine, lambda _: None, platform)
        except CommandFailed as error:
            if _is_absent(repository, error.reason):
                return None
            raise
    return digest


def pullable_digest(client: docker.APIClient, name: str, image: str, engine: str | None = None) -> str | None:
    """Return the `published_digest`, or None if that is unknown: for a caller that can send the image instead."""
    try:
        return published_digest(client, name, image, engine)
    except CommandFailed:
        return None


def transfer(
    name: str, published: str | None, source: Containers, target: Containers, report: Callable[[str], None]
) -> None:
    """Give `target` the image that has this name on `source`: it pulls the reference `published`, or else it is sent.

    Raises:
        CommandFailed: it could not be sent.
    """
    if published:
        with suppress(CommandFailed):
            pull(published, target.address, report)
            if published != name:
                target.tag(published, name)
            return
    send(name, source.address, target.address, report)


def _is_absent(repository: str, output: str) -> bool:
    """Return whether Docker's output means that no registry has the image.

    A name without a registry, as of a local build, means Docker Hub. That denies access to what does not exist.
    """
    is_default = resolve_repository_name(repository)[0] == INDEX_NAME
    is_local = repository.startswith("localhost/")  # Podman's name for a build
    return bool(is_local or _ABSENT.search(output) or (is_default and _DENIED.search(output)))


def _short(repository: str) -> str:
    for prefix in _DEFAULTS:
        repository = repository.removeprefix(prefix)
    return repository
