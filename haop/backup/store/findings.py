"""What the offsite store lacks: how far it is behind production, and objects that were deleted. Pure."""

from collections.abc import Iterator
from datetime import UTC, datetime, timedelta

from haop.backup.config import Offsite
from haop.backup.repository import Health
from haop.model.finding import Finding, Severity
from haop.model.lsn import Lsn
from haop.model.text import elapsed_seconds

LOGS = "haop logs --node offsite"
_MAX_LAG = timedelta(minutes=5)
_ROUND = timedelta(minutes=2)  # while the archive and the uploads work, each has succeeded within this time
_MENDING = timedelta(minutes=5)  # after a restore or a gap, the next backup usually arrives within this time
_REPORTED_FOR = timedelta(days=7)


def lag(report: Health, written: Lsn | None, now: datetime) -> timedelta | None:
    """Return the age of the oldest commit that the store may lack; zero if it has all, and None if that is unknown.

    `written` is the primary's position. Without a primary, the archive has the newest commit that haop knows.
    """
    if not ((stored_until := report.offsite_until) and report.current):
        return None
    if report.has_sent_all_commits:
        if not written or (report.received and written <= report.received[1]):
            return timedelta()
        since = report.current  # the archive may lack a later commit
    else:
        since = max(stored_until, report.first_unsent_commit or stored_until)
    return max(now - since, timedelta()) if since - now < _MAX_LAG else None  # the clock was set back


def _is_catching_up(report: Health, now: datetime) -> bool:
    """Return whether the next upload will end the lag. The time without a primary before a failover counts as lag."""
    return all(each and now - each < _ROUND for each in (report.current, report.offsite_synced_at))


def incomplete_since(report: Health) -> datetime | None:
    """Return since when the store lacks what a restore needs; None also while it awaits its very first backup."""
    since, deleted = report.offsite_lacks_since, report.offsite_deleted
    return since if since and (report.offsite_backup or (deleted and deleted.found_at > since - _MENDING)) else None


def lacking(report: Health) -> str:
    """Return what a restore from the store would miss, as a sentence."""
    match report.offsite_lacks.partition("/"):
        case ("wal", _, segment):
            return f"the offsite store lacks the WAL segment {segment}, which its newest backup needs"
        case (_, _, backup) if backup:
            return f"the offsite store lacks files of backup {backup}, which a restore needs"
    return "the offsite store has no whole backup"


def assess(report: Health, written: Lsn | None, now: datetime) -> Iterator[Finding]:
    """Yield the findings for the report of the backup service whose repository the store copies."""
    if (behind := lag(report, written, now)) and behind >= _MAX_LAG and not _is_catching_up(report, now):
        yield Finding(
            code="offsite-behind",
            severity=Severity.ERROR,
            node=Offsite.name,
            message=f"the offsite store is {elapsed_seconds(behind.total_seconds())} behind the newest commit"
            + (f": {report.offsite_error}" if report.offsite_error else ""),
            hint=f"see why: {LOGS}",
        )
    if (since := incomplete_since(report)) and abs(now - since) >= _MENDING:
        yield Finding(
            code="offsite-incomplete",
            severity=Severity.ERROR,
            node=Offsite.name,
            message=lacking(report),
            hint=f"see the uploads: {LOGS}; if none is under way: haop backup --full",
        )
    if (deleted := report.offsite_deleted) and now - deleted.found_at < _REPORTED_FOR:
        # Each new text is sent, so it does not change with time. A hint would change the exit code of --strict.
        when = f"at {deleted.found_at.astimezone(UTC):%F %T} UTC"
        message = (
            f"{deleted.path} is lost: {when} it was gone from the offsite store, and the repository had no whole "
            "copy; the backups that need it cannot be restored; if the newest is one, a full backup has to follow"
            if deleted.is_lost
            else f"{when} objects were gone from the offsite store, such as {deleted.path}; they are uploaded "
            "again; does a lifecycle rule delete them?"
        )
        yield Finding(code="offsite-objects-deleted", severity=Severity.INFO, node=Offsite.name, message=message)
