"""Examines one project for `haop list`, in a process of its own: root becomes the project's owner."""

import shlex
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from enum import StrEnum
from pathlib import Path

from haop.core.cluster import Cluster
from haop.core.operations import desired_configuration, status
from haop.core.project import CONFIG, ENV, Project, applied, loading, location, project_folder
from haop.core.state.records.configuration import ADOPTION, APPLIED_CONFIGURATION
from haop.diagnostics.inventory.discovery import Trace
from haop.diagnostics.inventory.problem import NO_ANSWER, Problem
from haop.errors import HaopError
from haop.model.finding import Finding
from haop.model.health import Health
from haop.model.hint import Hint
from haop.model.offsite_verdict import OffsiteVerdict
from haop.model.restore_limits import RestoreLimits
from haop.model.service import State
from haop.system import privileges


class Step(StrEnum):
    """What haop does for a database."""

    PROTECTED = "protected"
    ADOPTED = "adopted"
    CLUSTER = "cluster"  # a new one on Compose
    LOCAL = "local"
    FOLLOWER = "follower"
    HOSTS = "hosts"
    FILES = "files"  # a stack of `haop protect --all` that has only snapshots


@dataclass(frozen=True, slots=True, kw_only=True)
class ProjectSummary:
    """One line of `haop list`. None: it is unknown."""

    name: str
    folder: str | None  # also if it is lost
    records: str | None = None  # equal for two traces of one cluster
    step: Step | None = None
    needs_up: bool | None = None
    folder_problem: Problem | None = None
    error: Problem | None = NO_ANSWER  # why the health is unknown
    health: Health | None = None
    is_stopped: bool = False
    restorable: RestoreLimits | None = None  # also None if the project has no backups
    offsite: OffsiteVerdict | None = None  # also None if it has no store
    findings: tuple[Finding, ...] = ()


def unexamined(trace: Trace) -> ProjectSummary:
    """Return what the trace alone says of a project."""
    return ProjectSummary(name=trace.name, folder=str(trace.folder) if trace.folder else None)


def examine(trace: Trace) -> Iterator[ProjectSummary | None]:
    """Yield what the project's files say, and then its status, too; None if the project no longer exists."""
    summary = unexamined(trace)
    try:
        project, problem = _open(trace)
        # `haop protect --undo` may keep the folder, for the password of a store.
        is_undone = project and project.spec.container and not (trace.state_directory or trace.has_applied_volume)
        if (trace.is_only_remembered or is_undone) and not (project and project.is_applied):
            yield None
            return
        if not project:
            yield replace(summary, error=problem)
            return
        yield (summary := _described(summary, project, problem))
        if project.spec.hosts and project.uses_folder:  # only now: it asks etcd
            project = loading.load(project.root)
        yield _with_status(summary, status.observe(Cluster.of(project)))
    except (HaopError, OSError) as error:
        yield replace(summary, error=Problem.of(error))


def _open(trace: Trace) -> tuple[Project | None, Problem | None]:
    """Return the project, and what is wrong with its folder. Without the folder, the state directory serves."""
    if not trace.state_directory:
        return (trace.folder and _in_folder(trace.folder)) or (None, _lost_folder(trace))
    privileges.become_owner(trace.state_directory)
    without_folder = loading.load_for_guard(trace.state_directory)
    try:
        folder = project_folder.find(without_folder) or trace.folder  # it may have been renamed
        if folder and (opened := _in_folder(folder)) and opened[0].spec.name == without_folder.spec.name:
            return opened
    except (HaopError, OSError) as error:
        return without_folder, Problem.of(error)
    return without_folder, _lost_folder(trace)


def _in_folder(folder: Path) -> tuple[Project, Problem | None] | None:
    if not location.is_project(folder):
        return None
    privileges.become_owner(folder, (folder / CONFIG).resolve())
    project = _without_etcd(folder) or loading.load(folder)
    error = desired_configuration.problem(project)
    return project, Problem.of(error) if error else None


def _without_etcd(folder: Path) -> Project | None:
    """Open the project if it is over several hosts, which may not answer; `load` would ask their etcd."""
    with suppress(HaopError):  # `load` reports it, or does without the applied configuration
        if (project := loading.load_for_guard(folder)).spec.hosts:
            return replace(project, uses_folder=True)
    return None


def _lost_folder(trace: Trace) -> Problem:
    if trace.has_applied_volume:
        folder = shlex.quote(str(trace.folder or trace.name))
        hint = Hint(
            f"write it again: haop join {folder} --name {trace.name}; if you have moved it, run haop up there", "up"
        )
        return Problem("its project folder is lost", hint)
    if trace.state_directory:
        return Problem(
            f"its project folder and its volume of configuration are lost; {trace.state_directory} is left",
            f"if you have deleted the project on purpose, delete that folder, too; else take {CONFIG} and {ENV} from "
            f"{APPLIED_CONFIGURATION.path(trace.state_directory)}",
        )
    return Problem(
        "it has servers on this machine, but no project folder",
        "for a cluster over several hosts, run haop list on the machine from which you operate it",
    )


def _described(summary: ProjectSummary, project: Project, problem: Problem | None) -> ProjectSummary:
    return replace(
        summary,
        name=project.spec.name,
        folder=str(project.root) if project.uses_folder else summary.folder,
        records=str(project.records),
        step=_step(project),
        needs_up=not applied.is_of_this_haop(project),
        folder_problem=problem,
    )


def _step(project: Project) -> Step:
    spec = project.spec
    if spec.container:
        return Step.PROTECTED
    if spec.follows:
        return Step.FOLLOWER
    if spec.hosts:
        return Step.HOSTS
    if not spec.deployment.in_containers:
        return Step.LOCAL
    return Step.ADOPTED if spec.application.service or ADOPTION.exists(project) else Step.CLUSTER


def _with_status(summary: ProjectSummary, found: status.Assessment) -> ProjectSummary:
    return replace(
        summary,
        error=None,
        health=found.health,
        is_stopped=all(node.service.state in {State.STOPPED, State.ABSENT} for node in found.status.nodes),
        restorable=found.restorable,
        offsite=found.offsite,
        findings=found.findings,
    )
