"""`haop status`: the state of the cluster, and its problems."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

from haop.backup import feature as backup_findings
from haop.cluster import Cluster, access, disks
from haop.endpoint import findings as endpoint_findings
from haop.guard import process
from haop.model import external_files
from haop.model.config.sections import ADDRESSES, EXAMPLES
from haop.model.finding import Finding, Severity
from haop.model.health import Health, assess, assess_containers, health
from haop.model.service import ServiceState
from haop.model.status import ClusterStatus
from haop.model.text import elapsed, elapsed_seconds
from haop.monitoring.config import Monitoring
from haop.project import guard_hold, intent
from haop.system.clock import SYSTEM_CLOCK

# Replication problems of the whole cluster. Those of a single node have the node's name.
_CLUSTER_PROBLEMS = {"no-primary", "two-primaries", "foreign-node", "interrupted"}


@dataclass(frozen=True, slots=True)
class Assessment:
    """The observed cluster, with findings and health."""

    status: ClusterStatus
    findings: tuple[Finding, ...]
    health: Health
    addons: Mapping[str, ServiceState]  # the sidecars


def observe(cluster: Cluster) -> Assessment:
    """Query all nodes at once, and assess the result."""
    return judged(cluster, cluster.engine.observe())


def judged(cluster: Cluster, status: ClusterStatus) -> Assessment:
    """Assess a status that was already observed."""
    spec = cluster.project.spec
    addons = {name: cluster.runtime.state(name) for name in spec.sidecars}
    findings = (*assess(spec, status), *external_files.assess(spec, status), *assess_containers(spec, status, addons))
    if begun := intent.read(cluster.project):
        findings += (
            Finding(
                code="interrupted",
                severity=Severity.WARNING,
                node=begun.node,
                message=f"interrupted: {begun.summary}",
                hint=f"repair the cluster: {begun.remedy}",
            ),
        )
    findings += (*cluster.engine.findings(status), *_guard(cluster, status), *_drills(cluster), *_told(cluster))
    findings += (*access.findings(cluster, status), *endpoint_findings.findings(cluster, status))
    findings += (*backup_findings.findings(cluster, status), *disks.findings(cluster, status))
    if any(finding.code == "primary-not-in-haop-toml" for finding in findings):  # a failover would be wrong
        findings = tuple(finding for finding in findings if finding.code != "no-primary")
    findings = tuple(sorted(findings, key=lambda finding: list(Severity).index(finding.severity)))
    return Assessment(status, findings, health(status, findings), addons)


def _guard(cluster: Cluster, status: ClusterStatus) -> Iterator[Finding]:
    """Whether automatic failover works, if haop.toml enables the guard."""
    if not cluster.guarded or not any(status.reachable):
        return
    if (guard := process.running_guard(cluster.project)) is None:
        yield Finding(
            code="guard-absent",
            severity=Severity.WARNING,
            message="guard not running: no automatic failover",
            hint="start it: haop up",
        )
        return
    if problem := process.runtime_problem(cluster.project, guard):
        yield Finding(
            code="guard-no-runtime",
            severity=Severity.ERROR,
            message=f"the guard cannot fence or start nodes, so it cannot fail over: {problem}",
            hint="restart it with this shell's environment: haop up; "
            "under systemd: haop guard uninstall, then haop guard install",
        )
    if process.runs_older_code(guard):
        yield Finding(
            code="guard-outdated",
            severity=Severity.INFO,
            message=f"the guard runs older code than this command (process {guard.pid}, since {guard.since})",
            hint="restart it: haop up; under systemd: haop guard install",
        )
    if why := process.stalled(cluster.project, guard):
        yield Finding(
            code="guard-stalled",
            severity=Severity.WARNING,
            message=f"guard not working: {why}",
            hint="replace it: haop up",
        )
    elif pause := guard_hold.paused(cluster.project):
        yield Finding(
            code="guard-paused",
            severity=Severity.INFO if pause.until else Severity.WARNING,
            message=f"the guard is paused {pause.summary}",
            hint="haop guard resume",
        )


def _drills(cluster: Cluster) -> tuple[Finding, ...]:
    """Whether a drill is overdue, by the names of the reports."""
    every = cluster.project.spec.drill_every_seconds
    last = last_drill(cluster) if every else None
    if not every or (last and (SYSTEM_CLOCK.now() - last).total_seconds() <= every):
        return ()
    ago = f"the last one was {elapsed(last, SYSTEM_CLOCK.now())} ago" if last else "there was none yet"
    production = cluster.project.spec.environment == "production"
    return (
        Finding(
            code="drill-overdue",
            severity=Severity.INFO,
            hint="haop drill suite --allow-production" if production else "haop drill suite",
            message=f"a drill is overdue: {ago}, and haop.toml wants one every {elapsed_seconds(every)}",
        ),
    )


def _told(cluster: Cluster) -> tuple[Finding, ...]:
    """Whether anybody gets the messages that haop.toml asks for."""
    spec = cluster.project.spec
    if not (spec.notify or Monitoring.name in spec.sidecars) or cluster.secrets.values.get(ADDRESSES, "").split():
        return ()
    return (
        Finding(
            code="nobody-told",
            severity=Severity.INFO,
            message=f"alerts reach nobody: .env has no {ADDRESSES}",
            hint=EXAMPLES,
        ),
    )


def last_drill(cluster: Cluster) -> datetime | None:
    """When the last drill was run; None if there was none."""
    return _moment(report) if (report := last_report(cluster)) else None


def last_report(cluster: Cluster) -> Path | None:
    """The file of that drill."""
    return max(filter(_moment, (cluster.project.state / "drills").glob("*.json")), default=None)


def _moment(report: Path) -> datetime | None:
    """When a drill was run, by its id; None if it broke nothing, or if that is no report."""
    stamp, _, name = report.stem.partition("-")
    try:
        return datetime.strptime(stamp, "%Y%m%dT%H%M%S").replace(tzinfo=UTC) if name != "null" else None
    except ValueError:
        return None


def disturbance(cluster: Cluster, assessment: Assessment) -> Finding | None:
    """The first finding that forbids to move the primary; None if there is none.

    Only replication problems do, not others such as missing checksums or an application that is down.
    """
    nodes = {node.name for node in cluster.project.spec.nodes}
    problems = (f for f in assessment.findings if f.severity is Severity.ERROR or f.severity is Severity.WARNING)
    return next((f for f in problems if f.node in nodes or f.code in _CLUSTER_PROBLEMS), None)
