"""The defaults of `haop init`: the runtime, the newest PostgreSQL image, free ports."""

from contextlib import closing
from dataclasses import dataclass

from haop.errors import HaopError, Refused
from haop.model.config.endpoint import PORT, ProxySpec
from haop.model.config.spec import POSTGRES_VERSIONS
from haop.runtimes.local.processes import port_holder


@dataclass(frozen=True, slots=True)
class Choice:
    """A runtime, and the reason for it."""

    runtime: str
    why: str


def choose_runtime() -> Choice:
    """Compose if Docker and Compose v2 work, else local."""
    from haop.docker import compose, engine  # noqa: PLC0415 - takes 150 ms; only needed to query Docker

    try:
        with closing(engine.connect()) as client:
            version = client.version()["Version"]
        compose.check_version()
    except Refused as problem:
        return Choice("local", f"{problem.message}; to run on Docker Compose: --runtime compose")
    return Choice("compose", f"Docker {version} is running; to run without containers: --runtime local")


def newest_image(major: int | None) -> int:
    """This major version; else the newest with a local official image; else the newest that haop supports."""
    if major:
        return major
    from haop.docker import engine  # noqa: PLC0415 - see above

    try:
        with closing(engine.connect()) as client:
            tags = {tag for image in client.images() for tag in image["RepoTags"] or []}
    except HaopError:
        tags = set()
    return next((n for n in reversed(POSTGRES_VERSIONS) if f"postgres:{n}" in tags), POSTGRES_VERSIONS[-1])


def new_endpoint(first_node: int) -> ProxySpec:
    """With free ports, as far above that of the first node as its default is above PostgreSQL's."""
    port = free_ports(2, first_node + PORT - 5432)
    return ProxySpec(port=port, replica_port=port + 1)


def free_ports(count: int, first: int) -> int:
    """The first of `count` consecutive free ports, from `first` on.

    Raises:
        Refused: there are none.
    """
    while first + count <= 65535:
        taken = [port for port in range(first, first + count) if port_holder(port)]
        if not taken:
            return first
        first = taken[-1] + 1
    raise Refused("no free ports", hint="choose a lower port: --first-port")
