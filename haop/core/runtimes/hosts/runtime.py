"""Runs services as containers on several machines: one Docker engine for each host.

A host that does not answer is unknown, never stopped, and does not block the others.
"""

import tempfile
import threading
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from datetime import datetime
from functools import partial
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING

from haop.core.project import Project, applied, shared_configuration
from haop.core.runtimes.base import STOP_SECONDS, Runtime, Step
from haop.core.runtimes.compose import logs, preflight, scripts
from haop.core.runtimes.hosts import admission as host_admission
from haop.core.runtimes.hosts import deployment, docker_resources, faults, init_scripts, shared_files, ssh, staging
from haop.core.runtimes.hosts.adopted_endpoints import HostAdoptedEndpoints
from haop.core.runtimes.hosts.deployment import Orphan, OrphanFinder
from haop.core.runtimes.hosts.stack import HostStack, on_each
from haop.core.runtimes.names import service_of
from haop.core.state.records.runtimes import DeployedHosts, SharedFiles
from haop.errors import CommandFailed, ConnectionFailed, Degraded, HaopError, HostUnreachable, Refused
from haop.model import admission
from haop.model.config.hosts import ALL_ADDRESSES, PROXY, TUNNEL, VOTER, WATCHER, ports_on
from haop.model.config.sections import image_layout
from haop.model.config.spec import node_image
from haop.model.docker_resource import DockerResource
from haop.model.service import Endpoint, Exit, Job, LastExit, LogLine, Problem, Service, ServiceState, State
from haop.system.tolerance import tolerated

if TYPE_CHECKING:
    from haop.clients.docker.containers import Containers

_GRACE_SECONDS = 10

_SEND = "or copy it from a host that has it, with docker save and docker load"


class HostsRuntime(Runtime):
    """Containers in the networks of their hosts: clients and peers use the same addresses."""

    def __init__(self, project: Project, identity: str) -> None:
        self._project = project
        self._spec = project.spec
        self._hosts = self._spec.hosts
        self._stacks = {host.name: HostStack(project, identity, host) for host in self._hosts.machines}
        self._found: dict[str, HostStack] = {}  # the host of each orphan, by the name from `name_of`
        self.orphan_finder = OrphanFinder(project, identity, self._stacks)
        self._adopted_endpoints = HostAdoptedEndpoints(project, self._stacks)

    @property
    def adopted_endpoints(self) -> HostAdoptedEndpoints:
        return self._adopted_endpoints

    @property
    def tls(self) -> bool:
        """Whether the servers support TLS; every build of the official image does."""
        return True

    @property
    def remark(self) -> str | None:
        """The remark for the operator before a start: None, because `haop status` shows everything."""
        return None

    @property
    def networks(self) -> Sequence[str]:
        """The networks from `haop.toml`; `admit` adds the operators' addresses on the hosts."""
        return admission.configured_networks(self._hosts)

    def endpoint(self, name: str, *, peers: bool = False) -> Endpoint:
        """Return the address of the node's host, and the node's port."""
        return Endpoint(self._stack(name).host.address, self._spec.node(name).port)

    def render(self, services: Callable[[], Mapping[str, Service]]) -> Mapping[str, str]:
        """Return a Compose file for each host, and the folders that images are built from."""
        from haop.core.project import rendering  # noqa: PLC0415 - takes 20 ms, only needed to write files

        return rendering.host_files(self._spec, self._by_host(services()))

    def provide(self, services: Mapping[str, Service]) -> None:
        """Do nothing: `create` writes the services' secrets, once the containers exist."""

    def check(self, settings: str) -> None:
        """Refuse an unusable Compose, names that another cluster has, and bad settings. Skips unreachable hosts."""
        from haop.clients.docker.compose import check_version  # noqa: PLC0415 - takes 150 ms, only needed to talk to Docker
        from haop.core.runtimes.compose.preflight import check_settings  # noqa: PLC0415 - see above

        check_version()

        def check(stack: HostStack) -> None:
            stack.containers.check_all()
            stack.check_etcd()
            stack.require_free_ports(ports_on(stack.host, self._hosts, self._spec.nodes))
            if self._nodes_of(stack):
                preflight.check_image(self._spec, stack.containers)
            if self._spec.parameters:
                check_settings(stack.containers, node_image(self._spec), settings)

        on_each(self._stacks, check)
        if self.has_newer_secrets():
            raise Refused(shared_files.BEHIND, hint=shared_files.TAKE_OVER)

    def check_image(self) -> None:
        """Refuse an image of another major version than `haop.toml` names, on the reachable hosts."""
        stacks = {name: stack for name, stack in self._stacks.items() if self._nodes_of(stack)}
        on_each(stacks, lambda stack: preflight.check_image(self._spec, stack.containers))

    def check_programs(self, settings: str, step: Step) -> None:
        """Refuse a wrong major version, and settings that PostgreSQL rejects, on reachable hosts with the image.

        `build` pulls the image.
        """
        self.check_image()
        on_each(self._stacks, lambda each: preflight.check_settings(each.containers, node_image(self._spec), settings))

    def start_failure(self, settings: str, secrets: Mapping[PurePosixPath, str]) -> str | None:
        reasons: list[str] = []

        def attempt(stack: HostStack) -> None:
            if reason := preflight.start_failure(self._spec, stack.containers, settings, secrets):
                reasons.append(f"on {stack.host.name}: {reason}")

        on_each({name: stack for name, stack in self._stacks.items() if self._nodes_of(stack)}, attempt)
        return min(reasons, default=None)

    def follow_tag(self) -> None:
        for stack in self._stacks.values():
            stack.follows_tag = True

    def build(self, services: Mapping[str, Service], step: Step) -> None:
        """Build the missing images of these services on the reachable hosts. `stack/` does not change.

        Raises:
            Refused: an image cannot be pulled or built.
        """
        placed = self._by_host(services)

        def build(stack: HostStack, folder: Path, report: Callable[[str], None]) -> None:
            try:
                stack.build(placed[stack.host.name], folder, report)
            except CommandFailed as error:
                problem = f"{stack.host.name} cannot get an image from {node_image(self._spec)}: {error.message}"
                raise Refused(problem, hint=f"try it there: docker pull {node_image(self._spec)}; {_SEND}") from error

        with step(f"build the image of PostgreSQL {self._spec.postgres}") as say, tempfile.TemporaryDirectory() as name:
            for file, text in self.render(lambda: services).items():
                (path := Path(name, file)).parent.mkdir(parents=True, exist_ok=True)
                path.write_text(text, encoding="utf-8")
                path.chmod(0o644)  # it keeps its mode in the image
            on_each(self._stacks, partial(build, folder=Path(name), report=say))

    def create(self, services: Mapping[str, Service], step: Step) -> Sequence[str]:
        """Build or pull images, create volumes and containers, write files; a sidecar with new files is stopped."""
        placed, outdated = self._by_host(services), list[str]()

        def is_old_watcher(name: str) -> bool:
            return name.startswith(WATCHER) and name in outdated

        def make(stack: HostStack, report: Callable[[str], None]) -> None:
            own = placed.get(stack.host.name, {})
            optional = self._hosts.on(stack.host.name)
            del optional[f"{VOTER}{stack.host.name}"]  # etcd must expel its member first
            del optional[f"{TUNNEL}{stack.host.name}"]  # see `has_tunnel_users`
            for name in (name for name, wanted in optional.items() if not wanted):
                self._remove(stack, name)
            outdated.extend(stack.create(own, report))
            for image in {own[name].image for name in self._nodes_of(stack) if name in own}:  # it may be new
                preflight.check_image(self._spec, stack.containers, image)
            # Here, so that a build that fails on one host has stopped no sidecar on another.
            if watchers := [each for each in own.values() if is_old_watcher(each.name) and not stack.has_files(each)]:
                stack.compose.build(watchers, stack.containers.has_image, report)

        def provide(stack: HostStack, report: Callable[[str], None]) -> None:
            own = placed.get(stack.host.name, {})
            for name in (self._spec.sidecars.keys() & services.keys()) - own.keys():
                if self._spec.host_of(name) not in unreachable:  # it leaves its former host once the new one has it
                    self._remove(stack, name)
            for name, service in own.items():
                changed = stack.provide(service) and (service.script or name.startswith(WATCHER))
                if changed and not service.reloads and self.state(name).state is State.RUNNING:
                    stack.containers.stop(name, _GRACE_SECONDS)  # it reads its files when it starts
                    if is_old_watcher(name):  # its new settings may need its new container: NET_ADMIN for fast_failover
                        stack.create({name: service}, report)
                        outdated.remove(name)
            for name in own.keys() & set(self._nodes_of(stack)):
                shared_files.share(stack, self._project, name)

        with step("create containers") as report:
            on_each(self._stacks, lambda stack: stack.check_base(placed.get(stack.host.name, {}), report))
            unreachable = on_each(self._stacks, partial(make, report=report))
            # Only here: after `haop down` there was no container to read.
            shared_files.resolve_version(self._project, self._shared())
            with suppress(ConnectionFailed):  # etcd may not run yet; `haop up` repeats it
                self.share_configuration()
            applied.publish_configuration(self._project)
            reachable = {name: stack for name, stack in self._stacks.items() if name not in unreachable}
            on_each(reachable, partial(provide, report=report))
            init_scripts.provide(self._project, self._stacks)
            self.admit()
        return outdated

    def missing_resources(self) -> Mapping[str, set[DockerResource]]:
        return docker_resources.find_missing(self._project, self._stacks)

    def share_configuration(self) -> None:
        shared_configuration.write(self._project)

    def former_host(self, name: str) -> str | None:
        """Return the host on which a sidecar still runs, although `haop.toml` gives it another one."""
        found = list[str]()

        def look(stack: HostStack) -> None:
            if (container := stack.containers.inspect(name)) and container["State"]["Running"]:
                found.append(stack.host.name)

        on_each(self._stacks, look)
        return next((host for host in found if host != self._spec.host_of(name)), None)

    def has_tunnel_users(self) -> bool:
        """Return whether an endpoint runs that was created for tunnels; it needs them until it is replaced."""
        for name in filter(self._exists, (f"{PROXY}{host}" for host in self._stacks)):
            found = self._stack(name).containers.inspect(name)
            if found and any(each.startswith("HAOP_TUNNEL_OFFSET=") for each in found["Config"]["Env"]):
                return True
        return False

    def admit(self, container_networks: Sequence[str] = ()) -> None:
        """Allow this machine, and these networks of its containers, in the nodes' `pg_hba.conf`."""
        host_admission.converge(self._project, self._stacks, container_networks)

    def await_access_rules(self, node: str) -> None:
        host_admission.await_rules(self._project, self._stack(node), node)

    def admitted(self) -> admission.Admitted:
        """Return the addresses that the nodes allow, with the current one of this machine."""
        return host_admission.wanted(self._project, self._stacks)

    def write_files(self, service: Service) -> None:
        """Write the files of a service that has a container."""
        self._stack(service.name).provide(service)

    def has_current_code(self, name: str) -> bool:
        """Return whether a service that runs haop's code has that of this version."""
        return self._stack(name).has_current_code(name)

    def amend(self, name: str, file: str, change: Callable[[str], str]) -> None:
        """Change a file of a service until the next `create`."""
        self._stack(name).amend(name, file, change)

    def run_script(self, service: Service, *arguments: str) -> str:
        return scripts.run_script(self._stack(service.name).containers, service, *arguments)

    def stream_script(self, service: Service, arguments: Sequence[str], receive: Callable[[bytes], None]) -> None:
        scripts.run_script(self._stack(service.name).containers, service, *arguments, receive=receive)

    def run_isolated(
        self, service: Service, arguments: Sequence[str], report: Callable[[str], None], *, node: str | None = None
    ) -> Generator[bytes]:
        """Run a service's script in a temporary container on its host, and yield its output.

        Restored data for a node on another host are sent there.
        """
        stack = self._stack(service.name)
        folders = {f"{self._spec.name}_{service.name}-files": "/etc/haop"}
        if node and self._stack(node) is not stack:
            return staging.run(self._spec, stack, service, arguments, report, to=(self._stack(node), node))
        secrets = {f"{self._spec.name}_{node}-files": "/run/secrets"} if node else {}
        return scripts.run_isolated(
            stack.containers,
            service,
            arguments,
            report,
            data=PurePosixPath(image_layout(self._spec.postgres).data),
            node=node,
            folders={**folders, **secrets},
            platform=self._spec.compose.platform,
        )

    def run_job(self, node: str, job: Job, report: Callable[[str], None]) -> Generator[bytes]:
        """Run a job in a temporary container on the node's host, and yield its output."""
        programs = {"HAOP_BINDIR": f"/usr/lib/postgresql/{self._spec.postgres}/bin"}  # an image may have several
        return scripts.run_job(
            self._stack(node).containers,
            self._spec,
            node,
            replace(job, environment={**job.environment, **programs}),
            report,
            network="host",
            secrets={f"{self._spec.name}_{node}-files": "/run/secrets"},
            shared=None,
        )

    def refresh(self, names: Sequence[str]) -> None:
        """Do nothing about new secrets: the replication engine reloads the services."""

    def orphans(self) -> Sequence[str]:
        """Return the services with data on the reachable hosts that `haop.toml` no longer puts there.

        A node's leftover on its former host is named `NODE@ADDRESS`.
        """
        return sorted(self.name_of(orphan) for orphan in self.orphan_finder.find() if orphan.has_data)

    def name_of(self, orphan: Orphan) -> str:
        """Return the name by which `state`, `stop` and `remove` address an orphan."""
        named = {*self._spec.sidecars, *(node.name for node in self._spec.nodes)}
        is_taken = (
            not orphan.has_data
            or orphan.service in named
            or self._found.get(orphan.service) not in {None, orphan.stack}
        )
        name = f"{orphan.service}@{orphan.stack.host.address}" if is_taken else orphan.service
        self._found[name] = orphan.stack
        return name

    def remove(self, name: str) -> None:
        """Remove the container and its volumes."""
        self._remove(self._stack(name), service_of(name))

    def _remove(self, stack: HostStack, name: str) -> None:
        from haop.clients.docker import orphans  # noqa: PLC0415 - see above

        for volume in (name, f"{name}-files"):
            orphans.remove(stack.containers, self._spec.name, volume)

    def state(self, name: str) -> ServiceState:
        """Return the state from the host's Docker; `unknown`, with the reason, if the host does not answer."""
        stack, name = self._stack(name), service_of(name)
        containers = stack.containers
        try:
            found = containers.inspect(name)
            if found is None:
                return ServiceState(State.STOPPED if containers.volume_exists(name) else State.ABSENT)
            # Each host builds the image itself: the name identifies its sources, the digest only the build.
            state, image = found["State"], str(found["Config"]["Image"])
            is_cut = len(self._stacks) > 1 and faults.is_active(stack)
            reason = logs.exit_reason(state)
            has_data = bool(state["Running"] or reason) or self._has_database(stack, name)
        except HostUnreachable as error:
            return ServiceState(State.UNKNOWN, remark=stack.mark_unreachable(error).message)
        if state["Paused"]:
            return ServiceState(State.PAUSED, image=image)
        if state["Running"] and is_cut:
            return ServiceState(
                State.RUNNING, remark=f"{Problem.CUT_OFF} by a drill", image=image, problem=Problem.CUT_OFF
            )
        problem = Problem.OUT_OF_MEMORY if state["OOMKilled"] else None
        if state["Running"] and not state["Restarting"]:
            return ServiceState(State.RUNNING, remark=problem, image=image, problem=problem)
        return replace(logs.stopped_state(state, image), state=State.STOPPED if has_data else State.ABSENT)

    def _has_database(self, stack: HostStack, name: str) -> bool:
        """Return whether a service is a node whose volume has a data directory.

        `haop down` removes the containers and keeps the volumes: a container that never ran may have data.
        """
        version = PurePosixPath(image_layout(self._spec.postgres).data) / "PG_VERSION"
        return name in self._nodes_of(stack) and stack.containers.files.size(name, version) is not None

    def start(self, service: Service) -> None:
        """Start the container. From now on Docker restarts it."""
        containers = self._stack(service.name).containers
        containers.require(service.name)  # it may have been recreated
        containers.set_restart(service.name, "unless-stopped")
        containers.start(service.name)

    def stop(self, name: str, *, seconds: int = STOP_SECONDS) -> None:
        """Send the stop signal, and wait."""
        containers = self._stack(name).containers
        if (found := containers.inspect(service_of(name))) and found["State"]["Running"]:
            self.resume(name)
            seconds = min(seconds, found["Config"].get("StopTimeout") or _GRACE_SECONDS)
            work = partial(self.work, name) if any(node.name == name for node in self._spec.nodes) else None
            containers.stop(service_of(name), seconds, progress=work)

    def kill(self, name: str) -> None:
        """Kill every process of the container with SIGKILL; Docker does not restart it."""
        if self._stack(name).containers.inspect(name):
            self._stack(name).containers.kill(name)

    def pause(self, name: str) -> None:
        if self.state(name).state is State.RUNNING:
            self._stack(name).containers.pause(name)

    def resume(self, name: str) -> None:
        if self.state(name).state is State.PAUSED:
            self._stack(name).containers.unpause(service_of(name))

    def logs(
        self, names: Sequence[str], *, follow: bool = False, since: datetime | None = None, newest_first: bool = False
    ) -> Iterator[LogLine]:
        """Yield the containers' logs, of the hosts that answer."""
        present = {name: self._stack(name).containers for name in names if self._exists(name)}
        if newest_first:
            for name, containers in present.items():
                yield from logs.newest_first(containers, name)
        else:
            yield from logs.merged(present, follow=follow, since=since)

    def exits(self, names: Sequence[str], until: threading.Event) -> Iterator[Exit]:
        """Raise an error: exits are not observed, because no guard runs over several hosts."""
        raise HaopError("exits over several hosts are not observed", hint="haop status")

    def frozen(self, name: str) -> bool:
        """Return False: whether a node is frozen is known only to another machine's kernel."""
        return False

    def still_runs(self, name: str) -> bool:
        """Return False: whether a process still runs is known only to another machine's kernel."""
        return False

    def unexpected_exits(self) -> Sequence[LastExit]:
        """Return each node's last exit if it was unexpected, on the hosts that answer."""
        names = filter(self._exists, (node.name for node in self._spec.nodes))
        found = ((name, self._stack(name).containers.inspect(name)) for name in names)
        return [last for name, container in found if container and (last := logs.unexpected_exit(name, container))]

    def down(self, *, volumes: bool, report: Callable[[str], None]) -> None:
        """Remove the containers of each host; with `volumes`, their volumes."""
        from haop.clients.docker import file_workers, placeholder_containers  # noqa: PLC0415 - takes 150 ms

        def remove(stack: HostStack) -> None:
            faults.clear(stack)
            file_workers.remove_all(stack.containers)  # such as a timer, which no Compose file has
            stack.remember_etcd()
            if volumes:
                placeholder_containers.release_data(stack.containers)
            else:
                with tolerated(f"until the next haop up, a prune of volumes on {stack.host.name} can delete its data"):
                    placeholder_containers.keep_data(stack.containers, self._nodes_of(stack), node_image(self._spec))
            stack.compose.run("down", *(["--volumes"] if volumes else []), report=report)

        for orphan in self.orphan_finder.find():
            if volumes:
                self._remove(orphan.stack, orphan.service)
            elif not orphan.has_data:
                self.stop(self.name_of(orphan))
        unreachable = on_each(self._stacks, remove)
        if volumes and self._spec.application.hosts_endpoint:
            self.adopted_endpoints.delete()
        if volumes and not unreachable:
            deployment.write(self._project, DeployedHosts())
            applied.delete(self._project)
        if unreachable:
            what = "nothing was deleted" if volumes else "its nodes may still be running"
            raise Degraded(f"{', '.join(unreachable)} did not answer: {what}", hint="run it again once it answers")

    def release_data(self) -> None:
        """Remove the placeholder containers that `down` has left, on the hosts that answer."""
        from haop.clients.docker import placeholder_containers  # noqa: PLC0415 - see above

        on_each(self._stacks, lambda stack: placeholder_containers.release_data(stack.containers))

    def _exists(self, name: str) -> bool:
        """Return whether the service has a container; False if its host does not answer."""
        with suppress(HostUnreachable):
            return self._stack(name).containers.inspect(name) is not None
        return False

    @contextmanager
    def reverse_tunnel(self, server: Endpoint) -> Iterator[Endpoint]:
        """Expose a server of this machine to the nodes while the context is open; yield the address that they use.

        Uses `ssh -R`: on each host, the same port on loopback leads to the server.
        """
        taken = [node.name for node in self._spec.nodes if node.port == server.port]
        if taken and any(host.listen_address == ALL_ADDRESSES for host in self._hosts.machines):
            hint = "write the IP addresses of the hosts into haop.toml, or choose other ports"
            raise Refused(f"port {server.port} of {taken[0]} is also that of the server to be copied", hint=hint)
        with ExitStack() as opened:
            for host in self._hosts.machines:
                if not (server.host == "127.0.0.1" and ssh.is_this_machine(host)):  # else the server has that port
                    opened.enter_context(ssh.reverse_tunnel(host, server))
            yield Endpoint("127.0.0.1", server.port)

    def has_newer_secrets(self) -> bool:
        """Return whether an operator has changed `.env` on another machine."""
        return shared_files.is_behind(self._project, self._shared())

    def _shared(self) -> SharedFiles | None:
        """Return the newest `.env` and certificate authority that the hosts have."""
        found: list[SharedFiles] = []

        def fetch(stack: HostStack) -> None:
            found.extend(filter(None, (shared_files.fetch(stack, name) for name in self._nodes_of(stack))))

        on_each(self._stacks, fetch)
        return max(found, key=lambda each: each.version, default=None)

    def containers(self, name: str) -> Containers:
        return self._stack(name).containers

    def cut(self, name: str, *, clients: bool = True) -> None:
        self.machines.cut(name, clients=clients)

    def reconnect(self, name: str) -> None:
        self.machines.reconnect(name)

    @property
    def machines(self) -> faults.HostFaults:
        return faults.HostFaults(self._stacks, self._stack, self._nodes_of)

    def _stack(self, name: str) -> HostStack:
        """Return the host of a service, also of one that haop.toml no longer names."""
        return self._found.get(name) or self._stacks[self._spec.host_of(name)]

    def _nodes_of(self, stack: HostStack) -> Sequence[str]:
        return [node.name for node in self._spec.nodes if self._stack(node.name) is stack]

    def _by_host(self, services: Mapping[str, Service]) -> Mapping[str, Mapping[str, Service]]:
        return {
            host: {name: service for name, service in services.items() if self._spec.host_of(name) == host}
            for host in self._stacks
        }
