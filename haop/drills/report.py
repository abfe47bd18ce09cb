"""The report of a drill: stored as JSON, and shown on the command line."""

import json
from dataclasses import asdict, dataclass, field
from datetime import datetime
from enum import StrEnum
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

from haop import __version__
from haop.cluster import Cluster
from haop.drills import ledger_file
from haop.drills.application import Application, measure_pages
from haop.drills.catalogue.base import Drill
from haop.drills.ledger import Ledger
from haop.drills.measure import Measurement, acknowledged_per_bucket, measure
from haop.drills.options import DrillOptions, Occasion
from haop.drills.route import Route
from haop.drills.stage import Stage
from haop.drills.verdict import Verdict, judge
from haop.model.config.drills import Objectives
from haop.model.server import Server, version
from haop.system import state_file
from haop.system.clock import SYSTEM_CLOCK

if TYPE_CHECKING:
    from collections.abc import Sequence

SCHEMA = "haop.drill.failover/1"
BUCKETS = 60
_MOST_CLIENTS = 10  # in the timeline


class Promoter(StrEnum):
    """Who moved the primary role."""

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
    """What could be expected before the drill. None: unknown."""

    write_recovery_seconds: tuple[float, float, float] | None = None  # at best, usually, at worst
    null_gap_seconds: float | None = None  # the longest gap of a writer in the last drill that broke nothing


class Run(Protocol):
    """What the report needs from a finished drill."""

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
        """The name of its files."""

    @property
    def objectives(self) -> Objectives:
        """What the drill is judged by."""


class Event(NamedTuple):
    """One line of the timeline."""

    seconds: float  # after the fault
    event: str
    node: str | None = None
    source: str | None = None  # who says so; None in reports of earlier versions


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
    occasion: Occasion = field(default_factory=Occasion)
    expected: Expected = field(default_factory=Expected)
    took_seconds: float | None = None  # from the check to the report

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
        m = self.measured
        return {
            "schema": SCHEMA,
            "id": self.id,
            "at": self.at.isoformat(timespec="milliseconds"),
            "cluster": self.cluster,
            "verdict": str(self.verdict.word),
            "reasons": list(self.verdict.reasons),
            "fault": self.fault,
            "old_primary": self.old_primary,
            "new_primary": self.new_primary,
            "promoted_by": self.promoted_by,
            "note": self.note,
            "salvaged_bytes": self.salvaged_bytes,
            "write_recovery_seconds": m.write_recovery_seconds,
            "longest_write_gap_seconds": m.longest_write_gap_seconds,
            "read_recovery_seconds": m.read_recovery_seconds,
            "redundancy_seconds": m.redundancy_seconds,
            "acknowledged_writes": m.acknowledged_writes,
            "acknowledged_before_fault": m.acknowledged_before_fault,
            "indeterminate_writes": m.indeterminate_writes,
            "refused_writes": m.refused_writes,
            "lost_writes": len(m.lost),
            "recovered_writes": len(m.recovered),
            "unexpected_writes": len(m.unexpected),
            "old_primary_writes": len(m.old_primary),
            "lost": list(m.lost),
            "recovered": list(m.recovered),
            "unexpected": list(m.unexpected),
            "old_primary_acknowledged": list(m.old_primary),
            "events": [event._asdict() for event in self.events],
            "acknowledged_per_bucket": list(self.buckets),
            "bucket_span_seconds": list(self.bucket_span),
            "writers": [asdict(client) for client in m.writers],
            "readers": [asdict(client) for client in m.readers],
            "scripts": [asdict(client) for client in m.scripts],
            "pause_seconds": m.pause_seconds,
            "doubts": list(m.doubts),
            "effects": m.effects._asdict(),
            "restoration": asdict(m.restoration) if m.restoration else None,
            "cut_short": m.cut_short,
            "application": asdict(self.application) if self.application else None,
            "occasion": asdict(self.occasion),
            "expected": asdict(self.expected),
            "took_seconds": self.took_seconds,
            "settings": self.settings,
        }


def compile_report(run: Run) -> Report:
    """Measure and judge a finished drill; stores the report under `.haop/drills/`, beside the whole history."""
    ledger, folder = run.ledger, run.cluster.project.state / "drills"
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
        note=NOTES[promoter],
        salvaged_bytes=run.stage.salvaged_bytes,
        application=measure_pages(ledger, database_seconds=measured.write_recovery_seconds, old=old),
        occasion=run.options.occasion,
        expected=run.expected,
        took_seconds=round((SYSTEM_CLOCK.now() - run.began_at).total_seconds(), 1),
    )
    ledger_file.store(folder / f"{run.id}.ledger.gz", ledger)
    store(folder / f"{run.id}.json", report)
    return report


def _promoter(run: Run) -> Promoter:
    if run.drill.moves_primary:
        return Promoter.COMMAND
    if not run.stage.new_primary:
        return Promoter.NONE
    if run.cluster.engine.promotes_itself:
        return Promoter.ENGINE
    return Promoter.GUARD if run.stage.guarded else Promoter.DRILL


def store(path: Path, report: Report) -> None:
    """Write the report atomically."""
    state_file.replace(path, json.dumps(report.document(), indent=2) + "\n")


def _events(run: Run, measured: Measurement) -> tuple[Event, ...]:
    fault_at = run.ledger.fault_at
    events = [Event(each.at - fault_at, each.event, each.node, each.source) for each in run.ledger.moments]
    if run.ledger.fails_over and measured.write_recovery_seconds is not None:
        recovered = measured.write_recovery_seconds
        events.append(Event(recovered, "first surviving write", run.stage.new_primary, "clients"))
        for log in run.ledger.writers[:_MOST_CLIENTS]:
            successes = (ended - fault_at for _, ended in log.successes(kept=True))
            if (again := next((at for at in successes if at >= recovered), None)) is not None:
                events.append(Event(again, f"{log.client} writes again", run.stage.new_primary, "clients"))
    if measured.redundancy_seconds is not None:
        events.append(Event(measured.redundancy_seconds, "every standby streams", None, "drill"))
    return tuple(sorted(events, key=lambda event: event.seconds))


def _settings(run: Run) -> dict[str, Any]:
    """The settings that the figures depend on."""
    spec = run.cluster.project.spec
    nodes: Sequence[str] = [node.name for node in spec.nodes]
    return {
        "haop": __version__,
        "postgres": version(run.server.version_num),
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
