"""The hosts on which a cluster was deployed, and the orphans: services that `haop.toml` no longer puts there."""

from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import NamedTuple

from haop import features
from haop.core.project import Project
from haop.core.runtimes.hosts import faults, ssh
from haop.core.runtimes.hosts.stack import HostStack, on_each
from haop.core.state.records.runtimes import DEPLOYED_HOSTS, DeployedHosts
from haop.errors import HostUnreachable
from haop.migration.readers import layouts
from haop.model.config.hosts import TUNNEL, WATCHER, HostSpec
from haop.model.config.sidecar_roles import HasStandbys
from haop.system.tolerance import tolerated


def read(project: Project) -> DeployedHosts:
    """Return the recorded deployment. Without the record, the audit trail shows whether the cluster has data."""
    return DEPLOYED_HOSTS.read(project) or DeployedHosts(
        has_database=layouts.was_started_over_hosts(project.newest_events())
    )


def write(project: Project, deployment: DeployedHosts) -> None:
    """Record the deployment, if it has changed."""
    if deployment != read(project):
        DEPLOYED_HOSTS.write(project, deployment)


class Orphan(NamedTuple):
    """An orphaned service and its host."""

    stack: HostStack
    service: str
    has_data: bool  # a node, a service with a volume, or one that haop.toml lacks: only `--prune` deletes it

    @property
    def is_running(self) -> bool:
        found = self.stack.containers.inspect(self.service)
        return bool(found and found["State"]["Running"])


class OrphanFinder:
    """Finds the orphans of one cluster, on current and former hosts."""

    def __init__(self, project: Project, identity: str, stacks: Mapping[str, HostStack]) -> None:
        self._project = project
        self._identity = identity
        self._stacks = stacks
        self._former: dict[HostSpec, HostStack] = {}

    def find(self) -> Sequence[Orphan]:
        """Return the orphans on the reachable hosts."""
        found: list[Orphan] = []
        on_each(self._stacks, lambda stack: found.extend(self._on(stack)))
        for stack in self._other_machines():
            with suppress(HostUnreachable):
                found += self._on(stack)
        return found

    def record_hosts(self) -> None:
        """Add the hosts of `haop.toml` to the deployment, and drop former hosts that have no volumes of their own.

        On former hosts it also releases the volume of an adopted application's endpoint.
        """
        known = read(self._project)
        others = self._other_machines()
        if self._project.spec.application.hosts_endpoint:
            self._release_endpoint_volumes(others)
        gone = [
            stack.host
            for stack in self._former_stacks()
            if self._was_moved(stack.host, known)
            or (stack not in others and _volumes(stack) is not None and not self._may_be_current(stack.host))
        ]
        write(self._project, known.without(gone).with_hosts(stack.host for stack in self._stacks.values()))

    def forget_unreachable_hosts(self) -> None:
        """Drop the former hosts that do not answer: each costs every `haop up` a timeout."""
        unreachable = [stack.host for stack in self._former_stacks() if _volumes(stack) is None]
        write(self._project, read(self._project).without(unreachable))

    def _release_endpoint_volumes(self, with_data: Sequence[HostStack]) -> None:
        """Let a prune remove the endpoint's passwords from former hosts. This machine's volume stays in service."""
        from haop.clients.docker import placeholder_containers  # noqa: PLC0415 - takes 150 ms, only needed to talk to Docker

        volume = self._project.spec.application.endpoint_volume
        for stack in self._former_stacks():
            if (stack in with_data or _volumes(stack) == frozenset()) and not ssh.is_this_machine(stack.host):
                with tolerated(f"the container {volume}-keeper stays on {stack.host.name}"):
                    placeholder_containers.release_volume(stack.containers, volume)

    def _was_moved(self, former: HostSpec, known: DeployedHosts) -> bool:
        """Return whether a host has a new address: haop has never deployed there, but it has volumes of the cluster."""
        current = self._stacks.get(former.name)
        is_new = current and current.host.docker not in {host.docker for host in known.hosts}
        return bool(current and is_new and _volumes(current) and _volumes(self._former[former]) is None)

    def _former_stacks(self) -> Sequence[HostStack]:
        current = {stack.host.docker for stack in self._stacks.values()}
        hosts = [host for host in read(self._project).hosts if host.docker not in current]
        return [self._former.setdefault(host, HostStack(self._project, self._identity, host)) for host in hosts]

    def _other_machines(self) -> Sequence[HostStack]:
        """Return the former hosts that answer and have volumes, except a host of `haop.toml` under its former address.

        Engines of cloned machines have the same ID; only the creation time of a volume distinguishes them.
        """
        if not (former := self._former_stacks()):
            return ()
        with ThreadPoolExecutor(thread_name_prefix="host") as pool:
            theirs, ours = pool.map(_volumes, former), pool.map(_volumes, self._stacks.values())
            in_use = {volume for volumes in ours for volume in volumes or ()}
            others = [stack for stack, volumes in zip(former, theirs, strict=True) if volumes and not volumes & in_use]
        return [stack for stack in others if not self._may_be_current(stack.host)]

    def _may_be_current(self, former: HostSpec) -> bool:
        """Return whether a host of `haop.toml` with its name or address does not answer, and so cannot be compared."""
        similar = (
            each
            for each in self._stacks.values()
            if {former.name, former.address} & {each.host.name, each.host.address}
        )
        return any(_volumes(stack) is None for stack in similar)

    def _on(self, stack: HostStack) -> Sequence[Orphan]:
        from haop.clients.docker import orphans  # noqa: PLC0415 - takes 150 ms, only needed to talk to Docker

        spec = self._project.spec
        hosts = {*self._stacks, *(host.name for host in read(self._project).hosts)}
        host_services = {name: wanted for host in hosts for name, wanted in spec.hosts.on(host).items()}
        host_services |= {f"{WATCHER}{host}": host in spec.watched_hosts for host in hosts}
        host_services |= {f"{TUNNEL}{host}": host in spec.tunnel_hosts for host in hosts}
        kinds = (kind for kind in features.sidecar_kinds() if issubclass(kind, HasStandbys))
        standbys = (f"{kind.name}-{host}" for kind in kinds for host in hosts)
        host_services |= {name: name in spec.sidecars for name in standbys}
        wanted = {
            *(node.name for node in spec.nodes),
            *spec.sidecars,
            *(name for name in host_services if host_services[name]),
        }
        here = {name for name in wanted if self._stacks.get(spec.host_of(name)) is stack}
        present = {name.removesuffix("-files") for name in orphans.find(stack.containers, spec.name)}
        return [
            Orphan(
                stack,
                name,
                has_data=name not in host_services and (name not in spec.sidecars or spec.sidecars[name].keeps_data),
            )
            for name in sorted(present - here - {faults.FAULT})
        ]


def _volumes(stack: HostStack) -> frozenset[tuple[str, str]] | None:
    """Return the cluster's volumes on a host, each with the time of its creation; None if the host does not answer."""
    from haop.clients.docker import orphans  # noqa: PLC0415 - see above

    try:
        return orphans.volumes(stack.containers)
    except HostUnreachable:
        return None
