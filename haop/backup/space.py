"""Estimates the space that the backups take, from the database's size and the schedule. Pure."""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from math import ceil

from haop.backup.config import Archive
from haop.errors import Refused
from haop.model.config.table import Table
from haop.model.text import size

MONTH, YEAR = 30, 365  # days
MORE_SPACE = "choose a larger disk, or lower keep, keep_weekly or keep_monthly under [backup] afterwards"
_SHORTER_RETENTIONS = (
    {"keep": "14d", "keep_weekly": 2, "keep_monthly": 0},
    {"keep": "7d", "keep_weekly": 0, "keep_monthly": 0},
)
_DAY = 24 * 3600
_COMPRESSED = 0.4  # a full backup, as a share of the database's size
_DAILY_WAL = 0.04  # as a share of a full backup


@dataclass(frozen=True, slots=True, kw_only=True)
class Kept:
    """What a repository has after some days."""

    full_backups: int
    wal_days: int

    def stored_bytes(self, full_backup_bytes: float) -> int:
        return round(full_backup_bytes * (self.full_backups + self.wal_days * _DAILY_WAL))


def kept(archive: Archive, days: int) -> Kept:
    """Return what `prune.sh` has left so many days after the first backup, if the schedule has taken all others."""
    each_day = max(len(archive.times), 1)
    is_daily = archive.skipped_seconds < _DAY
    full = [*range(0, days + 1, 1 if is_daily else ceil(archive.full_seconds / _DAY))] if archive.times else [0]
    since = 0 if archive.keep_seconds is None else days - archive.keep_seconds / _DAY
    first = max((day for day in full if day <= since), default=0)
    first = min(first, full[-archive.minimum :][0])
    periodic = set[int]()
    for length, count in ((7, archive.keep_weekly), (MONTH, archive.keep_monthly)):
        chosen = {day // length: day for day in reversed(full) if day < first}
        periodic |= {*sorted(chosen.values(), reverse=True)[:count]}
    recent = sum(day >= first for day in full) * (each_day if is_daily else 1)
    return Kept(full_backups=recent + len(periodic), wal_days=days - first)


@dataclass(frozen=True, slots=True, kw_only=True)
class Estimate:
    """The space that a plan's backups will take, if the database keeps its size."""

    database_bytes: int
    month_bytes: int
    year_bytes: int
    has_store: bool  # the offsite store keeps the same backups
    free_bytes: int | None = None  # on the repository's disk; None: unknown

    @property
    def summary(self) -> str:
        places = ", also offsite" if self.has_store else ""
        return f"about {size(self.month_bytes)} after a month, {size(self.year_bytes)} after a year{places}"

    @property
    def shortage(self) -> str | None:
        """What the disk lacks for the backups and for the uncompressed copy of a restore test; None if nothing."""
        for period, stored in (("month", self.month_bytes), ("year", self.year_bytes)):
            if self.free_bytes is not None and (needed := stored + self.database_bytes) > self.free_bytes:
                return (
                    f"the disk of the backups has {size(self.free_bytes)} free; after a {period}, they and a restore "
                    f"test need about {size(needed)}"
                )
        return None

    @property
    def document(self) -> dict[str, object]:
        stored = {"month_bytes": self.month_bytes, "year_bytes": self.year_bytes}
        return {
            "database_bytes": self.database_bytes,
            "repository": stored,
            "store": stored if self.has_store else None,
            "free_bytes": self.free_bytes,
            "warning": self.shortage,
        }


def estimate(archive: Archive, database_bytes: int, *, has_store: bool) -> Estimate:
    """Estimate the space for a database of that size."""
    month, year = (kept(archive, days).stored_bytes(backup_bytes(database_bytes)) for days in (MONTH, YEAR))
    return Estimate(database_bytes=database_bytes, month_bytes=month, year_bytes=year, has_store=has_store)


def backup_bytes(database_bytes: int) -> float:
    """Estimate the size of one base backup."""
    return database_bytes * _COMPRESSED


def leaves_a_fifth(needed: float, free: int, total: int) -> bool:
    """Return whether a disk has a fifth of its size free after so many more bytes."""
    return free - needed >= total / 5


def archive_with(repository: str, keys: Mapping[str, object]) -> Archive:
    """Return the table `[backup]` of a new project with these further keys."""
    archive = Archive.from_table(Table(Archive.name, {"repository": "/backups", **keys}), given=True)
    assert archive
    return replace(archive, repository=repository)


def fitting_retention(database_bytes: int, file_bytes: int, free: int, total: int) -> Mapping[str, object]:
    """Return the keys of `[backup]` with which a year of backups leaves a fifth of the database's disk free.

    The result is empty if the defaults do so. `file_bytes` is the size of the snapshots that go to the same disk.

    Raises:
        Refused: not even a week of backups fits.
    """
    for keys in ({}, *_SHORTER_RETENTIONS):
        needed = file_bytes + estimate(archive_with("", keys), database_bytes, has_store=False).year_bytes
        if leaves_a_fifth(needed, free, total):
            return keys
    raise Refused(
        f"the backups would leave less than a fifth of the database's disk free: {size(free)} of {size(total)} are "
        f"free, and a week of backups needs about {size(needed)}",
        hint=f"name a folder on another disk with --backup, or free {size(round(total / 5) + needed - free)}",
    )
