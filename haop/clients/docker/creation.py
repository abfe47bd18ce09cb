"""Creates networks, volumes and containers from their settings, in the form in which Docker shows those."""

from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from docker.errors import NotFound

from haop.clients.docker import volumes
from haop.clients.docker.daemon import Docker
from haop.clients.docker.engine import translate_errors
from haop.errors import HaopError


def create_network(docker: Docker, settings: Mapping[str, Any], *, needs_subnet: bool) -> bool:
    """Create a network unless it exists. Return False if its subnet is taken, so that it has got another one."""
    client, name = docker.client, settings["Name"]
    address = f"{client.base_url}/v{client.api_version}/networks/create"
    with translate_errors(f"create the network {name}"):
        if docker.have_networks(name):
            return True
        answer = client.post(address, json={**settings, "CheckDuplicate": True}, timeout=client.timeout)
        has_subnet = answer.ok
        if not (answer.ok or needs_subnet):
            ipam = {**settings["IPAM"], "Config": []}
            answer = client.post(
                address, json={**settings, "CheckDuplicate": True, "IPAM": ipam}, timeout=client.timeout
            )
        if not answer.ok:
            raise HaopError(f"cannot create the network {name}: {answer.json()['message']}")
    return has_subnet


def create_volume(docker: Docker, settings: Mapping[str, Any]) -> None:
    """Create a volume unless it exists."""
    name = settings["Name"]
    if not volumes.exists(docker.client, name):
        with translate_errors(f"create the volume {name}"):
            docker.client.create_volume(name, settings["Driver"], settings.get("Options"), settings.get("Labels"))


def create_container(docker: Docker, made: Mapping[str, Any]) -> str:
    """Create a container from its `Name`, `Config`, `HostConfig` and `Networks`, and return its ID."""
    client, name, endpoints = docker.client, made["Name"], {**made["Networks"]}
    mode = "bridge" if made["HostConfig"]["NetworkMode"] == "default" else made["HostConfig"]["NetworkMode"]
    # Before version 25, Docker takes only one network with a new container.
    first = {mode: endpoints.pop(mode)} if mode in endpoints else {}
    body = {**made["Config"], "HostConfig": made["HostConfig"], "NetworkingConfig": {"EndpointsConfig": first}}
    with translate_errors(f"create {name}"):
        created: str = client.create_container_from_config(body, name)["Id"]  # type: ignore[no-untyped-call]
        for network, endpoint in endpoints.items():
            address = f"{client.base_url}/v{client.api_version}/networks/{network}/connect"
            answer = client.post(
                address, json={"Container": created, "EndpointConfig": endpoint}, timeout=client.timeout
            )
            if not answer.ok:
                client.remove_container(created)
                raise HaopError(f"cannot connect {name} to {network}: {answer.json()['message']}")
    return created


def has_container(docker: Docker, name: str) -> bool:
    """Return whether a container has this name."""
    with translate_errors(f"look for {name}"), suppress(NotFound):
        return bool(docker.client.inspect_container(name)["Name"] == f"/{name}")
    return False
