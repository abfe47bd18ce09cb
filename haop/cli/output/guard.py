"""The result of `haop guard status`."""

from collections.abc import Iterator
from dataclasses import asdict
from typing import Any

from haop.cli.output import Result
from haop.cli.output.status import findings_document
from haop.core.cluster import Cluster
from haop.core.operations.status import observe
from haop.core.project import Project
from haop.guard import process
from haop.guard.control import Overview
from haop.model.text import one_line


def result(cluster: Cluster, seen: Overview) -> Result:
    project = cluster.project
    is_missing = project.spec.guard.enabled and not (seen.guard and process.works(project, seen.guard))
    return Result(map(one_line, _lines(project, seen)), lambda: _document(cluster, seen), 3 if is_missing else 0)


def _lines(project: Project, seen: Overview) -> Iterator[str]:
    guard = seen.guard
    runtime_problem = process.runtime_problem(project, guard) if guard else None
    problems = [] if runtime_problem else seen.state.get("trouble", [])  # each of them would repeat that reason
    form = "a service, " if guard and guard.is_service else ""
    at_boot = f"started by {seen.starter}" if seen.starter else f"not started; to change that: {seen.remedy}"
    lacks, duty = "no automatic failover", "fail over"
    if not project.spec.deployment.manages_nodes:
        lacks, duty = "no alerts; start it: haop up", "watch the container"
    lines = [
        f"guard running since {guard.since} ({form}process {guard.pid})" if guard else f"guard not running: {lacks}",
        f"priority: {guard.priority}" if guard else None,
        f"at boot: {at_boot}",
        seen.stalled and f"stalled: {seen.stalled}; start a new guard: haop up",
        seen.idle_reason and f"idle: {seen.idle_reason}",
        runtime_problem and f"cannot {duty}: {runtime_problem}; start a new guard: haop up",
        *(f"problem: {line}" for line in problems),
        *(f"{e.at.astimezone():%Y-%m-%d %H:%M:%S} {e.action} {e.outcome}: {e.detail}" for e in seen.events),
    ]
    yield from filter(None, lines)


def _document(cluster: Cluster, seen: Overview) -> dict[str, Any]:
    project, guard = cluster.project, seen.guard
    return {
        "schema": "haop.guard/1",
        "enabled": project.spec.guard.enabled,
        "pid": guard.pid if guard else None,
        "since": guard.since if guard else None,
        "service": guard.is_service if guard else project.spec.guard_is_service,
        "at_boot": seen.starter,
        "stalled": seen.stalled,
        "waits": seen.idle_reason,
        "sees": seen.state,
        "priority": asdict(guard.priority) if guard else None,
        "last": [
            {"at": e.at.isoformat(), "action": e.action, "outcome": e.outcome, "detail": e.detail} for e in seen.events
        ],
        "findings": findings_document(observe(cluster).findings),
    }
