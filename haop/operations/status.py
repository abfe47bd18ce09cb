"""`haop status`: the state of the cluster, and its problems."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from haop.cluster import Cluster, access, capacity, disks, limits
from haop.cluster.feature import features
from haop.model import external_files
from haop.model.finding import Finding, Severity
from haop.model.health import Health, assess, assess_containers, health
from haop.model.service import ServiceState
from haop.model.status import ClusterStatus
from haop.project import Project, intent

# Replication problems of the whole cluster. Those of a single node have the node's name.
_CLUSTER_PROBLEMS = {"no-primary", "two-primaries", "foreign-node", "interrupted"}


@dataclass(frozen=True, slots=True)
class Assessment:
    """The observed cluster, with findings and health."""

    status: ClusterStatus
    findings: tuple[Finding, ...]
    health: Health
    sidecars: Mapping[str, ServiceState]


def observe(cluster: Cluster) -> Assessment:
    """Query all nodes at once, and assess the result."""
    return _assess(cluster, cluster.engine.observe())


def blocking_finding(cluster: Cluster, assessment: Assessment) -> Finding | None:
    """The first finding that blocks a switchover; None if there is none.

    Only replication problems block it, not others such as missing checksums or an application that is down.
    """
    nodes = {node.name for node in cluster.project.spec.nodes}
    problems = (f for f in assessment.findings if f.severity is Severity.ERROR or f.severity is Severity.WARNING)
    problems = (f for f in problems if f.code not in limits.DANGER_CODES)
    return next((f for f in problems if f.node in nodes or f.code in _CLUSTER_PROBLEMS), None)


def _assess(cluster: Cluster, status: ClusterStatus) -> Assessment:
    spec = cluster.project.spec
    sidecars = {name: cluster.runtime.state(name) for name in spec.sidecars}
    findings = (*assess(spec, status), *external_files.assess(spec, status), *assess_containers(spec, status, sidecars))
    findings += (*_unfinished(cluster.project),)
    findings += (*cluster.engine.findings(status), *access.findings(cluster, status), *disks.findings(cluster, status))
    findings += tuple(capacity.findings(cluster, status))
    findings += tuple(finding for feature in features() for finding in feature.findings(cluster, status))
    if any(finding.code == "primary-not-in-haop-toml" for finding in findings):  # a failover would be wrong
        findings = tuple(finding for finding in findings if finding.code != "no-primary")
    findings = tuple(sorted(findings, key=lambda finding: list(Severity).index(finding.severity)))
    return Assessment(status, findings, health(status, findings), sidecars)


def _unfinished(project: Project) -> Iterator[Finding]:
    if not (record := intent.read(project)):
        return
    if intent.is_running(project, record):
        yield Finding(code="in-progress", severity=Severity.INFO, message=f"in progress: {record.summary}")
    elif intent.read(project) == record:  # else it has ended just now
        yield Finding(
            code="interrupted",
            severity=Severity.WARNING,
            node=record.node,
            message=f"interrupted: {record.summary}",
            hint=f"repair the cluster: {record.remedy}",
        )
