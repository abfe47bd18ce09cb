"""The endpoint as the adopted service of an application's Compose project, on any host and on this machine.

The application's project creates and removes those containers. haop keeps their files in a volume, so
each instance of the application learns of new hosts and passwords, whoever runs `haop up`.
"""

from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from functools import cached_property, partial
from pathlib import PurePosixPath
from typing import TYPE_CHECKING

from haop.core.project import CONFIG, Project
from haop.core.runtimes.compose.bundle import PRIVATE
from haop.core.runtimes.compose.scripts import run_script
from haop.core.runtimes.hosts import ssh
from haop.core.runtimes.hosts.stack import HostStack, on_each, packed
from haop.errors import CommandFailed, HaopError, HostUnreachable
from haop.model.config.application import endpoint_volume_of
from haop.model.config.spec import node_image
from haop.model.service import Service
from haop.system.tolerance import tolerated

if TYPE_CHECKING:
    from haop.clients.docker.containers import Containers

HERE = "this machine"
_PROJECT, _SERVICE = "com.docker.compose.project", "com.docker.compose.service"
_SYSTEM_PATHS = ("/dev", "/etc", "/proc", "/run", "/sys", "/var/run")  # sockets and settings, not uploads
_SCRIPT_SUFFIXES = {".sh", ".lua"}


def stored_configuration(cluster: str) -> bytes | None:
    """Return the `haop.toml` in this machine's volume of that cluster.

    It names the hosts, which have the other files.
    """
    from haop.clients.docker import helpers, volumes  # noqa: PLC0415 - takes 150 ms, only needed to talk to Docker
    from haop.clients.docker.containers import Containers  # noqa: PLC0415 - see above

    containers, volume = Containers(cluster, None), endpoint_volume_of(cluster)
    return helpers.read_volume(containers, volume, CONFIG) if volumes.exists(containers.client, volume) else None


class HostAdoptedEndpoints:
    """The adopted service on each Docker engine on which the application may run."""

    def __init__(self, project: Project, stacks: Mapping[str, HostStack]) -> None:
        self._project = project
        self._spec = project.spec
        self._stacks = stacks

    def provide(self, service: Service, *, only_here: bool = False) -> None:
        """Write the adopted service's volume on each host that answers, and on this machine if it has one.

        With `only_here`, just see to it that this machine has one: the folder may be older than what the hosts have.
        """
        from haop.clients.docker import haproxy_volume, helpers, placeholder_containers  # noqa: PLC0415 - takes 150 ms

        folder = self._project.stack / PurePosixPath(str(service.script)).parent
        scripts = {each.name: each.read_bytes() for each in folder.iterdir() if each.suffix in _SCRIPT_SUFFIXES}
        secrets = {f"{PRIVATE}/{name}": text for name, text in service.secrets.items()}
        archives = packed(scripts, 0, 0o555), packed({**secrets, CONFIG: self._project.config}, 0)
        volume = self._spec.application.endpoint_volume

        def write(containers: Containers) -> None:
            helpers.write_volume(containers, node_image(self._spec), volume, archives)
            haproxy_volume.fill(containers, volume, str(service.image))
            # After the application's `docker compose down`, a prune would remove the volume that its `up` needs.
            placeholder_containers.keep_volume(containers, node_image(self._spec), volume)

        def write_on(stack: HostStack) -> None:
            # The build of HAProxy needs a registry, and the host may never run the application.
            with tolerated(f"the application's endpoint cannot start on {stack.host.name}", CommandFailed):
                write(stack.containers)

        if not only_here:
            on_each(self._stacks, write_on)
        if (only_here and not haproxy_volume.is_filled(self.local, volume)) or self._has_own_volume():
            write(self.local)

    def states(self) -> Mapping[str, bool]:
        """Return whether the adopted service runs, for each machine that has its container."""
        found: dict[str, bool] = {}

        def look(machine: str) -> None:
            if container := self._engine(machine).inspect(self._name):
                found[machine] = container["State"]["Running"] and not container["State"]["Restarting"]

        with tolerated("an endpoint on a host may be overlooked"), suppress(HostUnreachable):
            on_each(self._stacks, lambda stack: look(stack.host.name))
        if self._has_own_volume():
            look(HERE)
        return dict(sorted(found.items()))

    def running(self) -> Mapping[str, Containers]:
        """Return the containers of each machine on which the adopted service runs, by the machine's name."""
        return {machine: self._engine(machine) for machine, is_running in self.states().items() if is_running}

    def scripts(self, service: Service) -> Mapping[str, Callable[..., str]]:
        """Return a function that runs the service's script, for each machine on which the adopted service runs."""
        return {machine: partial(run_script, containers, service) for machine, containers in self.running().items()}

    def writable_mounts(self, machine: str) -> Collection[str]:
        """Return the volumes and folders that the application's containers on a machine may write, as SERVICE:PATH."""
        from haop.clients.docker.engine import translate_errors  # noqa: PLC0415 - see above

        containers = self._engine(machine)
        if not (endpoint := containers.inspect(self._name)):
            return ()
        label = f"{_PROJECT}={endpoint['Config']['Labels'][_PROJECT]}"
        with translate_errors(f"list the application's containers on {machine}"):
            listed = containers.client.containers(filters={"label": label})
        return {
            f"{each['Labels'].get(_SERVICE)}:{mount['Destination']}"
            for each in listed
            for mount in each["Mounts"]
            if each["Id"] != endpoint["Id"] and mount["RW"] and mount["Type"] in {"volume", "bind"}
            if not any(map(PurePosixPath(mount["Destination"]).is_relative_to, _SYSTEM_PATHS))
        }

    def address(self, machine: str) -> str:
        """Return the IP address of the adopted service's container on a machine."""
        found = self._engine(machine).inspect(self._name)
        networks = found["NetworkSettings"]["Networks"].values() if found else ()
        if not (addresses := [each["IPAddress"] for each in networks if each["IPAddress"]]):
            raise HaopError(f"the endpoint does not run on {machine}")
        return str(addresses[0])

    def _engine(self, machine: str) -> Containers:
        return self.local if machine == HERE else self._stacks[machine].containers

    def delete(self) -> None:
        """Remove the adopted service's containers, and its volumes with the passwords."""

        def remove(containers: Containers) -> None:
            from haop.clients.docker import helpers, placeholder_containers  # noqa: PLC0415 - see above
            from haop.clients.docker.containers import ADOPTED_SERVICE_OF  # noqa: PLC0415 - see above

            helpers.remove_labelled(containers, f"{ADOPTED_SERVICE_OF}={self._spec.name}")
            placeholder_containers.release_volume(containers, self._spec.application.endpoint_volume)
            helpers.remove_volume(containers, self._spec.application.endpoint_volume)

        if self._has_own_volume():
            remove(self.local)
        on_each(self._stacks, lambda stack: remove(stack.containers))

    @cached_property
    def local(self) -> Containers:
        """The containers of this machine's Docker engine."""
        from haop.clients.docker.containers import Containers  # noqa: PLC0415 - see above

        return Containers(
            self._spec.name, None, adopted_services={self._name} if self._spec.application.hosts_endpoint else set()
        )

    @property
    def _name(self) -> str:
        assert self._spec.application.hosts_endpoint
        return self._spec.application.hosts_endpoint.name

    def _has_own_volume(self) -> bool:
        """Return whether this machine is no host, and has been given the service.

        An operator's machine needs no Docker.
        """
        from haop.clients.docker import volumes  # noqa: PLC0415 - see above

        with suppress(HaopError):  # without Docker it has no volume
            is_host = any(ssh.is_this_machine(stack.host) for stack in self._stacks.values())
            return not is_host and volumes.exists(self.local.client, self._spec.application.endpoint_volume)
        return False
