"""Turns a report into sentences and table rows, shared by the terminal, HTML and CI output. Pure."""

from collections.abc import Iterable, Iterator, Sequence
from itertools import chain
from typing import NamedTuple

from haop.core.operations import salvage
from haop.drills.ledger import Ledger, Operation
from haop.drills.measure import ClientFigures, Measurement, Result
from haop.drills.report import Application, Promoter, Report
from haop.drills.series import FIGURES, Series, Spread, spread
from haop.model.config.deployment import CONTAINER
from haop.model.lsn import Lsn
from haop.model.text import seconds, size

MEANINGS = {
    "lost": "acknowledged, but not on the new primary",
    "split-brain": "acknowledged by the old primary after another node had been promoted",
    "duplicate": "a transaction that took effect twice",
    "torn": "a transaction of which only a part took effect",
    "reordered": "a transaction that took effect in another order than acknowledged",
    "unexpected": "no client wrote it",
    "recovered": "committed, but the answer was lost; applications must expect these",
}


class Figure(NamedTuple):
    """One row of the figures."""

    name: str
    value: str
    objective: str = ""


class Phase(NamedTuple):
    """One phase of the write outage."""

    name: str
    begins: float  # seconds after the fault
    ends: float
    number: int  # its index in `_PHASES`

    @property
    def seconds(self) -> float:
        return self.ends - self.begins


class Row(NamedTuple):
    """One drill in a table of several; `cells` belong to all `HEADINGS` but the first two."""

    name: str
    verdict: str
    cells: tuple[str, ...]


HEADINGS = ("Drill", "Verdict", "Passed", "Write outage", "Longest gap", "Read outage", "Redundancy", "Lost")
# The event that ends each phase of a failover.
_PHASES = {
    "failure detected": "detect the failure",
    "fenced": "fence the old primary",
    "salvaged": "salvage its WAL",
    "promoted": "promote the standby",
    "first surviving write": "clients reconnect",
}


def caveat(reports: Iterable[Report]) -> str | None:
    """What must be read before any verdict, if a drill had to promote a standby itself."""
    if all(report.promoted_by != Promoter.DRILL for report in reports):
        return None
    return (
        "Nothing would have failed over: no guard was active, so the drill promoted the standby itself. "
        "After a real failure, writes fail until an operator runs haop failover."
    )


def headline(report: Report) -> str:
    """The write outage and the data loss, in one sentence."""
    measured, lost = report.measured, len(report.measured.lost)
    failed = measured.write_recovery_seconds
    writes = "No other node took over" if failed is None else f"Writes failed for {seconds(failed)}"
    if failed == 0:
        writes = "No write failed"
    rows = f"{lost} of {measured.acknowledged_writes:,} acknowledged writes were lost" if lost else ""
    return f"{writes}; {rows or 'no acknowledged write was lost'}."


def row(runs: Series) -> Row:
    """How often a drill passed, and the median and the worst of its figures."""
    if not runs.reports:
        return Row(runs.fault, "not run", ("",) * (len(HEADINGS) - 2))
    passed = sum(report.verdict.result is Result.PASSED for report in runs.reports)
    gaps = spread([_longest_gap(report) for report in runs.reports])
    writes, reads, redundancy = (_median_and_worst(runs.spread(figure)) for figure in FIGURES)
    cells = (f"{passed} of {runs.wanted}", writes, _median_and_worst(gaps), reads, redundancy, str(runs.lost))
    return Row(runs.fault, runs.worst, cells)


def _longest_gap(report: Report) -> float | None:
    worst = report.measured.worst_writer
    return worst.gap_seconds if worst else report.measured.longest_write_gap_seconds


def _median_and_worst(figures: Spread) -> str:
    """One value if there is one run, else the median and the worst."""
    return seconds(figures.max) if figures.p50 == figures.max else f"{seconds(figures.p50)}, {seconds(figures.max)}"


def outcome(report: Report) -> str:
    """Which node is primary after the drill."""
    if report.new_primary:
        return f"{report.old_primary} → {report.new_primary}"
    return "no primary" if report.measured.redundancy_seconds is None else f"{report.old_primary} is primary"


def recovery(report: Report) -> Figure:
    """How long writes failed."""
    goal = report.settings["objectives"]["write_recovery_seconds"]
    return Figure("writes failed for", seconds(report.measured.write_recovery_seconds), f"{goal:g} s")


def loss(report: Report) -> Figure:
    """How many acknowledged writes were lost."""
    measured, goal = report.measured, report.settings["objectives"]["lost_writes"]
    return Figure("acknowledged writes lost", f"{len(measured.lost)} of {measured.acknowledged_writes:,}", str(goal))


def figures(report: Report) -> Iterator[Figure]:
    """The figures, with the objectives that they are judged by."""
    measured, reads = report.measured, f"{report.settings['objectives']['read_recovery_seconds']:g} s"
    yield (writes := recovery(report))
    if band := report.expected.write_recovery_seconds:
        yield Figure("expected, by the configuration", f"{seconds(band[0])} to {seconds(band[-1])}")
    yield Figure("reads failed for", seconds(measured.read_recovery_seconds), reads)
    yield loss(report)
    if report.salvaged_bytes is not None:
        yield Figure("WAL salvaged from the old primary", size(report.salvaged_bytes))
    if restored := measured.restoration:
        yield Figure("backup restored", "damaged" if restored.damage else restored.backup)
        yield Figure("missing in the restored copy", f"{restored.missing} of {restored.expected}", "0")
        yield Figure("from after the target", str(restored.surplus), "0")
        yield Figure("a write is archived after", seconds(restored.archive_lag_seconds))
    if report.application:
        yield from _pages(report.application)
    if worst := measured.worst_writer:
        yield Figure("longest gap of one writer", gap(worst), writes.objective)
        yield Figure("longest gap before the fault", seconds(worst.calm_gap_seconds))
        if (null_gap := report.expected.null_gap_seconds) is not None:
            yield Figure("longest gap in the last null drill", seconds(null_gap))
    else:  # a report of an earlier version
        yield Figure("longest gap between writes", seconds(measured.longest_write_gap_seconds))
    for script in measured.scripts:
        yield Figure("your SQL succeeded", f"{script.succeeded:,} times")
    if report.settings.get("runtime") != CONTAINER.runtime:
        yield Figure("redundancy restored after", seconds(measured.redundancy_seconds))
        yield Figure("split-brain writes", str(len(measured.old_primary)), "0")
    yield Figure("committed, answer lost", str(len(measured.recovered)))
    anomalies = len({*measured.effects.duplicate, *measured.effects.torn, *measured.effects.reordered})
    yield Figure("duplicate, torn or reordered", str(anomalies), "0")
    yield Figure("unexpected rows", str(len(measured.unexpected)), "0")


def gap(client: ClientFigures) -> str:
    """A client's longest gap, shown as a lower bound if it lasted until the end."""
    return f"{'' if client.gap_ended else 'at least '}{seconds(client.gap_seconds)}"


def _pages(pages: Application) -> Iterator[Figure]:
    """The figures of the application's pages."""
    if pages.writes:
        yield Figure("write pages failed for", seconds(pages.write_recovery_seconds))
    if pages.reads:
        yield Figure("read pages failed for", seconds(pages.read_recovery_seconds))
    if pages.longest_write_gap_seconds is not None:
        yield Figure("longest gap between write pages", seconds(pages.longest_write_gap_seconds))
    failed, requested = pages.failed_reads + pages.failed_writes, pages.reads + pages.writes
    reads = f" (read pages: {pages.failed_reads} of {pages.reads:,})" if pages.reads and pages.writes else ""
    yield Figure("failed page requests", f"{failed} of {requested:,}{reads}")
    yield Figure("slowest page", seconds(pages.slowest_seconds))


def phases(report: Report) -> tuple[Phase, ...]:
    """The parts of a failover, one after the other; none without a failover."""
    found, since = [], 0.0
    if report.promoted_by not in {Promoter.GUARD, Promoter.ENGINE, Promoter.DRILL}:
        return ()
    for number, (event, name) in enumerate(_PHASES.items()):
        ends = next((each.seconds for each in report.events if each.event == event), None)
        if ends is not None and ends >= since:
            found.append(Phase(name, since, ends, number))
            since = ends
    return tuple(found)


def advice(report: Report) -> Iterator[str]:
    """Recommended next steps for the operator."""
    measured, goals = report.measured, report.settings["objectives"]
    if report.verdict.result is Result.INCONCLUSIVE:
        yield "Repeat the drill: something could not be measured. A busy machine is the most frequent reason."
    if measured.old_primary:
        yield "Find out why the old primary accepted writes: haop events. Its rows are in .haop/salvage."
    if len(measured.lost) > goals["lost_writes"]:
        yield 'With durability = "sync" in haop.toml a standby has every write before it is acknowledged.'
    if measured.redundancy_seconds is None:
        yield "Repair the cluster: haop up. Until then it does not survive another failure."
    if phases(report) and (measured.write_recovery_seconds or 0) > goals["write_recovery_seconds"]:
        longest = max(phases(report), key=lambda phase: phase.seconds)
        yield f"The longest part was to {longest.name}: {seconds(longest.seconds)}. Compare it with other drills."
    band, took = report.expected.write_recovery_seconds, measured.write_recovery_seconds
    if band and took is not None and took > band[-1]:
        yield (
            f"Writes failed for {seconds(took)}; at most {seconds(band[-1])} was expected with this configuration. A "
            "busy machine is the most frequent reason: repeat the drill, and compare."
        )
    if report.promoted_by == Promoter.DRILL:
        yield (
            "Let the guard fail over, also at night: enabled = true under [guard] in haop.toml, then haop up; "
            "if it is paused, haop guard resume."
        )
    if report.verdict.result is Result.MISSED:
        yield "Find the cause: the timeline here, haop events, haop logs --level warning. Then repeat the drill."
    if report.verdict.result is Result.PASSED:
        name = "restore" if measured.restoration else "suite"
        yield f"Repeat it regularly, and after each change of the cluster: haop drill {name}."


class AnomalousRow(NamedTuple):
    """A row or transaction with an anomaly. The field names are the keys of `haop drill show --rows --json`."""

    id: int
    kind: str  # one of `MEANINGS`
    client: str | None = None  # None: no client wrote it
    seconds: float | None = None  # from the fault until the client got a response or an error
    node: str | None = None  # the server that answered
    lsn: str | None = None  # a position in its WAL directly after the row
    kept: str | None = None  # the WAL segment in .haop/salvage that still has the row


def kinds(measured: Measurement) -> dict[str, Sequence[int]]:
    """The affected ids for each kind of anomaly."""
    found = measured.effects
    ids = (
        measured.lost,
        measured.old_primary,
        found.duplicate,
        found.torn,
        found.reordered,
        measured.unexpected,
        measured.recovered,
    )
    return dict(zip(MEANINGS, ids, strict=True))


def anomalous_rows(
    ledger: Ledger, measured: Measurement, segments: Sequence[salvage.Segment] = ()
) -> Iterator[AnomalousRow]:
    """All anomalous rows, the most severe kinds first.

    Args:
        ledger: the history of the drill.
        measured: its figures.
        segments: the WAL segments discarded since the drill, oldest first.
    """
    wanted = {number for ids in kinds(measured).values() for number in ids}
    logs = (*ledger.writers, ledger.pinned)
    written = {each.id: (log.client, each) for log in logs for each in log if each.id in wanted}
    for kind, number in chain.from_iterable(((kind, each) for each in ids) for kind, ids in kinds(measured).items()):
        if number not in written:
            yield AnomalousRow(number, kind)
            continue
        client, each = written[number]
        lsn = str(Lsn(each.lsn)) if each.lsn else None
        yield AnomalousRow(
            number, kind, client, each.ended - ledger.fault_at, each.node, lsn, _segment_of(segments, each)
        )


def _segment_of(segments: Sequence[salvage.Segment], each: Operation) -> str | None:
    """The segment with the last byte of the row."""
    found = (one.name for one in segments if one.node == each.node and one.start < each.lsn <= one.end)
    return next(found, None)
