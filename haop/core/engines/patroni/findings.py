"""Findings about Patroni and etcd: their health, and members or passwords that differ from the project's."""

from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any

from haop.clients.etcd import client
from haop.clients.etcd.client import Health
from haop.clients.etcd.https import SECONDS
from haop.core.engines.patroni import cuts, etcd_members, lag, survey
from haop.core.engines.patroni.control import LEADER_ROLES, PatroniNodes
from haop.core.runtimes.hosts import shared_files
from haop.errors import ConnectionFailed, HostUnreachable, Refused
from haop.model.config.hosts import TUNNEL, VOTER
from haop.model.config.spec import ClusterSpec
from haop.model.finding import Finding, Severity, not_examined
from haop.model.health import SILENT_HOST
from haop.model.hint import Hint, only_up
from haop.model.service import Endpoint, State
from haop.model.status import ClusterStatus, Unreachable
from haop.system.clock import SYSTEM_CLOCK

_SILENT_SECONDS = 0.5
_REOPEN_SECONDS = 1.0
_FULL = Finding(
    code="etcd-full",
    severity=Severity.ERROR,
    message="etcd refuses writes (alarm NOSPACE): no automatic failover",
    hint="haop doctor --fix",
)

_HEALTH_SECONDS = 1.0
_STORED = "the state in etcd"
_NO_MAJORITY = Hint("start one of these hosts; if they are lost for good: haop failover --accept-loss", "failover")


def findings(nodes: PatroniNodes, status: ClusterStatus) -> Iterator[Finding]:
    """Yield findings about silent etcd members, the NOSPACE alarm, a pause, and a leader that is not the primary."""
    hosts, tls = nodes.spec.hosts, nodes.project.tls
    if not (tls / "haop.key").exists():  # nothing was started yet
        return

    # A host that is known to be unreachable has already cost one timeout.
    gone = {nodes.spec.host_of(node.name) for node in status.nodes if node.service.state is State.UNKNOWN}
    if any(status.reachable):
        yield from _stopped_host_services(nodes, gone)
    timeouts = [_SILENT_SECONDS if voter in gone else SECONDS for voter in hosts.voters]
    found = client.health_of(nodes.voters(), tls, timeouts)
    if Health.FULL in found.values():
        yield _FULL
    if silent := [name for name, each in zip(hosts.voters, found.values(), strict=True) if each is Health.SILENT]:
        yield _unreachable_members(nodes, silent)
        if len(silent) > len(hosts.voters) // 2:
            return  # Patroni itself waits for etcd, and does not answer
    yield from _pause(nodes, [member for member, each in found.items() if each is not Health.SILENT])
    if status.primary:
        yield from _patroni(nodes, status, status.primary.name)


def require_no_space_alarm(nodes: PatroniNodes) -> None:
    """Refuse a command that needs to write to etcd while the NOSPACE alarm is raised.

    Raises:
        Refused: the alarm is raised.
    """
    if Health.FULL in client.health_of(nodes.voters(), nodes.project.tls).values():
        raise Refused(_FULL.message, hint=_FULL.hint)


def _stopped_host_services(nodes: PatroniNodes, silent_hosts: Collection[str]) -> Iterator[Finding]:
    for name in nodes.spec.watchers_and_tunnels:
        if (host := nodes.spec.host_of(name)) in silent_hosts:
            continue
        if nodes.runtime.state(name).state in {State.RUNNING, State.UNKNOWN}:
            continue
        # A watcher endangers no write, and a hint would change the exit code of --strict.
        message = f"{name} is not running: a failover from {host} takes longer until you run haop up"
        finding = Finding(code="host-service-down", severity=Severity.INFO, node=name, message=message)
        if name.startswith(TUNNEL):
            message = f"{name} is not running: the endpoints cannot reach the nodes on {host}"
            finding = replace(finding, severity=Severity.WARNING, message=message, hint=only_up("start it"))
        yield finding


def _pause(nodes: PatroniNodes, members: Sequence[Endpoint]) -> Iterator[Finding]:
    """Read the pause from etcd: it matters most while there is no primary, and then no Patroni may be running."""
    try:
        config = client.read(members, nodes.project.tls, nodes.key("config")) or {}
    except ConnectionFailed as error:  # no finding would mean that the pause has ended
        yield _not_read("Patroni's pause", error.message)
        return
    if config.get("pause"):
        yield Finding(
            code="guard-paused",
            severity=Severity.WARNING,
            message="Patroni is paused: no automatic failover",
            hint="haop guard resume",
        )


def _unreachable_members(nodes: PatroniNodes, silent: list[str]) -> Finding:
    count = len(nodes.spec.voters)
    states = {nodes.runtime.state(f"{VOTER}{host}").state for host in silent}
    is_lost = states == {State.UNKNOWN}
    repair = "it runs, so check the network: haop doctor" if states == {State.RUNNING} else only_up("start it")
    left = count - len(silent)
    has_majority = left > count // 2
    effect = (
        f"{'one more' if left - 1 == count // 2 else f'{left - count // 2} more'} and there is no automatic failover"
        if has_majority
        else "without a majority there is no automatic failover"
    )
    return Finding(
        code="etcd-silent",
        severity=Severity.WARNING if has_majority else Severity.ERROR,
        message=f"etcd does not answer on {', '.join(silent)}: {effect}",
        hint=SILENT_HOST if is_lost and has_majority else _NO_MAJORITY if is_lost else repair,
    )


def _cluster(nodes: PatroniNodes, name: str) -> Any:
    """Get `/cluster`, with one retry: Patroni closes its port for a moment when it reloads a new certificate."""
    try:
        return nodes.call_api(name, "/cluster").body
    except ConnectionFailed as error:
        if isinstance(error.__cause__, TimeoutError):
            raise
    SYSTEM_CLOCK.sleep(_REOPEN_SECONDS)
    return nodes.call_api(name, "/cluster").body


def _patroni(nodes: PatroniNodes, status: ClusterStatus, primary: str) -> Iterator[Finding]:
    try:
        cluster = _cluster(nodes, primary)
        lacks_candidate = nodes.lacks_candidate(status)
    except ConnectionFailed as error:
        yield Finding(
            code="patroni-silent",
            severity=Severity.ERROR,
            node=primary,
            message=f"Patroni of the primary {primary} does not answer: {error.message}",
            hint=Hint(f"haop restart {primary}", "restart"),
        )
        return
    if lacks_candidate:
        yield Finding(
            code="no-candidate",
            severity=Severity.WARNING,
            message="Patroni would promote no standby: it has recorded none as synchronous yet",
            hint="wait some seconds; if it stays: haop logs",
        )
    for member in cluster["members"]:
        if member["name"] != primary and member.get("tags", {}).get("nofailover"):
            yield Finding(
                code="standby-nofailover",
                severity=Severity.WARNING,
                node=member["name"],
                message=f"Patroni would not promote {member['name']}: haop down has set the tag nofailover",
                hint=only_up("unless it is still running"),
            )
    leaders = [each["name"] for each in cluster["members"] if each["role"] in LEADER_ROLES]
    if leaders != [primary]:
        yield Finding(
            code="leader-differs",
            severity=Severity.WARNING,
            node=primary,
            message=f"{primary} accepts writes, but the leader in etcd is {' and '.join(leaders) or 'not set'}",
            hint="wait a moment: Patroni settles it; then haop status, haop logs",
        )


def differences(nodes: PatroniNodes, status: ClusterStatus) -> Iterator[Finding]:
    """Yield findings about secrets and members that differ from the project's. They need no primary."""
    if any(isinstance(node, Unreachable) and node.refuses for node in status.nodes):
        with suppress(HostUnreachable):
            if nodes.hosts.has_newer_secrets():
                yield Finding(
                    code="env-outdated",
                    severity=Severity.ERROR,
                    message=shared_files.BEHIND,
                    hint=shared_files.TAKE_OVER,
                )
    # A host that is known to be unreachable has already cost one timeout.
    gone = {node.endpoint.host for node in status.nodes if node.service.state is State.UNKNOWN}
    addresses = (address for address in nodes.voters() if address.host not in gone)
    endpoint = next((each for each in addresses if client.has_quorum(each, nodes.project.tls, _HEALTH_SECONDS)), None)
    # Without a finding about the gap, the alerts of what etcd holds would count as solved.
    if endpoint:
        try:
            yield from _stored_in_etcd(nodes, status, endpoint)
        except ConnectionFailed as error:
            yield _not_read(_STORED, error.message)
    elif status.primary:
        yield _not_read(_STORED, "no member has answered with a quorum")


def _not_read(part: str, why: str) -> Finding:
    """Return the finding that something could not be read.

    Only an info: a failed read endangers no data, and a member that is down has a finding of its own.
    """
    return replace(not_examined(part, why), severity=Severity.INFO)


def _stored_in_etcd(nodes: PatroniNodes, status: ClusterStatus, endpoint: Endpoint) -> Iterator[Finding]:
    keys = survey.EtcdKeys(client.read_prefix([endpoint], nodes.project.tls, nodes.key()))
    for name, address in keys.misplaced(nodes.spec).items():
        yield _misplaced(nodes.spec, name, address, is_leader=name == keys.leader)
    yield from _failed_fences(nodes.spec, keys)
    yield from lag.findings(status, keys)
    yield from cuts.findings(nodes.spec, keys)
    found = {member.url: member for member in etcd_members.list_members([endpoint], nodes.project.tls)}
    wanted = etcd_members.urls(nodes)
    more = [
        f"has {each.name or 'a learner'} at {each.endpoint.host}"
        for url, each in found.items()
        if url not in wanted.values()
    ]
    fewer = [f"lacks {name}" for name, url in wanted.items() if url not in found or not found[url].joined]
    if more or fewer:
        yield Finding(
            code="etcd-members-differ",
            severity=Severity.WARNING,
            message=f"the members of etcd are not those of haop.toml: it {' and '.join((*more, *fewer))}",
            hint=only_up(),
        )


def _failed_fences(spec: ClusterSpec, keys: survey.EtcdKeys) -> Iterator[Finding]:
    """Yield the errors of nftables that the watchers have stored (haop/agent/fast_failover.py)."""
    if not spec.hosts.fast_failover:
        return
    for node in spec.nodes:
        if error := keys.keys.get(f"fence-failed/{node.name}"):
            host = spec.host_of(node.name)
            yield Finding(
                code="fence-failed",
                severity=Severity.WARNING,
                node=node.name,
                message=f"nftables fails on {host}, so a failover may wait for the lease: {error}",
                hint=f"on {host}, as root: modprobe -a nf_tables nft_reject_ipv4; or remove fast_failover",
            )


def _misplaced(spec: ClusterSpec, name: str, address: str, *, is_leader: bool) -> Finding:
    addresses = {node.name: f"{spec.hosts.host(spec.host_of(node.name)).address}:{node.port}" for node in spec.nodes}
    differs = f"haop.toml has it at {addresses[name]}" if name in addresses else "haop.toml does not have it"
    hint = Hint("if haop.toml is right: haop up; else correct it", "up")
    if is_leader:
        message = f"the primary is {name} at {address}, but {differs}"
        return Finding(code="primary-not-in-haop-toml", severity=Severity.ERROR, message=message, hint=hint)
    return Finding(
        code="member-not-in-haop-toml",
        severity=Severity.ERROR,
        message=f"Patroni can promote {name} at {address}, but {differs}",
        hint=Hint(
            f"{hint}. If haop cannot reach that machine, there: docker stop {spec.name}-{name}-1", includes=[hint]
        ),
    )
