"""Past drills: reads their stored reports, verifies their files, and finds regressions."""

import json
import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass
from datetime import datetime
from hashlib import sha256
from pathlib import Path
from statistics import median
from typing import Any

from haop.drills.ledger import Effects, Restoration
from haop.drills.measure import ClientFigures, Measurement, Result, Verdict
from haop.drills.report import SCHEMA, Application, Event, Expected, Report
from haop.drills.workload import AuditDetails
from haop.errors import HaopError, Refused
from haop.model.config.table import nearest
from haop.model.text import seconds
from haop.project import CONFIG, Project

LAST = "last"
_NUMBER = (int, float)
_NOTHING = type(None)
_MAX_NUMBER = 1e12  # seconds or writes; a larger number cannot be a real measurement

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


def find(project: Project, wanted: str) -> Path:
    """The file of a drill, by its id, a unique prefix of the id, or "last".

    Raises:
        Refused: no drill matches, or several do.
    """
    files = _files(project)
    if not files:
        raise Refused("this project has no completed drill", hint="haop drill failover")
    if wanted == LAST:
        return files[max(files, key=lambda name: (name[:1].isdigit(), name))]
    matching = [wanted] if wanted in files else sorted(name for name in files if name.startswith(wanted))
    if not matching:
        raise Refused(f"there is no drill '{wanted}'{nearest(wanted, files)}", hint="haop drill history")
    if len(matching) > 1:
        raise Refused(f"'{wanted}' matches several drills: {', '.join(matching)}", hint="use a longer part of the id")
    return files[matching[0]]


def load(path: Path) -> Report:
    """Like `read`, but with an error message and a hint for the operator.

    Raises:
        HaopError: the file is not a drill report.
    """
    try:
        return read(path)
    except ValueError as error:
        raise HaopError(
            f"{path} is not a drill report: {error}", hint="list the other reports: haop drill history"
        ) from error


def read(path: Path) -> Report:
    """The report in a file.

    Raises:
        ValueError: the file is not a drill report; with the reason.
    """
    try:
        document = json.loads(path.read_text(encoding="utf-8"), parse_constant=_reject_constant)
    except OSError as error:
        raise ValueError(error.strerror) from error
    except RecursionError as error:
        raise ValueError("nested too deeply") from error
    if not isinstance(document, dict) or document.get("schema") != SCHEMA:
        raise ValueError(f"its schema is not {SCHEMA}")
    return _report(_Fields(document))


def _files(project: Project) -> dict[str, Path]:
    return {path.stem: path for path in sorted((project.state / "drills").glob("*.json"))}


def _reject_constant(constant: str) -> float:
    raise ValueError(f"{constant} is not allowed")


class _Fields:
    """Typed access to the fields of a document. A missing or invalid field raises a ValueError with its name."""

    def __init__(self, document: Mapping[str, Any]) -> None:
        self._document = document

    def take(self, key: str, *kinds: type) -> Any:
        """The field, which must have one of these types."""
        return self._checked(key, self._document.get(key), kinds)

    def list(self, key: str, *kinds: type) -> tuple[Any, ...]:
        """The list, whose items must have one of these types."""
        return tuple(self._checked(key, value, kinds) for value in self.take(key, list))

    def has(self, key: str) -> bool:
        """Whether the document has the field."""
        return key in self._document

    @staticmethod
    def _checked(key: str, value: object, kinds: tuple[type, ...]) -> Any:
        fits = isinstance(value, kinds) and (bool in kinds or not isinstance(value, bool))
        if not fits or (isinstance(value, int | float) and not abs(value) < _MAX_NUMBER):
            raise ValueError(f"'{key}' is missing or invalid")
        if isinstance(value, str):
            value.encode()  # JSON can hold half of a surrogate pair, which cannot be printed
        return value


def _report(fields: _Fields) -> Report:
    buckets, span = fields.list("acknowledged_per_bucket", int), fields.list("bucket_span_seconds", *_NUMBER)
    if not buckets or len(span) != 2:
        raise ValueError("the data of the chart are invalid")
    if not (at := datetime.fromisoformat(fields.take("at", str))).tzinfo:
        raise ValueError("'at' has no time zone")
    if not 2000 <= at.year < 9000:  # other years may not exist in the reader's time zone
        raise ValueError("'at' is invalid")
    return Report(
        id=fields.take("id", str),
        at=at,
        cluster=fields.take("cluster", str),
        fault=fields.take("fault", str),
        old_primary=fields.take("old_primary", str),
        new_primary=fields.take("new_primary", str, _NOTHING),
        measured=_measurement(fields),
        verdict=Verdict(Result(fields.take("verdict", str)), fields.list("reasons", str)),
        events=tuple(map(_event, fields.list("events", dict))),
        buckets=buckets,
        bucket_span=(span[0], span[1]),
        settings=_settings(fields.take("settings", dict)),
        promoted_by=fields.take("promoted_by", str),
        note=fields.take("note", str),
        salvaged_bytes=fields.take("salvaged_bytes", int, _NOTHING),
        application=_application(fields.take("application", dict, _NOTHING)),
        occasion=_occasion(fields.take("occasion", dict, _NOTHING)),
        expected=_expected(fields.take("expected", dict, _NOTHING)),
        took_seconds=fields.take("took_seconds", *_NUMBER, _NOTHING),
    )


def _occasion(document: dict[str, Any] | None) -> AuditDetails:
    fields = _Fields(document or asdict(AuditDetails()))
    return AuditDetails(*(fields.take(key, str) for key in ("operator", "approved_by", "ticket", "reason")))


def _expected(document: dict[str, Any] | None) -> Expected:
    if document is None:
        return Expected()
    fields = _Fields(document)
    band = fields.take("write_recovery_seconds", list, _NOTHING)
    if band is not None:
        best, usual, worst = fields.list("write_recovery_seconds", *_NUMBER)
        band = best, usual, worst
    return Expected(band, fields.take("null_gap_seconds", *_NUMBER, _NOTHING))


def _event(document: dict[str, Any]) -> Event:
    fields = _Fields(document)
    return Event(
        fields.take("seconds", *_NUMBER),
        fields.take("event", str),
        fields.take("node", str, _NOTHING),
        fields.take("source", str, _NOTHING),
    )


def _application(document: dict[str, Any] | None) -> Application | None:
    """None for a drill without an application, and for reports of earlier versions."""
    if document is None:
        return None
    fields = _Fields(document)
    return Application(
        reads=fields.take("reads", int),
        failed_reads=fields.take("failed_reads", int),
        read_recovery_seconds=fields.take("read_recovery_seconds", *_NUMBER, _NOTHING),
        writes=fields.take("writes", int),
        failed_writes=fields.take("failed_writes", int),
        write_recovery_seconds=fields.take("write_recovery_seconds", *_NUMBER, _NOTHING),
        longest_write_gap_seconds=fields.take("longest_write_gap_seconds", *_NUMBER, _NOTHING),
        slowest_seconds=fields.take("slowest_seconds", *_NUMBER),
        cause=fields.take("cause", str, _NOTHING),
    )


def _measurement(fields: _Fields) -> Measurement:
    return Measurement(
        write_recovery_seconds=fields.take("write_recovery_seconds", *_NUMBER, _NOTHING),
        longest_write_gap_seconds=fields.take("longest_write_gap_seconds", *_NUMBER, _NOTHING),
        read_recovery_seconds=fields.take("read_recovery_seconds", *_NUMBER, _NOTHING),
        redundancy_seconds=fields.take("redundancy_seconds", *_NUMBER, _NOTHING),
        acknowledged_before_fault=fields.take("acknowledged_before_fault", int),
        acknowledged_writes=fields.take("acknowledged_writes", int),
        indeterminate_writes=fields.take("indeterminate_writes", int),
        refused_writes=fields.take("refused_writes", int),
        lost=fields.list("lost", int),
        recovered=fields.list("recovered", int),
        unexpected=fields.list("unexpected", int),
        old_primary=fields.list("old_primary_acknowledged", int),
        **_later(fields),
    )


def _later(fields: _Fields) -> dict[str, Any]:
    """The fields that reports of earlier versions lack."""
    if not fields.has("writers"):
        return {}
    return {
        "writers": tuple(map(_client, fields.list("writers", dict))),
        "readers": tuple(map(_client, fields.list("readers", dict))),
        "scripts": tuple(map(_client, fields.list("scripts", dict))) if fields.has("scripts") else (),
        "pause_seconds": fields.take("pause_seconds", *_NUMBER, _NOTHING),
        "doubts": fields.list("doubts", str),
        "cut_short": fields.take("cut_short", str) if fields.has("cut_short") else "",
        "restoration": _restoration(fields),
        **({"effects": _effects(_Fields(fields.take("effects", dict)))} if fields.has("effects") else {}),
    }


def _restoration(fields: _Fields) -> Restoration | None:
    if not fields.has("restoration") or not (found := fields.take("restoration", dict, _NOTHING)):
        return None
    taken = _Fields(found)
    return Restoration(
        backup=taken.take("backup", str),
        expected=taken.take("expected", int),
        missing=taken.take("missing", int),
        surplus=taken.take("surplus", int),
        damage=taken.take("damage", str),
        archive_lag_seconds=taken.take("archive_lag_seconds", *_NUMBER),
    )


def _effects(fields: _Fields) -> Effects:
    return Effects(
        fields.list("duplicate", int),
        fields.list("torn", int),
        fields.list("reordered", int),
        fields.take("unbalanced", int),
    )


def _client(document: dict[str, Any]) -> ClientFigures:
    fields = _Fields(document)
    return ClientFigures(
        client=fields.take("client", str),
        intended=fields.take("intended", int),
        succeeded=fields.take("succeeded", int),
        gap_seconds=fields.take("gap_seconds", *_NUMBER),
        gap_ended=fields.take("gap_ended", bool),
        calm_gap_seconds=fields.take("calm_gap_seconds", *_NUMBER, _NOTHING),
        wait_p50_seconds=fields.take("wait_p50_seconds", *_NUMBER),
        wait_p99_seconds=fields.take("wait_p99_seconds", *_NUMBER),
    )


def _settings(settings: dict[str, Any]) -> dict[str, Any]:
    for key in ("postgres", "engine", "runtime", "durability"):
        _Fields(settings).take(key, str)
    objectives = _Fields(_Fields(settings).take("objectives", dict))
    for key in ("write_recovery_seconds", "read_recovery_seconds", "lost_writes"):
        objectives.take(key, *_NUMBER)
    return settings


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
    files = [project.root / CONFIG, *sorted((project.state / "drills").glob(f"{report.id}.*"))]
    earlier = (each for each in history(project).reports if each.id < report.id and each.fault == report.fault)
    return Evidence(
        {file.name: sha256(file.read_bytes()).hexdigest() for file in files if file.exists()}, next(earlier, None)
    )
