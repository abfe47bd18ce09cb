"""The results of `haop drill list`, `history` and `show`."""

import json
from collections.abc import Iterator, Sequence
from dataclasses import asdict
from pathlib import Path

from haop.cli.output import Part, Result, offsite_drill, styled, verbatim
from haop.cli.output import drill as tables
from haop.core.cluster import Cluster
from haop.core.operations import salvage
from haop.core.project import Project
from haop.drills import export, ledger
from haop.drills.history import AlertRun, History
from haop.drills.report import Report
from haop.drills.scenarios import drills
from haop.drills.summary import anomalous_rows
from haop.restore.drill.records import OffsiteReport


def catalogue(cluster: Cluster) -> Result:
    reasons = {name: drill.unsupported_reason(cluster) for name, drill in drills().items()}
    if container := cluster.project.spec.container:
        reasons |= dict.fromkeys(reasons.keys() - {"restore"}, f"needs a cluster: {container.adopt_command}")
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
    return Result(
        [tables.catalogue(reasons, only_restore=bool(container))],
        {"schema": "haop.drill.list/2", "drills": listed},
    )


def history(
    past: History, alerts: Sequence[AlertRun], worse: Sequence[str], offsite: Sequence[OffsiteReport]
) -> Result:
    text: list[Part] = [tables.history(past.reports)] if past.reports else []
    text += [offsite_drill.history(offsite)] if offsite else []
    text += [tables.alert_history(alerts)] if alerts else []
    text += [styled(each, "yellow") for each in worse]
    document = {**_document(past), "alerts": [*map(_alert_row, alerts)], "regressions": worse}
    document["offsite"] = [*map(asdict, offsite)]
    return Result(text or ["no completed drills"], document)


def stored(path: Path, report: Report) -> Result:
    """Return the result that shows a stored drill.

    The JSON is the file as it is, in the format of the version that wrote it.
    """

    def text() -> Iterator[Part]:
        yield tables.report(report)
        if (page := path.with_suffix(".html")).exists():
            yield styled(f"page: {page}", "dim")

    return Result(text(), lambda: json.loads(path.read_text(encoding="utf-8")))


def transactions(path: Path) -> Result:
    return Result(map(verbatim, export.history(ledger.load(path.with_suffix(".ledger.gz")))))


def rows(project: Project, path: Path, report: Report) -> Result:
    segments = salvage.segments(project, report.at)
    found = tuple(anomalous_rows(ledger.load(path.with_suffix(".ledger.gz")), report.measured, segments))
    text = tables.rows(found) if found else "no row was lost, recovered, duplicate, torn, reordered or unexpected"
    return Result([text], {"schema": "haop.drill.rows/1", "id": report.id, "rows": [row._asdict() for row in found]})


def _document(drills: History) -> dict[str, object]:
    return {
        "schema": "haop.drill.history/1",
        "drills": [_row(report) for report in drills.reports],
        "damaged": [{"file": str(path), "reason": reason} for path, reason in drills.damaged.items()],
    }


def _row(report: Report) -> dict[str, object]:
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


def _alert_row(run: AlertRun) -> dict[str, object]:
    at = run.at.isoformat(timespec="milliseconds")
    return {"at": at, "alert": run.alert, "verdict": str(run.verdict), "reason": run.reason}
