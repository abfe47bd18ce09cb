"""Finds, inspects and controls the containers of one Compose project, by service name."""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext, suppress
from datetime import datetime
from http import HTTPStatus
from types import MappingProxyType
from typing import Any, Literal

import docker
from docker.errors import APIError, DockerException, NotFound

from haop.clients.docker import kernel, listing
from haop.clients.docker.daemon import Docker
from haop.clients.docker.engine import connect, run_inside, stop_container, translate_errors, with_retries
from haop.clients.docker.files import ContainerFiles, VolumeCache
from haop.clients.docker.volumes import exists, servers, writers
from haop.errors import HaopError, Refused
from haop.model.hint import only_up
from haop.system.clock import SYSTEM_CLOCK, Clock
from haop.system.waiting import WorkProbe, repeat_in_background, wait_until

# A program installs its signal handlers a few tenths of a second after its start.
_RETRY_SECONDS = (0.3, 0.7, 2.0, 5.0)
_BUSY_SECONDS = 1.0  # for this long after a container's exit, Docker may not answer requests about it
_EXIT_SECONDS = 5.0

_PROJECT, _SERVICE = "com.docker.compose.project", "com.docker.compose.service"
_FOLDER = "com.docker.compose.project.working_dir"
IDENTITY = "io.haop.id"
ADOPTED_SERVICE_OF, ADOPTED = "io.haop.guest", "io.haop.adopted"  # see templates/endpoint/
# Docker's states of a container that is being removed, or could not be removed.
_REMOVAL_STATES = {"removing", "dead"}
_REMOVAL_SECONDS = 30.0


class Containers(Docker):
    """Finds containers by service name, and acts on them. `files` reads and writes their files."""

    def __init__(
        self,
        project: str,
        identity: str | None,
        adopted: Mapping[str, str] = MappingProxyType({}),
        *,
        adopted_services: Collection[str] = (),
        clock: Clock = SYSTEM_CLOCK,
        connect: Callable[[], docker.APIClient] = connect,
        address: Callable[[], str | None] = lambda: None,
    ) -> None:
        super().__init__(connect=connect, address=address)
        self.adopted = adopted  # service to an adopted volume, which does not have this cluster's label
        self._adopted_services = adopted_services  # services whose containers belong to another Compose project
        self.project = project
        self.identity = identity  # None: do not check which cluster a container belongs to
        self.clock = clock
        self._ids: dict[str, str] = {}
        self._listed_ids: dict[str, str] = {}  # only for a first inspection, which notices if they are out of date
        self._init_pids: dict[str, int] = {}  # by service, from the last inspection; 0 if it was not running
        self._processes_visible = False  # whether a container's processes were ever visible in this machine's /proc
        self._exited_at: dict[int, float] = {}  # by init PID: when its exit was first noticed
        self._volumes = VolumeCache()

    @property
    def files(self) -> ContainerFiles:
        # Not stored: that would be a reference cycle, and keep the Docker client open until a garbage collection.
        return ContainerFiles(self, self._volumes)

    def inspect(self, service: str) -> dict[str, Any] | None:
        """Return Docker's details of a service's container; None if it does not exist or is being removed."""
        if listed := self._listed_ids.pop(service, None):
            self._ids.setdefault(service, listed)
        with translate_errors(f"inspect {service}"):
            for _ in range(2):  # the second time if the container was removed or recreated meanwhile
                if not (found := self.cached_id(service)):
                    return None
                try:
                    details = dict(self.client.inspect_container(found))
                except NotFound:
                    self._ids.pop(service, None)
                    continue
                if details["State"]["Status"] not in _REMOVAL_STATES:
                    self._init_pids[service] = details["State"]["Pid"]
                    self._volumes.inspected.setdefault(found, details)
                    return details
                self._await_removal(service, found)
        return None

    def _await_removal(self, service: str, container: str) -> None:
        """Wait until Docker has removed the container. Meanwhile its volumes look empty, but they are not."""

        def gone() -> bool:
            try:
                self.client.inspect_container(container)
            except NotFound:
                return True
            return False

        wait_until(
            gone,
            deadline=_REMOVAL_SECONDS,
            pause=0.02,
            waiting_for=f"the container of {service} to be removed",
            hint="Docker has not finished the removal: docker ps -a, then docker rm",
            clock=self.clock,
        )
        self._ids.pop(service, None)

    def id(self, service: str) -> str:
        """Return the ID of the service's container.

        Raises:
            HaopError: the service has no container.
        """
        if not (found := self.cached_id(service)):
            raise HaopError(f"{service} has no container", hint=only_up("create it"))
        return found

    def cached_id(self, service: str) -> str | None:
        """Return the ID of the service's container, or None.

        It may be out of date if the container was just removed.
        """
        return self._ids.get(service) or self._find(service)

    def exists(self, service: str) -> bool:
        """Return whether the service has a container, uncached.

        Docker answers this also during the container's teardown.
        """
        self._ids.pop(service, None)
        with translate_errors(f"look for {service}"):
            return self._find(service) is not None

    def require(self, service: str) -> None:
        """Fail if the container is missing: Docker reports a missing file in the same way."""
        if self.inspect(service) is None:
            raise HaopError(
                f"the container of {service} was removed meanwhile", hint="check who else changes this stack"
            )

    def _find(self, service: str) -> str | None:
        # Without one-off containers: `docker compose run db1 ...`.
        is_adopted, not_oneoff = service in self._adopted_services, "com.docker.compose.oneoff=False"
        label = f"{ADOPTED_SERVICE_OF if is_adopted else _PROJECT}={self.project}"
        listed = self.client.containers(all=True, filters={"label": [label, not_oneoff]})
        if is_adopted:
            own = [each for each in listed if each["Labels"].get(ADOPTED) == each["Labels"].get(_PROJECT)]
            listed = own[:1]  # the newest: Compose creates the next one before it removes the last
        else:
            self._remember_others(listed, service)
            listed = [each for each in listed if each["Labels"].get(_SERVICE) == service]
            self._check(listed)
        if len(listed) > 1 and len(listed := listing.existing(self.client, listed)) > 1:
            names = " and ".join(container["Names"][0].lstrip("/") for container in listed)
            raise Refused(f"{service} has more than one container: {names}", hint="remove the stopped one: docker rm")
        if listed:
            self._ids[service] = listed[0]["Id"]
        return self._ids.get(service)

    def _remember_others(self, listed: list[dict[str, Any]], service: str) -> None:
        """Cache the container IDs of the other services in a listing, unless their own would refuse them."""
        names = [each["Labels"].get(_SERVICE) for each in listed]
        for name, each in zip(names, listed, strict=True):
            is_ours = not self.identity or each["Labels"].get(IDENTITY) == self.identity
            if is_ours and names.count(name) == 1 and name not in {service, *self._adopted_services, *self._ids.copy()}:
                self._listed_ids[name] = each["Id"]

    def check_all(self) -> None:
        """Refuse if containers of another cluster have the same project name.

        Raises:
            Refused: there are such containers.
        """
        with translate_errors("list containers"):
            listed = self.client.containers(all=True, filters={"label": f"{_PROJECT}={self.project}"})
        self._check(listed)

    def _check(self, listed: list[dict[str, Any]]) -> None:
        for container in listed:
            if self.identity and container["Labels"].get(IDENTITY) != self.identity:
                folder = container["Labels"].get(_FOLDER, "elsewhere")
                raise Refused(
                    f"a Compose project named {self.project} already exists, from {folder}",
                    hint="rename this cluster in haop.toml, or remove the other project from its own folder",
                )

    def start(self, service: str) -> None:
        """Start a container, unless it is running. One that waits for a restart by Docker is started at once."""
        found = self.inspect(service)
        with translate_errors(f"start {service}"):
            if found and found["State"]["Restarting"]:
                self.client.stop(found["Id"], timeout=0)
            self.client.start(self.id(service))

    def stop(
        self, service: str, seconds: int, *, repeat_signal: bool = False, progress: WorkProbe | None = None
    ) -> None:
        """Send the container's stop signal, and SIGKILL after a timeout.

        Args:
            service: the name of the service.
            seconds: the timeout.
            repeat_signal: send the signal repeatedly, to a program that accepts that. Process 1 of a container ignores
                signals without a handler, and a program that has just started has none yet.
            progress: the work of the shutdown, whose progress starts the timeout again.
        """
        with translate_errors(f"stop {service}"), self._repeating_signal(service) if repeat_signal else nullcontext():
            stop_container(self.client, self.id(service), service, seconds, progress)

    def _repeating_signal(self, service: str) -> AbstractContextManager[None]:
        container = self.id(service)
        number = self.client.inspect_container(container)["Config"].get("StopSignal") or "SIGTERM"

        def send() -> None:
            with suppress(DockerException):  # it has stopped, or the stop itself reports the error
                self.client.kill(container, signal=number)

        return repeat_in_background(send, _RETRY_SECONDS, name=f"stop of {service}")

    def kill(self, service: str) -> None:
        """Kill a container, if it is running. Docker does not restart it."""
        with translate_errors(f"kill {service}"):
            self._kill(self.id(service))

    def kill_volume_users(self, service: str) -> None:
        """Kill every container that can write to the service's volume, including its own.

        Raises:
            HaopError: one of them is still running.
        """
        volume, init_pid = self._volume(service), self._init_pids.get(service)
        hint = "do not promote another node while it is running"
        with translate_errors(f"kill the containers that use the volume of {service}"):
            if own := self.cached_id(service):
                kernel.kill(own)
            for last in (False, False, True):
                if not (running := writers(self.client, volume)):
                    break
                if last:
                    names = ", ".join(container["Names"][0].lstrip("/") for container in running)
                    raise HaopError(f"container {names} still uses the volume of {service}", hint=hint)
                for container in running:
                    self._kill(container["Id"])
        wait_until(
            lambda: not (own and init_pid and kernel.belongs_to(init_pid, own)),
            deadline=_EXIT_SECONDS,
            clock=self.clock,
            waiting_for=f"process {init_pid} of {service} to end, which Docker reports as ended",
            hint=hint,
        )

    def init_process_exited(self, service: str) -> bool:
        """Return whether the init process from the last inspection has exited.

        The container may have restarted since.
        """
        own, process = self.cached_id(service), self._init_pids.get(service)
        return bool(own and process and not kernel.belongs_to(process, own))

    def init_process_runs(self, service: str) -> bool:
        """Return whether this kernel has the init process from the last inspection."""
        own, process = self._ids.get(service), self._init_pids.get(service)
        return bool(own and process and kernel.belongs_to(process, own))

    def is_frozen(self, service: str) -> bool:
        """Return whether the container's cgroup is frozen; False if containers are not visible to this kernel."""
        own, process = self.cached_id(service), self._init_pids.get(service)
        return bool(own and process and kernel.is_frozen(process, own))

    def has_just_exited(self, service: str, peers: Sequence[str]) -> bool:
        """Return whether the kernel saw the container exit within the last second; see `is_confirmed_dead`."""
        if not self.init_process_exited(service):
            return False
        since = self._exited_at.setdefault(self._init_pids[service], self.clock.monotonic())
        return self.clock.monotonic() - since < _BUSY_SECONDS and self.is_confirmed_dead(service, peers)

    def is_confirmed_dead(self, service: str, peers: Sequence[str]) -> bool:
        """Return whether no process uses the service's volume, according to the kernel; False if that is unknown.

        Docker takes 0.2 s or more to answer a request about a container that has just exited.

        Args:
            service: the name of the service.
            peers: other services. If the processes of one are visible, those of this service would be visible, too.
        """
        if not self.visible_to_kernel(peers) or not (own := self.cached_id(service)) or kernel.has_processes(own):
            return False
        return not writers(self.client, self._volume(service), besides=own)

    def visible_to_kernel(self, services: Sequence[str]) -> bool:
        """Return whether container processes are visible to this kernel. One visible container proves it."""
        if not self._processes_visible:
            found = (self.inspect(name) for name in services)
            self._processes_visible = any(container and kernel.is_visible(container) for container in found)
        return self._processes_visible

    def servers(self, service: str) -> list[str]:
        """Return the containers that run PostgreSQL and mount the service's volume, including its own."""
        return [found["Names"][0].lstrip("/") for found in servers(self.client, self._volume(service))]

    def _volume(self, service: str) -> str:
        return self.adopted.get(service, f"{self.project}_{service}")

    def _kill(self, container: str) -> None:
        try:
            self.client.kill(container)
        except NotFound:
            return
        except APIError as error:
            if error.status_code != HTTPStatus.CONFLICT:  # "is not running"
                raise
        with suppress(NotFound):
            if self.client.inspect_container(container)["State"]["Restarting"]:
                self.client.stop(container, timeout=0)

    def pause(self, service: str) -> None:
        with translate_errors(f"pause {service}"):
            with_retries(lambda: self.client.pause(self.id(service)), self.clock)

    def unpause(self, service: str) -> None:
        with translate_errors(f"unpause {service}"):
            self.client.unpause(self.id(service))

    def set_restart(self, service: str, policy: Literal["no", "unless-stopped"]) -> None:
        with translate_errors(f"set the restart policy of {service}"):
            with_retries(
                lambda: self.client.update_container(self.id(service), restart_policy={"Name": policy}),  # type: ignore[arg-type]  # the count is optional
                self.clock,
            )

    def execute(
        self,
        service: str,
        *argv: str,
        user: str = "postgres",
        variables: Mapping[str, str] | None = None,
        receive: Callable[[bytes], None] | None = None,
    ) -> str:
        """Run a program in a running container; returns its output. It runs as the files' owner: links are harmless.

        Raises:
            HaopError: the program failed.
        """
        with translate_errors(f"run {argv[0]} in {service}"):
            done = run_inside(self.client, self.id(service), argv, user=user, variables=variables, receive=receive)
        if done.code:
            output = f"{done.out}\n{done.err}".strip()
            raise HaopError(f"{argv[0]} in {service} failed with exit code {done.code}: {output}", output=output)
        return done.out

    def has_foreign_log(self, service: str) -> bool:
        """Return whether the user chooses the format of a container's log; each line then begins with Docker's time."""
        return False

    def log(self, service: str, since: datetime | None, *, follow: bool, last: int | None = None) -> Iterator[str]:
        """Yield the lines of a container's log; with `last`, only that many from the end."""
        with translate_errors(f"read the log of {service}"):
            stream = self.client.logs(
                self.id(service),
                stream=True,
                follow=follow,
                timestamps=self.has_foreign_log(service),
                since=None if since is None else since.timestamp(),
                tail="all" if last is None else last,
            )
            rest = b""
            for chunk in stream:
                *lines, rest = (rest + chunk).split(b"\n")
                yield from (line.decode(errors="replace") for line in lines)
            if rest:
                yield rest.decode(errors="replace")

    def disconnect(self, service: str, network: str) -> None:
        with translate_errors(f"disconnect {service} from {network}"), suppress(NotFound):
            self.client.disconnect_container_from_network(self.id(service), network, force=True)

    def connect(self, service: str, network: str, aliases: list[str]) -> None:
        """Connect a container to a network; Docker has lost its aliases."""
        with translate_errors(f"connect {service} to {network}"):
            self.client.connect_container_to_network(self.id(service), network, aliases=aliases)

    def ensure_network(self, name: str) -> None:
        """Create a network that `docker compose down` does not remove.

        Raises:
            Refused: another project has one of that name.
        """
        with translate_errors(f"create the network {name}"):
            found = [network for network in self.client.networks(names=[name]) if network["Name"] == name]
            if not found:
                self.client.create_network(name, labels={IDENTITY: self.identity or ""})
            elif (found[0]["Labels"] or {}).get(IDENTITY) != self.identity:
                hint = "rename the cluster in haop.toml, or remove the network"
                raise Refused(f"the network {name} exists, and does not belong to this cluster", hint=hint)

    def remove_network(self, name: str) -> None:
        """Remove a network of this cluster, unless another container still uses it."""
        with translate_errors(f"remove the network {name}"):
            for network in self.client.networks(filters={"label": f"{IDENTITY}={self.identity}"}):
                if network["Name"] == name and not self.client.inspect_network(network["Id"])["Containers"]:
                    self.client.remove_network(network["Id"])

    def remove(self, service: str) -> None:
        """Remove a container, if there is one, with the anonymous volumes that its image declares."""
        if found := self.inspect(service):
            with translate_errors(f"remove {service}"), suppress(NotFound):
                self.client.remove_container(found["Id"], force=True, v=service not in self._adopted_services)

    def wait(self, service: str) -> int:
        """Wait until a container has exited; returns its exit code."""
        with translate_errors(f"wait for {service}"):
            return int(self.client.wait(self.id(service))["StatusCode"])

    def _was_auto_created(self, name: str) -> bool:
        """Return whether Docker auto-created the volume for the stack's container, after the original was deleted."""
        found = self.inspect(name)
        return found is not None and found["Config"]["Labels"].get(IDENTITY) == self.identity

    def volume_exists(self, name: str) -> bool:
        """Return whether the stack has that volume.

        Raises:
            Refused: the volume exists, but does not belong to this cluster.
        """
        if name in self.adopted:
            return exists(self.client, self.adopted[name])
        volume = f"{self.project}_{name}"
        with translate_errors(f"inspect the volume {volume}"):
            try:
                labels = self.client.inspect_volume(volume)["Labels"] or {}
            except NotFound:
                return False
        if labels.get(IDENTITY) != self.identity and not (not labels and self._was_auto_created(name)):
            raise Refused(
                f"the volume {volume} does not belong to this cluster",
                hint="if it has this cluster's data, restore the .env that it was created with; if another cluster or "
                "a user created it, rename this cluster in haop.toml",
            )
        return True
