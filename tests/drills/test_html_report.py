"""The HTML report of a drill in a real browser: phone, laptop and print, light and dark, and with hostile text."""

import base64
import json
import re
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any
from xml.etree import ElementTree as ET

import pytest
from axe_core_python.selenium import Axe

from haop.cli.output.console import OUT
from haop.cli.output.drill import render
from haop.drills import export
from haop.drills.history import Evidence
from haop.drills.ledger import Ledger
from haop.drills.measure import Result, Verdict, measure
from haop.drills.page import run_page, suite_page
from haop.drills.report import Event, Promoter, Report
from haop.drills.series import Series, Suite
from haop.drills.workload import AuditDetails
from tests.browser import chromium
from tests.drills.sample_reports import LOSSY, report
from tests.unit.samples.drill_history import history, usual

HOSTILE = "<script>alert(1)</script>\"'>&{{ 7*7 }}|`\x1b[2J\u202e" + "x" * 2**20
EVENTS = (
    Event(0.0, "kill", "db1", "drill"),
    Event(0.01, "failure detected", "db1", "guard"),
    Event(0.1, "fenced", "db1", "guard"),
    Event(0.15, "salvaged", "db2", "guard"),
    Event(0.25, "promoted", "db2", "guard"),
    Event(0.301, "first surviving write", "db2", "clients"),
)


def report_with_ledger(*, lost: tuple[int, ...] = (), **changes: Any) -> tuple[Report, Ledger]:
    """A report with its ledger."""
    ledger = history(usual(), usual("writer 2", 2), lost=lost)
    values = {"measured": measure(ledger), "events": EVENTS, "bucket_span": (-1.0, 3.5), "promoted_by": Promoter.GUARD}
    return report(**{**values, **changes}), ledger


def hostile() -> tuple[Report, Ledger]:
    """A report with hostile text in every untrusted field: settings, names, server messages."""
    made, ledger = report_with_ledger(
        lost=(7, 8),
        verdict=Verdict(Result.MISSED, (HOSTILE,)),
        note=HOSTILE,
        cluster=HOSTILE,
        occasion=AuditDetails(HOSTILE, HOSTILE, HOSTILE, HOSTILE),
    )
    settings = {**made.settings, "parameters": {HOSTILE: HOSTILE}, "nodes": [HOSTILE]}
    return replace(made, settings=settings, events=(*EVENTS, Event(1.0, HOSTILE, HOSTILE))), ledger


def several(*reports: Report) -> Suite:
    series = tuple(Series(fault=name, wanted=2, reports=reports) for name in ("kill", "pause"))
    return Suite(series=series, unavailable={"partition": HOSTILE})


PAGES: dict[str, Callable[[], str]] = {
    "passed": lambda: run_page(
        *report_with_ledger(), Evidence({"one.json": "0" * 64, "one.ledger.gz": "f" * 64}, LOSSY)
    ),
    "hostile": lambda: run_page(*hostile()),
    "old": lambda: run_page(LOSSY, None),
    "suite": lambda: suite_page(several(hostile()[0], report_with_ledger()[0]), lambda _: report_with_ledger()[1]),
}


@pytest.fixture(scope="module")
def browser(request: pytest.FixtureRequest) -> Iterator[Any]:
    with chromium(request.param) as opened:
        yield opened


# The contrast between text and background of each element with text (WCAG 2, relative luminance).
CONTRAST = """
const parts = (colour) => colour.match(/[\\d.]+/g).map(Number)
const luminance = (colour) => parts(colour).slice(0, 3).map((part) => part / 255).map(
    (part) => part <= 0.04045 ? part / 12.92 : ((part + 0.055) / 1.055) ** 2.4
).reduce((sum, part, index) => sum + part * [0.2126, 0.7152, 0.0722][index], 0)
const behind = (element) => {
    for (; element; element = element.parentElement) {
        const colour = getComputedStyle(element).backgroundColor
        if (parts(colour)[3] !== 0) return colour
    }
    return "rgb(255, 255, 255)"
}
return [...document.querySelectorAll("body *")].filter((element) => element.checkVisibility() &&
    [...element.childNodes].some((node) => node.nodeType === 3 && node.textContent.trim())
).map((element) => {
    const [light, dark] = [luminance(getComputedStyle(element).color), luminance(behind(element))].sort((a, b) => b - a)
    return [(light + 0.05) / (dark + 0.05), element.textContent.trim().slice(0, 40)]
})
"""


@pytest.mark.parametrize(
    ("browser", "scheme", "name"),
    [
        ("phone", "light", "hostile"),
        ("phone", "dark", "suite"),
        ("phone", "light", "old"),
        ("computer", "light", "passed"),
    ],
    indirect=["browser"],
    scope="module",
)
def test_html_report_is_accessible_and_self_contained(browser: Any, tmp_path: Path, name: str, scheme: str) -> None:
    file = tmp_path / "page.html"
    file.write_text(PAGES[name](), encoding="utf-8")
    browser.get_log("performance")
    browser.execute_cdp_cmd(
        "Emulation.setEmulatedMedia", {"features": [{"name": "prefers-color-scheme", "value": scheme}]}
    )
    browser.get(file.as_uri())
    asked = [json.loads(entry["message"])["message"] for entry in browser.get_log("performance")]
    urls = {each["params"]["request"]["url"] for each in asked if each["method"] == "Network.requestWillBeSent"}
    assert urls == {file.as_uri()}, "it works from a mail attachment"
    assert browser.get_log("browser") == []
    assert browser.execute_script("return document.querySelectorAll('script').length") == 0
    assert browser.execute_script("return document.documentElement.scrollWidth <= document.documentElement.clientWidth")
    found = Axe().run(browser)
    serious = [each for each in found["violations"] if each["impact"] in {"serious", "critical"}]
    assert serious == []
    contrasts = browser.execute_script(CONTRAST)
    assert len(contrasts) > 20
    assert [each for each in contrasts if each[0] < 4.5] == []


@pytest.mark.parametrize("browser", ["computer"], indirect=True)
@pytest.mark.parametrize(("name", "most"), [("passed", 2), ("suite", 4)])
def test_html_report_fits_on_paper(browser: Any, tmp_path: Path, name: str, most: int) -> None:
    file = tmp_path / "page.html"
    file.write_text(PAGES[name](), encoding="utf-8")
    browser.get(file.as_uri())
    printed = base64.b64decode(browser.execute_cdp_cmd("Page.printToPDF", {"preferCSSPageSize": True})["data"])
    assert len(re.findall(rb"/Type /Page\b", printed)) <= most


@pytest.mark.quick
def test_html_report_shows_rto_and_rpo_with_targets() -> None:
    text = re.sub(r"<[^>]+>", " ", PAGES["passed"]())
    assert re.search(r"Recovery time \(RTO\)\s+0\.30 s; target 5 s", text)
    assert re.search(r"Data loss \(RPO\)\s+0 of [\d,]+ acknowledged writes; target 0", text)


@pytest.mark.quick
def test_hostile_text_is_sanitised_for_the_terminal() -> None:
    made, suite = hostile()[0], several(hostile()[0], report_with_ledger()[0])
    for results in (made, suite, suite.series[0]):
        with OUT.capture() as printed:
            OUT.print(render(results))
        assert "<script>" in printed.get(), "it is harmless here"
        assert not re.search(r"[\x00-\x09\x0b-\x1f\u202e]", printed.get())
        assert len(printed.get()) < 20_000


@pytest.mark.quick
def test_hostile_text_is_escaped_and_truncated_in_exports() -> None:
    sizes = {name: len(page().encode()) for name, page in PAGES.items()}
    assert max(sizes.values()) < 300 * 2**10, sizes
    assert "<script>" not in PAGES["hostile"]()
    assert "{{ 7*7 }}" in PAGES["hostile"](), "it is a text, and no template"
    runs = several(hostile()[0], report_with_ledger()[0])
    root = ET.fromstring(export.junit(runs))  # noqa: S314 - our own text
    suite = root[0]
    assert {key: suite.attrib[key] for key in ("tests", "failures", "errors", "skipped")} == {
        "tests": "5",
        "failures": "2",
        "errors": "0",
        "skipped": "1",
    }
    markdown = export.markdown(runs)
    assert "<script>" not in markdown
    assert len(markdown) < 10_000
    assert len({line.count("|") for line in markdown.splitlines() if line.startswith("|")}) == 1, (
        "each row has all cells"
    )


@pytest.mark.quick
@pytest.mark.parametrize("promoter", [Promoter.DRILL, Promoter.GUARD])
def test_drill_that_promoted_by_itself_says_so_before_its_verdict(promoter: Promoter) -> None:
    made, ledger = report_with_ledger(promoted_by=promoter, note="")
    suite, caveat, expected = several(made, made), "Nothing would have failed over", promoter is Promoter.DRILL
    for results in (made, suite.series[0], suite):
        segments = list(OUT.render(render(results)))
        assert "".join(each.text for each in segments).startswith(caveat) is expected
        (verdict,) = (each for each in segments if each.text.startswith("PASSED"))
        assert str(verdict.style) == ("bold yellow" if expected else "bold green")
    for page in (run_page(made, ledger), suite_page(suite, lambda _: ledger)):
        assert (caveat in page.partition("<h1>")[0]) is expected
    assert export.markdown(suite).startswith(f"**{caveat}") is expected
    assert (caveat in export.junit(suite)) is expected
