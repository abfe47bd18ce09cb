"""Runs services as containers of one Compose stack.

`docker compose` creates and removes containers. Everything else uses Docker's API: inspect, start, stop, kill. What a
node needs to start is in `stack/` and `.haop/secrets/`, so that it also starts without haop.
"""

import threading
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import datetime
from functools import cached_property
from pathlib import Path
from typing import Any

from haop.errors import HaopError
from haop.model.service import ENDED, Ending, Endpoint, Exit, LogLine, Problem, Service, ServiceState, State
from haop.project import Project
from haop.runtimes import container_logs, container_scripts, container_version, markers, secret_files, selinux
from haop.runtimes.base import STOP_SECONDS, Step
from haop.runtimes.container_data import ContainerData
from haop.runtimes.container_making import is_node
from haop.runtimes.container_networks import ContainerNetworks
from haop.runtimes.container_stack import CLUSTER, Stack
from haop.sidecars import registry
from haop.sidecars.monitoring import SOCKET, Monitoring

_HOST, _PORT = "127.0.0.1", 5432
_SECRETS = "/run/haop/secrets"
_GRACE_SECONDS = 10  # Docker's default


class ComposeRuntime:
    """Runs nodes and sidecars as containers. It has every capability in `base` except `Equipped`."""

    def __init__(self, project: Project, identity: str) -> None:
        self.stack = Stack(project, identity)
        self._spec = project.spec

    @cached_property
    def data(self) -> ContainerData:
        """The data in the nodes' volumes."""
        return ContainerData(self.stack)

    @property
    def tls(self) -> bool:
        """True: every build of the official image supports TLS."""
        return True

    @property
    def remark(self) -> str | None:
        """None: `haop status` shows everything."""
        return None

    @cached_property
    def _networks(self) -> ContainerNetworks:
        hosts = {node.name: self.endpoint(node.name, peers=True).host for node in self._spec.nodes}
        return ContainerNetworks(self.stack.containers, self._spec.name, hosts)

    @property
    def networks(self) -> Sequence[str]:
        """The networks of the container: Docker chooses their addresses."""
        return ("samenet",)

    def endpoint(self, name: str, *, peers: bool = False) -> Endpoint:
        """The published port; for peers a name that exists only on the replication network."""
        return Endpoint(f"{name}.replication", _PORT) if peers else Endpoint(_HOST, self._spec.node(name).port)

    def render(self, services: Callable[[], Mapping[str, Service]]) -> Mapping[str, str]:
        """compose.yaml and its scripts."""
        from haop.project import rendering  # noqa: PLC0415 - takes 20 ms, only needed to write files

        environment = {
            "PGDATA": str(self.stack.data),
            "HAOP_BINDIR": "",
            "HAOP_STACK": "/etc/haop",
            "HAOP_SECRETS": _SECRETS,
            "HAOP_CLUSTER": str(CLUSTER),
            "HAOP_LISTEN": "*",
            "HAOP_PORT": "5432",
            "POSTGRES_USER": "postgres",
            "POSTGRES_PASSWORD_FILE": f"{_SECRETS}/superuser_password",
        }
        places = {node.name: self.endpoint(node.name, peers=True) for node in self._spec.nodes}
        return rendering.compose(self._spec, services(), places, environment)

    def check(self, settings: str) -> None:
        """Refuse an unusable Docker, and names, volumes or ports that are in use."""
        from haop.runtimes import container_checks  # noqa: PLC0415 - only needed before a start

        container_checks.check(self.stack.project, self.stack.containers, self.stack.identity, settings)

    def check_image(self) -> None:
        """See `RunsImages`; also refuse a version that the running containers were not created for."""
        container_version.check_image(self._spec, self.stack.containers)
        container_version.check_running(self._spec, self.stack.containers)

    def provide(self, services: Mapping[str, Service]) -> None:
        """Write the files below `.haop/secrets` that compose.yaml mounts, and label haop's mounts for SELinux."""
        state = self.stack.project.state
        secret_files.write(state / "secrets", services)
        if Monitoring.name in services and not (folder := (state / SOCKET).parent).exists():
            folder.mkdir()
            folder.chmod(0o755)  # whatever the umask is: its user is none of this machine
        selinux.share((self.stack.project.stack, state / "secrets", (state / SOCKET).parent))

    def create(self, services: Mapping[str, Service], step: Step) -> Sequence[str]:
        """Pull or build images, create networks, volumes and containers; running containers are not changed."""
        self.provide(services)
        return self.stack.making.all(services, self._networks.names, step)

    def address(self, name: str) -> str | None:
        """See `Addressable`."""
        found = self.stack.containers.inspect(name)
        networks = found["NetworkSettings"]["Networks"] if found else {}
        return networks.get(self._spec.name, {}).get("IPAddress") or None

    def run_script(self, service: Service, *arguments: str) -> str:
        """In the service's container."""
        return container_scripts.run_script(self.stack.containers, service, *arguments)

    def run_apart(
        self, service: Service, arguments: Sequence[str], say: Callable[[str], None], *, node: str | None = None
    ) -> Generator[bytes, None, None]:
        """In a container of its own, with the volumes and secrets of the node."""
        return container_scripts.run_apart(
            self.stack.containers,
            service,
            arguments,
            say,
            data=self.stack.data,
            node=node,
            folders={str(self.stack.project.stack): "/etc/haop"},
        )

    def refresh(self, names: Sequence[str]) -> None:
        """Run the node script in the containers, which copies the secrets again."""
        for name in names:
            found = self.stack.containers.inspect(name)
            state = found["State"] if found else {}
            if found and state["Running"] and not state["Restarting"] and self.stack.making.newer(name, found):
                self.stack.containers.execute(name, "sh", "/etc/haop/node.sh", "secrets", user="root")

    def orphans(self) -> Sequence[str]:
        """Containers, and volumes of nodes."""
        from haop.docker import orphans  # noqa: PLC0415 - takes 150 ms, only needed to talk to Docker

        return sorted(orphans.find(self.stack.containers, self._spec.name) - {"cluster", *self._names()})

    def remove(self, name: str) -> None:
        """Remove the container, then the volume."""
        from haop.docker import orphans  # noqa: PLC0415 - takes 150 ms, only needed to talk to Docker

        self.stop(name)
        orphans.remove(self.stack.containers, self._spec.name, name)

    def state(self, name: str) -> ServiceState:
        """The state from Docker; for a stopped container also from its volume, and at first from the kernel."""
        if is_node(self._spec, name) and self.stack.fence.has_just_ended(name):
            return self._ended(name, ServiceState(State.STOPPED, remark=ENDED))
        found = self.stack.containers.inspect(name)
        if found is None:
            has_volume = self.stack.containers.volume_exists(name)
            return ServiceState(State.STOPPED if has_volume else State.ABSENT)
        state, image = found["State"], self._image(found)
        origin, lost = _origin(found)
        word = self.stack.fence.word(name) if is_node(self._spec, name) else ""
        intruder = self.stack.fence.intruder(name) if word else None
        fenced = bool(word) and markers.keeps_back(word)  # also while its script runs and looks for a primary
        if state["Paused"]:
            return ServiceState(State.PAUSED, fenced, image=image, origin=origin, files_missing=lost, intruder=intruder)
        if state["Running"] and not state["Restarting"]:
            problem, remark = self._problem(name, found)
            return ServiceState(
                State.RUNNING,
                fenced,
                remark,
                image,
                origin,
                lost,
                intruder,
                problem=problem,
                needs_rebuild=word == markers.STRANDED,  # Docker keeps restarting it
            )
        problem = Problem.OUT_OF_MEMORY if state["OOMKilled"] else None
        if not is_node(self._spec, name):
            return ServiceState(State.STOPPED, remark=container_logs.exit_reason(state), image=image, problem=problem)
        reason = container_logs.exit_reason(state)
        return self._ended(
            name, ServiceState(State.STOPPED, remark=reason, image=image, intruder=intruder, problem=problem)
        )

    def _ended(self, name: str, known: ServiceState) -> ServiceState:
        """The state of a node that does not run, with what its volume says."""
        data = container_version.find_data(self._spec, self.stack.containers, name, self.stack.data)
        fenced = self.stack.fence.keeps_back(name)
        return replace(
            known,
            state=State.STOPPED if data else State.ABSENT,
            fenced=fenced,
            needs_rebuild=fenced and markers.needs_rebuild(self.stack.fence.word(name)),
        )

    def start(self, service: Service) -> None:
        """Start the container, created if it is missing. From now on Docker may restart it, unless it is fenced."""
        self.provide({service.name: service})
        self.stack.making.ensure(service.name)
        if service.is_guest and not self.stack.containers.inspect(service.name):
            return  # a finding says how to create it
        word = self.stack.fence.word(service.name) if is_node(self._spec, service.name) else ""
        if word != markers.FENCED and not markers.is_rebuild(word):
            self.stack.containers.set_restart(service.name, "unless-stopped")
        self.stack.containers.start(service.name)

    def stop(self, name: str, *, seconds: int = STOP_SECONDS) -> None:
        """PostgreSQL's fast shutdown; a node script that still clones or looks for a primary ends at once."""
        found = self.stack.containers.inspect(name)
        if found and found["State"]["Running"]:  # also true while Docker waits to restart it
            self.resume(name)
            if not is_node(self._spec, name):  # a sidecar that ignores the signal; nothing is lost
                seconds = min(seconds, found["Config"].get("StopTimeout") or _GRACE_SECONDS)
            self.stack.containers.stop(name, seconds, insist=is_node(self._spec, name))

    def kill(self, name: str) -> None:
        """Kill every process of the container with SIGKILL; Docker does not restart it."""
        if self.stack.containers.inspect(name):
            self.stack.containers.kill(name)

    def pause(self, name: str) -> None:
        """Freeze the container with the cgroup freezer."""
        if self.state(name).state is State.RUNNING:
            self.stack.containers.pause(name)

    def resume(self, name: str) -> None:
        """Unfreeze it."""
        if self.state(name).state is State.PAUSED:
            self.stack.containers.unpause(name)

    def cut(self, name: str, *, clients: bool = True) -> None:
        """Disconnect it from the replication network and the applications' network."""
        self._networks.cut(name, clients=clients)

    def reconnect(self, name: str) -> None:
        """Connect it to both again, with its former names."""
        self._networks.reconnect(name)

    def logs(
        self, names: Sequence[str], *, follow: bool = False, since: datetime | None = None, newest_first: bool = False
    ) -> Iterator[LogLine]:
        """The containers' logs, as long as the containers exist."""
        existing = [name for name in names if self.stack.containers.inspect(name)]
        if not newest_first:
            logs = dict.fromkeys(existing, self.stack.containers)
            yield from container_logs.merged(logs, follow=follow, since=since)
        for name in existing if newest_first else ():
            yield from container_logs.newest_first(self.stack.containers, name)

    def exits(self, names: Sequence[str], until: threading.Event) -> Iterator[Exit]:
        """From Docker's events."""
        from haop.docker import exits  # noqa: PLC0415 - see above

        return exits.exits(self.stack.containers, self._spec.name, names, until)

    def frozen(self, name: str) -> bool:
        """As `docker pause` does it."""
        return self.stack.containers.is_frozen(name)

    def endings(self) -> Sequence[Ending]:
        """From the containers' last exits; Docker's events are deleted after minutes."""
        found = [(name, self.stack.containers.inspect(name)) for name in self._names() if not self.state(name).fenced]
        return [ending for name, container in found if container and (ending := container_logs.ending(name, container))]

    def psql_within(self, name: str, arguments: Sequence[str], *, superuser: bool, terminal: bool) -> tuple[str, ...]:
        """Through `docker exec`; the script uses the passwords in the container."""
        from haop.runtimes import container_psql  # noqa: PLC0415 - see above

        if self.state(name).state is not State.RUNNING:
            raise HaopError(f"{name} is not running", hint="haop status")
        return container_psql.argv(
            self.stack.containers.id(name), _SECRETS, self._spec, arguments, superuser=superuser, terminal=terminal
        )

    def down(self, *, volumes: bool, say: Callable[[str], None]) -> None:
        """Remove containers and networks; with `volumes`, the volumes."""
        self.stack.containers.check_all()
        if not volumes:
            existing = [node.name for node in self._spec.nodes if self.stack.containers.inspect(node.name)]
            self.stack.making.require_nothing_outside(existing)
        for name in (*(node.name for node in self._spec.nodes), "cluster", *registry.keeping_data()):
            self.stack.containers.volume_exists(name)
        tell = say if not volumes else lambda line: say(line) if "Volume" in line and "Removing" not in line else None
        self.stack.compose.run("down", *(["--volumes"] if volumes else []), say=tell)
        if volumes and self._spec.guests:
            for name in self._spec.guests:
                self.stack.containers.remove(name)  # without the network it could never start again
            self.stack.containers.remove_network(self._spec.name)

    def _names(self) -> Sequence[str]:
        return [node.name for node in self._spec.nodes] + list(self._spec.sidecars)

    def _problem(self, name: str, found: Mapping[str, Any]) -> tuple[Problem | None, str | None]:
        """The problem of a running container, and its details."""
        if found["State"]["OOMKilled"]:
            return Problem.OUT_OF_MEMORY, Problem.OUT_OF_MEMORY
        if is_node(self._spec, name):
            cut = self._networks.missing(found)
            return (Problem.CUT_OFF, f"{Problem.CUT_OFF} {' and '.join(cut)}") if cut else (None, None)
        if found["State"].get("Health", {}).get("Status") == "unhealthy":
            return Problem.UNHEALTHY, Problem.UNHEALTHY
        return None, None

    def _image(self, found: Mapping[str, Any]) -> str:
        return f"{found['Config']['Image']}@{self.stack.containers.digest(found['Image'])}"


def _origin(found: Mapping[str, Any]) -> tuple[str | None, bool]:
    """The project folder of a container's secrets, and whether some of them are missing there."""
    secrets = [Path(mount["Source"]) for mount in found["Mounts"] if mount["Destination"].startswith("/run/secrets/")]
    return str(secrets[0].parents[3]) if secrets else None, not all(path.exists() for path in secrets)
