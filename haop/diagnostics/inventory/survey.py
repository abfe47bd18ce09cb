"""Examines all projects and all unprotected containers of this machine at once."""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import Any

from haop.core.state import declarations
from haop.diagnostics.inventory import containers, discovery, projects, whole_machine, workers
from haop.diagnostics.inventory.containers import UnprotectedContainer
from haop.diagnostics.inventory.problem import Problem
from haop.diagnostics.inventory.projects import ProjectSummary
from haop.diagnostics.inventory.whole_machine import MachineSummary
from haop.diagnostics.inventory.workers import Task
from haop.features import OF_ANY_SERVER, feature_modules, sidecar_kinds
from haop.machine.records import HOME, MACHINE
from haop.model.text import one_line
from haop.steps.protect.detection import may_be_postgres
from haop.system import package
from haop.system.clock import SYSTEM_CLOCK

# What a status imports only once it needs it.
_LATE_IMPORTS = ("dotenv", "humanize", "yaml", "haop.backup.commands", "haop.steps.protect.deployment")
_OF_MACHINE = (
    "haop.backup.files.of_project",
    "haop.backup.store.hooks",
    "haop.machine.file_stack",
    "haop.machine.findings",
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Inventory:
    """The result of `haop list`."""

    at: datetime
    projects: Sequence[ProjectSummary]
    unprotected: Sequence[UnprotectedContainer]
    of_other_users: Sequence[str]  # the names of their projects
    docker_problem: Problem | None  # why no container was looked for
    machine: MachineSummary | None = None  # if `haop protect --all` has run


def survey(start: Path, remark: Callable[[str], None]) -> Inventory:
    """Examine this user's projects, with the one around the folder `start`, and the other PostgreSQL containers.

    `remark` is told what the list waits for.
    """

    def on_delay(tasks: Iterable[Task[Any]]) -> None:
        names = ", ".join(dict.fromkeys(one_line(each.result.name) for each in tasks if each.result))
        remark(f"waiting for {names}")

    machine, whole = discovery.discover(start), MACHINE.read_if_intact(HOME)
    if whole:
        machine = replace(machine, containers=whole_machine.without_members(machine.containers, whole))
    of_projects = [
        Task(partial(projects.examine, each), projects.unexamined(each), ProjectSummary) for each in machine.projects
    ]
    of_containers = [
        Task(partial(containers.examine, each), containers.unexamined(each), UnprotectedContainer)
        for each in filter(may_be_postgres, machine.containers)
    ]
    if len(of_projects) + bool(whole) > 1:
        _prepare_forks([*_LATE_IMPORTS, *(_OF_MACHINE if whole else ())])
    of_machine = (
        [Task(partial(whole_machine.examine, whole), whole_machine.UNEXAMINED, MachineSummary)] if whole else []
    )
    workers.run([*of_projects, *of_containers, *of_machine], on_delay)
    summaries, summary = _distinct(each.result for each in of_projects), None
    if whole and (examined := of_machine[0].result):
        summaries += examined.stacks
        summary = whole_machine.judged(whole, examined, summaries)
    return Inventory(
        machine=summary,
        at=SYSTEM_CLOCK.now(),
        projects=sorted(summaries, key=lambda each: each.folder or each.name),
        unprotected=sorted(filter(None, (each.result for each in of_containers)), key=lambda each: each.name),
        of_other_users=machine.of_other_users,
        docker_problem=Problem.of(machine.docker_error) if machine.docker_error else None,
    )


def _prepare_forks(modules: Sequence[str]) -> None:
    """Do once what the process of each project would repeat: the imports take longer than its status."""
    for name in modules:
        import_module(name)
    feature_modules("feature", OF_ANY_SERVER)
    feature_modules("unfinished")
    sidecar_kinds()
    declarations.entries()
    package.digest()


def _distinct(results: Iterable[ProjectSummary | None]) -> list[ProjectSummary]:
    """Return one summary for each cluster. A copied folder, or containers without a folder, may show it again."""
    summaries = [*filter(None, results)]
    opened: dict[str, ProjectSummary] = {}
    for each in summaries:
        if each.records:
            opened.setdefault(each.records, each)
    names = {each.name for each in opened.values() if each.step is not projects.Step.LOCAL}
    return [*opened.values(), *(each for each in summaries if not each.records and each.name not in names)]
