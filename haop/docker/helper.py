"""Runs a helper beside the containers of a project: a container that ends and removes itself, also without haop."""

from collections.abc import Sequence
from contextlib import suppress

from docker.errors import APIError, NotFound

from haop.docker.containers import Containers
from haop.docker.engine import translated
from haop.docker.lookup import IDENTITY
from haop.errors import HaopError
from haop.model.hosts import SOCKET
from haop.system.waiting import wait_until

_BEGIN_SECONDS, _END_SECONDS = 15.0, 60.0


def run(
    containers: Containers, name: str, image: str, argv: Sequence[str], *, socket: str, capabilities: Sequence[str]
) -> None:
    """Start it as root in the host's network, with the engine's socket, and wait until it has written a line.

    Args:
        containers: of the project; the helper is one of them from now on.
        name: its name as a service.
        image: that the host has.
        argv: the program; it removes its container when it has done its work.
        socket: of the Docker engine, on the host.
        capabilities: of the kernel that it needs; it has no others.

    Raises:
        HaopError: it has ended without a line; with its output.
    """
    end(containers, name)
    client, project = containers.client, containers.project
    labels = {
        "com.docker.compose.project": project,
        "com.docker.compose.service": name,
        "com.docker.compose.oneoff": "False",
        IDENTITY: containers.identity or "",
    }
    with translated(f"run {name}"):
        host = client.create_host_config(
            network_mode="host",
            cap_drop=["ALL"],
            cap_add=[*capabilities],
            binds=[f"{socket}:{SOCKET}"],
            restart_policy={"Name": "unless-stopped"},
        )
        made = client.create_container(
            image,
            name=f"{project}-{name}-1",
            entrypoint=[argv[0]],
            command=[*argv[1:]],
            user="0",
            labels=labels,
            host_config=host,
        )["Id"]
        client.start(made)

        def begun() -> bool:
            output = client.logs(made, stderr=False)
            if not output and client.inspect_container(made)["RestartCount"]:
                text = client.logs(made).decode(errors="replace").strip()
                client.remove_container(made, force=True)
                raise HaopError(f"{name} failed: {text[-500:]}")
            return bool(output)

        wait_until(begun, deadline=_BEGIN_SECONDS, pause=0.02, waiting_for=f"{name} to begin")


def end(containers: Containers, name: str) -> None:
    """Have it end now, as after its time, and wait until it is gone."""
    if not (found := containers.inspect(name)):
        return
    with translated(f"end {name}"):
        with suppress(APIError):  # it may be removing itself
            containers.client.stop(found["Id"], timeout=int(_END_SECONDS))

        def gone() -> bool:
            try:
                state = containers.client.inspect_container(found["Id"])["State"]
            except NotFound:
                return True
            if state["Status"] in {"exited", "dead"}:
                with suppress(APIError):
                    containers.client.remove_container(found["Id"], force=True)
            return False

        wait_until(gone, deadline=_END_SECONDS, pause=0.02, waiting_for=f"{name} to end")
