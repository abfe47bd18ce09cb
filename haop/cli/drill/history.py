"""drill list, history, show: the catalogue, and past drills."""

from typing import TYPE_CHECKING, Annotated, get_args

import typer

from haop.cli.drill.run import Fault
from haop.cli.options import JsonOption, load_project, open_cluster
from haop.errors import Refused

if TYPE_CHECKING:
    from pathlib import Path

    from haop.drills.history import AlertRun, History
    from haop.drills.report import Report
    from haop.project import Project


def register(app: typer.Typer) -> None:
    app.command("list")(list_drills)
    app.command()(history)
    app.command()(show)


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
    from haop.cli.output import console
    from haop.cli.output import drill as drill_report
    from haop.drills.catalogue import drills

    cluster = open_cluster(ctx)
    reasons = {name: drill.unsupported_reason(cluster) for name, drill in drills().items()}
    if as_json:
        listed = [
            {
                "name": name,
                "does": drill.does,
                "rehearses": drill.rehearses,
                "expects": drill.expects,
                "available": not reasons[name],
                "reason": reasons[name],
            }
            for name, drill in drills().items()
        ]
        # The values of haop drill failover --fault, with the keys of haop.drill.list/1.
        faults = [
            {
                "drill": "failover",
                "fault": name,
                "does": drill.does,
                "rehearses": drill.rehearses,
                "shows": drill.expects,
                "available": not reasons[name],
                "reason": reasons[name],
            }
            for name, drill in ((name, drills()[name]) for name in get_args(Fault))
        ]
        console.print_json({"schema": "haop.drill.list/2", "drills": listed, "faults": faults})
    else:
        console.OUT.print(drill_report.catalogue(reasons))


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
    Drills of alerts follow in a table of their own; they have no report.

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
    from haop.cli.output import console
    from haop.cli.output import drill as drill_report
    from haop.drills import history as past

    project = load_project(ctx)
    drills, since = past.history(project), past.load(past.find(project, baseline)) if baseline else None
    worse = tuple(past.regressions(drills.reports, since))
    alerts = past.alert_runs(project)
    if as_json:
        console.print_json({**_document(drills), "alerts": [*map(_alert_row, alerts)], "regressions": worse})
    elif not drills.reports and not alerts:
        console.OUT.print("no completed drills")
    else:
        if drills.reports:
            console.OUT.print(drill_report.history(drills.reports))
        if alerts:
            console.OUT.print(drill_report.alert_history(alerts))
        for each in worse:
            console.OUT.print(each, style="yellow", soft_wrap=True, markup=False)
    for path, reason in drills.damaged.items():
        console.ERR.print(f"skipped damaged report {path}: {reason}", style="yellow", soft_wrap=True)
    if worse and fail_on_regression:
        raise typer.Exit(3)


def show(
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
    import json

    from haop.cli.output import console
    from haop.cli.output import drill as drill_report
    from haop.drills import history as past

    if history and (rows or as_json):
        raise Refused("--history cannot be combined with --rows or --json", hint="omit one of them")
    project = load_project(ctx)
    path = past.find(project, drill)
    report = past.load(path)
    if history:
        _print_history(path)
    elif rows:
        _print_rows(project, path, report, as_json=as_json)
    elif as_json:
        console.print_json(json.loads(path.read_text(encoding="utf-8")))
    else:
        console.OUT.print(drill_report.report(report))
        if (page := path.with_suffix(".html")).exists():
            console.OUT.print(f"page: {page}", style="dim", soft_wrap=True)


def _print_history(report: "Path") -> None:
    from haop.drills import export, ledger

    for line in export.history(ledger.load(report.with_suffix(".ledger.gz"))):
        typer.echo(line)


def _print_rows(project: "Project", path: "Path", report: "Report", *, as_json: bool) -> None:
    from haop.cli.output import console
    from haop.cli.output import drill as drill_report
    from haop.drills import ledger
    from haop.drills.summary import anomalous_rows
    from haop.operations import salvage

    segments = salvage.segments(project, report.at)
    found = tuple(anomalous_rows(ledger.load(path.with_suffix(".ledger.gz")), report.measured, segments))
    if as_json:
        console.print_json({"schema": "haop.drill.rows/1", "id": report.id, "rows": [row._asdict() for row in found]})
    elif found:
        console.OUT.print(drill_report.rows(found))
    else:
        console.OUT.print("no row was lost, recovered, duplicate, torn, reordered or unexpected")


def _document(drills: "History") -> dict[str, object]:
    return {
        "schema": "haop.drill.history/1",
        "drills": [_row(report) for report in drills.reports],
        "damaged": [{"file": str(path), "reason": reason} for path, reason in drills.damaged.items()],
    }


def _row(report: "Report") -> dict[str, object]:
    application = report.application
    return {
        "id": report.id,
        "at": report.at.isoformat(timespec="milliseconds"),
        "fault": report.fault,
        "old_primary": report.old_primary,
        "new_primary": report.new_primary,
        "verdict": str(report.verdict.result),
        "write_recovery_seconds": report.measured.write_recovery_seconds,
        "application_write_recovery_seconds": application.write_recovery_seconds if application else None,
        "application_read_recovery_seconds": application.read_recovery_seconds if application else None,
        "acknowledged_writes": report.measured.acknowledged_writes,
        "lost_writes": len(report.measured.lost),
    }


def _alert_row(run: "AlertRun") -> dict[str, object]:
    at = run.at.isoformat(timespec="milliseconds")
    return {"at": at, "alert": run.alert, "verdict": str(run.verdict), "reason": run.reason}
