"""Findings: the members of Patroni and etcd are not those of haop.toml, or `.env` is not the cluster's."""

from collections.abc import Iterator
from contextlib import suppress

from haop.engines.patroni import stored, voting
from haop.engines.patroni.control import PatroniNodes
from haop.errors import ConnectionFailed, HostSilent
from haop.etcd import client
from haop.model.config.spec import ClusterSpec
from haop.model.finding import Finding, Severity
from haop.model.service import State
from haop.model.status import ClusterStatus, Unreachable
from haop.patroni import etcd_members
from haop.runtimes.hosts import shared_files

_SECONDS = 1.0


def findings(nodes: PatroniNodes, status: ClusterStatus) -> Iterator[Finding]:
    """Read from etcd, so they need no primary."""
    if any(isinstance(node, Unreachable) and node.refuses for node in status.nodes):
        with suppress(HostSilent):
            if nodes.hosts.has_newer_secrets():
                yield Finding(
                    code="env-outdated",
                    severity=Severity.ERROR,
                    message=shared_files.BEHIND,
                    hint=shared_files.TAKE_OVER,
                )
    # A host that is known to be silent has cost its deadline already.
    gone = {node.endpoint.host for node in status.nodes if node.service.state is State.UNKNOWN}
    places = (place for place in nodes.voters() if place.host not in gone)
    if not (place := next((each for each in places if client.votes(each, nodes.project.tls, _SECONDS)), None)):
        return
    with suppress(ConnectionFailed):
        keys = stored.Stored(client.below([place], nodes.project.tls, nodes.key()))
        for name, address in keys.misplaced(nodes.spec).items():
            yield _misplaced(nodes.spec, name, address, is_leader=name == keys.leader)
        found = {member.url: member for member in etcd_members.listed([place], nodes.project.tls)}
        wanted = voting.urls(nodes)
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
                hint="haop up",
            )


def _misplaced(spec: ClusterSpec, name: str, address: str, *, is_leader: bool) -> Finding:
    assert spec.places
    places = {node.name: f"{spec.places.host(spec.host_of(node.name)).address}:{node.port}" for node in spec.nodes}
    differs = f"haop.toml has it at {places[name]}" if name in places else "haop.toml does not have it"
    hint = "if haop.toml is right: haop up; else correct it"
    if is_leader:
        message = f"the primary is {name} at {address}, but {differs}"
        return Finding(code="primary-not-in-haop-toml", severity=Severity.ERROR, message=message, hint=hint)
    return Finding(
        code="member-not-in-haop-toml",
        severity=Severity.ERROR,
        message=f"Patroni can promote {name} at {address}, but {differs}",
        hint=f"{hint}. If haop cannot reach that machine, there: docker stop {spec.name}-{name}-1",
    )
