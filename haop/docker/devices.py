"""Devices of a host, as a container would have them."""

from docker.errors import APIError

from haop.docker.containers import Containers
from haop.docker.engine import translated


def is_writable(containers: Containers, image: str, device: str, target: str) -> bool:
    """Whether the host has the device, and the image's user postgres may write it. It is not opened."""
    client = containers.client
    with translated(f"examine {device}"):
        settings = client.create_host_config(devices=[f"{device}:{target}"], cap_drop=["ALL"], network_mode="none")
        made = client.create_container(
            image, ["-w", target], entrypoint=["test"], user="postgres", host_config=settings
        )
        try:
            client.start(made["Id"])
        except APIError:  # Docker looks for the device only now
            return False
        else:
            return not client.wait(made["Id"])["StatusCode"]
        finally:
            client.remove_container(made["Id"], force=True, v=True)
