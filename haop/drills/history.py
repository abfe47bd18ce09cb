"""Past drills: reads their stored reports, verifies their files, and finds regressions."""

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from hashlib import sha256
from pathlib import Path
from statistics import median

from haop.core.project import CONFIG, Project
from haop.core.state.records.operations import ALERT_DRILL
from haop.drills.measure import Result
from haop.drills.report import Report
from haop.errors import HaopError, Refused
from haop.model.config.table import did_you_mean
from haop.model.hint import Hint
from haop.model.text import seconds

LAST = "last"

# A run is a regression if its outage is 1.5 times the median and 0.5 s longer, more than scheduling noise explains.
_REGRESSION_FACTOR, _REGRESSION_SECONDS = 1.5, 0.5


@dataclass(frozen=True, slots=True)
class History:
    """The reports, newest first, and the unreadable files with the reason."""

    reports: tuple[Report, ...]
    damaged: Mapping[Path, str]


def history(project: Project) -> History:
    """All completed drills."""
    reports, damaged = [], {}
    for path in _files(project).values():
        try:
            reports.append(read(path))
        except ValueError as error:
            damaged[path] = str(error)
    return History(tuple(sorted(reports, key=lambda report: report.at, reverse=True)), damaged)


@dataclass(frozen=True, slots=True)
class AlertRun:
    """A completed drill of an alert."""

    at: datetime
    alert: str
    verdict: Result
    reason: str | None


def alert_runs(project: Project) -> tuple[AlertRun, ...]:
    """The completed drills of alerts, newest first. They have no report, only an event in the audit trail."""
    runs = []
    for event in project.newest_events():
        verdict, _, reason = (event.detail or "").partition(": ")
        if event.action.startswith(f"{ALERT_DRILL} ") and event.outcome == "done" and verdict in tuple(Result):
            runs.append(
                AlertRun(event.at, event.action.removeprefix(f"{ALERT_DRILL} "), Result(verdict), reason or None)
            )
    return tuple(runs)


def find(project: Project, wanted: str) -> Path:
    """The file of a drill, by its id, a unique prefix of the id, or "last".

    Raises:
        Refused: no drill matches, or several do.
    """
    files = _files(project)
    if not files:
        name = "failover" if project.spec.deployment.manages_nodes else "restore"
        raise Refused("this project has no completed drill", hint=Hint(f"haop drill {name}", "drill"))
    if wanted == LAST:
        return files[max(files, key=lambda name: (name[:1].isdigit(), name))]
    matching = [wanted] if wanted in files else sorted(name for name in files if name.startswith(wanted))
    if not matching:
        raise Refused(
            f"there is no drill '{wanted}'{did_you_mean(wanted, files)}", hint=Hint("haop drill history", "drill")
        )
    if len(matching) > 1:
        raise Refused(f"'{wanted}' matches several drills: {', '.join(matching)}", hint="use a longer part of the id")
    return files[matching[0]]


def load(path: Path) -> Report:
    """Read the report in a file; a failure has an error message and a hint for the operator.

    Raises:
        HaopError: the file is not a drill report.
    """
    try:
        return read(path)
    except ValueError as error:
        raise HaopError(
            f"{path} is not a drill report: {error}", hint=Hint("list the other reports: haop drill history", "drill")
        ) from error


def read(path: Path) -> Report:
    """The report in a file.

    Raises:
        ValueError: the file is not a drill report; with the reason.
    """
    try:
        return Report.decode(path.read_bytes())
    except OSError as error:
        raise ValueError(error.strerror) from error


def _files(project: Project) -> dict[str, Path]:
    return {path.stem: path for path in sorted(project.drills.glob("*.json"))}


def regressions(reports: Sequence[Report], baseline: Report | None) -> Iterator[str]:
    """One message for each drill whose last run is worse than its earlier runs.

    Args:
        reports: newest first.
        baseline: compare with the runs up to this one; None: with all runs before the last.
    """
    for name in dict.fromkeys(report.fault for report in reports):
        last, *earlier = (report for report in reports if report.fault == name)
        before = [each for each in earlier if _comparable(each, last) and (baseline is None or each.at <= baseline.at)]
        if before and (baseline is None or last.at > baseline.at) and (worse := _regression(last, before)):
            yield f"{name} is worse than before: {worse}"


def _comparable(one: Report, other: Report) -> bool:
    """Whether two runs can be compared: without a guard, for example, no time is needed to detect the failure."""
    settings = ("runtime", "engine", "durability")
    return one.promoted_by == other.promoted_by and all(one.settings[key] == other.settings[key] for key in settings)


def _regression(last: Report, before: Sequence[Report]) -> str | None:
    if last.verdict.result is Result.MISSED and any(each.verdict.result is Result.PASSED for each in before):
        return "; ".join(last.verdict.reasons)
    measured = [each for each in map(_outage, before) if each < math.inf]
    now, usual = _outage(last), median(measured) if measured else math.inf
    if now <= max(usual * _REGRESSION_FACTOR, usual + _REGRESSION_SECONDS):
        return None
    return f"writes failed for {seconds(now)}, before for {seconds(usual)}"


def _outage(report: Report) -> float:
    found = report.measured.write_recovery_seconds
    return math.inf if found is None else found


@dataclass(frozen=True, slots=True)
class Evidence:
    """The audit section of a run's HTML report."""

    hashes: Mapping[str, str]  # SHA-256 of each file, by name
    previous: Report | None  # the last run of the same drill


def collect(project: Project, report: Report) -> Evidence:
    """Hash haop.toml and the files of a report that has just been stored, and find the previous run."""
    files = [project.source / CONFIG, *sorted(project.drills.glob(f"{report.id}.*"))]
    earlier = (each for each in history(project).reports if each.id < report.id and each.fault == report.fault)
    return Evidence(
        {file.name: sha256(file.read_bytes()).hexdigest() for file in files if file.exists()}, next(earlier, None)
    )
