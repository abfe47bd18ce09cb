"""Drills for other programs: JUnit XML for a CI server, Markdown for the summary of a CI job. Pure."""

from collections.abc import Callable, Mapping
from xml.etree import ElementTree as ET

from haop.drills import summary
from haop.drills.report import Report
from haop.drills.series import Suite
from haop.drills.verdict import Word
from haop.model.text import one_line, shortened

_KINDS = {Word.MISSED: "failure", Word.INCONCLUSIVE: "error"}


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
    words = [report.verdict.word for _, report in reports]
    counts = {
        "tests": len(reports) + len(missing) + len(runs.unavailable),
        "failures": words.count(Word.MISSED),
        "errors": words.count(Word.INCONCLUSIVE) + len(missing),
        "skipped": len(runs.unavailable),
    }
    root = ET.Element("testsuites")
    suite = ET.SubElement(root, "testsuite", {"name": "haop drill", **{key: str(n) for key, n in counts.items()}})
    for name, report in reports:
        length = report.bucket_span[1] - report.bucket_span[0]
        case = ET.SubElement(suite, "testcase", classname="haop.drill", name=name, time=f"{length:.3f}")
        reasons = shortened("\n".join(report.verdict.reasons))
        if kind := _KINDS.get(report.verdict.word):
            ET.SubElement(case, kind, message=reasons.partition("\n")[0]).text = reasons
        ET.SubElement(case, "system-out").text = f"{report.id}: {summary.headline(report)}"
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
    skipped = [f"- not possible here: {name} ({_plain(reason)})" for name, reason in runs.unavailable.items()]
    stopped = [f"- ended early: {_plain(runs.stopped)}"] if runs.stopped else []
    return "\n".join([f"### haop drill: {runs.worst}", "", *lines, "", *stopped, *reasons, *skipped]).rstrip() + "\n"


def _reasons(report: Report) -> str:
    return f"- **{report.fault}** {report.verdict.word}: {_plain('; '.join(report.verdict.reasons))}"


def _plain(text: str) -> str:
    """Text without meaning in Markdown and HTML."""
    return "".join(f"&#{ord(each)};" if each in "\\`*_[]<>|&#" else each for each in one_line(shortened(text)))


WRITERS: Mapping[str, Callable[[Suite], str]] = {".xml": junit, ".md": markdown}
