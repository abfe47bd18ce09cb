"""Generates docs/metrics.md from the metric definitions.

Run it after a change to a metric: .venv/bin/python docs/metrics.py
"""

import sys
from pathlib import Path

from haop.monitoring.metrics import METRICS

PAGE = Path(__file__).with_name("metrics.md")

HEAD = """\
# Metrics

<!-- Written by docs/metrics.py. Do not edit: change haop/monitoring/metrics.py, then run it again. -->

With `guard.metrics = 9788` in `haop.toml` the guard answers [Prometheus](https://prometheus.io/) at
`http://127.0.0.1:9788/metrics`. `haop metrics` prints the same; `haop metrics --rules` prints alerts, and how to
scrape it.
"""


def main() -> int:
    PAGE.write_text(page(), encoding="utf-8")
    return 0


def page() -> str:
    rows = (f"| `{metric.name}` | {', '.join(metric.labels)} | {metric.help} |" for metric in METRICS)
    return "\n".join([HEAD, "| metric | labels | what it says |\n|---|---|---|", *rows]) + "\n"


if __name__ == "__main__":
    sys.exit(main())
