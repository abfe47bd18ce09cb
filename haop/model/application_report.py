"""What two paired machines report to each other about the application: its images, and the sync of its files."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum


class Obstacle(StrEnum):
    """Why the last file sync was not complete."""

    SOURCE = "source"  # it does not answer, or refuses
    DISK = "disk"  # the rest would leave the follower too little room
    APPLICATION = "application"  # it still runs on a former source
    OTHER = "other"


@dataclass(frozen=True, slots=True, kw_only=True)
class HeldDeletion:
    """The source has deleted most files of a mount, and the follower keeps them until that is acknowledged."""

    place: str  # the mount's name
    path: str  # in the file sync's container
    files: int
    at: float  # it identifies the deletion: an acknowledgement covers no later one


@dataclass(frozen=True, slots=True, kw_only=True)
class FileSyncStatus:
    """The progress and the problems of the file sync on a follower.

    Times are seconds since 1970, by the follower's clock. Paths begin with the name of their mount.
    """

    term: int  # of the pairing; the state of an earlier term says nothing of today's files
    since: float  # when the file sync began in this term
    copied_at: float | None = None  # the follower has all that the source had then; None: no sync was complete
    source_time: float = 0  # that moment by the source's clock
    # The mounts of that sync, each with the patterns that it left out.
    hidden: Mapping[str, tuple[str, ...]] = field(default_factory=dict, hash=False)
    files: int = 0
    bytes: int = 0
    obstacle: Obstacle | None = None
    problem: str | None = None  # the obstacle, in words
    edited: tuple[str, ...] = ()  # the first of the files that were changed or added on the follower, and stay
    edited_count: int = 0
    emptied: tuple[str, ...] = ()  # mounts that are empty or missing on the source; their files stay on the follower
    held: tuple[HeldDeletion, ...] = ()
    cleared: tuple[str, ...] = ()  # mounts of which the follower has lately deleted most files
    # SQLite files that were written to during each attempt to copy them, with the time of the first attempt.
    busy: Mapping[str, float] = field(default_factory=dict, hash=False)
    set_aside: tuple[str, ...] = ()  # folders of the file sync's container with versions that only the follower had
    work: str = ""  # what the present sync is doing
    answered: str = ""  # the last request for a sync that has ended
    advanced_at: float = 0  # when a sync has last listed or received something

    def age_seconds(self, now: float) -> float | None:
        """Return the age of the last complete sync; None if no sync was complete."""
        return None if self.copied_at is None else max(0.0, now - self.copied_at)


@dataclass(frozen=True, slots=True, kw_only=True)
class FilesReport:
    """The status of the file sync, as the follower's link reports it."""

    state: FileSyncStatus
    container: str
    at: float  # by the follower's clock, like the times of the state


@dataclass(frozen=True, slots=True, kw_only=True)
class Image:
    """The Docker image of one of the application's services."""

    name: str
    id: str
    fingerprint: str  # the same on each machine, whereas the ID depends on the engine's store
    published: tuple[str, ...]  # its names in registries, with their digests
    platform: str | None = None  # a digest may stand for the images of several


@dataclass(frozen=True, slots=True, kw_only=True)
class AddedMount:
    """A mount that the source's guard has added to the file sync, in a form that is valid on the follower."""

    name: str
    source: str  # a path as the Compose files write it, or a volume's name with the variable for the Compose project
    is_external: bool = False
    is_private: bool = False  # a folder above it keeps other users out


@dataclass(frozen=True, slots=True, kw_only=True)
class RunningService:
    """A service of the application on the source, with its image and the mounts that are not synced."""

    name: str
    image: Image  # its name may contain the variable for the Compose project
    has_run: bool = True  # False: the service was not seen to run, and would start with this image
    # The writable mounts that the follower does not copy, from target to source; "" is an anonymous volume.
    uncopied: Mapping[str, str] = field(default_factory=dict, hash=False)
    added: Mapping[str, AddedMount] = field(default_factory=dict, hash=False)  # by target


@dataclass(frozen=True, slots=True, kw_only=True)
class ServicesReport:
    """What a machine reports to its peer about the application's services and their images."""

    term: int  # of the pairing
    at: float = 0  # the last change, by the reporting machine's clock
    services: tuple[RunningService, ...] | None = None  # of a source; the newest container comes last
    stale: tuple[str, ...] = ()  # of a follower: the services for which it lacks the source's image

    def added(self) -> list[tuple[str, str, AddedMount]]:
        """Return each mount that the source's guard has added to the file sync, after its service and target."""
        return [(service.name, *mount) for service in self.services or () for mount in service.added.items()]

    def uncopied(self) -> list[tuple[str, str, str]]:
        """Return the service, target and source of each mount that the file sync leaves out."""
        return [(each.name, *mount) for each in self.services or () for mount in each.uncopied.items()]
