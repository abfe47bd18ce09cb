"""drill alert: trigger alerts, and measure how soon their notifications are delivered."""

from typing import Annotated

import typer

from haop.cli.dialogue import Terminal, warning_if_interrupted
from haop.cli.opening import open_cluster
from haop.cli.options import JsonOption, YesOption
from haop.cli.output import show
from haop.cli.policy import Policy


def add_to_group(app: typer.Typer) -> None:
    app.command()(alert)


@Policy(also_on=(), lock="needs etcd", destroys=False, in_copied_folder="refused", traits=())
def alert(
    ctx: typer.Context,
    names: Annotated[list[str] | None, typer.Argument(metavar="[NAME]...", help="Alerts; default: all.")] = None,
    heartbeat: Annotated[bool, typer.Option("--heartbeat", help="Only send the test alert.")] = False,
    allow_production: Annotated[
        bool, typer.Option("--allow-production", help="Run it on a production cluster, such as an adopted one.")
    ] = False,
    yes: YesOption = False,
    as_json: JsonOption = False,
) -> None:
    """Prove that an alert reaches its addresses.

    First sends a test alert, which breaks nothing. If that arrives, breaks something until its alert reaches the
    addresses of NOTIFY_URLS, repairs it, and waits until the alert is resolved. The messages begin with "drill:".
    Needs [notify] or [monitoring] in haop.toml.

    \b
    no-primary             freezes the primary: clients cannot write for about 25 s
    guard-absent           the notifier gets no metrics; not if a guard on the host notifies
    standby-not-streaming  freezes a standby
    sync-degraded          freezes all standbys; only with durability sync
    connections-full       takes almost all connections of the primary
    deadlocks              lets sessions wait for each other
    pooler-refused         freezes the pooler: its clients wait for about two minutes

    \b
    Exit codes:
      0  every notification was delivered
      3  a notification was not delivered
      4  not run: the cluster is not healthy enough
      5  inconclusive

    \b
    Examples:
      haop drill alert --heartbeat
      haop drill alert no-primary --yes
    """
    from haop.cli.output.drill_results import alerts
    from haop.drills import alert_request

    cluster, terminal = open_cluster(ctx, changing="drill"), Terminal(yes)
    chosen = alert_request.choose(cluster, names or [], heartbeat=heartbeat)
    if not heartbeat:
        alert_request.confirm(cluster, chosen, terminal, allow_production=allow_production)
    with warning_if_interrupted(cluster.project):
        results = alert_request.run(cluster, chosen, terminal)
    show(alerts(results), as_json)
