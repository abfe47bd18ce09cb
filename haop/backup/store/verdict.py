"""Decides whether the offsite store survives a lost machine, for status, doctor, list and the metrics. Pure."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime

from haop.backup import limits
from haop.backup.config import Archive, Offsite
from haop.backup.records import OffsiteDrill
from haop.backup.repository import Health
from haop.backup.store.findings import LOGS, incomplete_since, lacking, lag
from haop.model.finding import Finding, Gap, Severity
from haop.model.hint import Hint
from haop.model.lsn import Lsn
from haop.model.offsite_verdict import OffsiteAnswer, OffsiteVerdict
from haop.model.restore_limits import Reach

type Obstacle = tuple[str, str]  # why not, and the next step

_DRILL = Hint("haop drill restore --offsite", "drill")
_DRILL_FAILED = "offsite-drill-failed"
_ONLY_LOCAL = ("backup-disk", "backup-anew")
_OF_FILES = (
    "file-backup-damaged",
    "file-backup-failed",
    "file-backup-old",
    "file-backup-new-mount",
    "file-backup-unsaved",
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Evidence:
    """All that decides."""

    report: Health | None  # of the backup service whose repository the store copies; None: it has not answered
    store: str  # the present `store_digest`
    drill: OffsiteDrill | Gap | None = None  # the last one
    findings: Sequence[Finding] = ()  # all of `haop status`
    written: Lsn | None = None  # by the primary
    is_recovery_file_outdated: bool = False
    has_files: bool = False  # haop backs up the application's files
    files_at: datetime | None = None  # of their newest snapshot


def judge(evidence: Evidence, now: datetime) -> OffsiteVerdict:
    """Return "no" if anything is known to be wrong or is unknown; else "proved" only after a restore of this store."""
    behind = lag(evidence.report, evidence.written, now) if evidence.report else None
    seconds = None if behind is None else round(behind.total_seconds(), 3)
    if obstacle := next(_obstacles(evidence, now), None):
        return OffsiteVerdict(answer=OffsiteAnswer.NO, why=obstacle[0], next_step=obstacle[1], lag_seconds=seconds)
    return of_drill(evidence.drill, evidence.store, seconds)


def of_drill(drill: OffsiteDrill | Gap | None, digest: str, seconds: float | None = None) -> OffsiteVerdict:
    """Return the verdict about a store with this digest, of which nothing is known to be wrong."""
    why = None
    match drill:
        case Gap(why=reason):
            why = f"the result of the last drill cannot be read: {reason}"
        case OffsiteDrill(store=store) if store != digest:
            why = "the store, its password or backup.files has changed since the last drill"
        case OffsiteDrill(is_restored=False):
            why = "the last drill had no room for a restore, and has only verified the objects"
        case OffsiteDrill(at=at):
            return OffsiteVerdict(
                answer=OffsiteAnswer.PROVED, proved_at=datetime.fromtimestamp(at, UTC), lag_seconds=seconds
            )
    return OffsiteVerdict(answer=OffsiteAnswer.NOT_YET_PROVED, why=why, next_step=_DRILL, lag_seconds=seconds)


def after_stop(findings: Sequence[Finding]) -> OffsiteVerdict | None:
    """Return "no" if the store is known to be faulty, for a stack whose backups were stopped on purpose."""
    for finding in findings:
        if finding.code in {_DRILL_FAILED, "file-backup-damaged", "file-backup-unsaved"}:
            why, next_step = _of(finding)
            return OffsiteVerdict(answer=OffsiteAnswer.NO, why=why, next_step=next_step)
    return None


def obstacles_of_files(findings: Sequence[Finding], files_at: datetime | None) -> Iterator[Obstacle]:
    """Yield why the snapshots would not bring back the application's files."""
    yield from (_of(each) for code in _OF_FILES for each in findings if each.code == code)
    if not files_at:
        yield "the first snapshot of the application's files is not complete", "haop backup"


def _obstacles(evidence: Evidence, now: datetime) -> Iterator[Obstacle]:
    """A failed drill comes last: until its cause is corrected, another drill fails too."""
    problems = [each for each in evidence.findings if each.severity is not Severity.INFO and each.code != _DRILL_FAILED]
    for service in (Archive.name, Offsite.name):
        yield from (_of(each) for each in problems if each.node == service and each.code not in _ONLY_LOCAL)
    yield from _of_database(evidence.report, now)
    if evidence.is_recovery_file_outdated:  # the store did not answer the `haop up` that applied the edit
        yield "the recovery file lacks the store's present address or secrets", Hint("haop up", "up")
    yield from (_of(finding) for finding in evidence.findings if finding.code == "backup-undecided")
    if evidence.has_files:
        yield from obstacles_of_files(evidence.findings, evidence.files_at)
    yield from (_of(each) for each in evidence.findings if each.code == _DRILL_FAILED)
    if isinstance(drill := evidence.drill, OffsiteDrill) and drill.problems and drill.store == evidence.store:
        yield f"the last drill has failed: {drill.problems[0]}", _DRILL


def _of_database(report: Health | None, now: datetime) -> Iterator[Obstacle]:
    if not report:
        yield "the backup service does not answer, so the state of the store is unknown", "haop status"
    elif not report.restorable:
        yield "no backup can be restored yet", "haop backup"
    elif report.offsite_error:
        yield report.offsite_error, LOGS
    elif incomplete_since(report):
        yield lacking(report), LOGS
    elif not (report.offsite_backup and report.offsite_synced_at):
        yield "the first backup and its WAL have not arrived in the offsite store", LOGS
    elif (reach := limits.of_store(report, now).reach) is Reach.GAP:
        yield "the WAL after the offsite store's newest backup has a gap", LOGS
    elif reach is not Reach.POINT_IN_TIME:
        yield "haop cannot tell how far the offsite store reaches", "haop backup list --offsite"


def _of(finding: Finding) -> Obstacle:
    return finding.message, finding.hint or "haop status"
