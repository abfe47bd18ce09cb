"""metrics, notify: Prometheus metrics, alert rules and notifications."""

from typing import Annotated

import typer

from haop.cli.dialogue import Terminal, warn_of_variables
from haop.cli.help import HabitGroup, Task, listed
from haop.cli.opening import Reads, open_cluster
from haop.cli.output import Result, show, verbatim
from haop.cli.policy import Policy
from haop.errors import HaopError, Refused

notify_app = typer.Typer(
    no_args_is_help=True,
    rich_markup_mode=None,
    help="Messages about failovers and problems, from the guard.\n\nSee [notify] in haop.toml.",
    epilog="\b\nExamples:\n  haop notify test\n",
)


def register(app: typer.Typer) -> None:
    app.command()(metrics)
    app.add_typer(notify_app, name="notify", cls=HabitGroup)


@Policy(
    also_on=("follower", "protected container"),
    lock=None,
    destroys=False,
    in_copied_folder="runs",
    traits=("reports lost state",),
)
@listed(Task.WATCH, 3)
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
    from haop.model.text import escape_controls
    from haop.monitoring import alerts, pages
    from haop.monitoring import metrics as definitions

    if rules and dashboard:
        raise Refused("--rules and --dashboard are two files", hint="omit one of them")
    if dashboard:
        show(Result(document=definitions.dashboard()), as_json=True)
        return
    text = alerts.rules() if rules else pages.text(open_cluster(ctx))
    show(Result([verbatim(escape_controls(text), end="")]))


@notify_app.callback()
@listed(Task.WATCH, 2)
def group() -> None:
    """Keep `test` a command of its own: a group with one command would become that command."""


@notify_app.command()
@Policy(also_on=("follower", "protected container"), lock=None, destroys=False, in_copied_folder="runs", traits=())
def test(ctx: typer.Context) -> None:
    """Send a message to every address in .env, the way that a real alert goes.

    The guard or the monitoring container sends it. If that does not run with this .env, the command sends the message
    itself, and says so.

    \b
    Exit codes: 0 sent, 1 an address failed, 2 there is none, or haop.toml asks for no messages.

    \b
    Examples:
      haop notify test
    """
    from haop.model.config.sections import EXAMPLES
    from haop.monitoring import channel

    cluster = open_cluster(ctx, reads=Reads.FOLDER_IF_VALID)
    warn_of_variables(cluster.project)
    channel.require_configured(cluster)
    if obstacle := channel.obstacle(cluster):
        receivers = channel.send_test_directly(cluster)
        warning = (
            f"warning: this tests only the addresses, not the way of an alert: {obstacle}. Run haop up, and repeat"
        )
        Terminal().remark(warning)
    else:
        receivers = channel.send_test(cluster)
    show(Result(f"{'sent' if accepted else 'not sent'} to {name}" for name, accepted in receivers.items()))
    if not all(receivers.values()):
        hint = f"check the address, and whether it can be reached from where alerts are sent; {EXAMPLES}"
        raise HaopError("a notification was not delivered", hint=hint)
