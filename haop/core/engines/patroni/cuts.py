"""The finding about a standing cut of `fast_failover`, from the watchers' votes in etcd (`haop.agent.votes`)."""

from collections.abc import Iterator

from haop.agent.votes import VOTES, Term
from haop.core.engines.patroni.survey import EtcdKeys
from haop.model.config.spec import ClusterSpec
from haop.model.finding import Finding, Severity
from haop.model.hint import Hint


def findings(spec: ClusterSpec, keys: EtcdKeys) -> Iterator[Finding]:
    """Yield a finding for each node whose host `fast_failover` has cut off from a leader.

    It is a warning only if the cut is from the current leader.
    """
    for node in spec.nodes:
        if vote := keys.document(VOTES + node.name):
            term, host = Term(*vote[0]), spec.host_of(node.name)
            is_leader = term.leader == keys.leader
            effect = f": {node.name} gets no WAL, and clients on {host} cannot write" if is_leader else ""
            yield Finding(
                code="fence-standing",
                severity=Severity.WARNING if is_leader else Severity.INFO,
                node=node.name,
                message=f"fast_failover has cut {host} off from {term.leader} at {term.address}:{term.port}{effect}",
                hint=_hint(spec, node.name, term, is_leader=is_leader),
            )


def _hint(spec: ClusterSpec, node: str, term: Term, *, is_leader: bool) -> str:
    """Return how to end a cut.

    Only the host's watcher can end a cut safely: it withdraws its vote first. `haop up` starts it.
    """
    host = spec.host_of(node)
    if not spec.hosts.fast_failover:
        return Hint("set fast_failover = true again; haop up; remove it when the cut has ended", "up")
    if is_leader:
        return Hint(f"repair the network from {host} to {term.address}:{term.port}; if the cut stays: haop up", "up")
    return Hint(f"the cut ends when {node} is on the next primary's timeline; if it stays: haop up", "up")
