"""Renders drills with rich: one report, a series, a suite, past drills, and the catalogue. Pure."""

from collections.abc import Mapping, Sequence

from rich import box
from rich.console import Group, RenderableType
from rich.table import Table
from rich.text import Text

from haop.cli.output.fitted_table import Column, FittedTable
from haop.drills import summary
from haop.drills.history import AlertRun
from haop.drills.measure import Result
from haop.drills.report import Application, Report
from haop.drills.scenarios import drills
from haop.drills.series import ENOUGH_FOR_P95, FIGURES, Series, Suite
from haop.drills.summary import HEADINGS, MEANINGS, AnomalousRow
from haop.model.config.deployment import CONTAINER
from haop.model.text import seconds, shortened, sparkline

_CAVEAT = "bold yellow"
_STYLES = {Result.PASSED: "bold green", Result.MISSED: "bold red", Result.INCONCLUSIVE: "bold yellow"}


def render(results: Report | Series | Suite) -> RenderableType:
    """Render one run, the runs of one drill, or several drills."""
    match results:
        case Report():
            return report(results)
        case Series():
            return series(results)
        case Suite():
            return suite(results)


def report(drill: Report) -> RenderableType:
    """Render one run of a drill: its timeline, sparkline, figures and verdict."""
    return Group(
        *_caveat([drill]),
        _timeline(drill),
        Text(),
        *_chart(drill),
        _figures(drill),
        _verdict(drill),
        Text(shortened(drill.note), "dim"),
    )


def series(runs: Series) -> RenderableType:
    """Return a row for each drill, then p50, p95 and max of each figure, and the worst verdict."""
    table = FittedTable(
        [
            Column("Drill", numeric=True),
            Column("Primary", drop_order=3),
            Column("Verdict"),
            Column("Write outage", numeric=True),
            Column("Read outage", numeric=True, drop_order=2),
            Column("Redundancy", numeric=True, drop_order=1),
            Column("Lost", numeric=True),
        ]
    )
    for number, report in enumerate(runs.reports, 1):
        measured, primaries = report.measured, f"{report.old_primary} → {report.new_primary or 'none'}"
        figures = [seconds(getattr(measured, figure)) for figure in FIGURES]
        table.add_row(
            str(number), Text(primaries), _styled(report.verdict.result, [report]), *figures, str(len(measured.lost))
        )
    table.add_row(*([""] * 7))
    spreads = [runs.spread(figure) for figure in FIGURES]
    statistics = ("p50", "p95", "max") if len(runs.reports) >= ENOUGH_FOR_P95 else ("p50", "max")
    for name in statistics:
        table.add_row(name, "", "", *(seconds(getattr(spread, name)) for spread in spreads), "")
    table.add_row("sum", "", "", "", "", "", str(runs.lost))
    count = f"  {len(runs.reports)} of {runs.wanted} drills"
    stopped = f"; stopped: {runs.stopped}" if runs.stopped else ""
    return Group(
        *_caveat(runs.reports),
        table,
        *_reasons(runs.reports),
        Text.assemble(_styled(runs.worst, runs.reports, upper=True), count, stopped, _no_failover(runs.reports)),
    )


def _reasons(reports: Sequence[Report]) -> list[Text]:
    """Return why runs did not pass."""
    return [
        Text.assemble((f"{report.fault}: ", "bold"), shortened("; ".join(report.verdict.reasons)))
        for report in reports
        if report.verdict.reasons
    ]


def suite(runs: Suite) -> RenderableType:
    """Return a row for each drill, the reasons of those that did not pass, and the worst verdict."""
    drop = {"Passed": 3, "Longest gap": 4, "Read outage": 2, "Redundancy": 1}
    columns = [Column(name, numeric=index > 1, drop_order=drop.get(name, 0)) for index, name in enumerate(HEADINGS)]
    table = FittedTable(columns)
    for each in runs.series:
        row = summary.row(each)
        verdict = _styled(Result(row.verdict), each.reports) if each.reports else Text(row.verdict, "dim")
        table.add_row(row.name, verdict, *row.cells)
    reasons = _reasons(runs.reports)
    reasons += [
        Text(f"not possible here: {name} ({shortened(reason)})", "dim") for name, reason in runs.unavailable.items()
    ]
    stopped = f"  stopped: {runs.stopped}" if runs.stopped else ""
    if any(len(each.reports) > 1 for each in runs.series):
        reasons.insert(0, Text("of several runs: the median and the worst", "dim"))
    return Group(
        *_caveat(runs.reports),
        table,
        *reasons,
        Text.assemble(_styled(runs.worst, runs.reports, upper=True), stopped, _no_failover(runs.reports)),
    )


def history(reports: Sequence[Report]) -> FittedTable:
    """Render the past drills. The id is never truncated, because operators copy it into haop drill show."""
    pages = any(report.application for report in reports)
    failed = [Column("Page outage", numeric=True, drop_order=2)] if pages else []
    table = FittedTable(
        [
            Column("Id"),
            Column("When", drop_order=1),
            Column("Fault", drop_order=3),
            Column("Verdict"),
            Column("Write outage", numeric=True),
            *failed,
            Column("Lost", numeric=True),
        ]
    )
    for report in reports:
        measured = report.measured
        table.add_row(
            Text(report.id),
            f"{report.at.astimezone():%Y-%m-%d %H:%M:%S}",
            Text(f"{report.fault} {report.old_primary}"),
            _styled(report.verdict.result, [report]),
            seconds(measured.write_recovery_seconds),
            *([_pages_failed(report.application)] if pages else []),
            f"{len(measured.lost)} of {measured.acknowledged_writes:,}",
        )
    return table


def alert_history(runs: Sequence[AlertRun]) -> FittedTable:
    """Render the past drills of alerts."""
    table = FittedTable([Column("Alert"), Column("When"), Column("Verdict"), Column("Reason", wraps=True)])
    for run in runs:
        when = f"{run.at.astimezone():%Y-%m-%d %H:%M:%S}"
        table.add_row(Text(run.alert), when, Text(run.verdict, _STYLES[run.verdict]), Text(shortened(run.reason or "")))
    return table


def rows(found: Sequence[AnomalousRow]) -> RenderableType:
    """Return a table of anomalous rows; empty columns are omitted."""
    columns = {
        "Client": [row.client or "" for row in found],
        "Ended": ["" if row.seconds is None else f"{row.seconds:+.3f} s" for row in found],
        "Node": [row.node or "" for row in found],
        "LSN": [row.lsn or "" for row in found],
        "WAL in .haop/salvage": [row.kept or "" for row in found],
    }
    shown = {name: cells for name, cells in columns.items() if any(cells)}
    drop = {"WAL in .haop/salvage": 1, "Client": 2, "Ended": 3}
    others = [Column(name, numeric=name == "Ended", drop_order=drop.get(name, 0)) for name in shown]
    table = FittedTable([Column("Row", numeric=True), Column("What"), *others])
    for index, row in enumerate(found):
        table.add_row(str(row.id), row.kind, *(Text(cells[index]) for cells in shown.values()))
    kinds = dict.fromkeys(row.kind for row in found)
    return Group(table, *(Text(f"{kind}: {MEANINGS[kind]}", "dim") for kind in kinds))


def catalogue(reasons: Mapping[str, str | None], *, only_restore: bool = False) -> RenderableType:
    """Return the drills, and why one is not available."""
    table = FittedTable(
        [
            Column("Drill"),
            Column("Effect", wraps=True),
            Column("Simulates", wraps=True, drop_order=2),
            Column("Expected", wraps=True, drop_order=1),
        ]
    )
    for name, reason in reasons.items():
        drill, style = drills()[name], "dim" if reason else ""
        effect = Text.assemble((drill.does, style), (f"\nnot available: {reason}", "yellow") if reason else "")
        table.add_row(Text(name, style or "bold"), effect, Text(drill.rehearses, style), Text(drill.expects, style))
    usage = "run it: haop drill restore" if only_restore else "run one: haop drill run NAME; all: haop drill suite"
    return Group(table, Text(usage, "dim"))


def _styled(result: Result, reports: Sequence[Report], *, upper: bool = False) -> Text:
    """Return a verdict of these runs; it is not green if nothing would have failed over."""
    style = _CAVEAT if result is Result.PASSED and summary.caveat(reports) else _STYLES[result]
    return Text(result.upper() if upper else result, style)


def _caveat(reports: Sequence[Report]) -> list[Text]:
    return [Text(f"{caveat}\n", _CAVEAT)] if (caveat := summary.caveat(reports)) else []


def _no_failover(reports: Sequence[Report]) -> Text:
    """Return "no automatic failover" for the verdict, if true: on a small screen the caveat has scrolled away."""
    return Text(" · no automatic failover" if summary.caveat(reports) else "", _CAVEAT)


def _timeline(drill: Report) -> Text:
    lines = []
    for each in drill.events:
        at, node = (f"{each.seconds:+8.2f} s  ", "dim"), (f"{shortened(each.node or ''):6}", "bold")
        origin = f"  ({each.source})" if each.source else ""
        lines.append(Text.assemble(at, node, shortened(each.event), (origin, "dim")))
    return Text("\n").join(lines)


def _chart(drill: Report) -> tuple[Text, Text, Text]:
    start, end = drill.bucket_span
    bars = sparkline(drill.buckets)
    fault = min(max(0, int(-start / ((end - start) or 1) * len(bars))), len(bars))
    target = next((event.node for event in drill.events if event.event == drill.fault), None)
    width, label = (end - start) / len(bars), f"{drill.fault} {target or drill.old_primary}"
    arrow = f"{'':{fault}}↑ {label}" if fault < len(bars) / 2 else f"{label} ↑".rjust(fault + 1)
    return (
        Text.assemble("acknowledged writes  ", (f"(each bar: {width * 1000:.0f} ms)", "dim")),
        Text.assemble((bars[:fault], "green"), (bars[fault:], "cyan")),
        Text(arrow, "dim"),
    )


def _figures(drill: Report) -> Table:
    table = Table(box=box.SIMPLE_HEAD, pad_edge=False)
    table.add_column("Measured")
    table.add_column("Figure", justify="right")
    table.add_column("Objective", justify="right", no_wrap=True)
    for figure in summary.figures(drill):
        table.add_row(*figure)
    return table


def _pages_failed(pages: Application | None) -> str:
    """Return how long write pages failed; read pages if the drill requested no write page."""
    if pages is None:
        return ""
    return seconds(pages.write_recovery_seconds if pages.writes else pages.read_recovery_seconds)


def _verdict(drill: Report) -> Text:
    settings = drill.settings
    line = Text.assemble(
        _styled(drill.verdict.result, [drill], upper=True),
        f"  {drill.fault}{'' if drill.new_primary else ':'} {summary.outcome(drill)}",
        _no_failover([drill]),
        f" · PostgreSQL {settings['postgres']}",
    )
    if settings["runtime"] != CONTAINER.runtime:
        line.append(f", {settings['engine']}, {settings['runtime']}, {settings['durability']}")
    for reason in drill.verdict.reasons:
        line.append(f"\n  {shortened(reason)}", "red")
    if drill.application and drill.application.cause:
        line.append(f"\n  the application recovered later than its database: {drill.application.cause}", "yellow")
    return line
