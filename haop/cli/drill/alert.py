"""drill alert: trigger alerts, and measure how soon their notifications are delivered."""

from typing import TYPE_CHECKING, Annotated

import typer

from haop.cli import options
from haop.cli.options import JsonOption, YesOption, confirm_name, open_cluster

if TYPE_CHECKING:
    from collections.abc import Sequence

    from haop.cli.output.fitted_table import FittedTable
    from haop.cluster import Cluster
    from haop.drills.alerts import AlertDrill, AlertResult


def register(app: typer.Typer) -> None:
    app.command()(alert)


def alert(
    ctx: typer.Context,
    names: Annotated[list[str] | None, typer.Argument(metavar="[NAME]...", help="Alerts; default: all.")] = None,
    heartbeat: Annotated[bool, typer.Option("--heartbeat", help="Only send the test alert.")] = False,
    allow_production: Annotated[
        bool, typer.Option("--allow-production", help='Run it although haop.toml has environment = "production".')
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
    from haop.cli.output import console
    from haop.drills import alerts

    cluster = open_cluster(ctx, changing="drill", guarded=True)
    chosen = _chosen(cluster, names or [], heartbeat=heartbeat)
    if not heartbeat:
        _confirm(cluster, chosen, allow_production=allow_production, yes=yes)
    results = _run(cluster, chosen)
    if as_json:
        console.print_json({"schema": "haop.drill.alert/1", "alerts": [alerts.document(each) for each in results]})
    else:
        console.OUT.print(_table(results))
    _exit(results)


def _confirm(cluster: "Cluster", chosen: "tuple[AlertDrill, ...]", *, allow_production: bool, yes: bool) -> None:
    """Require a healthy cluster and the operator's confirmation before any fault."""
    from haop.drills import alerts, preflight

    preflight.require_permission(cluster, given=allow_production)
    options.repair_if_interrupted(cluster, assume=yes)
    alerts.require_steady_state(cluster)
    if not yes:
        what = "; ".join(f"{each.name} {each.does}" for each in chosen)
        confirm_name(f"Drill of alerts on '{cluster.project.spec.name}': {what}.", cluster.project.spec.name)


def _run(cluster: "Cluster", chosen: "tuple[AlertDrill, ...]") -> "list[AlertResult]":
    """Run the test alert, then the drills that inject a fault."""
    from haop.cli.output.console import Steps
    from haop.drills import alerts
    from haop.drills.measure import Result

    results = [alerts.drill(cluster, alerts.TEST, Steps())]
    try:
        if results[0].word is Result.PASSED:  # otherwise a real alert would not be delivered either
            results.extend(alerts.drill(cluster, each, Steps()) for each in chosen)
    finally:
        options.warn_if_interrupted(cluster)
    return results


def _exit(results: "Sequence[AlertResult]") -> None:
    from haop.drills.measure import Result

    verdicts = {result.word for result in results}
    if code := 3 if Result.MISSED in verdicts else 5 if Result.INCONCLUSIVE in verdicts else 0:
        raise typer.Exit(code)


def _chosen(cluster: "Cluster", names: list[str], *, heartbeat: bool) -> "tuple[AlertDrill, ...]":
    from haop.drills import alerts
    from haop.errors import Refused
    from haop.monitoring import channel

    if heartbeat and names:
        raise Refused("--heartbeat breaks nothing, so no alert can be chosen", hint="omit one of them")
    channel.require_configured(cluster)
    if heartbeat:
        return ()
    return tuple(alerts.find(cluster, name) for name in dict.fromkeys(names)) or alerts.supported(cluster)


def _table(results: "Sequence[AlertResult]") -> "FittedTable":
    from haop.cli.output.fitted_table import Column, FittedTable
    from haop.model.text import seconds

    table = FittedTable(
        (
            Column("Alert"),
            Column("Notified after", numeric=True),
            Column("Resolved after", numeric=True),
            Column("Received by", wraps=True),
            Column("Verdict", wraps=True),
        )
    )
    for each in results:
        table.add_row(
            each.alert,
            *("–" if took is None else seconds(took) for took in (each.told_seconds, each.over_seconds)),
            ", ".join(name for name, received in each.receivers.items() if received) or "nobody",
            ": ".join(filter(None, (str(each.word), each.reason))),
        )
    return table
