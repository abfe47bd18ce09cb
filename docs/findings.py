"""Generates docs/troubleshooting.md from haop/model/catalogue/.

Run it after a change there: .venv/bin/python docs/findings.py
"""

import sys
from itertools import groupby
from pathlib import Path

from haop.model import catalogue
from haop.model.catalogue.explanations import DOCTOR, FINDINGS_PAGE, STATUS, explanations

PAGE = Path(__file__).with_name(FINDINGS_PAGE)

HEAD = """\
# Findings

<!-- Written by docs/findings.py. Do not edit: change haop/model/catalogue/, then run it again. -->

A finding is a problem that `haop status` or `haop doctor` reports. `haop explain CODE` prints its section of this page.

A finding is an **error** (it affects clients now, or at the next failure), a **warning** (you have less than you
configured), or an **info** (the cluster still counts as healthy). [Alerts](metrics.md#alerts) have delays and
severities of their own; `HaopFinding` is never raised for an info. A finding raises only the alerts that its
section names.

A [protected container](protect.md) has no standby, and haop does not configure it. Where a remedy changes a setting of
PostgreSQL or a limit in `haop.toml`, change it in your own container instead.

If you have a symptom but no code, begin with [emergencies](emergencies.md)."""
INTRODUCTIONS = {
    STATUS: """\
`haop doctor` shows these findings too, and `haop up` prints them at the end. Only `haop up` and `haop doctor` report
[restart-needed](#restart-needed) and [not-in-haop-toml](#not-in-haop-toml).""",
    DOCTOR: """\
`haop status` does not show these findings, but the guard looks once a minute for those that have an alert.""",
    "Reported only by an alert": "`haop status` does not show these. The alerts are in [Monitoring](monitoring.md).",
    "Found by haop check": 'The outcome "different" leads to exit code 3, and "not compared" to 5.',
}


def main() -> int:
    PAGE.write_text(page(), encoding="utf-8")
    return 0


def page() -> str:
    first, second, *others = catalogue.topics()
    parts = [HEAD, *(f"## {topic.heading}\n\n{topic.text.strip()}" for topic in (first, second))]
    for chapter in (STATUS, DOCTOR):
        parts.append(f"## {chapter}\n\n{INTRODUCTIONS[chapter]}")
        parts += [f"### {each.code}\n\n{each.markdown}" for each in explanations() if each.chapter == chapter]
    for name, topics in groupby(others, lambda topic: topic.chapter):
        parts += [f"## {name}\n\n{INTRODUCTIONS[name]}"] if name else []
        parts += [f"{'###' if name else '##'} {topic.heading}\n\n{topic.text.strip()}" for topic in topics]
    return "\n\n".join(parts).replace("\n- Alert: none.", "") + "\n"


if __name__ == "__main__":
    sys.exit(main())
