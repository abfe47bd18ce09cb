"""Findings: the members of Patroni and etcd are not those of haop.toml, or `.env` is not the cluster's."""

from collections.abc import Iterator
from contextlib import suppress

from haop.engines.patroni import stored, voting
from haop.engines.patroni.control import PatroniNodes
from haop.errors import ConnectionFailed, HostSilent
from haop.model.finding import Finding, Severity
from haop.model.service import State
from haop.model.status import ClusterStatus, Unreachable
from haop.patroni import etcd, etcd_members
from haop.runtimes import shared_files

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
    if not (place := next((each for each in places if etcd.votes(each, nodes.project.tls, _SECONDS)), None)):
        return
    with suppress(ConnectionFailed):
        keys = stored.Stored(etcd.below([place], nodes.project.tls, nodes.key()))
        for name, address in keys.misplaced(nodes.spec).items():
            role = "is the leader" if name == keys.leader else "can be promoted"
            yield Finding(
                code="member-not-in-haop-toml",
                severity=Severity.ERROR,
                message=f"{name} at {address} is not in haop.toml, but is a member of Patroni and {role}",
                hint=f"haop up; if haop cannot reach that machine, there: docker stop {nodes.spec.name}-{name}-1",
            )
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
