"""Finds the containers and data volumes that were removed from the hosts, as by a prune."""

from collections.abc import Iterator, Mapping
from contextlib import suppress

from haop.core.project import Project, guard_hold
from haop.core.runtimes.hosts import deployment
from haop.core.runtimes.hosts.stack import HostStack, on_each
from haop.core.state.records import replacement
from haop.errors import HostUnreachable
from haop.model.docker_resource import DockerResource, Kind


def find_missing(project: Project, stacks: Mapping[str, HostStack]) -> dict[str, set[DockerResource]]:
    """Return the removed containers and data volumes on the hosts that answer, by service.

    Returns nothing while a command has yet to create the services.
    """
    if not deployment.read(project).has_database or replacement.pending(project):
        return {}
    spec, is_down = project.spec, guard_hold.down_since(project)
    with_data = {*(node.name for node in spec.nodes), *spec.voters}
    services = {*with_data, *spec.watchers_and_tunnels, *spec.sidecars} - {*spec.application.sidecars}
    found: dict[str, set[DockerResource]] = {}

    def removed(stack: HostStack, name: str) -> Iterator[DockerResource]:
        if not stack.containers.inspect(name):
            if not is_down:  # `haop down` removes the containers
                yield DockerResource(Kind.CONTAINER, f"{spec.name}-{name}-1")
            if name in with_data and not stack.containers.volume_exists(name):
                yield DockerResource(Kind.VOLUME, f"{spec.name}_{name}")

    def examine_host(stack: HostStack) -> None:
        for name in services:
            if spec.host_of(name) == stack.host.name and (resources := set(removed(stack, name))):
                found[name] = resources

    with suppress(HostUnreachable):
        on_each(stacks, examine_host)
    return found
