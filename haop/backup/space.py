"""Estimates the space that the backups take, from the database's size and the schedule. Pure."""

from dataclasses import dataclass, replace
from math import ceil

from haop.backup.config import Archive

MONTH, YEAR = 30, 365  # days
_DAY = 24 * 3600
_COMPRESSED = 0.4  # a full backup, as a share of the database's size
_DAILY_WAL, _DAILY_CHANGES = 0.04, 0.02  # a day's WAL and incremental backup, as shares of a full backup


@dataclass(frozen=True, slots=True, kw_only=True)
class Kept:
    """What a repository has after some days."""

    full_backups: int
    incremental_backups: int
    wal_days: int

    def stored_bytes(self, full_backup_bytes: float) -> int:
        shares = self.full_backups + self.incremental_backups * _DAILY_CHANGES + self.wal_days * _DAILY_WAL
        return round(full_backup_bytes * shares)


def kept(archive: Archive, days: int, *, has_incremental_backups: bool) -> Kept:
    """Return what `prune.sh` has left so many days after the first backup, if the schedule has taken all others."""
    each_day = max(len(archive.times), 1)
    is_daily = not (has_incremental_backups or archive.skipped_seconds) or archive.full_seconds < _DAY
    full = [*range(0, days + 1, 1 if is_daily else ceil(archive.full_seconds / _DAY))] if archive.times else [0]
    since = 0 if archive.keep_seconds is None else days - archive.keep_seconds / _DAY
    first = max((day for day in full if day <= since), default=0)
    if not has_incremental_backups:
        first = min(first, full[-archive.minimum :][0])
    periodic = set[int]()
    for length, count in ((7, archive.keep_weekly), (MONTH, archive.keep_monthly)):
        chosen = {day // length: day for day in reversed(full) if day < first}
        periodic |= {*sorted(chosen.values(), reverse=True)[:count]}
    recent = sum(day >= first for day in full) * (each_day if is_daily else 1)
    return Kept(
        full_backups=recent + len(periodic),
        incremental_backups=(days - first + 1) * each_day - recent if has_incremental_backups and archive.times else 0,
        wal_days=days - first,
    )


def adaptive_saving(archive: Archive, full_backup_bytes: int) -> int:
    """Return the bytes that `adaptive = true` saves after a year, on a server without incremental backups."""
    before, after = (
        kept(each, YEAR, has_incremental_backups=False).stored_bytes(full_backup_bytes)
        for each in (archive, replace(archive, adaptive=True))
    )
    return before - after
