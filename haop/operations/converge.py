"""`haop up` on a running cluster: restart what a changed `haop.toml` requires."""

from collections.abc import Callable, Sequence
from dataclasses import replace

from haop.errors import Degraded
from haop.model.finding import Finding, Severity
from haop.model.restarts import Restarts
from haop.operations import restart as restarts
from haop.operations import status
from haop.operations.cluster import Cluster
from haop.system.progress import Progress

NEEDED = "restart-needed"


def restart(
    cluster: Cluster, outdated: Sequence[str], progress: Progress, consent: Callable[[Sequence[str]], bool]
) -> status.Assessment:
    """Restart what needs it, if `consent` allows that; else return a finding."""
    beside = cluster.project.spec.sidecars
    if unnoticed := [name for name in outdated if name in beside and not beside[name].serves]:
        restarts.sidecars(cluster, unnoticed, progress)
        outdated = [name for name in outdated if name not in unnoticed]
    changes = cluster.engine.pending(outdated)
    if not changes:
        return status.observe(cluster)
    if not consent(_plan(cluster, changes)):
        assessment = status.observe(cluster)
        return replace(assessment, findings=(*assessment.findings, _restart_needed(changes)))
    nodes = {node.name for node in cluster.project.spec.nodes}
    if nodes & changes.waiting:
        restarts.rolling(cluster, progress, outdated, only=changes.waiting)
    if sidecars := [name for name in outdated if name not in nodes]:
        restarts.sidecars(cluster, sidecars, progress)
    if left := cluster.engine.pending():
        raise Degraded(f"still needs a restart: {'; '.join(left.summary())}", hint="haop restart --rolling")
    return status.observe(cluster)


def _plan(cluster: Cluster, changes: Restarts) -> tuple[str, ...]:
    spec, observed = cluster.project.spec, cluster.engine.observe()
    nodes = frozenset(node.name for node in spec.nodes)
    primary = observed.primary.name if observed.primary else "the primary"
    lines = list(changes.summary())
    if changes.primary_first(nodes):
        first = [f"the primary {primary} in place"] if changes.settings.get(primary) else []
        others = sorted({*changes.nodes} - {primary})
        lines.append(f"restart {'; then '.join([*first, *([', '.join(others)] if others else [])])}")
    elif names := nodes & changes.waiting:
        standbys = sorted(names - {primary})
        steps = [f"restart {', '.join(standbys)}"] if standbys else []
        lines.append(
            "; ".join([*steps, *([f"switch over; restart {primary} as a standby"] if primary in names else [])])
        )
        lines += ["then restart in place for lowered settings, the new primary first"] if changes.lowers else []
    sidecars = [name for name in changes.outdated if name not in nodes]
    return (*lines, *([f"restart {', '.join(sidecars)}"] if sidecars else []))


def _restart_needed(changes: Restarts) -> Finding:
    return Finding(
        code=NEEDED,
        severity=Severity.INFO,
        message=f"not yet in effect: {'; '.join(changes.summary())}",
        hint="restart one node after the other: haop up --yes",
    )
