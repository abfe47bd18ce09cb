"""Stores and reads the reports of offsite drills. Over hosts etcd has a copy, which every operator gets."""

from contextlib import suppress
from dataclasses import asdict
from datetime import datetime, timedelta
from functools import partial
from pathlib import Path

from haop.backup.records import OffsiteDrill
from haop.backup.store.last_drill import LastDrill, store_digest
from haop.clients.etcd import client
from haop.core.project import Project
from haop.drills.history import LAST
from haop.errors import Refused
from haop.restore.drill import summary
from haop.restore.drill.records import FRUITLESS_DOWNLOADS, OFFSITE_PAGE, OFFSITE_REPORT, OFFSITE_REPORTS, OffsiteReport
from haop.system.clock import SYSTEM_CLOCK
from haop.system.tolerance import tolerated

_IN_ETCD = timedelta(days=400)


def save(project: Project, report: OffsiteReport) -> None:
    """Store a report and its page; and its verdict, if it has one, for the status and the alerts."""
    with tolerated("the drill's report was not stored", OSError):
        _write(project, report)
    if report.verdict != "inconclusive":
        LastDrill.of(project).change(partial(result, report, store_digest(project)))
        FRUITLESS_DOWNLOADS.remove(project)
    if project.spec.hosts:
        oldest = f"{SYSTEM_CLOCK.now() - _IN_ETCD:%Y%m%d}"
        with tolerated("the other operators do not get the drill's report"):
            documents = {report.id: asdict(report)}
            client.append_journal(client.members(project.spec), project.tls, _prefix(project), documents, oldest)


def result(report: OffsiteReport, digest: str, last: OffsiteDrill | None) -> OffsiteDrill:
    """Return what a report with a verdict says of the store with this digest. Pure."""
    earlier = last.failures if last and last.store == digest else 0
    return OffsiteDrill(
        id=report.id,
        at=datetime.fromisoformat(report.at).timestamp(),
        store=digest,
        is_restored=report.method == "restore",
        problems=report.problems,
        lacks=report.lacks,
        failures=earlier + 1 if report.problems else 0,
    )


def reports(project: Project) -> list[OffsiteReport]:
    """Return the reports that can be read, the newest first."""
    if project.spec.hosts:
        with tolerated("the offsite drills of the schedule and of other operators are not listed"):
            _copy_from_etcd(project)
    names = sorted((each.stem for each in OFFSITE_REPORTS.path(project).glob("*.json")), reverse=True)
    return [report for name in names if (report := OFFSITE_REPORT.named(name).read_if_intact(project))]


def find(project: Project, wanted: str) -> OffsiteReport | None:
    """Return the report with an ID or the beginning of one, or for "last"; None if that means another kind of drill."""
    others = [each.stem for each in project.drills.glob("*.json")]
    found = [each for each in reports(project) if wanted == LAST or each.id.startswith(wanted)]
    if wanted == LAST:
        return next((each for each in found[:1] if all(each.id > name for name in others if name[:1].isdigit())), None)
    if not found or any(name.startswith(wanted) for name in others):
        return None
    if len(found) > 1:
        names = ", ".join(each.id for each in found)
        raise Refused(f"'{wanted}' matches several drills: {names}", hint="use a longer part of the id")
    return found[0]


def page_of(project: Project, report: OffsiteReport) -> Path:
    """Return the path of a report's web page."""
    return OFFSITE_PAGE.named(report.id).path(project)


def _write(project: Project, report: OffsiteReport) -> None:
    OFFSITE_REPORT.named(report.id).write(project, report)
    OFFSITE_PAGE.named(report.id).write(project, summary.page(report))


def _copy_from_etcd(project: Project) -> None:
    (texts,) = client.read_journal(client.members(project.spec), project.tls, _prefix(project))
    for text in texts:
        with suppress(ValueError):  # of a later release
            report = OFFSITE_REPORT.decode(text)
            if "/" not in report.id and not OFFSITE_REPORT.named(report.id).exists(project):
                _write(project, report)


def _prefix(project: Project) -> str:
    return f"/haop/{project.spec.name}/drill-reports/"
