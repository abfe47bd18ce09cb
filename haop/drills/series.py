"""Several runs of drills, and the spread of their figures. Pure."""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from haop.drills.measure import Result
from haop.drills.report import Report

SCHEMA, SUITE_SCHEMA = "haop.drill.repeat/1", "haop.drill.suite/1"
FIGURES = ("write_recovery_seconds", "read_recovery_seconds", "redundancy_seconds")
ENOUGH_FOR_P95 = 20  # with fewer runs the 95th percentile is the maximum


@dataclass(frozen=True, slots=True)
class Spread:
    """Percentiles of one figure over several drills, by nearest rank. None: not measurable, counted as the worst."""

    p50: float | None
    p95: float | None
    max: float | None


def spread(figures: Sequence[float | None]) -> Spread:
    """The median, the 95th percentile and the maximum.

    >>> spread([0.3, 0.1, 0.2])
    Spread(p50=0.2, p95=0.3, max=0.3)
    >>> spread([0.1, 0.2, None])
    Spread(p50=0.2, p95=None, max=None)
    """
    measured = sorted(figure for figure in figures if figure is not None)
    ordered = [*measured, *(None for figure in figures if figure is None)]

    def rank(share: float) -> float | None:
        return ordered[math.ceil(share * len(ordered)) - 1] if ordered else None

    return Spread(rank(0.5), rank(0.95), rank(1))


def worst(results: Sequence[Result]) -> Result:
    """The worst verdict: `missed` before `inconclusive`, because it is certain."""
    return next((result for result in (Result.MISSED, Result.INCONCLUSIVE) if result in results), Result.PASSED)


@dataclass(frozen=True, slots=True, kw_only=True)
class Series:
    """Runs of one drill."""

    fault: str
    wanted: int
    reports: tuple[Report, ...]
    stopped: str | None = None  # why there are fewer reports than `wanted`

    @property
    def lost(self) -> int:
        """The number of lost acknowledged writes in all runs."""
        return sum(len(report.measured.lost) for report in self.reports)

    @property
    def worst(self) -> Result:
        """The worst verdict; a missing run counts as inconclusive."""
        missing = [Result.INCONCLUSIVE] * (self.wanted - len(self.reports))
        return worst([*(report.verdict.result for report in self.reports), *missing])

    @property
    def worst_run(self) -> Report:
        """Of the runs with the worst verdict, the one whose writes failed longest."""
        found = worst([report.verdict.result for report in self.reports])
        runs = [report for report in self.reports if report.verdict.result is found]
        return max(runs, key=lambda report: _or_infinity(report.measured.write_recovery_seconds))

    def spread(self, figure: str) -> Spread:
        """The spread of one of `FIGURES`."""
        return spread([getattr(report.measured, figure) for report in self.reports])

    def document(self) -> dict[str, Any]:
        """The series as JSON; `haop drill show ID --json` prints the whole report of a run."""
        spreads = {figure: self.spread(figure) for figure in FIGURES}
        return {
            "schema": SCHEMA,
            "fault": self.fault,
            "wanted": self.wanted,
            "verdict": str(self.worst) if self.reports else None,
            "stopped": self.stopped,
            **{figure: {"p50": s.p50, "p95": s.p95, "max": s.max} for figure, s in spreads.items()},
            "lost_writes": self.lost,
            "drills": [_summary(report) for report in self.reports],
        }


@dataclass(frozen=True, slots=True, kw_only=True)
class Suite:
    """Runs of several drills."""

    series: tuple[Series, ...]
    unavailable: Mapping[str, str] = field(default_factory=dict)  # drills that this cluster cannot run, and why
    seed: int | None = None
    stopped: str | None = None  # why it ended early

    @property
    def reports(self) -> tuple[Report, ...]:
        return tuple(report for each in self.series for report in each.reports)

    @property
    def subject(self) -> Report | Series | Suite:
        """The object to display: the only report, the only series, or the whole suite."""
        only = self.series[0] if len(self.series) == 1 else None
        if not only or self.unavailable:
            return self
        return only.reports[0] if only.wanted == len(only.reports) == 1 else only

    @property
    def worst(self) -> Result:
        return worst([each.worst for each in self.series])

    def document(self) -> dict[str, Any]:
        return {
            "schema": SUITE_SCHEMA,
            "verdict": str(self.worst),
            "stopped": self.stopped,
            "seed": self.seed,
            "unavailable": dict(self.unavailable),
            "series": [each.document() for each in self.series],
        }


def _or_infinity(seconds: float | None) -> float:
    return math.inf if seconds is None else seconds


def _summary(report: Report) -> dict[str, Any]:
    measured = report.measured
    return {
        "id": report.id,
        "verdict": str(report.verdict.result),
        "reasons": list(report.verdict.reasons),
        "old_primary": report.old_primary,
        "new_primary": report.new_primary,
        **{figure: getattr(measured, figure) for figure in FIGURES},
        "lost_writes": len(measured.lost),
    }
