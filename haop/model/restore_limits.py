"""Up to when a cluster's database can be restored."""

from dataclasses import dataclass
from datetime import datetime
from enum import StrEnum


class Reach(StrEnum):
    """How far the backups in one place reach."""

    POINT_IN_TIME = "point in time"  # to a known time
    GAP = "gap"  # there are backups, but the WAL after them is incomplete
    NOTHING = "nothing"  # there is no backup yet
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True)
class RestoreLimit:
    """The latest state that the backups in one place can restore."""

    reach: Reach
    until: datetime | None = None  # only with POINT_IN_TIME


UNKNOWN_LIMIT = RestoreLimit(Reach.UNKNOWN)


@dataclass(frozen=True, slots=True)
class RestoreLimits:
    """The latest states that the repository and the offsite store can restore."""

    here: RestoreLimit
    offsite: RestoreLimit | None  # None: there is no store
