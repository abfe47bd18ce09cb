"""Explains why services do not run, where the reason is not itself a finding.

The catalog of findings can only relate findings to each other.
"""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace

from haop.core.cluster import Cluster, adopted_volume
from haop.core.cluster.feature import features
from haop.core.project import guard_hold
from haop.core.state.records import pairing, replacement
from haop.core.state.records.failover import PAUSE_DOWN, PAUSE_STOPPED
from haop.core.state.records.pairing import Stage
from haop.core.state.records.replacement import Task
from haop.errors import HaopError
from haop.model.finding import Finding
from haop.model.hint import Hint, only_up
from haop.model.status import ClusterStatus

_STOPPED = {"addon-down", "unreachable"}


def explained(cluster: Cluster, status: ClusterStatus, findings: Sequence[Finding]) -> Sequence[Finding]:
    """Return the findings, with what the cluster's records say about services that do not run."""
    with suppress(HaopError, OSError):  # the findings are then reported without the explanation
        findings = _without_resting(cluster, findings)
        findings = _with_late_start(cluster, findings)
        findings = _with_cause_of_outage(cluster, status, findings)
    return findings


def _without_resting(cluster: Cluster, findings: Sequence[Finding]) -> Sequence[Finding]:
    """Return the findings without those about services that rest because this machine takes no writes.

    A server on fenced data remains a problem.
    """
    spec = cluster.project.spec
    if pairing.stage_of(cluster.project.records) in {Stage.YIELDED, Stage.DEMOTED}:
        resting = {*(node.name for node in spec.nodes), *spec.as_follower().resting, *spec.application.sidecars}
    elif spec.follows:
        resting = set(spec.application.sidecars)
    else:
        return findings
    return [each for each in findings if each.node not in resting or each.code == "fence-broken"]


def _with_late_start(cluster: Cluster, findings: Sequence[Finding]) -> Sequence[Finding]:
    """Return the findings with a better hint for services that wait for the post-restore tasks.

    The logs of these services say nothing.
    """
    spec = cluster.project.spec
    replaced = replacement.pending(cluster.project)
    if not (replaced and Task.ARCHIVE in replaced.tasks):
        return findings
    failure = replaced.failures.get(Task.ARCHIVE)
    hint = failure.remedy if failure else only_up()
    late = {
        name for feature in features(cluster.deployment, of_follower=spec.follows) for name in feature.late_sidecars
    }
    late |= {name for name, sidecar in spec.sidecars.items() if sidecar.name in late}
    return [replace(each, hint=hint) if each.node in late and each.hint else each for each in findings]


def _with_cause_of_outage(cluster: Cluster, status: ClusterStatus, findings: Sequence[Finding]) -> Sequence[Finding]:
    """Return the findings with the cause of an outage: the nodes were stopped, or their data are on another machine."""
    outage = next((each for each in findings if each.code == "no-primary"), None)
    if not outage or any(status.reachable) or not cluster.deployment.manages_nodes:
        return findings
    if node := adopted_volume.missing(cluster, status):  # no other hint can help without the data
        volume = cluster.project.spec.application.volumes[node]
        message = f"no node answers: the adopted volume {volume} is not on this machine"
        hint = Hint(
            "if the data are lost: haop restore cluster; on a second machine: haop follow ssh://USER@HOST/FOLDER",
            "restore",
        )
        elsewhere = replace(outage, message=message, hint=hint)
        return [elsewhere, *(replace(each, hint=None) for each in findings if each is not outage)]
    pause = guard_hold.current_pause(cluster.project)
    if not (pause and pause.why in {PAUSE_DOWN, PAUSE_STOPPED}) or any(n.service.has_failed for n in status.nodes):
        return findings
    stopped = replace(outage, message=f"{outage.message}: the cluster was stopped on purpose, with {pause.why}")
    if pause.why == PAUSE_DOWN:  # one command starts them all
        findings = [replace(each, hint=None) if each.code in _STOPPED else each for each in findings]
    return [stopped if each is outage else each for each in findings]
