"""Decides up to when the database can be restored, from what the backup services report of themselves. Pure."""

from collections.abc import Iterable, Sequence
from datetime import datetime, timedelta

from haop.backup.repository import Health
from haop.model.restore_limits import UNKNOWN_LIMIT, Reach, RestoreLimit, RestoreLimits

# The backup service's host may be ahead of this machine, and BusyBox's times are rounded up to the second.
_CLOCK_MARGIN = timedelta(minutes=1)


def restorable(reports: Sequence[Health], now: datetime, *, has_store: bool) -> RestoreLimits:
    """Return the latest states that any of the reporting services can restore; without a report they are unknown."""
    reports = [each for each in reports if not each.conflict]  # that repository is another cluster's
    return RestoreLimits(
        here=_latest(_here(each, now) for each in reports),
        offsite=_latest(of_store(each, now) for each in reports) if has_store else None,
    )


def _latest(limits: Iterable[RestoreLimit]) -> RestoreLimit:
    return max(limits, key=lambda each: each.until.timestamp() if each.until else 0, default=UNKNOWN_LIMIT)


def _here(report: Health, now: datetime) -> RestoreLimit:
    if not report.restorable:
        return RestoreLimit(Reach.GAP if report.is_cut_off else Reach.NOTHING)
    # A new service has not yet confirmed any WAL when its first backup ends.
    until = max(filter(None, (report.current, report.newest)), default=None)
    if not until or until > now + _CLOCK_MARGIN:  # the clock was set back since
        return UNKNOWN_LIMIT
    return RestoreLimit(Reach.POINT_IN_TIME, min(until, now))


def of_store(report: Health, now: datetime) -> RestoreLimit:
    """Return the limit of the store, which has only WAL that the repository had at the last upload."""
    if not (report.offsite_backup and report.offsite_synced_at):
        return RestoreLimit(Reach.NOTHING)
    if report.offsite_lacks.startswith("backups"):
        return RestoreLimit(Reach.NOTHING)
    if report.offsite_lacks or report.is_cut_off or any(gap.backup >= report.offsite_backup for gap in report.gaps):
        return RestoreLimit(Reach.GAP)
    if not (archived := _here(report, now).until) or report.offsite_synced_at > now + _CLOCK_MARGIN:
        return UNKNOWN_LIMIT
    return RestoreLimit(Reach.POINT_IN_TIME, min(archived, report.offsite_until or archived))
