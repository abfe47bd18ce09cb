"""drill list, history, show: the catalogue, and past drills."""

from typing import Annotated

import typer

from haop.cli.dialogue import Terminal
from haop.cli.opening import load_project, open_cluster
from haop.cli.options import JsonOption
from haop.cli.output import show
from haop.cli.policy import Policy
from haop.errors import Refused


def add_to_group(app: typer.Typer) -> None:
    app.command("list")(list_drills)
    app.command()(history)
    app.command("show")(show_drill)


@Policy(also_on=("protected container",), lock=None, destroys=False, in_copied_folder="runs", traits=())
def list_drills(ctx: typer.Context, as_json: JsonOption = False) -> None:
    """List the drills.

    Drills that do not work on this cluster are marked. Every drill measures how long writes and reads failed, how long
    redundancy was missing, and which acknowledged writes were lost.

    \b
    Columns:
      Drill      name for haop drill run; kill, stop, pause and partition also for haop drill failover --fault
      Effect     what it does to the cluster
      Simulates  real events like it
      Expected   how a healthy cluster reacts

    \b
    Examples:
      haop drill list
    """
    from haop.cli.output.drill_history import catalogue

    show(catalogue(open_cluster(ctx)), as_json)


@Policy(also_on=("protected container",), lock=None, destroys=False, in_copied_folder="runs", traits=())
def history(
    ctx: typer.Context,
    as_json: JsonOption = False,
    baseline: Annotated[
        str | None, typer.Option(metavar="ID", help="Compare with the runs up to this one, not with all earlier ones.")
    ] = None,
    fail_on_regression: Annotated[
        bool, typer.Option("--fail-on-regression", help="Exit code 3 if a drill is worse than before.")
    ] = False,
) -> None:
    """List past drills, and those that became worse.

    The newest is first. A drill became worse if its last run missed an objective and an earlier one did not, or if
    writes failed 1.5 times as long as usual, and at least 0.5 s longer. Damaged reports are skipped with a warning.
    Offsite drills follow in a table of their own, and so do drills of alerts, which have no report.

    \b
    Columns:
      Id               for haop drill show ID; begins with the time in UTC
      When             local time
      Fault            the fault, and the node that was primary
      Verdict          passed, missed (an objective), inconclusive (could not be measured)
      Write outage     how long writes failed
      Page outage      the same for the application's write_page, or its read_page; if the drill requested them
      Lost             acknowledged writes that were lost, and their total number

    \b
    Examples:
      haop drill history
      haop drill history --json | jq '.drills[].write_recovery_seconds'
      haop drill history --baseline 20260131T0915 --fail-on-regression
    """
    from haop.cli.output.drill_history import history as result
    from haop.drills import history as past
    from haop.restore.drill import history as offsite

    project = load_project(ctx)
    drills, since = past.history(project), past.load(past.find(project, baseline)) if baseline else None
    worse = tuple(past.regressions(drills.reports, since))
    show(result(drills, past.alert_runs(project), worse, offsite.reports(project)), as_json)
    for path, reason in drills.damaged.items():
        Terminal().caution(f"skipped damaged report {path}: {reason}")
    if worse and fail_on_regression:
        raise typer.Exit(3)


@Policy(also_on=("protected container",), lock=None, destroys=False, in_copied_folder="runs", traits=())
def show_drill(
    ctx: typer.Context,
    drill: Annotated[str, typer.Argument(metavar="[ID]", help="Id of the drill, or the beginning of its id.")] = "last",
    rows: Annotated[
        bool, typer.Option("--rows", help="List each row that is not as acknowledged, and where its WAL is.")
    ] = False,
    history: Annotated[
        bool, typer.Option("--history", help="Print its transactions in EDN, for the checker Elle.")
    ] = False,
    as_json: JsonOption = False,
) -> None:
    """Show the report of a past drill.

    \b
    Exit codes: 0 shown, whatever the verdict; 1 the report file is damaged; 2 no such drill.

    \b
    Examples:
      haop drill show
      haop drill show 20260131T0915 --json
      haop drill show last --rows
      haop drill show last --history > history.edn
    """
    from haop.cli.output import drill_history as results
    from haop.cli.output import offsite_drill
    from haop.drills import history as past
    from haop.restore.drill import history as offsite

    if history and (rows or as_json):
        raise Refused("--history cannot be combined with --rows or --json", hint="omit one of them")
    project = load_project(ctx)
    if not (rows or history) and (of_store := offsite.find(project, drill)):
        show(offsite_drill.report(of_store, offsite.page_of(project, of_store)), as_json)
        return
    path = past.find(project, drill)
    report = past.load(path)
    if history:
        show(results.transactions(path))
    else:
        show(results.rows(project, path, report) if rows else results.stored(path, report), as_json)
