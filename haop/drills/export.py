"""Exports drill results: JUnit XML, Markdown for a CI job's summary, and histories for Elle. Pure."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from operator import itemgetter
from xml.etree import ElementTree as ET

from haop.drills import summary
from haop.drills.ledger import Ledger, Outcome, lists_of
from haop.drills.measure import Result
from haop.drills.report import Report
from haop.drills.series import Suite
from haop.model.text import one_line, shortened

_JUNIT_TAGS = {Result.MISSED: "failure", Result.INCONCLUSIVE: "error"}

_ELLE_TYPES: Mapping[Outcome, str] = {
    Outcome.ACKNOWLEDGED: "ok",
    Outcome.REFUSED: "fail",
    Outcome.INDETERMINATE: "info",
}


def junit(runs: Suite) -> str:
    """A test case for each run: a missed objective is a failure, an inconclusive run an error."""
    reports = [
        (f"{series.fault} {number}" if series.wanted > 1 else series.fault, report)
        for series in runs.series
        for number, report in enumerate(series.reports, 1)
    ]
    missing = [
        f"{series.fault} {number}" if series.wanted > 1 else series.fault
        for series in runs.series
        for number in range(len(series.reports) + 1, series.wanted + 1)
    ]
    results = [report.verdict.result for _, report in reports]
    counts = {
        "tests": len(reports) + len(missing) + len(runs.unavailable),
        "failures": results.count(Result.MISSED),
        "errors": results.count(Result.INCONCLUSIVE) + len(missing),
        "skipped": len(runs.unavailable),
    }
    root = ET.Element("testsuites")
    suite = ET.SubElement(root, "testsuite", {"name": "haop drill", **{key: str(n) for key, n in counts.items()}})
    for name, report in reports:
        length = report.bucket_span[1] - report.bucket_span[0]
        case = ET.SubElement(suite, "testcase", classname="haop.drill", name=name, time=f"{length:.3f}")
        reasons = shortened("\n".join(report.verdict.reasons))
        if kind := _JUNIT_TAGS.get(report.verdict.result):
            ET.SubElement(case, kind, message=reasons.partition("\n")[0]).text = reasons
        sentences = filter(None, (summary.caveat([report]), summary.headline(report)))
        ET.SubElement(case, "system-out").text = f"{report.id}: {' '.join(sentences)}"
    for name in missing:
        case = ET.SubElement(suite, "testcase", classname="haop.drill", name=name)
        ET.SubElement(case, "error", message=f"not run: {shortened(runs.stopped or 'the drills ended early')}")
    for name, reason in runs.unavailable.items():
        case = ET.SubElement(suite, "testcase", classname="haop.drill", name=name)
        ET.SubElement(case, "skipped", message=shortened(reason))
    ET.indent(root)
    return f'<?xml version="1.0" encoding="utf-8"?>\n{ET.tostring(root, encoding="unicode")}\n'


def markdown(runs: Suite) -> str:
    """A table of the drills, and why some did not pass."""
    rows = [summary.HEADINGS, *((row.name, row.verdict, *row.cells) for row in map(summary.row, runs.series))]
    lines = [f"| {' | '.join(cells)} |" for cells in rows]
    lines.insert(1, f"|---|---|{'---:|' * (len(summary.HEADINGS) - 2)}")
    reasons = [_reasons(report) for series in runs.series for report in series.reports if report.verdict.reasons]
    skipped = [f"- not possible here: {name} ({escape_markdown(reason)})" for name, reason in runs.unavailable.items()]
    stopped = [f"- ended early: {escape_markdown(runs.stopped)}"] if runs.stopped else []
    first = [f"**{caveat}**", ""] if (caveat := summary.caveat(runs.reports)) else []
    return (
        "\n".join([*first, f"### haop drill: {runs.worst}", "", *lines, "", *stopped, *reasons, *skipped]).rstrip()
        + "\n"
    )


def _reasons(report: Report) -> str:
    return f"- **{report.fault}** {report.verdict.result}: {escape_markdown('; '.join(report.verdict.reasons))}"


def escape_markdown(text: str) -> str:
    """Escape the characters that are markup in Markdown or HTML."""
    return "".join(f"&#{ord(each)};" if each in "\\`*_[]<>|&#" else each for each in one_line(shortened(text)))


WRITERS: Mapping[str, Callable[[Suite], str]] = {".xml": junit, ".md": markdown}


def history(ledger: Ledger) -> Iterator[str]:
    """The drill's transactions for Elle, an isolation checker: one EDN operation per line, in time order.

    A final process reads all lists. elle-cli calls this model `list-append`; for the format see
    https://github.com/ligurio/elle-cli
    """
    events: list[tuple[float, str, int, str]] = []  # time, type, process, value
    for process, log in enumerate(ledger.transaction_writers):
        for each in log:
            invoked = _value(each.id, dict.fromkeys(lists_of(each.id)))
            events.append((each.begun, "invoke", process, invoked))
            completed = (
                _value(each.id, ledger.read.get(each.id, {})) if each.outcome is Outcome.ACKNOWLEDGED else invoked
            )
            events.append((each.ended, _ELLE_TYPES[each.outcome], process, completed))
            if each.outcome is Outcome.INDETERMINATE:  # may still be in progress: continue as a new process
                process += len(ledger.transaction_writers)  # noqa: PLW2901
    last = max((process for _, _, process, _ in events), default=0) + 1
    events.sort(key=itemgetter(0))
    events.append((ledger.ended_at, "invoke", last, _value(None, dict.fromkeys(ledger.lists))))
    events.append((ledger.ended_at, "ok", last, _value(None, ledger.lists)))
    for index, (at, kind, process, value) in enumerate(events):
        nanoseconds = round((at - ledger.begun_at) * 1e9)
        yield f"{{:index {index} :time {nanoseconds} :type :{kind} :process {process} :f :txn :value [{value}]}}"


def _value(number: int | None, lists: Mapping[int, Sequence[int] | None]) -> str:
    """The micro-operations that append `number`, if given, to each list and read it. A list is None until read."""
    parts = []
    for name, items in lists.items():
        if number is not None:
            parts.append(f"[:append {name} {number}]")
        read = "nil" if items is None else f"[{' '.join(map(str, items))}]"
        parts.append(f"[:r {name} {read}]")
    return " ".join(parts)
