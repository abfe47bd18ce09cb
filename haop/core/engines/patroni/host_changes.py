"""Prepares `haop up` for hosts and nodes that were removed from haop.toml, or have a new address in it.

This runs before `haop up` writes files, while the files on each host still have the old addresses of its services.
"""

import json
import socket
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import cached_property
from pathlib import PurePosixPath
from typing import Any

from haop.clients.etcd import client
from haop.core.engines.base import EventCallback, Switch
from haop.core.engines.patroni import dynamic_configuration, etcd_members, reported_loss, shutdown, survey
from haop.core.engines.patroni.control import PatroniNodes
from haop.core.engines.patroni.roles import await_primary
from haop.core.engines.patroni.survey import EtcdKeys
from haop.core.project.audit import audited
from haop.core.runtimes.hosts import deployment
from haop.core.runtimes.hosts.stack import FILES
from haop.core.state.records.runtimes import DEPLOYED_HOSTS, DeployedHosts
from haop.errors import ConnectionFailed, HostUnreachable, Refused
from haop.model.config.hosts import VOTER
from haop.model.hint import Hint
from haop.model.service import State
from haop.system.progress import Progress

_HOSTS = "hosts"  # the key of the deployment in etcd, for other operators
_CONNECT_SECONDS = 5.0
_ONE_AT_A_TIME = "change one host at a time; or first stop the cluster with its former haop.toml: haop down"


class HostChanges:
    """Moves the primary role off a node that leaves, and stops the nodes that listen at an old address."""

    def __init__(self, nodes: PatroniNodes) -> None:
        self._nodes = nodes

    @cached_property
    def plan(self) -> Sequence[str]:
        """Return one line for each step that interrupts clients.

        Raises:
            Refused: a new host does not answer, or the majority or the primary would be at risk.
        """
        self._merge_deployment()
        self._require_new_hosts()
        lines = [f"remove {name} from etcd: haop.toml no longer has it at that address" for name in self._leaving()]
        if lines and len(self._nodes.spec.voters) == 1:
            lines.append("etcd then has one member: without its host there is no failover")
        if switch := self._switch:
            lines.insert(0, f"switch over {switch}: haop.toml removes {switch.old}, or moves it")
        if (switch or self._moved_nodes) and dynamic_configuration.is_paused(self._nodes):
            raise Refused(
                "Patroni is paused, so it cannot move a node", hint=Hint("haop guard resume, then haop up", "up")
            )
        return lines

    def _merge_deployment(self) -> None:
        """Merge the deployment that other operators recorded in etcd into the local record."""
        if text := self._keys.keys.get(_HOSTS):
            own = deployment.read(self._nodes.project)
            deployment.write(self._nodes.project, DEPLOYED_HOSTS.decode(text.encode()).with_hosts(own.hosts))

    def run(self, progress: Progress, note: EventCallback) -> None:
        """Switch over if necessary, and stop the moved nodes; `haop up` starts them at their new addresses."""
        nodes = self._nodes
        nodes.hosts.orphan_finder.record_hosts()
        if switch := self._switch:
            with (
                progress.step(f"switch over {switch}"),
                audited(nodes.project, "switchover", node=switch.new) as outcome,
            ):
                outcome.detail = str(switch)
                nodes.request(switch.new, "/switchover", {"leader": switch.old, "candidate": switch.new})
                await_primary(nodes, switch.new)
                reported_loss.forget_primary(nodes, switch.old)
        for name in self._moved_nodes:
            with progress.step(f"stop {name} at its former address"):
                shutdown.stop_node(nodes, name)

    @cached_property
    def _keys(self) -> EtcdKeys:
        with suppress(ConnectionFailed):
            return survey.read(self._nodes)
        return EtcdKeys({})

    @cached_property
    def _moved_nodes(self) -> Sequence[str]:
        """The nodes that are running with another address or port than haop.toml has."""
        addresses = self._nodes.peer_endpoints()
        running = {
            node.name: self._settings(node.name, PurePosixPath("patroni.yml")) for node in self._nodes.spec.nodes
        }
        return [
            name
            for name, settings in running.items()
            if settings
            and settings["postgresql"]["connect_address"] != f"{addresses[name].host}:{addresses[name].port}"
        ]

    @cached_property
    def _switch(self) -> Switch | None:
        """The switchover to the most advanced standby that keeps its address; None if the primary keeps its own."""
        leader, misplaced = self._keys.leader, self._keys.misplaced(self._nodes.spec)
        if not leader or leader not in misplaced:
            return None
        last_leader = self._keys.last_leader
        eligible = {
            name: member.get("xlog_location", 0)
            for name, member in self._keys.members.items()
            if name not in misplaced and member.get("replication_state") == "streaming"
            if not (last_leader and last_leader.synchronous) or name in last_leader.synchronous
        }
        if not eligible:
            problem = f"haop.toml removes or moves the primary {leader}, and no node that stays is ready to replace it"
            raise Refused(problem, hint=f"if {leader} has just failed, repeat this in 30 s; otherwise {_ONE_AT_A_TIME}")
        return Switch(leader, max(eligible, key=lambda name: eligible[name]))

    def _require_new_hosts(self) -> None:
        """Refuse unreachable new hosts: a mistyped host must not cost the cluster the host that it replaces."""
        nodes, known = self._nodes, deployment.read(self._nodes.project).hosts
        for host in (host for host in nodes.spec.hosts.machines if known and host not in known):
            hint = f"correct {host.name} in haop.toml, or start that machine"
            if (found := nodes.runtime.state(f"{VOTER}{host.name}")).state is State.UNKNOWN:
                raise Refused(str(found.remark), hint=hint)
            if host.name not in nodes.spec.hosts.voters:
                continue
            try:
                socket.create_connection((host.address, nodes.spec.hosts.etcd_port), _CONNECT_SECONDS).close()
            except ConnectionRefusedError:
                continue  # the host is reachable
            except OSError as error:
                problem = (
                    f"port {nodes.spec.hosts.etcd_port} of {host.address} cannot be reached: {error.strerror or error}"
                )
                raise Refused(problem, hint=f"{hint}; or open that port in its firewall") from None

    def _leaving(self) -> Sequence[str]:
        """Return the running members of etcd that leave or move, if the others keep a majority."""
        nodes, urls = self._nodes, etcd_members.urls(self._nodes)
        running = {name: settings for name in urls if (settings := self._settings(name, etcd_members.SETTINGS))}
        staying = [name for name, settings in running.items() if settings["initial-advertise-peer-urls"] == urls[name]]
        orphans = (
            orphan
            for orphan in nodes.hosts.orphan_finder.find()
            if orphan.service.startswith(VOTER) and not orphan.has_data
        )
        leaving = sorted({*running.keys() - staying, *(orphan.service for orphan in orphans if orphan.is_running)})
        if not leaving:
            return ()
        names = " and ".join(leaving)
        if silent := [name for name in urls if nodes.runtime.state(name).state is State.UNKNOWN]:
            hint = "start that host, or first replace it alone"
            raise Refused(
                f"{names} cannot leave or move while {silent[0]} does not answer: etcd's majority would be at risk",
                hint=hint,
            )
        # A member that keeps its name must leave before it joins again.
        if not staying or len(staying) <= len(urls.keys() & leaving):
            raise Refused(f"{names} cannot leave or move at once: etcd would have no majority", hint=_ONE_AT_A_TIME)
        return leaving

    def _settings(self, service: str, file: PurePosixPath) -> Mapping[str, Any] | None:
        """Return the settings of a service that is running, or that Docker keeps restarting."""
        with suppress(HostUnreachable):
            containers = self._nodes.hosts.containers(service)
            found = containers.inspect(service)
            if found and found["State"]["Running"] and (text := containers.files.read(service, FILES / file)):
                return dict(json.loads(text))
        return None


def record(nodes: PatroniNodes, *, forget_silent: bool) -> None:
    """Record, locally and in etcd for other operators, that the cluster has a database and which hosts it uses."""
    nodes.hosts.orphan_finder.record_hosts()
    if forget_silent:
        nodes.hosts.orphan_finder.forget_unreachable_hosts()
    known = DeployedHosts(deployment.read(nodes.project).hosts, has_database=True)
    deployment.write(nodes.project, known)
    client.put(nodes.voters(), nodes.project.tls, nodes.key(_HOSTS), DEPLOYED_HOSTS.encode(known).decode())
