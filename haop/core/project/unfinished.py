"""Work that was begun and is not complete: what `haop status` says of it, and the gate that every command passes.

A feature reports its own in its `unfinished.py`; see `haop/features.py`.
"""

from collections.abc import Callable, Collection, Iterable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path

from haop.core.project import Project, intent, locks, moved
from haop.core.state.record import Damaged
from haop.core.state.records import replacement
from haop.core.state.records.replacement import Failure, Replacement, Task
from haop.errors import Refused
from haop.features import feature_modules
from haop.model.finding import Finding, Severity
from haop.model.hint import OnlyUp, commands_of, only_up


@dataclass(frozen=True, slots=True)
class Unfinished:
    """An operation that was begun and is not complete. The hint of its finding names the command that completes it."""

    finding: Finding
    own_commands: Collection[str] = ()  # only these may change the cluster; none: all may
    allows_reading: bool = True  # whether other commands may read the cluster
    includes_up: bool = False  # its command does what `haop up` does, which is allowed but would not complete it

    def allows(self, command: str, *, changing: bool) -> bool:
        """Return whether a command may run while this operation is unfinished; `changing`: it changes the cluster."""
        is_open = not self.own_commands or (self.allows_reading and not changing)
        return is_open or command in self.own_commands


def find(project: Project) -> Iterator[Unfinished]:
    """Yield each unfinished operation of the cluster, and each damaged record of one.

    An interrupted command that includes `haop up` stands for its parts, which `haop up` alone would end.
    """
    works = [*_recorded(project)]
    has_parts = any(work.includes_up and work.finding.code == "interrupted" for work in works)
    return (work for work in works if not (has_parts and isinstance(work.finding.hint, OnlyUp)))


def _recorded(project: Project) -> Iterator[Unfinished]:
    sources: list[Callable[[Project], Iterator[Unfinished]]] = [_unfinished_move]
    sources += [module.unfinished for module in feature_modules("unfinished")]
    for source in (*sources, _unfinished_post_restore, _unfinished_intent):
        try:
            yield from source(project)
        except Damaged as error:
            finding = Finding(code="record-damaged", severity=Severity.WARNING, message=error.message, hint=error.hint)
            yield Unfinished(finding, {"down"})


def require_allowed(project: Project, *names: str, changing: bool = False) -> None:
    """Refuse a command that must not run until an interrupted or running operation, such as `haop move`, is complete.

    `names` are those of one command, such as "restore" and "restore deployment".

    Raises:
        Refused: names the command that completes the work, or the process that is still at it.
    """
    for work in find(project):
        if not any(work.allows(name, changing=changing) for name in names):
            locks.require_not_running(project, *work.own_commands)
            raise Refused(work.finding.message, hint=work.finding.hint)


def usable_hint(project: Project, hint: str | None) -> str | None:
    """Return `hint`, or the hint that completes the unfinished work if that work would refuse the hinted command."""
    return _hint_of_blocking_work(list(find(project)), hint) or hint


def findings(project: Project) -> Iterator[Finding]:
    """Yield the finding of each unfinished operation."""
    return (work.finding for work in find(project))


def with_recovered_tasks(project: Project, found: Iterable[Finding], recovered: Collection[Task]) -> Iterator[Finding]:
    """Yield the findings, with a note in place of the warning of each failed task whose work was done otherwise."""
    record = replacement.read(project)
    failures = record.failures.items() if record else ()
    stale = {_failed_task(record, task, failure): task for task, failure in failures if record and task in recovered}
    for finding in found:
        if record and (task := stale.get(finding)):
            message = f"after haop {record.command} the step '{task}' failed, but works by now; haop up completes it"
            yield Finding(code="step-failed", severity=Severity.INFO, message=message)
        else:
            yield finding


def with_usable_hints(project: Project, found: Collection[Finding]) -> list[Finding]:
    """Return the findings with hints that complete unfinished work, in place of hints that would not."""
    works = list(find(project))
    repairs = {finding.node: finding.hint for finding in found if finding.code == "interrupted"}
    completing_hint = next((work.finding.hint for work in works if work.includes_up), None)

    def hint(finding: Finding) -> str | None:
        if instead := _hint_of_blocking_work(works, finding.hint):
            return instead
        if completing_hint and isinstance(finding.hint, OnlyUp):
            return completing_hint
        if finding.code == "fenced" and "rejoin" in commands_of(finding.hint):
            return repairs.get(finding.node) or repairs.get(None) or finding.hint  # None: of the whole cluster
        return finding.hint

    return [replace(finding, hint=hint(finding)) for finding in found]


def interrupted_finding(message: str, hint: str, node: str | None = None) -> Finding:
    """Return the warning about an interrupted operation."""
    return Finding(code="interrupted", severity=Severity.WARNING, node=node, message=message, hint=hint)


def in_progress(summary: str) -> Unfinished:
    """Return the report of an operation that is still running; it blocks no command."""
    return Unfinished(Finding(code="in-progress", severity=Severity.INFO, message=f"in progress: {summary}"))


def _hint_of_blocking_work(works: Collection[Unfinished], hint: str | None) -> str | None:
    commands = commands_of(hint) - {"adopt"}  # it is run in the application's folder, and finds its cluster itself
    for work in works:
        if work.finding.hint and not all(work.allows(command, changing=True) for command in commands):
            return work.finding.hint
    return None


def _unfinished_move(project: Project) -> Iterator[Unfinished]:
    departure, arrival = moved.departure(project), moved.arrival(project)
    if departure and moved.is_arriving(Path(departure.to)):
        message = f"the move to {departure.to} is not finished, and writes are stopped"
        hint = f"complete it: haop -C {project.root} move {departure.to}"
    elif departure:
        message = f"this cluster has moved to {departure.to}"
        hint = f"work there: haop -C {departure.to} status; to move back: haop move --back"
    elif arrival:
        message = f"this cluster is a copy of the one in {arrival.origin}"
        hint = f"complete the move: haop -C {arrival.origin} move {project.root}; what it does: haop logs"
    else:
        return
    yield Unfinished(interrupted_finding(message, hint), {"move", "copy"}, allows_reading=False)


def _unfinished_post_restore(project: Project) -> Iterator[Unfinished]:
    if not (record := replacement.read(project)):
        return
    if record.is_interrupted and locks.command_record(project):
        yield in_progress(f"the last steps of haop {record.command}")
    elif record.is_interrupted:
        yield Unfinished(interrupted_finding(f"interrupted: haop {record.command}", only_up("complete it")))
    for task, failure in record.failures.items():
        if task is not Task.ROUTES:  # the status tries them by itself
            yield Unfinished(_failed_task(record, task, failure))


def _failed_task(record: Replacement, task: Task, failure: Failure) -> Finding:
    is_danger = task is not Task.STATISTICS
    return Finding(
        code="step-failed",
        severity=Severity.WARNING if is_danger else Severity.INFO,
        message=f"after haop {record.command}, {task.consequence}: {failure.message}",
        hint=failure.remedy if is_danger else None,
    )


def _unfinished_intent(project: Project) -> Iterator[Unfinished]:
    if not (record := intent.read(project)):
        return
    if intent.is_running(project, record):
        yield in_progress(record.summary)
    elif intent.read(project) == record:  # else it has ended just now
        hint = "repair the cluster: " + record.remedy
        if isinstance(record.remedy, OnlyUp):
            hint = only_up("repair the cluster")
        yield Unfinished(interrupted_finding(f"interrupted: {record.summary}", hint, record.node))
