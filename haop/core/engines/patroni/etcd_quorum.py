"""Restores the quorum of etcd: with the members that have data, with the survivors alone, or from scratch.

If most hosts are permanently lost, the surviving members can form a new cluster (`force_new_cluster`). Only an operator
may request that: if the lost hosts are running, or return with their data, they have the quorum.
"""

import secrets
from collections.abc import Collection, Mapping, Sequence
from contextlib import ExitStack, suppress

from haop.clients.etcd import client
from haop.core.engines.patroni import election, etcd_members
from haop.core.engines.patroni.control import LEADER_ROLES, PatroniNodes
from haop.core.engines.patroni.etcd_members import Member
from haop.core.project.audit import record
from haop.errors import ConnectionFailed, DeadlineExceeded, Refused
from haop.model.config.hosts import PACES, VOTER
from haop.model.hint import Hint
from haop.model.service import Service, State
from haop.system.progress import Progress
from haop.system.waiting import wait_until

_LIST_SECONDS = 10.0
_LOST_HOSTS_HINT = Hint("start them; if they are lost for good: haop failover --accept-loss", "failover")


def start(nodes: PatroniNodes, services: Mapping[str, Service], progress: Progress) -> tuple[str, ...]:
    """Start the members that have data, and wait for quorum. Returns the started members.

    Raises:
        Refused: most members are on hosts that do not answer, and may have a majority of their own.
    """
    states = {name: nodes.runtime.state(name).state for name in nodes.spec.voters}
    answering = [name for name, state in states.items() if state is not State.UNKNOWN]
    with_data = [name for name in answering if etcd_members.has_data(nodes, name)]
    if not with_data:
        return _bootstrap(nodes, services, answering, progress)
    if due := tuple(name for name in with_data if states[name] is not State.RUNNING):
        with progress.step(f"start {', '.join(due)}"):
            for name in due:
                nodes.runtime.resume(name)
                nodes.runtime.start(services[name])
    with progress.step("wait for etcd"):
        lists = {} if not due and etcd_members.has_majority(nodes) else _member_lists(nodes, with_data)
        if lists and not _can_form_quorum(nodes, lists, with_data):
            silent = [name for name in states if name not in answering]  # their etcd may answer although ssh does not
            if not _can_form_quorum(
                nodes, lists, [*with_data, *(name for name in silent if _member_list(nodes, name))]
            ):
                _recover(nodes, services, lists, answering, progress)
        etcd_members.await_majority(nodes)
    return due


def _can_form_quorum(nodes: PatroniNodes, lists: Mapping[str, Sequence[Member]], names: Collection[str]) -> bool:
    """Return whether these members, at their addresses in haop.toml, are a majority of any of the member lists."""
    urls = etcd_members.urls(nodes)
    return any(_is_majority({urls[name] for name in names}, members) for members in lists.values())


def _is_majority(urls: Collection[str], members: Sequence[Member]) -> bool:
    """Return whether the members at these addresses are a majority."""
    voters = [member for member in members if member.votes]
    return 2 * sum(member.url in urls for member in voters) > len(voters)


def _member_lists(nodes: PatroniNodes, names: Collection[str]) -> Mapping[str, Sequence[Member]]:
    """Return the member list according to each of these members. A removed member does not answer."""
    from haop.core.project import certificates  # noqa: PLC0415 - takes 30 ms

    certificates.issue_client(nodes.project.tls, etcd_members.PEER)
    lists: dict[str, Sequence[Member]] = {}

    def all_answered() -> bool:
        for name in set(names) - lists.keys():
            if members := _member_list(nodes, name):
                lists[name] = members
        return len(lists) == len(names) or any(etcd_members.has_majority(nodes, name) for name in lists)

    with suppress(DeadlineExceeded):
        wait_until(all_answered, deadline=_LIST_SECONDS, pause=0.1, waiting_for="the members of etcd")
    return lists


def _member_list(nodes: PatroniNodes, name: str) -> Sequence[Member]:
    with suppress(ConnectionFailed):
        return etcd_members.list_members_as_peer(etcd_members.endpoints(nodes)[name], nodes.project.tls)
    return ()


def _recover(
    nodes: PatroniNodes,
    services: Mapping[str, Service],
    lists: Mapping[str, Sequence[Member]],
    answering: Collection[str],
    progress: Progress,
) -> None:
    """Recover after most members lost their data or addresses: one forms a new cluster, and the others join later."""
    first, urls = next(iter(lists)), etcd_members.urls(nodes)
    orphans = [
        orphan
        for orphan in nodes.hosts.orphan_finder.find()
        if orphan.service.startswith(VOTER) and not orphan.has_data
    ]
    # A member that haop can stop, or that has no data, cannot be part of another majority.
    reached = {*lists, *(orphan.service for orphan in orphans)}
    addresses = {urls[name] for name in answering}
    lost = [each for each in lists[first] if f"{VOTER}{each.name}" not in reached and each.url not in addresses]
    if _is_majority({each.url for each in lost}, lists[first]):
        raise _no_majority_without([each.name for each in lost])
    # The list may be behind: a member that starts applies the changes of its log one by one, and may lack the last.
    if 2 * len(silent := _silent_hosts(nodes, answering)) > len(nodes.spec.voters):
        raise _no_majority_without(silent)
    for orphan in orphans:
        nodes.runtime.stop(nodes.hosts.name_of(orphan))
    force_single_member(nodes, services[first], [name for name in answering if name != first], progress)
    # This member may have missed the last promotion: without these keys the next primary is chosen by the data alone.
    for key in ("status", election.ABANDONED_KEY):
        client.delete(nodes.voters(), nodes.project.tls, nodes.key(key))
    record(nodes.project, "recover etcd", f"{first} went on alone: most members had lost their data or addresses")


def _silent_hosts(nodes: PatroniNodes, answering: Collection[str]) -> list[str]:
    return [name.removeprefix(VOTER) for name in nodes.spec.voters if name not in answering]


def _no_majority_without(hosts: Sequence[str]) -> Refused:
    return Refused(f"etcd has no majority without {' and '.join(hosts)}", hint=_LOST_HOSTS_HINT)


def force_single_member(nodes: PatroniNodes, service: Service, others: Collection[str], progress: Progress) -> None:
    """Make a member the only one of a new etcd cluster, with its data, and delete the other members.

    See etcd's documentation, "Disaster recovery": `--force-new-cluster`.
    """
    name, tls = service.name, nodes.project.tls
    address, url = [etcd_members.endpoints(nodes)[name]], etcd_members.urls(nodes)[name]
    with progress.step(f"{name} forms a new etcd cluster without the others"):
        for other in others:
            nodes.runtime.stop(other)
        with etcd_members.started_with(nodes, service, {"force-new-cluster": True}):
            etcd_members.await_majority(nodes, name)
        (alone,) = etcd_members.list_members(address, tls)
        if alone.url != url:
            etcd_members.move(address, tls, alone, url)
        for other in others:
            nodes.runtime.remove(other)


def _bootstrap(
    nodes: PatroniNodes, services: Mapping[str, Service], answering: Sequence[str], progress: Progress
) -> tuple[str, ...]:
    """Bootstrap a new etcd cluster. A new token keeps out members of the old cluster, whose hosts may be down."""
    if 2 * len(answering) <= len(nodes.spec.voters):
        silent = " and ".join(_silent_hosts(nodes, answering))
        raise Refused(
            f"{silent} do not answer: without them etcd has no majority", hint=Hint("start them; then: haop up", "up")
        )
    new = {"initial-cluster-state": "new", "initial-cluster-token": f"{nodes.spec.name}-{secrets.token_hex(4)}"}
    observed = nodes.observe()
    primaries = {node.name for node in (*observed.primaries, observed.refusing_primary) if node}
    for node in observed.nodes:  # standbys would find no leader key in the new etcd, and race with the primary
        if node.service.state is State.RUNNING and node.name not in primaries:
            nodes.runtime.stop(node.name)
    with ExitStack() as started:
        with progress.step(f"start {', '.join(answering)}"):
            for name in answering:
                started.enter_context(etcd_members.started_with(nodes, services[name], new))
        with progress.step("wait for etcd"):
            for name in answering:
                etcd_members.await_majority(nodes, name)
    return tuple(answering)


def lost_hosts(nodes: PatroniNodes) -> tuple[str, ...]:
    """Return the hosts that do not answer, or have no data, if the others are no majority."""
    if etcd_members.has_majority(nodes):
        return ()
    survivors = _survivors(nodes)
    lost = tuple(name.removeprefix(VOTER) for name in nodes.spec.voters if name not in survivors)
    return lost if survivors and 2 * len(lost) > len(nodes.spec.voters) else ()


def _survivors(nodes: PatroniNodes) -> list[str]:
    """Return the members whose hosts answer and that still have their data."""
    answering = [name for name in nodes.spec.voters if nodes.runtime.state(name).state is not State.UNKNOWN]
    return [name for name in answering if etcd_members.has_data(nodes, name)]


def force_new_cluster(nodes: PatroniNodes, progress: Progress) -> None:
    """Make the member with the highest Raft index the only one; `up` adds the others.

    Raises:
        DeadlineExceeded: that member does not start.
    """
    survivors, addresses = _survivors(nodes), etcd_members.endpoints(nodes)
    first = max(survivors, key=lambda name: client.raft_index(addresses[name], nodes.project.tls))
    force_single_member(nodes, nodes.services()[first], [name for name in survivors if name != first], progress)


def await_end_of_lease(nodes: PatroniNodes) -> None:
    """Wait until the leader key of the lost primary has expired."""
    pace = PACES[nodes.spec.hosts.pace]

    def has_expired() -> bool:
        with suppress(ConnectionFailed):  # Patroni answers again once it has reconnected to etcd
            return bool(nodes.observe().primary) or LEADER_ROLES.isdisjoint(nodes.members(nodes.any_member()).values())
        return False

    wait_until(has_expired, deadline=3 * pace.ttl, pause=0.2, waiting_for="the lease of the lost primary to end")
