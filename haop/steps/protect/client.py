"""Finds the user's container, and runs psql in it. That needs no port, no role of haop, and no rule in pg_hba.conf."""

import socket
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from haop.application.data_directory import DataDirectory
from haop.backup.config import Archive
from haop.clients.docker import listing, swarm
from haop.clients.docker.containers import Containers
from haop.clients.docker.daemon import Docker
from haop.clients.docker.engine import run_inside, translate_errors
from haop.core.project import Project
from haop.core.state.records.rename import RENAME, present_name
from haop.errors import DeadlineExceeded, HaopError, Refused
from haop.model.authentication import ADMIN
from haop.model.config.container import NODE, ContainerSpec
from haop.model.service import Endpoint
from haop.model.settings import libpq_options, superuser_settings
from haop.steps.protect.records import ORIGIN

_LABEL = "com.docker.compose"
_PROBE_SECONDS = 2.0
_BOOT_ID, _NAMESPACE = "/proc/sys/kernel/random/boot_id", "/proc/self/ns/net"  # two kernels number namespaces alike
# The device, the inode and the birth of a file that PostgreSQL never replaces, and the system identifier in it.
_IDENTIFY_FILES = 'cd "$PGDATA/global" && stat -c "%d %i %W" pg_control && od -An -N8 -tx1 pg_control'
# The user's synchronous standby may be away.
_SESSION = {
    "PGOPTIONS": libpq_options(
        {**superuser_settings(15), "synchronous_commit": "local", "client_min_messages": "error"}
    )
}


class WithUsersContainer(Containers):
    """haop's own containers, and the user's under the name of the node.

    haop's Compose stack has a plain `Containers`, so nothing that creates or removes services can reach the user's.
    """

    def __init__(self, project: Project, identity: str) -> None:
        super().__init__(project.spec.name, identity)
        self._haop_project = project

    def inspect(self, service: str) -> dict[str, Any] | None:
        self._ids.pop(NODE, None)  # another container may have got its name, while the former still exists
        return super().inspect(service)

    @property
    def wanted(self) -> ContainerSpec:
        """The present name of the user's container."""
        assert self._haop_project.spec.container
        return present_name(self._haop_project.spec.container, RENAME.read_if_intact(self._haop_project))

    def has_foreign_log(self, service: str) -> bool:
        return service == NODE

    def _find(self, service: str) -> str | None:
        if service != NODE:
            return super()._find(service)
        listed = self._candidates()
        if len(listed) > 1:  # Compose creates the next container before it removes the last
            listed = listing.running(self.client, listed) or listed[:1]
        if len(listed) > 1:
            raise Refused(f"{self.wanted} has several running containers", hint="stop all but one")
        return listed[0]["Id"] if listed else None

    def _candidates(self) -> list[listing.Entry]:
        wanted = self.wanted
        if wanted.name:
            listed = self.client.containers(all=True, filters={"name": wanted.name})
            return [each for each in listed if f"/{wanted.name}" in each["Names"] and not swarm.is_ended_task(each)]
        labels = [f"{_LABEL}.project={wanted.project}", f"{_LABEL}.oneoff=False"]
        listed = self.client.containers(all=True, filters={"label": labels})
        if named := [each for each in listed if each["Labels"].get(f"{_LABEL}.service") == wanted.service]:
            return named
        # A renamed service has the same volume.
        origin = ORIGIN.read_if_intact(self._haop_project)
        inspected = listing.inspected(self.client, listed) if origin else ()
        return [
            each
            for each, found in inspected
            if origin and (data := DataDirectory.of_container(found)) and data.volume == origin.volume
        ]


class ContainerClient:
    """Runs programs in one running container."""

    def __init__(self, docker: Docker, reference: str, admin_password: str = "") -> None:
        from haop.steps.adoption.container import OldContainerClient  # noqa: PLC0415 - `haop status` mostly needs none

        self.docker = OldContainerClient(docker.client)
        self.container = self.docker.find(reference)
        self._admin_password = admin_password

    def sql(self, script: str, seconds: int | None = None, /, **variables: str) -> str:
        """Run a script that is safe to repeat as a superuser, and return its output. It may be silent for `seconds`."""
        try:
            return self.docker.sql(self.container, script, _SESSION | variables, seconds)
        except DeadlineExceeded:  # Another login would only wait as long again.
            raise
        except HaopError:
            # The socket may ask for a password, and POSTGRES_PASSWORD be outdated.
            with suppress(HaopError):  # the first error follows
                if self._admin_password:
                    login = {"HAOP_LOGIN": ADMIN, "HAOP_PASSWORD": self._admin_password}
                    return self.docker.sql(self.container, script, _SESSION | login | variables, seconds)
            raise

    def shell(self, script: str, **variables: str) -> str:
        """Run a shell script as the server's user, and return its output."""
        return self.docker.shell(self.container.id, script, self.container.server_user, variables).strip()


def name_of(entry: listing.Entry) -> ContainerSpec | None:
    """Return how to find a listed container again; None for one of `docker compose run`."""
    project, service, oneoff = (entry["Labels"].get(f"{_LABEL}.{key}") for key in ("project", "service", "oneoff"))
    if oneoff == "True":
        return None
    is_service = project and service and oneoff  # An image that Compose has built has the first two labels.
    return ContainerSpec(project=project, service=service) if is_service else ContainerSpec(name=entry["Names"][0][1:])


def identify_files(containers: Containers, found: Mapping[str, Any]) -> str:
    """Return a text that only the very data directory of a running container has: no copy, and no later one."""
    with translate_errors("read the data directory"):
        user = found["Config"]["User"] or "0"
        done = run_inside(containers.client, found["Id"], ("sh", "-c", _IDENTIFY_FILES), user=user)
    if done.code:
        raise HaopError(f"the data directory of {found['Name'].lstrip('/')} cannot be read: {done.err.strip()}")
    return " ".join(done.out.split())


def variable(found: Mapping[str, Any], name: str) -> str:
    """Return an environment variable of an inspected container; "" if it has none of that name."""
    return str(dict(each.partition("=")[::2] for each in found["Config"]["Env"] or ()).get(name, ""))


def addresses(containers: Containers, found: Mapping[str, Any]) -> list[str]:
    """Return the IPv4 addresses that a running container has in the network of Docker's machine."""
    kind, _, other = found["HostConfig"]["NetworkMode"].partition(":")
    if kind == "container":
        with translate_errors(f"inspect {other}"):
            return addresses(containers, containers.client.inspect_container(other))
    networks = found["NetworkSettings"]["Networks"].values()
    return ["127.0.0.1"] if kind == "host" else [each["IPAddress"] for each in networks if each["IPAddress"]]


def routes(
    containers: Containers, found: Mapping[str, Any], port: int, *, is_local: bool
) -> tuple[Endpoint, Endpoint] | None:
    """Return the server's address for this process, and for a container in the network of Docker's machine.

    Returns None if this process reaches none. Unless `is_local`, Docker may have a network of its own, as in a virtual
    machine, and a published port comes first.
    """
    direct = [Endpoint(host, port) for host in addresses(containers, found)]
    bindings = (found["NetworkSettings"]["Ports"] or {}).get(f"{port}/tcp") or ()
    published = [
        Endpoint(each["HostIp"] if each["HostIp"].strip("0.:") else "127.0.0.1", int(each["HostPort"]))
        for each in bindings
    ]
    for route in (*direct, *published) if is_local else (*published, *direct):
        with suppress(OSError), socket.socket() as probe:
            # Through a gateway, the container's private address would be that of some other machine.
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_DONTROUTE, 1)
            probe.settimeout(_PROBE_SECONDS)
            probe.connect((route.host, route.port))
            is_for_both = is_local or route in direct or not direct or _shares_network(containers)
            return route, (route if is_for_both else direct[0])
    return None


def _shares_network(containers: Containers) -> bool:
    """Return whether the backup service is in this process's network namespace.

    With rootless Docker it is from version 29.5 on, and then has no route to the container's own address either.
    """
    with suppress(HaopError, OSError):  # the service does not run, or this is no Linux
        own = [Path(_BOOT_ID).read_text(encoding="ascii").strip(), str(Path(_NAMESPACE).readlink())]
        return containers.execute(Archive.name, "sh", "-c", f"cat {_BOOT_ID}; readlink {_NAMESPACE}").split() == own
    return False
