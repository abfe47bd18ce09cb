"""A drill's report in words, and as a page, Markdown or JUnit XML. Pure."""

from collections.abc import Callable, Iterator, Mapping
from xml.etree import ElementTree as ET

from haop.core.project import rendering
from haop.drills.export import escape_markdown
from haop.model.text import elapsed_seconds, seconds, shortened, size
from haop.restore.drill.records import OffsiteReport


def headline(report: OffsiteReport) -> str:
    """Return the verdict as a sentence."""
    if report.verdict == "inconclusive":
        return "the drill did not end"
    if report.problems:
        return f"a lost machine would not come back whole from {report.store}"
    if report.method == "stream":
        return f"{report.store} has every object that a restore needs"
    return f"a lost machine comes back from {report.store}"


def figures(report: OffsiteReport) -> Iterator[tuple[str, str]]:
    """Yield the name and the value of each figure that the drill has measured."""
    if report.commit_delay_seconds is not None:
        yield "Measured loss", f"{seconds(report.commit_delay_seconds)}, until a new commit was in the store"
    ages = {
        "Last restored commit": report.last_commit_age_seconds,
        "Last upload": report.last_upload_age_seconds,
        "Snapshot of the files": report.snapshot_age_seconds,
    }
    yield from ((name, f"{elapsed_seconds(age)} old") for name, age in ages.items() if age is not None)
    if report.restore_seconds is not None:
        yield "Time to restore", f"{seconds(report.restore_seconds)}, and {seconds(report.check_seconds)} to check"
    if report.backup:
        yield "Read from the store", f"{size(report.read_bytes)}, with backup {report.backup}"
    if report.tables is not None:
        yield "Databases, tables", f"{report.databases}, {report.tables}"
    if report.files is not None:
        yield "Files", f"{report.files}; {report.sampled_files} compared by checksum"


def page(report: OffsiteReport) -> str:
    """Return the report as one self-contained HTML file."""
    values = {"report": report, "headline": headline(report), "figures": [*figures(report)], "plain": shortened}
    return rendering.html_page("drill-offsite.html", values)


def markdown(report: OffsiteReport) -> str:
    """Return the report for the summary of a CI job."""
    lines = [
        *filter(None, (headline(report), report.caveat)),
        *report.problems,
        *(f"{name}: {value}" for name, value in figures(report)),
        *(f"a lost machine would lack {each}" for each in report.lacks),
    ]
    items = "".join(f"- {escape_markdown(each)}\n" for each in lines)
    return f"### haop drill restore --offsite: {report.verdict}\n\n{items}"


def junit(report: OffsiteReport) -> str:
    """Return one test case: a problem is a failure, and a drill without a verdict an error."""
    tag = {"missed": "failure", "inconclusive": "error"}.get(report.verdict)
    counts = {"tests": "1", "failures": str(int(tag == "failure")), "errors": str(int(tag == "error"))}
    root = ET.Element("testsuites")
    suite = ET.SubElement(root, "testsuite", {"name": "haop drill", **counts})
    case = ET.SubElement(suite, "testcase", classname="haop.drill", name="offsite", time=f"{report.total_seconds:.3f}")
    if tag:
        ET.SubElement(case, tag, message=headline(report)).text = "\n".join(map(shortened, report.problems))
    ET.SubElement(case, "system-out").text = "; ".join(filter(None, (report.id, headline(report), report.caveat)))
    ET.indent(root)
    return f'<?xml version="1.0" encoding="utf-8"?>\n{ET.tostring(root, encoding="unicode")}\n'


WRITERS: Mapping[str, Callable[[OffsiteReport], str]] = {".html": page, ".md": markdown, ".xml": junit}
