"""The records that a failover depends on: locks, pauses, promotions, unconfirmed standbys and lost commits."""

from dataclasses import dataclass
from datetime import datetime

from haop.state.record import Deleted, Entry, Kind, Record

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
        """Whether haop has set it for nodes that are stopped on purpose; else it is an operator's."""
        return self.why in {PAUSE_DOWN, PAUSE_STOPPED, PAUSE_REPLACING}

    @property
    def summary(self) -> str:
        """Its end, who set it, and the reason."""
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
