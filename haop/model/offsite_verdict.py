"""Whether the offsite store brings a cluster back after a lost machine."""

from dataclasses import dataclass
from datetime import datetime
from enum import StrEnum


class OffsiteAnswer(StrEnum):
    """The three answers. Only a drill that has restored the store gives the first."""

    PROVED = "proved"
    NOT_YET_PROVED = "not yet proved"
    NO = "no"


@dataclass(frozen=True, slots=True, kw_only=True)
class OffsiteVerdict:
    """What `haop status`, `haop doctor`, `haop list` and the metrics say of the offsite store."""

    answer: OffsiteAnswer
    proved_at: datetime | None = None  # only with PROVED
    why: str | None = None  # why not; or why the last drill is no proof
    next_step: str | None = None  # unless it is proved
    lag_seconds: float | None = None  # behind production's newest commit; None: unknown
    is_drill_running: bool = False  # A scheduled one, on this machine.
