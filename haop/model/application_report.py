"""What two paired machines report to each other about the application: its images, and the sync of its files."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum


class Obstacle(StrEnum):
    """Why the last round was not complete."""

    SOURCE = "source"  # it does not answer, or refuses
    DISK = "disk"  # the rest would leave the follower too little room
    APPLICATION = "application"  # it still runs on a former source
    OTHER = "other"


@dataclass(frozen=True, slots=True, kw_only=True)
class HeldDeletion:
    """The source has deleted most files of a mount, and the follower keeps them until that is acknowledged."""

    place: str
    path: str  # in the copy's container
    files: int
    at: float  # it identifies the deletion: an acknowledgement covers no later one


@dataclass(frozen=True, slots=True, kw_only=True)
class FileSyncStatus:
    """Times are seconds since 1970, by the follower's clock. Paths begin with the name of their place."""

    term: int  # of the relation; the state of an earlier term says nothing of today's files
    since: float  # when the copy began in this term
    copied_at: float | None = None  # the follower has all that the source had then; None: no round was complete
    source_time: float = 0  # that moment by the source's clock
    # The places of that round, each with the patterns that it left out.
    hidden: Mapping[str, tuple[str, ...]] = field(default_factory=dict, hash=False)
    files: int = 0
    bytes: int = 0
    obstacle: Obstacle | None = None
    problem: str | None = None  # the obstacle, in words
    edited: tuple[str, ...] = ()  # the first of the files that were changed or added on the follower, and stay
    edited_count: int = 0
    emptied: tuple[str, ...] = ()  # places that are empty or missing on the source; their files stay on the follower
    held: tuple[HeldDeletion, ...] = ()
    cleared: tuple[str, ...] = ()  # places of which the follower has lately deleted most files
    # SQLite files that were written to during each attempt to copy them, with the time of the first attempt.
    busy: Mapping[str, float] = field(default_factory=dict, hash=False)
    set_aside: tuple[str, ...] = ()  # folders of the copy's container with versions that only the follower had
    work: str = ""  # what the present round is doing
    answered: str = ""  # the last request for a round that has ended
    advanced_at: float = 0  # when a round has last listed or received something

    def age_seconds(self, now: float) -> float | None:
        """None if no round was complete."""
        return None if self.copied_at is None else max(0.0, now - self.copied_at)


@dataclass(frozen=True, slots=True, kw_only=True)
class FilesReport:
    """What the follower's link says of the copy."""

    state: FileSyncStatus
    container: str
    at: float  # by the follower's clock, like the times of the state


@dataclass(frozen=True, slots=True, kw_only=True)
class Image:
    name: str
    id: str
    fingerprint: str  # the same on each machine, whereas the ID depends on the engine's store
    published: tuple[str, ...]  # its names in registries, with their digests
    platform: str | None = None  # a digest may stand for the images of several


@dataclass(frozen=True, slots=True, kw_only=True)
class RunningService:
    name: str
    image: Image  # its name may contain the variable for the Compose project
    has_run: bool = True  # False: the service was not seen to run, and would start with this image
    # The writable mounts that the follower does not copy, from target to source; "" is an anonymous volume.
    uncopied: Mapping[str, str] = field(default_factory=dict, hash=False)


@dataclass(frozen=True, slots=True, kw_only=True)
class ServicesReport:
    term: int  # of the relation
    at: float = 0  # the last change, by the reporting machine's clock
    services: tuple[RunningService, ...] | None = None  # of a source; the newest container comes last
    stale: tuple[str, ...] = ()  # of a follower: the services for which it lacks the source's image

    def uncopied(self) -> list[tuple[str, str, str]]:
        """The service, target and source of each mount that is not copied."""
        return [(each.name, *mount) for each in self.services or () for mount in each.uncopied.items()]
