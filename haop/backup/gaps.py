"""Gaps in the WAL archive: their finding and events, and the last commit that a restore reaches before each."""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from datetime import UTC, datetime, timedelta

from haop.backup import choice
from haop.backup.config import Archive
from haop.backup.repository import ArchiveGap, Backup, Repository
from haop.backup.service import BackupService
from haop.core.project import Project, planned_work
from haop.model.finding import Finding, Severity
from haop.model.lsn import Lsn
from haop.system.clock import SYSTEM_CLOCK
from haop.system.tolerance import tolerated

_ACTION = "archive gap"
_REPORTED_FOR = timedelta(days=7)
_AFTER_PROMOTION = timedelta(minutes=5)  # for the backup service to find that it has missed the other machine's WAL


def to_report(project: Project, gaps: Sequence[ArchiveGap]) -> tuple[ArchiveGap, ...]:
    """Return the gaps of the last week, without those from the time in which the other machine took the writes."""
    now = SYSTEM_CLOCK.now()
    recent = tuple(each for each in gaps if now - each.found_at < _REPORTED_FOR)
    if recent and (promoted_at := planned_work.promotion_within(project, 2 * _REPORTED_FOR)):
        return tuple(
            each for each in recent if each.backup_at > promoted_at or each.found_at > promoted_at + _AFTER_PROMOTION
        )
    return recent


def findings(gaps: Sequence[ArchiveGap]) -> Iterator[Finding]:
    """Yield the finding for the newest gap. Its text does not change with time, because each new text is sent."""
    if gaps:
        message = f"the WAL archive has a gap {_describe(gaps[-1])}"
        yield Finding(code="backup-gap", severity=Severity.INFO, node=Archive.name, message=message)


def record_events(project: Project, service: str, gaps: Sequence[ArchiveGap]) -> None:
    """Add an event for each gap that the audit trail lacks. The backup service cannot write there."""
    new = dict.fromkeys(map(_describe, gaps))
    with tolerated("the audit trail lacks a gap of the WAL archive", OSError):
        for event in project.newest_events() if new else ():
            if (event.action, event.node) == (_ACTION, service):
                new.pop(event.detail or "", None)
                if not new:
                    return
        for detail in new:  # the outcome "found" would send a second message
            project.record(_ACTION, "recorded", at=SYSTEM_CLOCK.now(), node=service, detail=detail)


def _describe(gap: ArchiveGap) -> str:
    """Describe a gap in UTC, so that the guard and each operator get the same text."""
    if gap.last_commit:
        return f"from {gap.last_commit.astimezone(UTC):%F %T} UTC until the next backup"
    return f"between backup {gap.backup} and the next one"


def with_last_commits(service: BackupService, found: Repository) -> Repository:
    """Return the repository with the last commit of each restorable period that does not reach the present.

    A file's time may be much later than its last commit, as on a slow disk.
    """
    periods = found.continuous_ranges[: -1 if found.health.complete and found.health.restorable else None]
    commits = {each.backups[-1].id: _last_commit(service, found, each.backups[-1]) for each in periods}
    return replace(found, last_commits=commits)


def _last_commit(service: BackupService, found: Repository, backup: Backup) -> datetime:
    """Return the time of the last commit that a restore of the backup reaches, or else of the backup's end."""
    wal, count = choice.wal_run(found, found.history, backup.start), 1
    numbers = [number for _, number in wal.segments]
    last = next((key[1] for key in wal.segments if found.name(*key) in found.damaged), numbers[-1])
    last = next((key[1] for key in wal.segments if not found.segments[key].complete and key[1] < last), last)
    while True:
        first = max(last - count, numbers[0])
        tail = tuple(key for key in wal.segments if first <= key[1] <= last)
        commit = service.scan(replace(wal, start=Lsn(first * found.segment_bytes), segments=tail).arguments()).commit
        if commit or first == numbers[0]:
            return commit or backup.ended
        count *= 4
