"""Runs services as containers of one Compose stack.

`docker compose` creates containers. Everything else uses Docker's API: inspect, start, stop, kill, remove. All files
that a node needs are in volumes, so that it also starts without haop, and without the project's folder.
"""

import math
import threading
import time
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from datetime import datetime
from functools import cached_property
from pathlib import Path, PurePosixPath
from typing import Any

from haop import features
from haop.clients.docker import images, libpq, mounts, placeholder_containers
from haop.clients.docker.containers import Containers
from haop.clients.docker.port_errors import PortInUse, PortNotPublished
from haop.core.project import Project, applied, guard_hold, project_folder
from haop.core.runtimes import fence_marker
from haop.core.runtimes.base import PASSFILE_LINES, STOP_SECONDS, Runtime, Step
from haop.core.runtimes.compose import (
    applied_volume,
    bundle,
    docker_resources,
    preflight,
    scripts,
    second_route,
    spare_ports,
)
from haop.core.runtimes.compose import logs as container_logs
from haop.core.runtimes.compose.data import ContainerData
from haop.core.runtimes.compose.stack import CLUSTER, Stack
from haop.core.runtimes.names import is_node
from haop.core.state.records.failover import PAUSE_STOPPED
from haop.errors import HaopError
from haop.model import authentication
from haop.model import settings as session
from haop.model.config.container import IMAGE_PREFIX
from haop.model.config.sidecar import LINK, LINK_ADDRESS
from haop.model.config.sidecar_roles import ReceivesWal
from haop.model.config.spec import ClusterSpec, node_image
from haop.model.docker_resource import DockerResource
from haop.model.hint import Hint, only_up
from haop.model.service import (
    ENDED,
    Endpoint,
    Exit,
    Job,
    LastExit,
    LogLine,
    Problem,
    Request,
    Service,
    ServiceState,
    State,
    start_hint,
)
from haop.system.tolerance import tolerated

_HOST, _PORT = "127.0.0.1", 5432
_SECRETS = "/run/haop/secrets"
# A prune may remove the name that haop has given to a user's image. Temporary containers need it, and cannot pull it.
_SECOND_NAMES = ("haop-adopted-", "haop-follower:", IMAGE_PREFIX)
_GRACE_SECONDS = 10  # Docker's default
_EVENT_SECONDS = 1.0  # until Docker has reported a request
_EMPTY_SECONDS = 10.0
# A server that has not started yet reads the files anyway.
_RELOAD = '! read -r server <"$PGDATA/postmaster.pid" || kill -HUP "$server"'

# The container has the passwords in memory, readable only for the same user; psql needs them in another file format.
# Ctrl-C goes to psql; the shell keeps running and removes the file.
_PSQL_SCRIPT = r"""
umask 077
PGPASSFILE=$(mktemp /dev/shm/psql.XXXXXX) || exit 1
export PGPASSFILE
trap 'rm -f "$PGPASSFILE"' EXIT
trap : INT
trap 'exit 1' TERM HUP
{
    printf '%s\n' "$HAOP_PASSFILE_LINES"
    [ "$PGUSER" != "$HAOP_ADMIN" ] ||
        printf '127.0.0.1:5432:*:%s:%s\n' "$PGUSER" "$(sed 's/[\:]/\\&/g' "$HAOP_SECRETS/superuser_password")"
    printf '127.0.0.1:5432:*:%s:%s\n' "$HAOP_OWNER" "$(sed 's/[\:]/\\&/g' "$HAOP_SECRETS/owner_password")"
} > "$PGPASSFILE"
unset HAOP_PASSFILE_LINES
psql "$@"
"""


class ContainerNetworks:
    """The networks of the nodes; `hosts` are the nodes' names on the replication network."""

    def __init__(self, containers: Containers, stack: str, hosts: Mapping[str, str], others: Sequence[str]) -> None:
        self._others = others  # of other projects
        self._containers = containers
        self._stack = stack
        self._hosts = hosts
        self._replication = f"{stack}-replication"

    @property
    def names(self) -> tuple[str, str]:
        """The names of the applications' network and of the replication network."""
        return self._stack, self._replication

    def missing(self, container: Mapping[str, Any]) -> Sequence[str]:
        """Return the networks that a node is not connected to, but should be."""
        attached = container["NetworkSettings"]["Networks"]
        return [network for network in self.names if network not in attached]

    def cut(self, name: str, *, clients: bool) -> None:
        """Disconnect a node from the replication network and, if `clients`, the applications' network."""
        networks = (*self.names, *self._joined(name)) if clients else (self._replication,)
        for network in networks:
            self._containers.disconnect(name, network)

    def reconnect(self, name: str) -> None:
        """Connect a node to all its networks again, with the aliases that Docker has lost."""
        found = self._containers.inspect(name)
        if found:
            for network in self.missing(found):
                self._connect(name, network)
        self.join_others(name)

    def join_others(self, name: str) -> None:
        """Connect a node to the networks of other Compose projects, and disconnect it from removed ones.

        The node could not start with a network that was removed.
        """
        joined = self._joined(name)
        if not self._containers.inspect(name):
            return
        for network in self._others:
            identity = self._containers.network_id(network)
            is_current = identity and joined.get(network) in {identity, ""}  # empty until its first start
            if network in joined and not is_current:
                self._containers.disconnect(name, network)
            if identity and not is_current:
                self._containers.connect(name, network, [])

    def _joined(self, name: str) -> dict[str, str]:
        found = self._containers.inspect(name) if self._others else None
        attached = found["NetworkSettings"]["Networks"] if found else {}
        return {network: each["NetworkID"] for network, each in attached.items() if network in self._others}

    def _connect(self, name: str, network: str) -> None:
        aliases = [self._hosts[name]] if network == self._replication else [name, f"{name}.{network}"]
        self._containers.connect(name, network, aliases)


class ComposeRuntime(Runtime):
    """Runs nodes and sidecars as containers."""

    def __init__(self, project: Project, identity: str) -> None:
        self.stack = Stack(project, identity)
        self._spec = project.spec
        self._stops_until: dict[str, float] = {}  # until when a request to stop a node is this process's own
        self._empty_until: dict[tuple[str, str | None], float] = {}  # by node and container; see `_has_data`

    @cached_property
    def data(self) -> ContainerData:
        """The access to the nodes' data directories and fence markers, through Docker."""
        return ContainerData(self.stack)

    @property
    def tls(self) -> bool:
        """Whether the servers support TLS; every build of the official image does."""
        return True

    @property
    def remark(self) -> str | None:
        """The remark for the operator before a start: None, because `haop status` shows everything."""
        return None

    @cached_property
    def _networks(self) -> ContainerNetworks:
        hosts = {node.name: self.endpoint(node.name, peers=True).host for node in self._spec.nodes}
        return ContainerNetworks(self.stack.containers, self._spec.name, hosts, self._spec.compose.networks)

    @property
    def _network_names(self) -> Sequence[str]:
        return self._networks.names

    @property
    def networks(self) -> Sequence[str]:
        """The client addresses for `pg_hba.conf`: the container's own networks, whose addresses Docker chooses."""
        return ("samenet",)

    def endpoint(self, name: str, *, peers: bool = False) -> Endpoint:
        """Return a node's published address; with `peers`, its address on the replication network."""
        if peers:
            return Endpoint(f"{name}.replication", _PORT)
        return Endpoint(_HOST, spare_ports.port_of(self.stack.project, name))

    def render(self, services: Callable[[], Mapping[str, Service]]) -> Mapping[str, str]:
        """Return the text of `compose.yaml` and its scripts, by file name."""
        from haop.core.project import rendering  # noqa: PLC0415 - takes 20 ms, only needed to write files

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
        endpoints = {node.name: self.endpoint(node.name, peers=True) for node in self._spec.nodes}
        endpoints |= {LINK: LINK_ADDRESS} if self._spec.has_link else {}
        return rendering.compose_files(self.stack.project, services(), endpoints, environment)

    def begin_check(self) -> None:
        """Ask Compose for its version and configuration hashes in the background."""
        self.stack.begin_version_check()

    def check(self, settings: str) -> None:
        """Refuse an unusable Docker, and names, volumes or ports that are in use."""
        from haop.core.runtimes.compose import preflight  # noqa: PLC0415 - only needed before a start

        version = self.stack.begin_version_check()
        preflight.check(self.stack.project, self.stack.containers, self.stack.identity, settings)
        version.result()

    def check_image(self) -> None:
        """Refuse a major version in `haop.toml` that the image or the running containers do not have."""
        preflight.check_image(self._spec, self.stack.containers)
        preflight.check_running(self._spec, self.stack.containers)

    def provide(self, services: Mapping[str, Service]) -> None:
        """Write the tar file of configuration and secrets that the next `docker compose up` unpacks into volumes."""
        bundle.write(self.stack.project, services)

    def create(self, services: Mapping[str, Service], step: Step) -> Sequence[str]:
        """Pull or build images, create networks, volumes and containers, and copy the configuration into the volumes.

        Returns the running services that are outdated, and so need a restart.
        """
        docker_resources.restore_images(self.stack, services, step)
        outdated = self.stack.creator.create_all(services, self._network_names, step)
        docker_resources.restore_networks(self.stack, services, self._network_names)
        project_folder.claim(self.stack.project)
        with tolerated("haop status may not name a part that is removed", HaopError, OSError):
            docker_resources.record_in_use(self.stack.project, self.stack.containers)
        return outdated

    def missing_resources(self) -> Mapping[str, set[DockerResource]]:
        """Return the Docker resources that were removed since the services were created, by service."""
        return docker_resources.find_missing(self.stack.project, self.stack.containers, self._network_names)

    def origins(self) -> Sequence[Path]:
        """Return the project folders from which the containers were created, the oldest first."""
        return self.stack.creator.origins()

    def applied_files(self) -> Mapping[str, bytes]:
        """Return the files of the applied configuration from their volume, by path; none without that volume."""
        is_ours = self.stack.containers.volume_exists(bundle.PROJECT_VOLUME)
        return applied_volume.read(self._spec.name) if is_ours else {}

    @contextmanager
    def first_in_hba(self, line: str) -> Iterator[bool]:
        """Put a rule first in the nodes' `pg_hba.conf` while the context is open.

        If haop is killed meanwhile, the next `haop up` removes the line.
        """
        try:
            self._apply_hba(f"{line}\n")
            yield True
        finally:
            self._apply_hba("")

    def _apply_hba(self, first_line: str) -> None:
        self.stack.creator.apply_hba(first_line)
        for name in filter(self.stack.is_running, (node.name for node in self._spec.nodes)):
            self.stack.containers.execute(name, "sh", "-c", _RELOAD)

    def store_definition(self, name: str) -> None:
        """Store a container's definition, so that it can be created again after a removal."""
        self.stack.creator.store_definition(name)

    def has_placeholders(self) -> bool:
        """Return whether placeholder containers protect the services' Docker resources from a prune."""
        return placeholder_containers.exist(self.stack.containers)

    def release_data(self) -> None:
        """Remove the placeholder container that `down` has left."""
        placeholder_containers.release_data(self.stack.containers)

    def remove_placeholders(self) -> None:
        """Remove the placeholder containers that protect the services' Docker resources from a prune."""
        placeholder_containers.remove(self.stack.containers)

    def start_placeholders(self) -> None:
        """Start the placeholder containers that protect the services' Docker resources from a prune."""
        self.stack.creator.start_placeholders()

    def needs_restart_for_secrets(self, service: Service) -> bool:
        """Return whether a running service reads its secrets only at its start, and they have changed since."""
        found = self.stack.containers.inspect(service.name)
        return bool(
            found and found["State"]["Running"] and self.stack.creator.needs_restart_for_secrets(service, found)
        )

    def stop_requests(self, names: Sequence[str], until: threading.Event) -> Iterator[tuple[str, Request]]:
        """Yield the requests to stop or start these nodes that Docker gets, except this process's own stops."""
        from haop.clients.docker.stop_requests import stop_requests  # noqa: PLC0415 - see above

        for name, request in stop_requests(self._spec.name, names, until):
            if request is Request.START or time.monotonic() > self._stops_until.get(name, 0.0):
                yield name, request

    def _volume(self, name: str) -> str:
        return f"{self._spec.name}_{name}"

    def prepare_create(self) -> None:
        """Cache Compose's configuration hashes, which the next creation of containers needs."""
        with suppress(HaopError):  # only fills a cache; `create` reports the error
            self.stack.compose.hashes()

    def address(self, name: str) -> str | None:
        """Return a container's IP address on the applications' network; None if it has none."""
        found = self.stack.containers.inspect(name)
        networks = found["NetworkSettings"]["Networks"] if found else {}
        return networks.get(self._spec.name, {}).get("IPAddress") or None

    def answers_by_second_route(self, name: str) -> bool:
        """Return whether a node accepts a new session from a container, through no port of this machine."""
        others = [node.name for node in self._spec.nodes if node.name != name]
        host = self.endpoint(name, peers=True).host
        return second_route.accepts_session(self.stack.containers, self._spec.name, name, host, others)

    def run_script(self, service: Service, *arguments: str) -> str:
        """Run a service's script in its running container with `docker exec`, and return the output."""
        return scripts.run_script(self.stack.containers, service, *arguments)

    def stream_script(self, service: Service, arguments: Sequence[str], receive: Callable[[bytes], None]) -> None:
        """Run a service's script in its running container, and pass the output to `receive` as it arrives."""
        scripts.run_script(self.stack.containers, service, *arguments, receive=receive)

    def run_isolated(
        self, service: Service, arguments: Sequence[str], report: Callable[[str], None], *, node: str | None = None
    ) -> Generator[bytes]:
        """Run a service's script in a temporary container with the node's volumes and secrets; yield its output."""
        return scripts.run_isolated(
            self.stack.containers,
            service,
            arguments,
            report,
            data=self.stack.data,
            node=node,
            folders={self._volume(bundle.STACK_VOLUME): "/etc/haop"},
            platform=self._spec.compose.platform,
        )

    def run_job(self, node: str, job: Job, report: Callable[[str], None]) -> Generator[bytes]:
        """Run a job on a node's volume in a temporary container of the nodes' image, and yield its output."""
        return scripts.run_job(
            self.stack.containers,
            self._spec,
            node,
            job,
            report,
            network=self._network_names[1],
            secrets={self._volume(bundle.secrets_volume(node)): "/run/secrets"},
            shared=self._volume("cluster"),
        )

    def check_programs(self, settings: str, step: Step) -> None:
        """Pull the nodes' image if it is missing; refuse a wrong major version, and settings that it rejects."""
        preflight.pull_missing(self.stack.containers, node_image(self._spec), step, self._spec.compose.platform)
        preflight.check_image(self._spec, self.stack.containers)
        preflight.check_settings(self.stack.containers, node_image(self._spec), settings)

    def start_failure(self, settings: str, secrets: Mapping[PurePosixPath, str]) -> str | None:
        return preflight.start_failure(self._spec, self.stack.containers, settings, secrets)

    def follow_tag(self) -> None:
        """Make later calls of `create` regard a container as outdated if the nodes' tag names another image."""
        self.stack.creator.follows_tag = True

    def refresh(self, names: Sequence[str]) -> None:
        """Make the running nodes whose secrets have changed since their start read them again."""
        for name in names:
            found = self.stack.containers.inspect(name)
            state = found["State"] if found else {}
            if (
                found
                and state["Running"]
                and not state["Restarting"]
                and self.stack.creator.has_newer_secrets(name, found)
            ):
                self.stack.containers.execute(name, "sh", "/etc/haop/node.sh", "secrets", user="root")

    def orphans(self) -> Sequence[str]:
        """Return the services that `haop.toml` no longer names, but that still have a container or a volume."""
        from haop.clients.docker import orphans  # noqa: PLC0415 - takes 150 ms, only needed to talk to Docker

        found = orphans.find(self.stack.containers, self._spec.name) - {
            "cluster",
            *self._service_names(),
            *self._spec.resting,
        }
        return sorted(name for name in found if not bundle.is_applied_volume(name))

    def remove(self, name: str) -> None:
        """Stop a service, and remove its container and its volumes."""
        from haop.clients.docker import orphans  # noqa: PLC0415 - takes 150 ms, only needed to talk to Docker

        self.remove_placeholders()  # placeholder containers hold the volumes
        self.stop(name)
        orphans.remove(self.stack.containers, self._spec.name, name)
        one_shot, secrets = self.stack.containers.inspect(bundle.APPLY), bundle.secrets_volume(name)
        if one_shot and any(mount.get("Name") == self._volume(secrets) for mount in one_shot["Mounts"]):
            self.stack.containers.remove(bundle.APPLY)
        orphans.remove(self.stack.containers, self._spec.name, secrets)

    def state(self, name: str) -> ServiceState:
        """Return a service's state as Docker reports it.

        The state of a stopped node also comes from its volume, and just after its exit from the kernel.
        """
        if is_node(self._spec, name) and self.stack.fence.has_just_exited(name):
            with suppress(HaopError):  # its container may have been removed since; Docker is asked below
                marker = self.stack.fence.read_marker(name)
                return self._stopped_state(name, ServiceState(State.STOPPED, remark=ENDED), marker)
        found = self.stack.containers.inspect(name)
        if found is None and is_node(self._spec, name):
            with tolerated(f"the container of {name} was not created again"):  # `haop up` can pull its image
                if self.stack.creator.recreate_protected(name):
                    found = self.stack.containers.inspect(name)  # only a container gives access to its fence
        if found is None:
            has_volume = self.stack.containers.volume_exists(name)
            return ServiceState(State.STOPPED if has_volume else State.ABSENT)
        state, image = found["State"], self._image(found)
        origin = preflight.project_folder_of(found)
        marker = self.stack.fence.read_marker(name) if is_node(self._spec, name) else ""
        intruder = self.stack.fence.intruder(name, marker) if marker else None
        # Also while its script runs and searches for a primary.
        fenced = bool(marker) and fence_marker.blocks_primary(marker)
        if state["Paused"]:
            return ServiceState(State.PAUSED, fenced, image=image, origin=origin, intruder=intruder)
        if state["Running"] and not state["Restarting"]:
            problem, remark = self._problem(name, found)
            return ServiceState(
                State.RUNNING,
                fenced,
                remark,
                image,
                origin,
                intruder=intruder,
                problem=problem,
                needs_rebuild=marker == fence_marker.STRANDED,  # Docker keeps restarting it
                put_back=marker == fence_marker.PUT_BACK,
                mounts_left_out=mounts.left_out(found["Config"]),
            )
        stopped = container_logs.stopped_state(state, image)
        if not is_node(self._spec, name):
            return stopped
        stopped = replace(stopped, mounts_left_out=mounts.left_out(found["Config"]))
        for at, source in self._lost_mounts(found, state["Error"]).items() if stopped.has_failed else ():
            stopped = replace(stopped, remark=f"Docker cannot mount {source} at {at}")
        return self._stopped_state(name, replace(stopped, intruder=intruder), marker)

    def _stopped_state(self, name: str, known: ServiceState, marker: str) -> ServiceState:
        """Return the state of a node that is not running, completed from its volume and its fence marker."""
        return replace(
            known,
            state=State.STOPPED if self._has_data(name) else State.ABSENT,
            fenced=bool(marker) and fence_marker.blocks_primary(marker),
            needs_rebuild=fence_marker.needs_rebuild(marker),
            put_back=marker == fence_marker.PUT_BACK,
        )

    def _has_data(self, name: str) -> bool:
        """Return whether a stopped node has data, in the folder of any version.

        Without root, each look into a stopped container makes Docker mount it, and one `haop up` asks twenty times. So
        the folders of the other versions are searched again only after some seconds, or in another container.
        """
        containers, data = self.stack.containers, self.stack.data
        key = (name, containers.cached_id(name))
        if time.monotonic() < self._empty_until.get(key, 0.0):
            return containers.files.size(name, data / "PG_VERSION") is not None
        if not (found := preflight.find_data(self._spec, containers, name, data)):
            self._empty_until[key] = time.monotonic() + _EMPTY_SECONDS
        return bool(found)

    def start(self, service: Service) -> None:
        """Start the container, created if it is missing. From now on Docker may restart it, unless it is fenced."""
        self.stack.creator.ensure(service.name)
        found = self.stack.containers.inspect(service.name)
        if service.is_adopted and not found:
            return  # a finding says how to create it
        marker = self.stack.fence.read_marker(service.name) if is_node(self._spec, service.name) else ""
        if is_node(self._spec, service.name):
            self._networks.join_others(service.name)
            if found and not found["State"]["Running"]:
                self._avoid_service_ports(service.name, found)
        if (
            marker != fence_marker.FENCED
            and not fence_marker.is_rebuild(marker)
            and not _runs_with_restart_policy(found)
        ):
            self.stack.containers.set_restart(service.name, "unless-stopped")
        try:
            self._start_despite_lost_mounts(service)
        except PortNotPublished as error:
            error.hint = start_hint(error.problem, only_up())
            raise
        except HaopError as error:
            if self._spec.application.shares_machine and container_logs.NO_SOURCE.search(error.output):
                error.hint = Hint("mount its disk; or if you have renamed your folder, run there: haop up", "up")
            raise

    def _start_despite_lost_mounts(self, service: Service) -> None:
        """Start a container. A node does without each mount of `compose.volumes` that Docker cannot make."""
        while True:
            try:
                self._start_despite_taken_port(service)
            except HaopError as error:
                found = self.stack.containers.inspect(service.name) if is_node(self._spec, service.name) else None
                if not (lost := found and self._lost_mounts(found, error.output)):
                    raise
                self.stack.creator.recreate(service.name, without=lost)
            else:
                return

    def _lost_mounts(self, found: Mapping[str, Any], error: str) -> dict[str, str]:
        """Return the sources of the owner's mounts that a node's failed start names, by their targets."""
        named = mounts.named_in(error, mounts.binds(found))
        return {at: source for at, source in named.items() if at != self._spec.layout.mount}

    def _start_despite_taken_port(self, service: Service) -> None:
        """Start a container. In an adopted cluster, a node gives way to whatever else needs its port."""
        try:
            self.stack.containers.start(service.name)
        except PortInUse:
            if service.is_adopted and (nodes := self._nodes_on_service_ports()):
                for name in nodes:
                    self._restart_on_spare_port(name)
            elif self._spec.application.shares_machine and is_node(self._spec, service.name):
                self._move_to_spare_port(service.name)
            else:
                raise
            self.stack.containers.start(service.name)

    def _service_ports(self) -> set[int]:
        """Return the ports on this machine that the adopted service publishes, also if it is stopped."""
        containers = map(self.stack.containers.inspect, self._spec.application.sidecars)
        described = {self._spec.sidecars[name].port for name in self._spec.application.sidecars}
        return described.union(*map(spare_ports.published_by, containers))

    def _nodes_on_service_ports(self) -> list[str]:
        ports, names = self._service_ports(), (node.name for node in self._spec.nodes)
        return [name for name in names if self.endpoint(name).port in ports and self.stack.is_running(name)]

    def _avoid_service_ports(self, name: str, found: Mapping[str, Any]) -> None:
        """Give a stopped node's container its spare port if it has one, or if the adopted service needs its own."""
        port = self.endpoint(name).port
        if port in self._service_ports():
            self._move_to_spare_port(name)
        elif port != self._spec.node(name).port and port not in spare_ports.published_by(found):
            self.stack.creator.recreate(name)

    def _move_to_spare_port(self, name: str) -> None:
        spare_ports.assign(self.stack.project, name, self._service_ports())
        self.stack.creator.recreate(name)

    def _restart_on_spare_port(self, name: str) -> None:
        """Restart a node without a failover. No client notices: the adopted service does not run."""
        project = self.stack.project
        self.stack.creator.require_data_in_volumes([name])
        if guard_hold.will_act(project):
            guard_hold.pause(project, None, PAUSE_STOPPED)  # the guard ends this pause when the nodes run
        self.stop(name)
        try:
            self._move_to_spare_port(name)
        finally:
            self.stack.containers.start(name)

    def stop(self, name: str, *, seconds: int = STOP_SECONDS) -> None:
        """Stop a service and wait; a node gets PostgreSQL's fast shutdown.

        A node script that is still cloning or searching for a primary exits at once.
        """
        found = self.stack.containers.inspect(name)
        if found and found["State"]["Running"]:  # also true while Docker waits to restart it
            self.resume(name)
            if is_node(self._spec, name):
                self._stops_until[name] = math.inf
                try:
                    self.stack.containers.stop(name, seconds, repeat_signal=True, progress=lambda: self.work(name))
                finally:
                    self._stops_until[name] = time.monotonic() + _EVENT_SECONDS
            else:  # a sidecar may ignore the signal; nothing is lost
                self.stack.containers.stop(name, min(seconds, found["Config"].get("StopTimeout") or _GRACE_SECONDS))

    def kill(self, name: str) -> None:
        """Kill every process of the container with SIGKILL; Docker does not restart it."""
        if self.stack.containers.inspect(name):
            self.stack.containers.kill(name)

    def pause(self, name: str) -> None:
        """Freeze the container with the cgroup freezer."""
        if self.state(name).state is State.RUNNING:
            self.stack.containers.pause(name)

    def resume(self, name: str) -> None:
        """Unpause a service's container if it is paused; a stopped container is not started."""
        found = self.stack.containers.inspect(name)  # `state` reads files, which fails once a mounted file has moved
        if found and found["State"]["Paused"]:
            self.stack.containers.unpause(name)

    def containers(self, name: str) -> Containers:
        """Return the access to all containers of the stack through Docker's API; it is the same for every `name`."""
        return self.stack.containers

    def cut(self, name: str, *, clients: bool = True) -> None:
        """Disconnect the node from the replication network and, if `clients`, from the applications' network."""
        self._networks.cut(name, clients=clients)

    def reconnect(self, name: str) -> None:
        """Connect the node to both networks again, with its former aliases."""
        self._networks.reconnect(name)

    def logs(
        self, names: Sequence[str], *, follow: bool = False, since: datetime | None = None, newest_first: bool = False
    ) -> Iterator[LogLine]:
        """Yield the log entries of the named services whose containers still exist."""
        existing = {name: found for name in names if (found := self.containers(name).inspect(name))}
        if not newest_first:
            logs = {name: self.containers(name) for name in existing}
            # Saves `haop status` a request: a container that has never stopped has seen no power cut.
            intact = [name for name, found in existing.items() if since and not container_logs.has_stopped(found)]
            yield from container_logs.merged(logs, follow=follow, since=since, intact=intact)
        else:
            for name in existing:
                yield from container_logs.newest_first(self.containers(name), name)

    def exits(self, names: Sequence[str], until: threading.Event) -> Iterator[Exit]:
        """Yield each exit of these nodes' containers as it happens, until the event is set."""
        from haop.clients.docker import exits  # noqa: PLC0415 - see above

        return exits.exits(self.stack.containers, self._spec.name, names, until)

    def frozen(self, name: str) -> bool:
        """Return whether a node's container is frozen, as by `docker pause`."""
        return self.stack.containers.is_frozen(name)

    def still_runs(self, name: str) -> bool:
        """Return whether the container's init process from the last inspection still exists, without asking Docker.

        It is False if the containers' processes are not visible to this kernel.
        """
        return self.stack.containers.init_process_runs(name)

    def unexpected_exits(self) -> Sequence[LastExit]:
        """Return each unfenced service's last exit, if it was unexpected.

        The containers are asked, because Docker's events are deleted after minutes.
        """
        found = [
            (name, self.stack.containers.inspect(name)) for name in self._service_names() if not self.state(name).fenced
        ]
        return [
            last for name, container in found if container and (last := container_logs.unexpected_exit(name, container))
        ]

    def psql_in_container(
        self, name: str, arguments: Sequence[str], *, superuser: bool, terminal: bool
    ) -> tuple[str, ...]:
        """Return the `docker exec` command that runs psql in a node's container, with the passwords there."""
        if self.state(name).state is not State.RUNNING:
            raise HaopError(f"{name} is not running", hint="haop status")
        container, admin = self.stack.containers.id(name), self.stack.project.secrets(exposed=True).admin_user
        return _psql_argv(container, admin, self._spec, arguments, superuser=superuser, terminal=terminal)

    def down(self, *, volumes: bool, report: Callable[[str], None]) -> None:
        """Remove containers and networks; with `volumes`, also the volumes and the state directory.

        Needs no file of `stack/`.
        """
        from haop.clients.docker import file_workers, helpers, orphans  # noqa: PLC0415 - takes 150 ms

        containers = self.stack.containers
        containers.check_all()
        if not volumes:
            existing = [node.name for node in self._spec.nodes if self.stack.containers.inspect(node.name)]
            self.stack.creator.require_data_in_volumes(existing)
        for name in (*(node.name for node in self._spec.nodes), "cluster", *features.sidecars_with_data()):
            self.stack.containers.volume_exists(name)
        if volumes:
            self.release_data()
        elif nodes := [node.name for node in self._spec.managed_nodes]:
            with tolerated("until the next haop up, a prune of volumes can delete the data"):
                placeholder_containers.keep_data(containers, nodes, node_image(self._spec))
        self.remove_placeholders()  # first: a concurrent `haop status` would create the nodes again
        docker_resources.delete_record(self.stack.project)
        names = {*self._service_names(), *self._spec.resting, *orphans.internal(containers)}
        for name in names - (set() if volumes else self._spec.application.sidecars):
            containers.remove(name)  # without the network an adopted service could never start again
        file_workers.remove_all(containers)
        networks = list(self._network_names)
        if self._spec.application.shares_machine and not volumes:
            networks = networks[1:]
        for network in networks:
            containers.remove_network(network)
        if volumes:
            for name in sorted(orphans.find(containers, self._spec.name) - self._spec.application.volumes.keys()):
                if not bundle.is_applied_volume(name):
                    report(f"the volume {self._volume(name)}")
                orphans.remove(containers, self._spec.name, name)
            if self._spec.application.shares_machine:
                helpers.remove_volume(containers, self._spec.application.endpoint_volume)
            applied.delete(self.stack.project)

    def _service_names(self) -> Sequence[str]:
        return [node.name for node in self._spec.nodes] + list(self._spec.sidecars)

    def _problem(self, name: str, found: Mapping[str, Any]) -> tuple[Problem | None, str | None]:
        """Return the problem of a running container, and its details."""
        if found["State"]["OOMKilled"]:
            return Problem.OUT_OF_MEMORY, Problem.OUT_OF_MEMORY
        if is_node(self._spec, name):
            cut = self._networks.missing(found)
            return (Problem.CUT_OFF, f"{Problem.CUT_OFF} {' and '.join(cut)}") if cut else (None, None)
        is_archive = name in ReceivesWal.among(self._spec.sidecars)  # Its own findings are exact, and end at once.
        if not is_archive and found["State"].get("Health", {}).get("Status") == "unhealthy":
            return Problem.UNHEALTHY, Problem.UNHEALTHY
        return None, None

    def _image(self, found: Mapping[str, Any]) -> str:
        name = images.name_of(found["Config"])
        if name.startswith(_SECOND_NAMES):
            with tolerated(f"the image {name} has lost its name"):  # a full disk must not prevent a failover
                images.recover(self.stack.containers, name, found["Image"])
        return f"{name.partition('@')[0]}@{self.stack.containers.digest(found['Image'])}"


def _psql_argv(
    container: str, admin: str, spec: ClusterSpec, arguments: Sequence[str], *, superuser: bool, terminal: bool
) -> tuple[str, ...]:
    """Return the command that runs psql in a container as the superuser or the owner.

    It connects to 127.0.0.1, which the server's certificate names.
    """
    settings = session.psql_settings(superuser=superuser, login=admin)
    environment = {
        "HAOP_SECRETS": _SECRETS,
        "HAOP_ADMIN": admin,
        "HAOP_OWNER": spec.owner,
        "PGHOST": "127.0.0.1",
        "PGPORT": "5432",
        "PGUSER": admin if superuser else spec.owner,
        "PGDATABASE": spec.database,
        **authentication.verification_variables(f"{_SECRETS}/ca.crt"),
        "PGAPPNAME": "haop psql",
        "PGOPTIONS": session.libpq_options(settings),
    }
    options = [option for name, value in environment.items() for option in ("--env", f"{name}={value}")]
    keyboard = ("--interactive", "--tty", "--env", "TERM") if terminal else ("--interactive",)
    return (
        "docker",
        "exec",
        *keyboard,
        *options,
        *("--env", PASSFILE_LINES),  # docker takes the value from its own environment
        "--user",
        "postgres",
        container,
        *libpq.with_only(environment, ("sh", "-c", _PSQL_SCRIPT, "psql", *arguments)),
    )


def _runs_with_restart_policy(found: Mapping[str, Any] | None) -> bool:
    """Return whether a container runs with the restart policy "unless-stopped".

    Docker is slow to update a running container.
    """
    if not found or found["State"]["Status"] != "running":
        return False
    return bool(found["HostConfig"]["RestartPolicy"]["Name"] == "unless-stopped")
