"""Renders the report of a run or a suite as one self-contained HTML file."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from itertools import islice
from pathlib import Path
from typing import Self

from haop.core.project import Project, rendering
from haop.drills import summary
from haop.drills.history import Evidence
from haop.drills.ledger import Ledger, Log
from haop.drills.measure import Result
from haop.drills.records import DRILL_PAGE
from haop.drills.report import Report
from haop.drills.scenarios import drills
from haop.drills.scenarios.base import Drill
from haop.drills.series import Suite
from haop.drills.summary import AnomalousRow, anomalous_rows
from haop.model.text import shortened

_SPAN_SECONDS, _MAX_SPANS = 0.05, 400
_WIDTH, _HEIGHT = 720.0, 44.0
_MAX_ROWS = 100


@dataclass(frozen=True, slots=True)
class Lane:
    """One client's row in the chart: its acknowledged operations per time bucket."""

    name: str
    counts: tuple[int, ...]
    note: str
    wanted: float = 0.0  # the operations that the client intended per bucket

    @property
    def path(self) -> str:
        """The counts as the outline of an SVG area."""
        width = _WIDTH / len(self.counts)
        steps = [f"V{self.level(count):.1f}H{width * (number + 1):.1f}" for number, count in enumerate(self.counts)]
        return f"M0 {_HEIGHT:g}{''.join(steps)}V{_HEIGHT:g}Z"

    def level(self, count: float) -> float:
        """The height at which a count is drawn."""
        return _HEIGHT * (1 - count / (max(*self.counts, self.wanted) or 1))


def page_of(project: Project, drill: str) -> Path:
    """The path of a run's HTML report."""
    return DRILL_PAGE.named(drill).path(project)


@dataclass(frozen=True, slots=True, kw_only=True)
class View:
    """The template variables for one run."""

    report: Report
    headline: str
    outcome: str
    figures: tuple[summary.Figure, ...]
    recovery: summary.Figure
    loss: summary.Figure
    phases: tuple[summary.Phase, ...]
    advice: tuple[str, ...]
    lanes: tuple[Lane, ...]
    span: float  # the width of a bucket, in seconds
    begun: float  # seconds after the fault
    ended: float
    rows: tuple[AnomalousRow, ...]  # the first anomalous rows

    @classmethod
    def of(cls, report: Report, ledger: Ledger | None) -> Self:
        """Build the view. Without a ledger, which earlier versions did not store, it has no lanes."""
        begun, ended = report.bucket_span
        lanes, span = _lanes(report, ledger, begun, ended) if ledger else ((), _SPAN_SECONDS)
        return cls(
            report=report,
            headline=summary.headline(report),
            outcome=summary.outcome(report),
            figures=tuple(summary.figures(report)),
            recovery=summary.recovery(report),
            loss=summary.loss(report),
            phases=summary.phases(report),
            advice=tuple(summary.advice(report)),
            lanes=lanes,
            span=span,
            begun=begun,
            ended=ended,
            rows=_rows(ledger, report) if ledger else (),
        )

    @property
    def drill(self) -> Drill:
        return drills()[self.report.fault]


def run_page(report: Report, ledger: Ledger | None, evidence: Evidence | None = None) -> str:
    """The page of one run."""
    return _page(
        "drill.html",
        run=View.of(report, ledger),
        caveat=summary.caveat([report]),
        evidence=evidence,
        headline_of=summary.headline,
    )


def suite_page(suite: Suite, ledger_of: Callable[[Report], Ledger | None]) -> str:
    """The page of several drills: a matrix, then the worst run of each.

    Args:
        suite: with at least one run.
        ledger_of: returns the ledger of a run, or None if it is not stored.
    """
    reports = suite.reports
    views = [View.of(series.worst_run, ledger_of(series.worst_run)) for series in suite.series if series.reports]
    return _page(
        "drill-suite.html",
        suite=suite,
        caveat=summary.caveat(reports),
        views=views,
        cluster=reports[0].cluster,
        headings=summary.HEADINGS,
        rows=[summary.row(series) for series in suite.series],
        runs=len(reports),
        passed=sum(report.verdict.result is Result.PASSED for report in reports),
        lost=sum(series.lost for series in suite.series),
        begun=min(report.at for report in reports),
        ended=max(report.at for report in reports),
    )


def _page(name: str, **values: object) -> str:
    return rendering.html_page(name, {"plain": shortened, "width": _WIDTH, "height": _HEIGHT, **values})


def _lanes(report: Report, ledger: Ledger, begun: float, ended: float) -> tuple[tuple[Lane, ...], float]:
    """A lane for each client, and the width of a bucket in seconds."""
    span = _SPAN_SECONDS
    while (ended - begun) / span > _MAX_SPANS:
        span *= 2
    number = int((ended - begun) / span) + 1
    start = ledger.fault_at + begun
    clients = {
        figures.client: figures
        for figures in (*report.measured.writers, *report.measured.scripts, *report.measured.readers)
    }

    def counts(times: Iterable[float]) -> tuple[int, ...]:
        found = [0] * number
        for time in times:
            if 0 <= (index := int((time - start) / span)) < number:
                found[index] += 1
        return tuple(found)

    def lane(log: Log) -> Lane:
        figures = clients[log.client]
        note = f"{figures.succeeded:,} of {figures.intended:,} intended; longest gap {summary.gap(figures)}"
        return Lane(log.client, counts(ended for _, ended in log.successes(surviving=False)), note, span / log.pace)

    lanes = [lane(log) for log in (*ledger.writers, *ledger.scripts, *ledger.readers)]
    for write, name in ((False, "read page"), (True, "write page")):
        if pages := [page for page in ledger.pages if page.write is write]:
            served = [page.ended for page in pages if page.served]
            lanes.append(Lane(name, counts(served), f"{len(served):,} of {len(pages):,} requests served"))
    return tuple(lanes), span


def _rows(ledger: Ledger, report: Report) -> tuple[AnomalousRow, ...]:
    found = anomalous_rows(ledger, report.measured)
    return tuple(islice((row for row in found if row.kind != "recovered"), _MAX_ROWS))
