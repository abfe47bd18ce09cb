"""Runs a service's script on demand: in the service's container, or in a temporary one."""

from collections.abc import Callable, Generator, Mapping, Sequence
from contextlib import suppress
from pathlib import PurePosixPath
from typing import TYPE_CHECKING
from uuid import uuid4

from haop.core.runtimes.base import RESTORED
from haop.errors import HaopError
from haop.model.config.spec import ClusterSpec, node_image
from haop.model.service import Job, Service

if TYPE_CHECKING:
    from haop.clients.docker.containers import Containers

_TEMPORARY_DATA = PurePosixPath(f"/srv/{RESTORED}/data")  # in a temporary container
_VOLUME, _SHARED = "/srv/node", "/srv/cluster"  # in the container of a job
# Runs a script, and keeps its process group ID in a file while it runs.
_WITH_PID_FILE = 'echo "$$" >"$0"; code=0; sh "$@" || code=$?; rm -f "$0"; exit "$code"'
# Runs a script whose text is in four arguments, because Linux limits each. It needs a file: the script calls itself.
_FROM_TEXT = 'printf %s "$1$2$3$4" >"$0.$$" && chmod 644 "$0.$$" && mv "$0.$$" "$0" && shift 4 && exec sh "$0" "$@"'


def run_script(
    containers: Containers, service: Service, *arguments: str, receive: Callable[[bytes], None] | None = None
) -> str:
    """Run the script in the service's container. `docker exec` outlives its client, so haop kills it on an error."""
    pid_file, user = f"/dev/shm/{uuid4()}", service.user or "postgres"  # noqa: S108 - only the service's processes are there
    try:
        script = _script_arguments(service)
        return containers.execute(
            service.name, "sh", "-c", _WITH_PID_FILE, pid_file, *script, *arguments, user=user, receive=receive
        )
    except BaseException:
        with suppress(HaopError):  # the script has usually ended; its own error follows
            containers.execute(service.name, "sh", "-c", 'kill -- "-$(cat "$0")" && rm "$0"', pid_file, user=user)
        raise


def run_isolated(
    containers: Containers,
    service: Service,
    arguments: Sequence[str],
    report: Callable[[str], None],
    *,
    data: PurePosixPath,
    node: str | None,
    folders: Mapping[str, str],
    platform: str | None,
    writable: Mapping[str, str] | None = None,
) -> Generator[bytes]:
    """Run a service's script in a temporary container without a network, and yield its output.

    The container is removed when the generator is closed.

    Args:
        containers: the stack's containers.
        service: the service whose script runs.
        arguments: the script's arguments.
        report: receives each line of stderr.
        data: the data directory of a node.
        node: put `HAOP_PLACE` next to this node's data directory; the service's name: use its container's mounts.
        folders: the mounts with the script and the passwords, from source to target.
        platform: the platform of the nodes' image.
        writable: a mount that contains the path `data`, instead of a node's volume.
    """
    from haop.clients.docker import images  # noqa: PLC0415 - takes 150 ms, only needed to talk to Docker
    from haop.clients.docker.engine import translate_errors  # noqa: PLC0415 - the same
    from haop.clients.docker.helpers import run_isolated  # noqa: PLC0415 - the same

    assert service.image
    assert service.volume
    own = containers.inspect(service.name) if node == service.name else None
    target = data.with_name(f"{data.name}.{RESTORED}") if node or writable else _TEMPORARY_DATA
    more = {"HAOP_PLACE": str(target), "HAOP_PASSWORD_FILE": "/run/secrets/superuser_password"}  # the node's
    if "recover" in arguments:
        with translate_errors("ask Docker for the machine's memory"):
            more["HAOP_MACHINE_MEMORY"] = str(containers.client.info()["MemTotal"])
    return run_isolated(
        containers,
        images.nearest(containers, own) if own else service.image,
        ("sh", *_script_arguments(service), *arguments),
        report,
        environment={**service.environment, **more},
        volumes_from=node,
        folders={} if node == service.name else {**folders, service.volume.target: service.volume.target},
        capabilities=service.capabilities,
        writable=writable,
        platform=platform,
    )


def _script_arguments(service: Service) -> tuple[str, ...]:
    """Return the arguments with which `sh` runs a service's script."""
    if not (text := service.script_text):
        return (f"/etc/haop/{service.script}",)
    size = len(text) // 4 + 1
    parts = (text[part * size : (part + 1) * size] for part in range(4))
    return ("-c", _FROM_TEXT, f"/dev/shm/{service.script}", *parts)  # noqa: S108 - only the service's processes are there


def run_job(
    containers: Containers,
    spec: ClusterSpec,
    node: str,
    job: Job,
    report: Callable[[str], None],
    *,
    network: str,
    secrets: Mapping[str, str],
    shared: str | None,
) -> Generator[bytes]:
    """Run a job in a temporary container that mounts a node's volume, and yield its output.

    The volume has the same path there with every image.

    Args:
        containers: the containers of the node's machine.
        spec: the cluster; it names the image.
        node: whose volume is mounted.
        job: what to run.
        report: receives each line of stderr.
        network: the network of the peers.
        secrets: the mounts below /run/secrets, from source to target.
        shared: the volume that all nodes share; None if they are on several machines.
    """
    from haop.clients.docker.helpers import run_isolated  # noqa: PLC0415 - takes 150 ms, only needed to talk to Docker

    paths = spec.layout
    environment = {
        "HAOP_VOLUME": _VOLUME,
        "PGDATA": _VOLUME + paths.data.removeprefix(paths.mount),
        "HAOP_CLUSTER": _SHARED if shared else "",
        "HAOP_SECRETS": "/run/secrets",
    }
    return run_isolated(
        containers,
        job.image or node_image(spec),
        ("sh", "-c", job.script, job.name, *job.arguments),
        report,
        environment={**job.environment, **environment},
        folders=secrets if job.has_network else {},
        volumes_from=None,
        capabilities=("CHOWN", "DAC_OVERRIDE", "FOWNER", "KILL", "SETGID", "SETUID"),
        purpose=job.name,
        writable={spec.node(node).volume or f"{spec.name}_{node}": _VOLUME, **({shared: _SHARED} if shared else {})},
        network=network if job.has_network else "none",
        platform=spec.compose.platform,
    )
