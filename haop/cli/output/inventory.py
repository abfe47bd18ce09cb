"""The result of `haop list`, as text or as JSON."""

import shlex
from collections.abc import Iterator, Sequence
from dataclasses import asdict, dataclass, replace
from datetime import datetime
from typing import Any

from rich.cells import cell_len
from rich.console import Console, ConsoleOptions, RenderResult
from rich.text import Text

from haop.backup.store.verdict import after_stop
from haop.cli.output import Part, Result, styled
from haop.cli.output.fitted_table import Column, FittedTable
from haop.cli.output.status import (
    finding_text,
    findings_document,
    headline,
    restorable_document,
    verdict_document,
    verdict_text,
)
from haop.diagnostics.inventory.containers import UnprotectedContainer
from haop.diagnostics.inventory.problem import Problem
from haop.diagnostics.inventory.projects import ProjectSummary, Step
from haop.diagnostics.inventory.survey import Inventory
from haop.diagnostics.inventory.whole_machine import MachineSummary
from haop.model.finding import Severity
from haop.model.health import Health
from haop.model.offsite_verdict import OffsiteAnswer, OffsiteVerdict
from haop.model.restore_limits import Reach, RestoreLimit
from haop.model.text import elapsed, one_line

_HEADINGS = ("Step", "Health", "Restorable here", "From store", "Needs up")  # after the folder
_UNKNOWN, _CUT = "unknown", "..."
_MIN_FOLDER_WIDTH = 16


def result(inventory: Inventory) -> Result:
    """Return the list, with the exit code 3 if a project has a problem, or does not answer."""
    document = {
        "schema": "haop.list/1",
        "at": inventory.at.isoformat(timespec="milliseconds"),
        "projects": [*map(_project_document, inventory.projects)],
        "unprotected": [*map(asdict, inventory.unprotected)],
        "of_other_users": [*inventory.of_other_users],
        "docker_problem": inventory.docker_problem and asdict(inventory.docker_problem),
        "machine": inventory.machine and _machine_document(inventory.machine),
    }
    is_healthy = all(each.health is Health.HEALTHY for each in inventory.projects)
    is_healthy &= not inventory.machine or inventory.machine.is_healthy
    return Result(_parts(inventory), document, 0 if is_healthy else 3)


def _machine_document(machine: MachineSummary) -> dict[str, Any]:
    return {
        "offsite": verdict_document(machine.offsite),
        "recovery_file": machine.recovery_file,
        "findings": findings_document(machine.findings),
        "gone": [*machine.gone],
        "skipped": [*machine.skipped],
    }


def _machine_parts(machine: MachineSummary) -> Iterator[Part]:
    yield from (styled(finding_text(finding)) for finding in machine.findings)
    for name, folder in machine.gone.items():
        yield one_line(f"{name} is gone, and keeps its last backup; to let that go: haop -C {folder} protect --undo")
    if machine.skipped:
        yield one_line(f"skipped: {', '.join(machine.skipped)}; to protect one, in its folder: haop protect")
    if machine.offsite:
        yield styled(Text.assemble(("the machine ", "bold"), verdict_text(machine.offsite)))
        if machine.offsite.why and machine.offsite.next_step:
            yield styled(f"  hint: {one_line(machine.offsite.next_step)}", "dim")


def _project_document(project: ProjectSummary) -> dict[str, Any]:
    return {
        "name": project.name,
        "folder": project.folder,
        "step": project.step and str(project.step),
        "health": str(project.health or _UNKNOWN),
        "stopped": project.is_stopped,
        "restorable": restorable_document(project.restorable),
        "offsite": verdict_document(project.offsite),
        "needs_up": project.needs_up,
        "problems": [asdict(each) for each in (project.folder_problem, project.error) if each],
        "findings": findings_document(project.findings),
    }


def _parts(inventory: Inventory) -> Iterator[Part]:
    if stopped := inventory.machine and inventory.machine.stopped_for_move:  # That explains all else.
        projects = [replace(project, offsite=after_stop(project.findings)) for project in inventory.projects]
        yield _Projects(projects, inventory.at)
        yield from (_store_line(project.name, project.offsite) for project in projects if project.offsite)
        yield styled(finding_text(stopped))
        return
    if inventory.projects:
        yield _Projects(inventory.projects, inventory.at)
    else:
        yield "you have no project of haop on this machine"
    for project in inventory.projects:
        yield from (styled(_remark(project.name, each)) for each in _problems(project))
        if project.offsite and not (inventory.machine and project.offsite.answer is not OffsiteAnswer.NO):
            yield _store_line(project.name, project.offsite)
    if any(each.needs_up for each in inventory.projects):
        command = "haop up --all" if inventory.machine else "haop -C FOLDER up"
        yield f"to bring a project up to this version of haop: {command}"
    if inventory.machine:
        yield from _machine_parts(inventory.machine)
    if names := inventory.of_other_users:
        yield f"only root and their owners see the projects of other users: {one_line(', '.join(names))}"
    if problem := inventory.docker_problem:
        yield styled(_remark("no container was looked for", problem))
    if inventory.unprotected:
        yield styled("\nPostgreSQL containers that haop does not protect:", "bold")
        yield from (styled(line) for each in inventory.unprotected for line in _container_lines(each))
    if not inventory.machine and (inventory.unprotected or not inventory.projects):
        yield "to protect every stack of this machine, also those without PostgreSQL: haop protect --all"


def _store_line(name: str, verdict: OffsiteVerdict) -> Part:
    return styled(Text.assemble((f"{one_line(name)}: ", "bold"), verdict_text(verdict)))


@dataclass(frozen=True, slots=True)
class _Projects:
    """The table of projects. Each has one line, so the folders get the width that the other columns leave."""

    projects: Sequence[ProjectSummary]
    now: datetime

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> RenderResult:
        rows = [_cells(each, self.now) for each in self.projects]
        widths = (
            max([*map(len, heading.split()), *(len(row[index]) for row in rows)])
            for index, heading in enumerate(_HEADINGS)
        )
        room = max(options.max_width - sum(width + 2 for width in widths) - 3, _MIN_FOLDER_WIDTH)  # with the padding
        table = FittedTable([Column(heading) for heading in ("Folder", *_HEADINGS)])
        for project, row in zip(self.projects, rows, strict=True):
            table.add_row(_end_of(one_line(project.folder or f"({project.name})"), room), *row)
        yield table


def _end_of(path: str, width: int) -> str:
    """Return a path, or its end if it is wider; whole names if one fits.

    >>> [_end_of("/srv/apps/shop/shop-ha", width) for width in (22, 20, 8)]
    ['/srv/apps/shop/shop-ha', '.../shop/shop-ha', '...op-ha']
    """
    if cell_len(path) <= width:
        return path
    ends = [_CUT + path[start:] for start in range(len(path)) if cell_len(_CUT + path[start:]) <= width]
    return next((each for each in ends if each.startswith(f"{_CUT}/")), ends[0])


def _cells(project: ProjectSummary, now: datetime) -> tuple[Text, ...]:
    if limits := project.restorable:
        here, offsite = _age(limits.here, now), _age(limits.offsite, now)
        if project.step is Step.FILES and limits.offsite:  # Its snapshots go only to the store.
            here = Text("–")
        if project.offsite and project.offsite.answer is OffsiteAnswer.NO:  # a line below the table has the reason
            offsite = Text("no", "red")
    elif project.step is Step.FOLLOWER:  # its source takes the backups
        here = offsite = Text("–")
    else:
        here = offsite = Text("none" if project.health else _UNKNOWN)
    return (
        Text(project.step or _UNKNOWN),
        _health(project),
        here,
        offsite,
        {True: Text("yes", "yellow"), False: Text("no"), None: Text("–")}[project.needs_up],
    )


def _health(project: ProjectSummary) -> Text:
    if not project.health:
        return Text(_UNKNOWN, "red")
    verdict = headline(project.health, project.restorable, follows=project.step is Step.FOLLOWER)
    return Text("stopped" if project.is_stopped else verdict.word, verdict.colour)


def _age(limit: RestoreLimit | None, now: datetime) -> Text:
    if not limit:
        return Text("none")
    if limit.until:
        amount, unit, *_ = elapsed(limit.until, now).split()
        return Text(f"{amount} {unit} ago")
    return Text("none" if limit.reach is Reach.NOTHING else limit.reach, "red")


def _problems(project: ProjectSummary) -> Iterator[Problem]:
    """Yield what is wrong with the folder, and the first reason for a health that is not good."""
    can_ask = project.folder and project.step and not project.folder_problem
    details = f"see more: haop -C {shlex.quote(str(project.folder))} status" if can_ask else None
    if worst := next((each for each in project.findings if each.severity is not Severity.INFO), None):
        yield Problem(worst.message, details)
    if project.error:
        yield Problem(project.error.message, details or project.error.hint)
    if project.folder_problem:
        yield project.folder_problem


def _remark(subject: str, problem: Problem) -> Text:
    text = Text.assemble((f"{one_line(subject)}: ", "bold"), one_line(problem.message))
    return text.append(f"\n  hint: {one_line(problem.hint)}", "dim") if problem.hint else text


def _container_lines(container: UnprotectedContainer) -> Iterator[Text]:
    where = f", in {container.folder}" if container.folder and container.obstacle else ""
    yield Text.assemble((one_line(container.name), "bold"), one_line(f" ({container.image}{where})"))
    if container.command:
        yield Text(f"  {one_line(container.command)}")
    if obstacle := container.obstacle:
        yield Text(f"  {one_line(obstacle.message)}")
        for number, line in enumerate((obstacle.hint or "").splitlines()):
            yield Text(f"  {'      ' if number else 'hint: '}{line}", "dim")
