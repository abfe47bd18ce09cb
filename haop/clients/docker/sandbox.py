"""A container at low priority in which haop runs programs. It ends with haop, and Docker then removes its volume."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field

from docker.errors import APIError, NotFound
from docker.types import LogConfig, Mount
from requests import Response

from haop.clients.docker import engine, helpers, temporary
from haop.clients.docker.containers import IDENTITY, Containers
from haop.clients.docker.volumes import INTERNAL
from haop.errors import DeadlineExceeded, Refused
from haop.system.programs import defer_signals
from haop.system.waiting import wait_until

_CPU_SHARES, _SHM_BYTES = 256, 2**28
_LEFTOVER_SECONDS = 5.0


class Busy(Refused):
    """A sandbox of that name is running."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Definition:
    """A sandbox. Its main program must end when its standard input does."""

    name: str
    image: str
    argv: Sequence[str]
    capabilities: Sequence[str]
    network: str = "none"
    volume: str  # the mount point of its anonymous volume
    shares_volume_of: str | None = None  # another sandbox
    read_only: Mapping[str, str] = field(default_factory=dict)  # paths and volumes, from source to target
    platform: str | None = None


@contextmanager
def running(containers: Containers, sandbox: Definition) -> Iterator[Iterator[bytes]]:
    """Run a sandbox during the block, and yield the output of its main program. Raises `Busy`."""
    client = containers.client
    mounts = [
        Mount(target, source, type="bind" if source.startswith("/") else "volume", read_only=True)
        for source, target in sandbox.read_only.items()
    ]
    host = {
        "network_mode": sandbox.network,
        "mounts": mounts if sandbox.shares_volume_of else [*mounts, Mount(sandbox.volume, "")],
        "volumes_from": [sandbox.shares_volume_of] if sandbox.shares_volume_of else None,
        "auto_remove": True,
        "cap_drop": ["ALL"],
        "cap_add": [*sandbox.capabilities],
        "security_opt": ["no-new-privileges:true", *(["label=disable"] if mounts else [])],
        "cpu_shares": _CPU_SHARES,
        "oom_score_adj": 1000,  # the kernel ends it before any server
        "shm_size": _SHM_BYTES,
        "log_config": LogConfig(type="none"),
    }
    settings = {"name": sandbox.name, "user": "0", "stdin_open": True, "platform": sandbox.platform}
    labels = {IDENTITY: containers.identity or "", INTERNAL: "true"}
    with ExitStack() as stack:
        with engine.translate_errors(f"start {sandbox.name}"):
            if not containers.has_image(sandbox.image):
                client.pull(sandbox.image, platform=sandbox.platform)
            _remove_leftover(containers, sandbox.name)
            with defer_signals():
                created = temporary.create(client, sandbox.image, sandbox.argv, host, labels=labels, **settings)
                address = f"{client.base_url}/v{client.api_version}/containers/{created}/attach"
                connection = stack.enter_context(ExitStack())  # closed last: a thread may be reading from it
                stack.callback(remove, containers, created)
            streams = {"stream": 1, "stdin": 1, "stdout": 1}
            answer = connection.enter_context(client.post(address, params=streams, stream=True, timeout=None))
            answer.raise_for_status()
            client.start(created)
        yield _output(answer)


def run(
    containers: Containers,
    name: str,
    argv: Sequence[str],
    variables: Mapping[str, str],
    report: Callable[[str], None],
) -> tuple[int, str]:
    """Run a program in a sandbox, and return its exit code and output. `report` gets each line of its errors."""
    client, output, pending = containers.client, bytearray(), b""
    with engine.translate_errors(f"run {argv[0]} in {name}"):
        created = client.exec_create(name, list(argv), environment=dict(variables))["Id"]
        address = f"{client.base_url}/v{client.api_version}/exec/{created}/start"
        with client.post(address, json={}, stream=True, timeout=None) as answer:
            answer.raise_for_status()
            for stream, chunk in engine.chunks(answer):
                if stream == 1:
                    output += chunk
                    continue
                *lines, pending = (pending + chunk).split(b"\n")
                for line in lines:
                    report(line.decode(errors="replace"))
        ended = wait_until(
            lambda: None if (state := client.exec_inspect(created))["Running"] else state,
            deadline=client.timeout,
            waiting_for=f"{argv[0]} to finish",
        )
    return ended["ExitCode"], output.decode(errors="replace")


def remove(containers: Containers, name: str) -> None:
    """End a sandbox, and wait until it is gone."""
    temporary.remove(containers.client, name)
    with engine.translate_errors(f"remove {name}"), suppress(APIError):
        containers.client.wait(name, timeout=None, condition="removed")


def _remove_leftover(containers: Containers, name: str) -> None:
    """Remove the container of a haop that was killed before it had started that container."""
    try:
        wait_until(lambda: not helpers.is_running(containers, name), deadline=_LEFTOVER_SECONDS, waiting_for=name)
    except DeadlineExceeded:
        raise Busy(f"{name} is running") from None
    with suppress(NotFound):
        containers.client.inspect_container(name)
        remove(containers, name)


def _output(answer: Response) -> Iterator[bytes]:
    with suppress(OSError, ValueError, AttributeError):  # the connection was closed by another thread
        yield from (chunk for _, chunk in engine.chunks(answer))
