"""What `haop list` says after `haop protect --all`: the stacks without a project, and the verdict on the machine."""

# ruff: noqa: PLC0415 - the list of a machine that is not protected as a whole needs none of it

import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from pathlib import Path

from haop.clients.docker.listing import Entry
from haop.diagnostics.inventory.problem import NO_ANSWER, Problem
from haop.diagnostics.inventory.projects import ProjectSummary, Step
from haop.errors import HaopError
from haop.machine.records import HOME, RECOVERY_FILE, Machine
from haop.model.finding import Finding, Severity, not_examined
from haop.model.health import Health
from haop.model.offsite_verdict import OffsiteVerdict
from haop.model.restore_limits import Reach, RestoreLimit, RestoreLimits


@dataclass(frozen=True, slots=True, kw_only=True)
class MachineSummary:
    """The part of the list that is about the machine as a whole."""

    name: str = "the machine"
    stacks: Sequence[ProjectSummary] = ()
    findings: Sequence[Finding] = ()
    gone: Mapping[str, str] = field(default_factory=dict)  # the folder of each such stack's commands
    skipped: Sequence[str] = ()
    offsite: OffsiteVerdict | None = None
    recovery_file: str | None = None

    @property
    def stopped_for_move(self) -> Finding | None:
        return next((finding for finding in self.findings if finding.code == "machine-stopped"), None)

    @property
    def is_healthy(self) -> bool:
        return all(finding.severity is Severity.INFO for finding in self.findings)


UNEXAMINED = MachineSummary(findings=(not_examined("the machine", NO_ANSWER.message),))


def without_members(containers: Sequence[Entry], machine: Machine) -> list[Entry]:
    """Return the containers that belong to no stack of the machine, and to none that the owner has skipped."""
    settled = {*machine.skipped, *(member.project for member in machine.active)}
    return [
        entry
        for entry in containers
        if settled.isdisjoint((entry["Labels"].get("com.docker.compose.project"), *entry["Names"]))
    ]


def examine(machine: Machine) -> Iterator[MachineSummary]:
    """Yield the stacks that have only snapshots, and the machine's findings. It reads records, and asks only Docker."""
    from haop.machine import discovery, file_stack, findings, guard_container

    try:
        engine, is_current = discovery.discover(machine), guard_container.is_current(machine)
    except (HaopError, OSError) as error:
        yield MachineSummary(findings=(not_examined("the machine", str(error)),))
        return
    of_machine = [*findings.of_machine(machine, engine, time.time())]
    if is_current is None and all(finding.code != "machine-stopped" for finding in of_machine):
        of_machine.append(findings.guard_absent())
    stacks = []
    for stack in file_stack.all_of(machine):
        member, found = stack.member, engine.stacks.get(stack.member.project)
        summary = ProjectSummary(
            name=member.name, folder=member.command_folder, step=Step.FILES, needs_up=is_current is False
        )
        try:
            problems, at = stack.findings(found.containers if found else ()), stack.status.read().snapshot_at
            is_healthy = at and all(problem.severity is Severity.INFO for problem in problems)
            nothing = RestoreLimit(Reach.NOTHING)
            limit = RestoreLimit(Reach.POINT_IN_TIME, datetime.fromtimestamp(at, UTC)) if at else nothing
            stacks.append(
                replace(
                    summary,
                    error=None,
                    health=Health.HEALTHY if is_healthy else Health.DEGRADED,
                    is_stopped=not (found and found.runs),
                    restorable=RestoreLimits(nothing, limit) if member.store else RestoreLimits(limit, None),
                    offsite=stack.verdict(problems),
                    findings=tuple(problems),
                )
            )
        except (HaopError, OSError) as error:
            stacks.append(replace(summary, error=Problem.of(error)))
    gone = {
        m.name: m.command_folder
        for m in machine.members.values()
        if m.gone_at and Path(m.command_folder, "haop.toml").exists() and m.project not in machine.skipped
    }
    yield MachineSummary(stacks=stacks, findings=of_machine, gone=gone)


def judged(machine: Machine, examined: MachineSummary, projects: Sequence[ProjectSummary]) -> MachineSummary:
    """Return the summary with the verdict, for which each of these projects has given its own."""
    from haop.machine import findings

    of_files = {project.name: project.offsite for project in examined.stacks}
    of_projects = {project.name: project.offsite for project in projects if project.step is not Step.FILES}
    verdicts = {m.name: of_projects.get(m.cluster) if m.cluster else of_files.get(m.name) for m in machine.active}
    is_drill_running = any(verdict.is_drill_running for verdict in verdicts.values() if verdict)
    return replace(
        examined,
        skipped=[project.removeprefix("/") for project in machine.skipped],
        offsite=replace(findings.verdict(machine, [*examined.findings], verdicts), is_drill_running=is_drill_running),
        recovery_file=str(RECOVERY_FILE.path(HOME)) if machine.store else None,
    )
