"""The users that the application's services run as."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from haop.clients.docker import helpers
from haop.clients.docker.daemon import Docker


def service_users(docker: Docker, service: Mapping[str, Any], containers: Sequence[Mapping[str, Any]]) -> Iterator[int]:
    """Yield the IDs of the users that a service names, or that its processes have.

    Many images start as root, and take their user from a variable; a stopped service has no process to show it.
    """
    named = [service.get("user", "").partition(":")[0]]
    named += [value for key, value in service.get("environment", {}).items() if key.endswith("UID")]
    for container in containers:
        named += helpers.users_of(docker, container["Id"])
    return (int(each) for each in named if each and each.isdecimal())
