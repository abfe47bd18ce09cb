"""Examines what a cluster over several hosts has beside its servers: etcd, Patroni's settings, the network."""

from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from haop.errors import HaopError
from haop.etcd import client, https
from haop.model import firewall
from haop.model.admission import HOST
from haop.model.config.hosts import is_address, ports_on
from haop.model.diagnosis import Gap, OutlookSeen, VoterSeen
from haop.model.service import Endpoint, State
from haop.operations import disks
from haop.operations.cluster import Cluster
from haop.runtimes.hosts import ssh as reach
from haop.runtimes.hosts.runtime import HostsRuntime

_SSH = 22


def voters(cluster: Cluster | Gap) -> Mapping[str, VoterSeen | Gap]:
    """Each member of etcd, by its host; none without etcd."""
    if isinstance(cluster, Gap):
        return {"": cluster}
    if not (places := cluster.project.spec.places):
        return {}

    def ask(name: str) -> VoterSeen | Gap:
        try:
            return client.examine(Endpoint(places.host(name).address, places.etcd_port), cluster.project.tls)
        except HaopError as problem:
            return Gap(f"etcd on {name}: {problem.message}")

    with ThreadPoolExecutor(len(places.voters), thread_name_prefix="doctor") as pool:
        return dict(zip(places.voters, pool.map(ask, places.voters), strict=True))


def patroni(cluster: Cluster | Gap) -> Mapping[str, Any] | Gap:
    """Patroni's settings in etcd, as the first Patroni that answers reads them; empty without Patroni."""
    if isinstance(cluster, Gap):
        return cluster
    if not (places := cluster.project.spec.places):
        return {}
    reasons = []
    for node in cluster.project.spec.nodes:
        address = places.host(cluster.project.spec.host_of(node.name)).address
        try:
            answer = https.ask(Endpoint(address, https.port_of(node)), cluster.project.tls, "/config")
        except HaopError as problem:
            reasons.append(problem.message)
        else:
            if isinstance(answer.body, dict) and answer.body:
                return answer.body
            reasons.append(f"{node.name}: {answer.body}")
    return Gap(f"Patroni's settings: {'; '.join(reasons)}")


def firewall_rules(cluster: Cluster | Gap) -> tuple[firewall.Rules, ...]:
    """What the hosts need; nothing while the address of one, or those of the operators, are unknown."""
    if isinstance(cluster, Gap) or not isinstance(cluster.runtime, HostsRuntime):
        return ()
    spec = cluster.project.spec
    assert spec.places
    try:
        ssh = {host.name: reach.ssh_port(host) or _SSH for host in spec.places.hosts}
        admitted = cluster.runtime.admitted()
    except HaopError:
        return ()
    known = all(is_address(host.address) or f"{HOST}{host.address}" in admitted for host in spec.places.hosts)
    return firewall.rules(spec, admitted, ssh) if known else ()


def outlooks(cluster: Cluster | Gap) -> Mapping[str, OutlookSeen | Gap]:
    """What each node sees from its container: the running services of the other hosts, and its own image."""
    if isinstance(cluster, Gap):
        return {"": cluster}
    if not (places := cluster.project.spec.places):
        return {}
    from haop.docker import examination  # noqa: PLC0415 - 150 ms, only for users of Docker

    spec, runtime = cluster.project.spec, cluster.runtime

    def look(node: str) -> OutlookSeen | Gap:
        try:
            others = {
                f"{name}:{port}": (host.address, port)
                for host in places.hosts
                if host.name != spec.host_of(node)
                for name, ports in ports_on(host, places, spec.nodes).items()
                if runtime.state(name).state is State.RUNNING
                for port in ports
            }
            return examination.outlook(disks.containers_beside(cluster, node), node, others)
        except HaopError as problem:
            return Gap(f"{node}: {problem.message}")

    names = [node.name for node in spec.nodes]
    with ThreadPoolExecutor(len(names), thread_name_prefix="doctor") as pool:
        return dict(zip(names, pool.map(look, names), strict=True))
