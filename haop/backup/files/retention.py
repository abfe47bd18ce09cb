"""Says how far back the snapshots must reach. Pure; `worker/maintenance.py` applies that to the snapshots.

`held` has the times of the last snapshots of mounts that are emptied, or may be. These never expire.
"""

from collections.abc import Collection, Iterable
from contextlib import suppress
from itertools import chain

from haop.backup.config import Archive
from haop.backup.files.protocol import Prune, RetainedBackup

DAY = 24 * 3600
_LONGEST_GAP_SECONDS = 2 * DAY  # Two backups are at most this far apart, beyond the days that the schedule leaves out.


def for_backups(archive: Archive, held: Collection[float], backups: Iterable[Iterable[RetainedBackup]]) -> Prune:
    """Keep what a restore from any backup of any database needs. `backups` has those of each database."""
    return Prune(keep_seconds=_keep_seconds(archive), backups=tuple(chain.from_iterable(backups)), held=tuple(held))


def for_unknown_backups(archive: Archive, held: Collection[float], now: float) -> Prune:
    """Keep what the backups on another machine may need, back to the backup from which the kept period starts."""
    keep_seconds = _keep_seconds(archive) + archive.skipped_seconds + _LONGEST_GAP_SECONDS
    return Prune(keep_seconds=keep_seconds, moments=_long_term_moments(archive, now), held=tuple(held))


def without_database(archive: Archive, held: Collection[float], now: float) -> Prune:
    """Keep the snapshots of the kept period, and those for the weeks and months beyond it."""
    return Prune(keep_seconds=_keep_seconds(archive), moments=_long_term_moments(archive, now), held=tuple(held))


def parse(lines: Iterable[str]) -> tuple[RetainedBackup, ...]:
    """Parse the output of `backup.sh retention`. Damaged lines are ignored, because the files are untrusted."""
    backups = []
    for line in lines:
        with suppress(ValueError):
            match line.split():
                case ["backup", name, retention, ended]:
                    backups.append(RetainedBackup(id=name, ended=float(ended), has_later_wal=retention != "alone"))
    return tuple(backups)


def _keep_seconds(archive: Archive) -> float:
    assert archive.keep_seconds is not None, "without a period nothing expires"
    return archive.keep_seconds


def _long_term_moments(archive: Archive, now: float) -> tuple[float, ...]:
    """Return each time at which the schedule may have taken a weekly or monthly backup that still exists."""
    skipped_days = int(archive.skipped_seconds // DAY)  # A week or a month without a backup does not count.
    days = max(max(7, skipped_days) * archive.keep_weekly, max(31, skipped_days) * archive.keep_monthly)
    if not days:
        return ()
    days += int(_keep_seconds(archive) // DAY) + 31 + skipped_days
    offsets = [int(time_of_day[:2]) * 3600 + int(time_of_day[3:5]) * 60 for time_of_day in archive.times]
    return tuple((now // DAY - day) * DAY + offset for day in range(days) for offset in offsets)
