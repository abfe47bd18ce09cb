"""Runs a program in a temporary container without a network, with the volumes of another container if it needs them."""

from collections import deque
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from contextlib import suppress

from docker.errors import NotFound
from docker.types import LogConfig

from haop.docker.containers import Containers
from haop.docker.engine import translated
from haop.docker.execution import chunks
from haop.docker.lookup import IDENTITY
from haop.errors import HaopError, Refused

_MEMORY = 2**28  # shared, for PostgreSQL


def run_apart(
    containers: Containers,
    image: str,
    argv: Sequence[str],
    say: Callable[[str], None],
    *,
    environment: Mapping[str, str],
    folders: Mapping[str, str],
    beside: str | None,
    capabilities: Sequence[str],
) -> Generator[bytes, None, None]:
    """Yield what the program prints, as it comes. The container ends with this, and its own data with it.

    Args:
        containers: of the stack.
        image: of the container.
        argv: the program and its arguments.
        say: gets each line of its errors.
        environment: of the program.
        folders: of this machine, to where the program has them; read-only.
        beside: a service whose volumes it gets, writable.
        capabilities: of Linux; it has no others.

    Raises:
        HaopError: it failed, with its last lines.
    """
    client, name = containers.client, f"{containers.project}-restore"
    lines: deque[str] = deque(maxlen=3)
    with translated(f"run {argv[0]} in a temporary container"):
        _remove_leftover(containers, name)
        settings = client.create_host_config(
            binds=[f"{source}:{target}:ro" for source, target in folders.items()],
            network_mode="none",
            volumes_from=[containers.id(beside)] if beside else None,
            cap_drop=["ALL"],
            cap_add=[*capabilities],
            security_opt=["no-new-privileges:true"],
            shm_size=_MEMORY,
            log_config=LogConfig(type="none"),
        )
        made = client.create_container(
            image,
            [*argv[1:]],
            name=name,
            entrypoint=[argv[0]],
            environment=dict(environment),
            host_config=settings,
            labels={IDENTITY: containers.identity or ""},
            stdin_open=True,  # its input ends with this process
        )["Id"]
        try:
            for stream, piece in _started(containers, made):
                if stream == 1:
                    yield piece
                else:
                    for line in piece.decode(errors="replace").splitlines():
                        lines.append(line)
                        say(line)
            code = client.wait(made)["StatusCode"]
        finally:
            client.remove_container(made, force=True, v=True)
    if code:
        raise HaopError(f"{argv[0]} in a container failed with exit code {code}: {' / '.join(lines)}")


def _remove_leftover(containers: Containers, name: str) -> None:
    """Remove the container of a haop that was killed; refuse if it still runs."""
    with suppress(NotFound):
        if containers.client.inspect_container(name)["State"]["Running"]:
            raise Refused("another restore is running", hint=f"wait for it, or end it: docker rm --force {name}")
        containers.client.remove_container(name, v=True)


def _started(containers: Containers, made: str) -> Iterator[tuple[int, bytes]]:
    """Start a container; what it prints, from the beginning, each piece with the number of its stream."""
    client = containers.client
    address = f"{client.base_url}/v{client.api_version}/containers/{made}/attach"
    streams = {"stream": 1, "stdin": 1, "stdout": 1, "stderr": 1}
    with client.post(address, params=streams, stream=True, timeout=client.timeout) as answer:
        answer.raise_for_status()
        client.start(made)
        yield from chunks(answer)
