"""What haop does in temporary containers: self-removing helpers, isolated programs, access to devices and volumes."""

import io
import tarfile
from collections import deque
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress

from docker.errors import APIError, NotFound
from docker.types import LogConfig

from haop.clients.docker import libpq, temporary
from haop.clients.docker.containers import IDENTITY, Containers
from haop.clients.docker.daemon import Docker
from haop.clients.docker.engine import ExecResult, chunks, run_inside, translate_errors
from haop.errors import DeadlineExceeded, HaopError, Refused
from haop.model.config.hosts import SOCKET
from haop.system.waiting import wait_until

_START_SECONDS, _STOP_SECONDS, _LEFTOVER_SECONDS = 15.0, 60.0, 5.0
_IDLE_SECONDS = 1800

_SHM_BYTES = 2**28  # /dev/shm, for PostgreSQL


def run(
    containers: Containers,
    name: str,
    image: str,
    argv: Sequence[str],
    *,
    socket: str,
    folders: Mapping[str, str],
    capabilities: Sequence[str],
) -> None:
    """Start a helper as root in the host's network, with Docker's socket, and wait for its first line of output.

    Args:
        containers: the project's containers; the helper becomes one of them.
        name: the helper's service name.
        image: an image that the host has.
        argv: the program; it removes its container when it has done its work.
        socket: the path of Docker's socket on the host.
        folders: read-only mounts, from source to target.
        capabilities: the Linux capabilities to grant; all others are dropped.

    Raises:
        HaopError: the helper exited before it printed a line; includes its stderr.
    """
    stop(containers, name)
    client, project = containers.client, containers.project
    labels = {
        "com.docker.compose.project": project,
        "com.docker.compose.service": name,
        "com.docker.compose.oneoff": "False",
        IDENTITY: containers.identity or "",
    }
    with translate_errors(f"run {name}"):
        host = {
            "network_mode": "host",
            "cap_drop": ["ALL"],
            "cap_add": [*capabilities],
            "binds": [f"{socket}:{SOCKET}", *(f"{source}:{target}:ro" for source, target in folders.items())],
            "restart_policy": {"Name": "unless-stopped"},
        }
        container_id = temporary.create(client, image, argv, host, name=f"{project}-{name}-1", user="0", labels=labels)
        client.start(container_id)

        def has_output() -> bool:
            output = client.logs(container_id, stderr=False)
            if not output and client.inspect_container(container_id)["RestartCount"]:
                text = client.logs(container_id).decode(errors="replace").strip()
                client.remove_container(container_id, force=True)
                raise HaopError(f"{name} failed: {text[-500:]}")
            return bool(output)

        wait_until(has_output, deadline=_START_SECONDS, pause=0.02, waiting_for=f"{name} to begin")


def stop(containers: Containers, name: str) -> None:
    """Stop a helper early, with the same cleanup as at its timeout, and wait until its container is removed."""
    if not (found := containers.inspect(name)):
        return
    with translate_errors(f"end {name}"):
        with suppress(APIError):  # it may be removing itself
            containers.client.stop(found["Id"], timeout=int(_STOP_SECONDS))

        def gone() -> bool:
            try:
                state = containers.client.inspect_container(found["Id"])["State"]
            except NotFound:
                return True
            if state["Status"] in {"exited", "dead"}:
                with suppress(APIError):
                    containers.client.remove_container(found["Id"], force=True)
            return False

        wait_until(gone, deadline=_STOP_SECONDS, pause=0.02, waiting_for=f"{name} to end")


def run_isolated(
    containers: Containers,
    image: str,
    argv: Sequence[str],
    report: Callable[[str], None],
    *,
    environment: Mapping[str, str],
    folders: Mapping[str, str],
    volumes_from: str | None,
    capabilities: Sequence[str],
    purpose: str = "restore",
    writable: Mapping[str, str] | None = None,
    network: str = "none",
    user: str = "0",
    platform: str | None = None,
) -> Generator[bytes]:
    """Run a program and stream its stdout. The container and its data are removed afterwards.

    Args:
        containers: the stack's containers.
        image: the image of the container.
        argv: the program and its arguments.
        report: receives each line of stderr.
        environment: the program's environment.
        folders: read-only mounts, from source to target.
        volumes_from: a service whose volumes are mounted writable.
        capabilities: the Linux capabilities to grant; all others are dropped.
        purpose: the end of the container's name.
        writable: writable mounts, from source to target.
        network: the container's network.
        user: the program's user, whichever the image declares.
        platform: that of the nodes; Docker may have the image for several.

    Raises:
        HaopError: the program failed; includes its last lines.
    """
    client, name = containers.client, f"{containers.project}-{purpose}"
    lines: deque[str] = deque(maxlen=3)
    with translate_errors(f"run {argv[0]} in a temporary container"):
        _remove_leftover(containers, name, purpose)
        if volumes_from:
            containers.inspect(volumes_from)  # renews the cached ID of a container that was just recreated
        binds = [f"{source}:{target}:ro" for source, target in folders.items()]
        binds += [f"{source}:{target}" for source, target in (writable or {}).items()]
        host = {
            "binds": binds,
            "network_mode": network,
            "volumes_from": [containers.id(volumes_from)] if volumes_from else None,
            "cap_drop": ["ALL"],
            "cap_add": [*capabilities],
            "security_opt": ["no-new-privileges:true"],
            "shm_size": _SHM_BYTES,
            "log_config": LogConfig(type="none"),
        }
        with temporary.container(
            client,
            image,
            argv,
            host,
            name=name,
            user=user,
            platform=platform,
            environment=dict(environment),
            labels={IDENTITY: containers.identity or ""},
            stdin_open=True,  # stdin is closed when haop exits
        ) as container_id:
            for stream, chunk in _start_attached(containers, container_id):
                if stream == 1:
                    yield chunk
                else:
                    for line in chunk.decode(errors="replace").splitlines():
                        lines.append(line)
                        report(line)
            code = client.wait(container_id)["StatusCode"]
    if code:
        last_lines = " / ".join(lines)
        raise HaopError(f"{argv[0]} in a container failed with exit code {code}: {last_lines}", output=last_lines)


def _remove_leftover(containers: Containers, name: str, purpose: str) -> None:
    """Remove the container of a haop that was killed; refuse if it still runs after a moment."""
    with suppress(NotFound):
        try:
            wait_until(
                lambda: not containers.client.inspect_container(name)["State"]["Running"],
                deadline=_LEFTOVER_SECONDS,
                waiting_for=name,
            )
        except DeadlineExceeded:
            hint = f"wait for it, or end it: docker rm --force {name}"
            raise Refused(f"another {purpose} is running", hint=hint) from None
        containers.client.remove_container(name, v=True)


def _start_attached(containers: Containers, container_id: str) -> Iterator[tuple[int, bytes]]:
    """Attach to a container and start it; yields all its output as (stream number, chunk)."""
    client = containers.client
    address = f"{client.base_url}/v{client.api_version}/containers/{container_id}/attach"
    streams = {"stream": 1, "stdin": 1, "stdout": 1, "stderr": 1}
    with client.post(address, params=streams, stream=True, timeout=client.timeout) as answer:
        answer.raise_for_status()
        client.start(container_id)
        yield from chunks(answer)


@contextmanager
def idle(containers: Containers, image: str, purpose: str, network: str) -> Iterator[tuple[str, str]]:
    """Start an idle container for `run_in`, and yield its ID and its address. If haop is killed, it ends by itself."""
    client, name = containers.client, f"{containers.project}-{purpose}"
    host = {"network_mode": network, "cap_drop": ["ALL"], "auto_remove": True}
    with temporary.named(client, name):
        with translate_errors(f"start a container on the network {network}"):
            container = temporary.create(client, image, ["sleep", str(_IDLE_SECONDS)], host, name=name, user="postgres")
            client.start(container)
            (attached,) = client.inspect_container(container)["NetworkSettings"]["Networks"].values()
        yield container, attached["IPAddress"]


def run_in(containers: Containers, container: str, argv: Sequence[str], variables: Mapping[str, str]) -> ExecResult:
    """Run a client of PostgreSQL in any container; `docker inspect` does not show these variables."""
    with translate_errors(f"run {argv[0]} in a container"):
        return run_inside(containers.client, container, libpq.with_only(variables, argv), variables=variables)


def is_running(docker: Docker, container: str) -> bool:
    """Return whether the given container, of any project, exists and runs."""
    with translate_errors(f"inspect {container}"), suppress(NotFound):
        return bool(docker.client.inspect_container(container)["State"]["Running"])
    return False


def users_of(docker: Docker, container: str) -> list[str]:
    """Return the user that the given container, of any project, starts as, and the uids of its processes."""
    client, users = docker.client, []
    with translate_errors("list the processes of a container"), suppress(APIError):  # it does not run
        users.append(client.inspect_container(container)["Config"]["User"].partition(":")[0])
        users += [process[-1] for process in client.top(container, "-eo pid,uid")["Processes"] or ()]
    return users


def labelled(containers: Containers, label: str) -> dict[str, dict[str, str]]:
    """Return the containers with that label, of any project, each with all its labels."""
    with translate_errors("list containers"):
        return {each["Id"]: each["Labels"] for each in containers.client.containers(all=True, filters={"label": label})}


def remove_labelled(containers: Containers, label: str) -> None:
    for container in labelled(containers, label):
        temporary.remove(containers.client, container)


def last_lines(containers: Containers, container: str) -> list[str]:
    """Return the last errors in the log of the given container, of any project, or else its last lines."""
    with translate_errors(f"read the log of {container}"), suppress(APIError):
        lines = containers.client.logs(container, tail=50).decode(errors="replace").splitlines()
        chosen = [line for line in lines if "FATAL" in line and "database system is" not in line] or lines
        return [*dict.fromkeys(line.rpartition(":  ")[2].removeprefix("haop: ") for line in chosen)][-2:]
    return []


def is_writable(containers: Containers, image: str, device: str, target: str) -> bool:
    """Return whether the host has the device, and the image's user postgres may write it. It is not opened."""
    client = containers.client
    host = {"devices": [f"{device}:{target}"], "cap_drop": ["ALL"]}
    with (
        translate_errors(f"examine {device}"),
        temporary.container(client, image, ["test", "-w", target], host, user="postgres") as container,
    ):
        try:
            client.start(container)
        except APIError:  # Docker checks the device only at the start
            return False
        return not client.wait(container)["StatusCode"]


def read_volume(containers: Containers, volume: str, path: str) -> bytes | None:
    """Return a file of a volume that no container may use any more; None if it does not exist.

    Docker gives access to files only through a container. It is never started, so any image will do.
    """
    client = containers.client
    with translate_errors(f"read the volume {volume}"):
        if not (images := client.images(quiet=True)):
            raise Refused(f"Docker needs an image to read the volume {volume}", hint="pull any: docker pull postgres")
        host = {"binds": [f"{volume}:/volume:ro"]}
        with temporary.container(client, images[0], temporary.NO_PROGRAM, host) as container:
            try:
                stream, _ = client.get_archive(container, f"/volume/{path}")
            except NotFound:
                return None
            with tarfile.open(fileobj=io.BytesIO(b"".join(stream))) as archive:
                file = archive.extractfile(archive.getmembers()[0])
                return file.read() if file else None


def write_volume(containers: Containers, image: str, volume: str, archives: Sequence[bytes]) -> None:
    """Unpack tar archives in a volume, which is created if it is missing. The container for that is never started."""
    client = containers.client
    with translate_errors(f"write the volume {volume}"):
        host = {"binds": [f"{volume}:/volume"]}
        any_image = image if containers.has_image(image) else client.images(quiet=True)[0]
        with temporary.container(client, any_image, temporary.NO_PROGRAM, host) as container:
            for archive in archives:
                client.put_archive(container, "/volume", archive)


def remove_volume(containers: Containers, volume: str) -> None:
    """Remove a volume, unless it is missing or in use."""
    with translate_errors(f"remove the volume {volume}"), suppress(APIError):
        containers.client.remove_volume(volume)


def ensure_network(docker: Docker, name: str) -> None:
    with translate_errors(f"create the network {name}"):
        if not any(each["Name"] == name for each in docker.client.networks(names=[name])):
            docker.client.create_network(name)


def ensure_folder(containers: Containers, image: str, path: str) -> set[str]:
    """Create a folder on Docker's machine if it is missing, and return the names in it.

    Docker creates the folder, because it is the source of a mount.
    """
    listing = run_isolated(
        containers,
        image,
        ["ls", "-A", "/folder"],
        lambda _line: None,
        environment={},
        folders={path: "/folder"},
        volumes_from=None,
        capabilities=("DAC_OVERRIDE",),
        purpose="folder",
    )
    try:
        return set(b"".join(listing).decode(errors="replace").splitlines())
    except HaopError as error:
        raise type(error)(f"cannot create the folder {path}: {error.message}", hint=error.hint) from error
