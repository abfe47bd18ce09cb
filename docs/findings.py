"""Generates docs/troubleshooting.md from haop/model/catalogue/: one line for each code of `haop explain`.

Run it after a change there: .venv/bin/python docs/findings.py
"""

import re
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path

from haop.model import catalogue
from haop.model.catalogue.explanations import DOCTOR, FINDINGS_PAGE, OTHER, STATUS

PAGE = Path(__file__).with_name(FINDINGS_PAGE)

HEAD = """\
# Findings

<!-- Written by docs/findings.py. Do not edit: change haop/model/catalogue/, then run it again. -->

A finding is a problem that `haop status` or `haop doctor` reports. **`haop explain CODE` prints what a finding means,
what haop has done about it, what you should do, and which alert it raises.** The command also takes the name of an
alert, and needs no project and no network. If you have a symptom but no code, begin with [emergencies](emergencies.md).

A finding is an **error** (it affects clients now, or at the next failure), a **warning** (you have less than you
configured), or an **info** (the cluster still counts as healthy). [Alerts](metrics.md#alerts) have delays and
severities of their own; `HaopFinding` is never raised for an info.

A [protected container](protect.md) has no standby, and haop does not configure it. Where a remedy changes a setting of
PostgreSQL or a limit in `haop.toml`, change it in your own container instead."""
INTRODUCTIONS = {
    STATUS: """\
`haop doctor` shows these findings too, and `haop up` prints them at the end. Only `haop up` and `haop doctor` report
`restart-needed` and `not-in-haop-toml`.""",
    DOCTOR: """\
`haop status` does not show these findings, but the guard looks once a minute for those that have an alert.""",
    "Found by haop check": 'The outcome "different" leads to exit code 3, and "not compared" to 5.',
    "Reported only by an alert": "`haop status` does not show these. The alerts are in [Monitoring](monitoring.md).",
    OTHER: "`haop explain` prints these texts, too.",
}


def main() -> int:
    PAGE.write_text(page(), encoding="utf-8")
    return 0


def page() -> str:
    findings = {STATUS: catalogue.status_entries(), DOCTOR: catalogue.doctor_entries()}
    parts = [HEAD]
    for chapter, introduction in INTRODUCTIONS.items():
        rows = _findings(findings[chapter]) if chapter in findings else _topics(chapter)
        parts += [f"## {chapter}", introduction, "\n".join(rows)]
    return "\n\n".join(parts) + "\n"


def _findings(entries: Mapping[str, catalogue.Entry]) -> Iterator[str]:
    yield "| code | severity | meaning |\n|---|---|---|"
    for code, entry in sorted(entries.items()):
        severities = ", ".join(map(str, entry.severities))
        yield f"| {_named(code)} | {severities} | {entry.summary or _first_sentence(entry.meaning)} |"


def _topics(chapter: str) -> Iterator[str]:
    yield "| code | meaning |\n|---|---|"
    for topic in catalogue.topics():
        if (topic.chapter or OTHER) == chapter:
            yield f"| {', '.join(map(_named, topic.codes))} | {topic.summary or _first_sentence(topic.text)} |"


def _named(code: str) -> str:
    return f'<a id="{code}"></a>`{code}`'


def _first_sentence(markdown: str) -> str:
    """Return the first sentence, except those that say in bold which severity applies when."""
    sentences = re.split(r"(?:(?<=\.)|(?<=\.\*\*)) (?=[-A-Z`*\[]|haop|etcd)", " ".join(markdown.split()))
    if plain := [each for each in sentences if not re.search(r"\*\*(error|warning|info)", each)]:
        return plain[0]
    raise LookupError(f"give this entry of the catalogue a summary: {markdown}")


if __name__ == "__main__":
    sys.exit(main())
