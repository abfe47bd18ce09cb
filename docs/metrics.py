"""Generates docs/metrics.md from the definitions of metrics and alerts.

Run it after a change to one: .venv/bin/python docs/metrics.py
"""

import sys
from pathlib import Path

from haop.model.text import elapsed_seconds
from haop.monitoring.alerts import ALERTS, OTHER, Alert
from haop.monitoring.metrics import METRICS

PAGE = Path(__file__).with_name("metrics.md")

HEAD = """\
# Metrics

<!-- Written by docs/metrics.py. Do not edit: change haop/monitoring/metrics.py, then run it again. -->

With `guard.metrics = 9788` in `haop.toml` the guard answers [Prometheus](https://prometheus.io/) at
`http://127.0.0.1:9788/metrics`. `haop metrics` prints the same; `haop metrics --rules` prints alerts, and how to
scrape it.
"""
ALERTS_HEAD = """
## Alerts

`[notify]`, `[monitoring]` and the rule file raise an alert when one of its [findings](troubleshooting.md) has lasted
for its delay.

| alert | findings | delay | severity |
|---|---|---|---|"""


def main() -> int:
    PAGE.write_text(page(), encoding="utf-8")
    return 0


def page() -> str:
    rows = (f"| `{metric.name}` | {', '.join(metric.labels)} | {metric.help} |" for metric in METRICS)
    alerts = (ALERTS_HEAD, *map(alert_row, ALERTS))
    return "\n".join([HEAD, "| metric | labels | what it says |\n|---|---|---|", *rows, *alerts]) + "\n"


def alert_row(alert: Alert) -> str:
    codes = (
        f"`{code}`" + "".join(f" ({label.replace('|', ' or ').replace('.*', '')})" for label in labels if label != ".*")
        for selector in alert.selectors
        for code in selector.code.split("|")
        for labels in [(selector.node, selector.severity)]
    )
    other = (
        "most other errors and warnings; `haop explain CODE` names a finding's alert"
        if alert is OTHER
        else "none; an event"
    )
    delay = elapsed_seconds(alert.seconds) if alert.seconds else "none"
    return f"| `{alert.name}` | {', '.join(codes) or other} | {delay} | {alert.severity} |"


if __name__ == "__main__":
    sys.exit(main())
