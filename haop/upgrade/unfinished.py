"""Upgrades that are not finished."""

from collections.abc import Iterator

from haop.core.project import Project, locks
from haop.core.project.unfinished import Unfinished
from haop.model.finding import Finding, Severity, advice
from haop.upgrade import records


def unfinished(project: Project) -> Iterator[Unfinished]:
    if (left := records.read_minor(project)) is not None:
        names = ", ".join(sorted({name for name, _ in left}))
        unused = f": indexes on text may be out of service in {names}, and their tables may reject writes"
        message = "a minor upgrade is not complete" + (unused if left else "")
        severity = Severity.ERROR if left else Severity.WARNING
        yield Unfinished(_running(project, "a minor upgrade") or _interrupted(message, records.MINOR_REMEDY, severity))
    if not (begun := records.read(project)):
        return
    if begun.is_settled:
        hint = "to delete them: haop upgrade --finish"
        yield Unfinished(advice(code="upgrade-data-kept", message=f"{begun.unused_data} are kept", hint=hint))
        return
    severity = Severity.ERROR if begun.is_switching else Severity.WARNING
    finding = _running(project, begun.summary) or _interrupted(
        f"{begun.summary} was interrupted", begun.remedy, severity
    )
    yield Unfinished(finding, {"upgrade"} if begun.is_switching else ())


def _running(project: Project, summary: str) -> Finding | None:
    if (holder := locks.command_record(project)) and holder["command"] == "upgrade":
        return Finding(code="upgrade-running", severity=Severity.INFO, message=f"{summary} is running")
    return None


def _interrupted(message: str, hint: str, severity: Severity = Severity.WARNING) -> Finding:
    return Finding(code="upgrade-interrupted", severity=severity, message=message, hint=hint)
