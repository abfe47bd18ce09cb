"""The records that a failover depends on: locks, pauses, promotions, unconfirmed standbys and lost commits."""

from dataclasses import dataclass, field
from datetime import datetime
from typing import Any

from haop.core.state.record import Deleted, Entry, Kind, Record
from haop.model.lsn import Lsn
from haop.model.text import size
from haop.system.clock import SYSTEM_CLOCK

GUARD_FOLDER = Entry(
    "guard", about="The records of the guard and of failovers.", kind=Kind.FOLDER, deleted=Deleted.BY_USER, linked=True
)
GUARD_LOCK = Entry("guard/lock", about="The guard holds it as long as it runs.", kind=Kind.LOCK)
ACTING_LOCK = Entry(
    "guard/acting", about="The right to move the primary, for the guard or one command.", kind=Kind.LOCK
)
QUEUE_LOCK = Entry("guard/next", about="Its holder is the next to get the right to move the primary.", kind=Kind.LOCK)
PROMOTION_LOCK = Entry("guard/promotion-held", about="A drill holds it to delay a promotion.", kind=Kind.LOCK)
CLAIM = Entry("guard/claims/*", about="A command is changing the service of this name.", kind=Kind.LOCK)

# The reasons of the pauses that `haop up` ends. The guard ends the first two once Docker has started the nodes.
PAUSE_DOWN, PAUSE_STOPPED, PAUSE_REPLACING = "haop down", "docker stop", "haop upgrade or haop move"


@dataclass(frozen=True, slots=True, kw_only=True)
class Pause:
    """A pause of the guard. Its end is stored for two clocks: the wall clock may be set, the other resets at boot."""

    why: str
    actor: str
    at: str  # ISO 8601, UTC
    until: str | None = None  # the same; None: indefinite
    boot: str = ""
    seconds: float = 0.0  # its end, in seconds of that boot

    @property
    def is_for_stop(self) -> bool:
        """Whether haop has paused the guard because the nodes are stopped on purpose; else an operator has."""
        return self.why in {PAUSE_DOWN, PAUSE_STOPPED, PAUSE_REPLACING}

    @property
    def summary(self) -> str:
        """A phrase for messages: until when the guard is paused, by whom, and why."""
        end = (
            f"until {datetime.fromisoformat(self.until).astimezone():%Y-%m-%d %H:%M:%S}"
            if self.until
            else "indefinitely"
        )
        return f"{end} by {self.actor}: {self.why}"


PAUSE = Record(
    "guard/pause.json",
    Pause,
    about="The pause of the guard. A damaged file pauses the guard, too.",
    repair="haop guard resume",
)
# It has a file of its own, because a guard of an earlier release could not read another key in pause.json.
KEPT_PAUSE = Record(
    "guard/kept-pause.json",
    Pause,
    about="An operator's timed pause, which goes on after the present stop of the nodes.",
    deleted=Deleted.WITH_DATA,
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Loss:
    """WAL that a primary had flushed, and that the cluster went on without."""

    node: str
    timeline: int
    begin: int  # a WAL position
    end: int | None  # None: unknown
    why: str
    kept: str | None = None  # where the WAL may still be
    at: str = field(default_factory=lambda: f"{SYSTEM_CLOCK.now():%Y-%m-%d %H:%M:%S} UTC")  # when it was noticed

    @property
    def identity(self) -> tuple[str, int, int, int | None]:
        """The node, timeline and LSN range of the lost WAL; two reports of one loss may differ in the other fields."""
        return self.node, self.timeline, self.begin, self.end

    @property
    def extent(self) -> str:
        """A phrase that tells the operator which commits are lost: their node, and the size and LSN range of the WAL.

        It completes "Lost: ". If the end of that WAL is unknown, it has no size and at most the first LSN.
        """
        if self.end is None:
            return f"the commits in the WAL of {self.node}{f' after {Lsn(self.begin)}' if self.begin else ''}"
        span = f"{Lsn(self.begin)} to {Lsn(self.end)}"
        return f"the commits in {size(self.end - self.begin)} of WAL of {self.node}, {span}"

    def __str__(self) -> str:
        kept = f"the WAL may still be in {self.kept}" if self.kept else "haop knows of no copy of that WAL"
        return f"{self.extent} on timeline {self.timeline}, written before {self.at}: {self.why}; {kept}"

    def overlaps(self, other: Loss) -> bool:
        """Return whether two losses are of the same node and timeline, and their LSN ranges overlap or touch.

        A range whose end is unknown counts as only its first LSN.
        """
        is_same_wal = (self.node, self.timeline) == (other.node, other.timeline)
        return is_same_wal and max(self.begin, other.begin) <= min(self.end or self.begin, other.end or other.begin)


LOSSES_FOLDER = Entry(
    "losses", about="The record of lost commits.", kind=Kind.FOLDER, deleted=Deleted.BY_USER, linked=True
)
OPEN_LOSSES = Record(
    "losses/open.json",
    list[Loss],
    about="Lost commits, until `haop acknowledge`.",
    deleted=Deleted.WITH_DATA,
    repair="look for losses in haop events, then remove the file",
    reserved=True,
)
DISCARDED_COMMITS = Record(
    "losses/discarded.json",
    list[Loss],
    about="Discarded commits that no standby had confirmed, until `haop acknowledge`.",
    deleted=Deleted.WITH_DATA,
    repair="remove the file",
)


@dataclass(frozen=True, slots=True, kw_only=True)
class UnskippedIds:
    """The skip of the sequences that a loss of commits requires."""

    databases: tuple[str, ...] = ()  # those that are left; none: all
    failure: str | None = None  # None: the skip is yet to be tried


UNSKIPPED_IDS = Record(
    "losses/ids.json",
    UnskippedIds,
    about="The databases whose sequences have yet to skip ahead after a loss of commits.",
    deleted=Deleted.WITH_DATA,
    reserved=True,
)
UNCONFIRMED_STANDBYS = Record(
    "guard/behind.json",
    dict[str, Any],
    about="Which standbys have every acknowledged commit. Without the file, none counts as having them.",
    deleted=Deleted.WITH_ALL_DATA,
    secret=True,
    reserved=True,
    indented=True,
)
LAST_PROMOTION = Record(
    "guard/timeline",
    str,
    about="The highest timeline of all promotions, and the node whose promotion is not confirmed.",
    deleted=Deleted.WITH_ALL_DATA,
    reserved=True,
)
LAST_PRIMARY = Record(
    "guard/last", str, about="The name of the last primary.", deleted=Deleted.WITH_ALL_DATA, reserved=True
)
