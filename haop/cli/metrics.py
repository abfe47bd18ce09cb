"""metrics: what the guard tells Prometheus, and the alerts."""

import json
from typing import Annotated

import typer

from haop.cli.options import open_cluster


def register(app: typer.Typer) -> None:
    """Add the command."""
    app.command()(metrics)


def metrics(
    ctx: typer.Context,
    rules: Annotated[bool, typer.Option("--rules", help="Print the alerts instead, as a rule file.")] = False,
    dashboard: Annotated[bool, typer.Option("--dashboard", help="Print a dashboard for Grafana instead.")] = False,
) -> None:
    """Show the metrics that the guard offers to Prometheus, in its text format.

    The guard answers at http://127.0.0.1:PORT/metrics, with the port of guard.metrics in haop.toml.

    \b
    Examples:
      haop metrics
      haop metrics --rules > /etc/prometheus/haop.yml
      haop metrics --dashboard > haop.json
    """
    from haop.cli.console import OUT
    from haop.errors import Refused
    from haop.monitoring import dashboard as drawn
    from haop.monitoring import server
    from haop.system.resources import shipped

    if rules and dashboard:
        raise Refused("--rules and --dashboard are two files", hint="omit one of both")
    if dashboard:
        text = f"{json.dumps(drawn.dashboard(), indent=2)}\n"
    elif rules:
        text = (shipped("templates") / "alerts.yml").read_text(encoding="utf-8")
    else:
        text = server.text(open_cluster(ctx))
    OUT.print(text, end="", soft_wrap=True, highlight=False, markup=False)
