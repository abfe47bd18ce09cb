"""metrics, notify: Prometheus metrics, alert rules and notifications."""

import json
from typing import Annotated

import typer

from haop.cli.options import load_project, open_cluster, warn_of_variables

notify_app = typer.Typer(
    no_args_is_help=True,
    rich_markup_mode=None,
    help="Messages about failovers and problems, from the guard.\n\nSee [notify] in haop.toml.",
    epilog="\b\nExamples:\n  haop notify test\n",
)


def register(app: typer.Typer) -> None:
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
    from haop.cli.output.console import OUT
    from haop.errors import Refused
    from haop.monitoring import metrics as definitions
    from haop.monitoring import server
    from haop.system.files import shipped

    if rules and dashboard:
        raise Refused("--rules and --dashboard are two files", hint="omit one of them")
    if dashboard:
        text = f"{json.dumps(definitions.dashboard(), indent=2)}\n"
    elif rules:
        text = (shipped("templates") / "monitoring/alerts.yml").read_text(encoding="utf-8")
    else:
        text = server.text(open_cluster(ctx))
    OUT.print(text, end="", soft_wrap=True, highlight=False, markup=False)


@notify_app.callback()
def group() -> None:
    """Keep `test` a command of its own: a group with one command would become that command."""


@notify_app.command()
def test(ctx: typer.Context) -> None:
    """Send a message to every address in .env.

    \b
    Exit codes: 0 sent, 1 an address failed, 2 there is none, or haop.toml asks for no messages.

    \b
    Examples:
      haop notify test
    """
    from haop.cli.output.console import OUT
    from haop.errors import HaopError, Refused
    from haop.model.config.sections import EXAMPLES
    from haop.monitoring import notifications
    from haop.monitoring.config import Monitoring
    from haop.monitoring.notifications import Notification, NotifyType

    project = load_project(ctx)
    name = project.spec.name
    notification = Notification(
        f"{name}: a test",
        "This address works: it gets a message after a failover, and when there is a problem.",
        NotifyType.SUCCESS,
    )
    warn_of_variables(project)
    urls = notifications.addresses(project.secrets().values)
    if not project.spec.notify and Monitoring.name not in project.spec.sidecars:
        hint = "add [notify] to haop.toml (over several hosts: [monitoring]), then haop up"
        raise Refused("notifications are disabled: a failover would not be reported", hint=hint)
    results = [notifications.send(number, url, notification) for number, url in enumerate(urls, start=1)]
    for address, received in results:
        OUT.print(f"{'sent' if received else 'not sent'} to {address}", highlight=False, markup=False, soft_wrap=True)
    if not all(received for _, received in results):
        raise HaopError(
            "a notification was not delivered", hint=f"check it, and whether this machine reaches it; {EXAMPLES}"
        )
