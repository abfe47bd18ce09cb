"""The report of a drill: builds it from a finished run, with the application's figures, and stores it as JSON."""

import json
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from enum import StrEnum
from itertools import pairwise
from pathlib import Path
from typing import Any, Protocol, Self, TypedDict

import msgspec

from haop import __version__
from haop.core.cluster import Cluster
from haop.core.state import mirror
from haop.drills import ledger as ledger_file
from haop.drills.ledger import Ledger, Page
from haop.drills.measure import Measurement, Verdict, acknowledged_per_bucket, judge, measure
from haop.drills.records import DRILL_LEDGER, DRILL_REPORT
from haop.drills.scenarios.base import Drill
from haop.drills.stage import Stage
from haop.drills.workload import AuditDetails, DrillOptions, Route
from haop.model.config.drills import Objectives
from haop.model.server import Server, format_version
from haop.system import state_file
from haop.system.clock import SYSTEM_CLOCK

# If the application recovers within this time after the database, the report names no cause.
_LAG_SECONDS = 1.0
_CAUSES = {
    "it cannot resolve the host name of a node (DNS)": (
        "could not translate host name",
        "name or service not known",
        "getaddrinfo",
        "failed to resolve host",
    ),
    "its connection pool has no working connection": ("pooltimeout", "queuepool", "couldn't get a connection"),
    "its connections stay on a read-only node (25006)": ("25006", "read-only transaction", "read only sql"),
}


SCHEMA = "haop.drill.failover/1"
BUCKETS = 60
_MAX_CLIENTS = 10  # in the timeline
_MAX_NUMBER = 1e12  # seconds or writes; a larger number cannot be a real measurement
# The stored report is flat: it has the fields of `Report` and `Measurement` under these keys, in this order.
_KEYS = """
    schema id at cluster verdict reasons fault old_primary new_primary promoted_by note salvaged_bytes
    write_recovery_seconds longest_write_gap_seconds read_recovery_seconds redundancy_seconds
    acknowledged_writes acknowledged_before_fault indeterminate_writes refused_writes
    lost_writes recovered_writes unexpected_writes old_primary_writes lost recovered unexpected old_primary_acknowledged
    events acknowledged_per_bucket bucket_span_seconds writers readers scripts pause_seconds doubts effects restoration
    cut_short application occasion expected took_seconds settings
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class Application:
    """Figures of the application's pages. None: the page never recovered, or was not requested."""

    reads: int
    failed_reads: int
    read_recovery_seconds: float | None
    writes: int
    failed_writes: int
    write_recovery_seconds: float | None
    longest_write_gap_seconds: float | None = None  # without a successful write page; may last until the end
    slowest_seconds: float
    cause: str | None  # why its writes recovered late; None: they did not

    @property
    def summary(self) -> str:
        """The recovery of write pages, for the audit trail."""
        if not self.writes:
            return ""
        recovered = self.write_recovery_seconds
        return f"application writes {'not recovered' if recovered is None else f'recovered after {recovered:.2f} s'}"


def measure_pages(ledger: Ledger, *, database_seconds: float | None, old: Collection[str]) -> Application | None:
    """Figures of the pages; None if no page was requested.

    Args:
        ledger: the history of the drill.
        database_seconds: how long after the fault the database accepted writes again; None: it did not.
        old: addresses of the old primary, as host and port.
    """
    if not ledger.pages:
        return None
    fault_at = ledger.fault_at
    kinds = {write: [page for page in ledger.pages if page.write is write] for write in (False, True)}
    reads, writes = kinds[False], kinds[True]
    recovered = _recovery(writes, fault_at, zero_without_failure=not ledger.fails_over)
    return Application(
        reads=len(reads),
        failed_reads=sum(not page.served for page in reads),
        read_recovery_seconds=_recovery(reads, fault_at, zero_without_failure=True),
        writes=len(writes),
        failed_writes=sum(not page.served for page in writes),
        write_recovery_seconds=recovered,
        longest_write_gap_seconds=_longest_gap(writes, ledger.ended_at),
        slowest_seconds=max(page.ended - page.begun for page in ledger.pages),
        cause=_cause(ledger, fault_at=fault_at, recovered=recovered, database=database_seconds, old=old)
        if writes
        else None,
    )


def _recovery(pages: Sequence[Page], fault_at: float, *, zero_without_failure: bool) -> float | None:
    """Seconds until the first successful page after the last failed one; optionally 0.0 if none failed."""
    after = [page for page in pages if page.ended >= fault_at]
    failed = [page.begun for page in after if not page.served]
    if not failed and zero_without_failure:
        return 0.0 if after else None
    since = max(failed, default=fault_at)
    return min((page.ended - fault_at for page in after if page.served and page.begun > since), default=None)


def _longest_gap(pages: Sequence[Page], ended_at: float) -> float | None:
    ended = sorted(page.ended for page in pages if page.served)
    return max(later - earlier for earlier, later in pairwise([*ended, max(ended_at, ended[-1])])) if ended else None


def _cause(
    ledger: Ledger, *, fault_at: float, recovered: float | None, database: float | None, old: Collection[str]
) -> str | None:
    if database is None or (recovered is not None and recovered - database <= _LAG_SECONDS):
        return None
    since = fault_at + database
    if any(target.address in old for target in ledger.write_targets if target.at > since):
        return "its connections stay on the old primary"
    late = (page for page in ledger.pages if page.write and not page.served and page.ended > since)
    errors = " ".join(page.error.lower() for page in late)
    return next(
        (cause for cause, patterns in _CAUSES.items() if any(pattern in errors for pattern in patterns)), "unknown"
    )


class Promoter(StrEnum):
    """The component that promoted the new primary."""

    DRILL = "haop drill"
    GUARD = "guard"
    ENGINE = "patroni"
    COMMAND = "haop"
    NONE = "none"


NOTES = {
    Promoter.DRILL: "without an active guard there is no automatic failover: this drill promoted the standby itself, "
    "and its figures exclude the time to detect the failure",
    Promoter.GUARD: "the guard promoted the standby: the figures include the time to detect the failure",
    Promoter.ENGINE: "Patroni promoted the standby: the figures include the time to detect the failure",
    Promoter.COMMAND: "a planned change: there was no failure to detect",
    Promoter.NONE: "no standby was promoted",
}


@dataclass(frozen=True, slots=True)
class Expected:
    """Estimates made before the drill. None: unknown."""

    write_recovery_seconds: tuple[float, float, float] | None = None  # at best, usually, at worst
    null_gap_seconds: float | None = None  # the longest gap of a writer in the last null drill


class Run(Protocol):
    """The attributes of a finished `DrillRun` that the report needs."""

    drill: Drill
    began_at: datetime
    cluster: Cluster
    ledger: Ledger
    server: Server
    stage: Stage
    options: DrillOptions
    expected: Expected
    route: Route

    @property
    def id(self) -> str:
        """The stem of the run's file names."""

    @property
    def objectives(self) -> Objectives:
        """The objectives that apply to this drill."""


@dataclass(frozen=True, slots=True)
class Event:
    """One line of the timeline."""

    seconds: float  # after the fault
    event: str
    node: str | None = None
    source: str | None = None  # a `Source`, or "clients"; None in reports of earlier versions


@dataclass(frozen=True, slots=True, kw_only=True)
class Report:
    """All results of a drill."""

    id: str
    at: datetime
    cluster: str
    fault: str
    old_primary: str
    new_primary: str | None
    measured: Measurement
    verdict: Verdict
    events: tuple[Event, ...]
    buckets: tuple[int, ...]
    bucket_span: tuple[float, float]  # seconds after the fault
    settings: dict[str, Any]
    promoted_by: str
    note: str
    salvaged_bytes: int | None = None  # WAL that only the dead primary had; None if unknown
    application: Application | None = None  # if haop.toml names pages of one
    # Reports of earlier versions do not have these.
    occasion: AuditDetails = field(default_factory=AuditDetails)
    expected: Expected = field(default_factory=Expected)
    took_seconds: float | None = None  # from the health check to the report

    @property
    def summary(self) -> str:
        """The main figures in a phrase, for the audit trail."""
        m = self.measured
        seconds = m.write_recovery_seconds
        writes = "writes not recovered" if seconds is None else f"writes recovered after {seconds:.2f} s"
        summary = f"{writes}, {len(m.lost)} of {m.acknowledged_writes} acknowledged writes lost"
        pages = self.application.summary if self.application else ""
        return f"{summary}; {pages}" if pages else summary

    def document(self) -> dict[str, Any]:
        """The report as JSON: raw numbers, in seconds."""
        fields = msgspec.to_builtins(self)
        measured = fields["measured"]
        flat = {
            **measured,
            **fields,
            **{f"{kind}_writes": len(measured[kind]) for kind in ("lost", "recovered", "unexpected", "old_primary")},
            "schema": SCHEMA,
            "at": self.at.isoformat(timespec="milliseconds"),
            "verdict": str(self.verdict.result),
            "reasons": self.verdict.reasons,
            "old_primary_acknowledged": measured["old_primary"],
            "acknowledged_per_bucket": self.buckets,
            "bucket_span_seconds": self.bucket_span,
        }
        return {key: list(flat[key]) if isinstance(flat[key], tuple) else flat[key] for key in _KEYS.split()}

    @classmethod
    def decode(cls, stored: bytes) -> Self:
        """Parse the JSON of `document`. Fields that earlier versions did not store get their defaults.

        Raises:
            ValueError: it is not a drill report; with the reason.
        """
        try:
            flat = msgspec.json.decode(stored)
            if not isinstance(flat, dict) or flat.get("schema") != SCHEMA:
                raise ValueError(f"its schema is not {SCHEMA}")
            nested = {
                "measured": {**flat, "old_primary": flat.get("old_primary_acknowledged")},
                "verdict": {"result": flat.get("verdict"), "reasons": flat.get("reasons")},
                "buckets": flat.get("acknowledged_per_bucket"),
                "bucket_span": flat.get("bucket_span_seconds"),
            }
            report = msgspec.convert(flat | nested, cls)
            _require_bounded("report", flat | {"settings": msgspec.convert(report.settings, _RequiredSettings)})
        except RecursionError as error:
            raise ValueError("nested too deeply") from error
        if not report.buckets:
            raise ValueError("the data of the chart are invalid")
        if not report.at.tzinfo:
            raise ValueError("'at' has no time zone")
        if not 2000 <= report.at.year < 9000:  # other years may not exist in the reader's time zone
            raise ValueError("'at' is invalid")
        return report


class _RequiredObjectives(TypedDict):
    write_recovery_seconds: float
    read_recovery_seconds: float
    lost_writes: float


class _RequiredSettings(TypedDict):
    """The keys of `Report.settings` that every version has stored, and that the output needs."""

    postgres: str
    engine: str
    runtime: str
    durability: str
    objectives: _RequiredObjectives


def _require_bounded(key: str, value: object) -> None:
    if isinstance(value, dict):
        for name, item in value.items():
            _require_bounded(name, item)
    elif isinstance(value, list):
        for item in value:
            _require_bounded(key, item)
    elif isinstance(value, int | float) and abs(value) >= _MAX_NUMBER:
        raise ValueError(f"'{key}' is invalid")


def compile_report(run: Run) -> Report:
    """Measure and judge a finished drill, and store its report and ledger under `.haop/drills/`."""
    ledger, project = run.ledger, run.cluster.project
    start, end, fault_at = ledger.begun_at, ledger.ended_at, ledger.fault_at
    measured, promoter = measure(ledger), _promoter(run)
    old = (str(run.cluster.runtime.endpoint(ledger.old_primary)), f"{ledger.old_primary}:5432")
    report = Report(
        id=run.id,
        at=run.began_at,
        cluster=run.cluster.project.spec.name,
        fault=run.drill.name,
        old_primary=ledger.old_primary,
        new_primary=run.stage.new_primary,
        measured=measured,
        verdict=judge(measured, run.objectives),
        events=_events(run, measured),
        buckets=acknowledged_per_bucket(ledger, start=start, end=end, buckets=BUCKETS),
        bucket_span=(start - fault_at, end - fault_at),
        settings=_settings(run),
        promoted_by=promoter,
        note=NOTES[promoter] if len(run.stage.nodes) > 1 else "the test clients wrote only to haop's own database",
        salvaged_bytes=run.stage.salvaged_bytes,
        application=measure_pages(ledger, database_seconds=measured.write_recovery_seconds, old=old),
        occasion=run.options.occasion,
        expected=run.expected,
        took_seconds=round((SYSTEM_CLOCK.now() - run.began_at).total_seconds(), 1),
    )
    ledger_file.store(DRILL_LEDGER.named(run.id).path(project), ledger)
    store(DRILL_REPORT.named(run.id).path(project), report)
    return report


def _promoter(run: Run) -> Promoter:
    if run.drill.moves_primary:
        return Promoter.COMMAND
    if not run.stage.new_primary:
        return Promoter.NONE
    if not run.cluster.deployment.has_guard:
        return Promoter.ENGINE
    return Promoter.GUARD if run.stage.guarded else Promoter.DRILL


def store(path: Path, report: Report) -> None:
    """Write the report atomically."""
    state_file.replace(path, json.dumps(report.document(), indent=2) + "\n")
    mirror.copy_or_warn(path)


def _events(run: Run, measured: Measurement) -> tuple[Event, ...]:
    fault_at = run.ledger.fault_at
    events = [Event(each.at - fault_at, each.event, each.node, each.source) for each in run.ledger.moments]
    if run.ledger.fails_over and measured.write_recovery_seconds is not None:
        recovered = measured.write_recovery_seconds
        events.append(Event(recovered, "first surviving write", run.stage.new_primary, "clients"))
        for log in run.ledger.writers[:_MAX_CLIENTS]:
            successes = (ended - fault_at for _, ended in log.successes(surviving=True))
            if (resumed := next((at for at in successes if at >= recovered), None)) is not None:
                events.append(Event(resumed, f"{log.client} writes again", run.stage.new_primary, "clients"))
    if measured.redundancy_seconds is not None and len(run.stage.nodes) > 1:
        events.append(Event(measured.redundancy_seconds, "every standby streams", None, "drill"))
    return tuple(sorted(events, key=lambda event: event.seconds))


def _settings(run: Run) -> dict[str, Any]:
    """The settings that the figures depend on."""
    spec = run.cluster.project.spec
    nodes: Sequence[str] = [node.name for node in spec.nodes]
    return {
        "haop": __version__,
        "postgres": format_version(run.server.version_num),
        "runtime": spec.runtime,
        "engine": spec.engine,
        "durability": str(spec.durability),
        "environment": spec.environment,
        "tls": run.server.tls,
        "nodes": list(nodes),
        "route": run.route.name,
        "parameters": dict(spec.parameters),
        "objectives": run.objectives.document(),
        **({"every_days": round(spec.drill_every_seconds / 86400, 1)} if spec.drill_every_seconds else {}),
    }
